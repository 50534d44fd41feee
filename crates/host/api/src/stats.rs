//! The size and load of shards, gathered from all nodes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the nodes report about themselves and their replicas.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStats {
    /// The shards that serve requests.
    pub shards: Vec<ShardStats>,
    /// The nodes that answered.
    pub nodes: Vec<NodeStats>,
    /// The nodes that did not answer. Their replicas, and the requests of their clients, are not counted.
    pub missing: Vec<u64>,
}

/// The size and load of one shard.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShardStats {
    /// Its number.
    pub shard: u32,
    /// Its namespace.
    pub namespace: String,
    /// Whether it belongs to a site other than the main one, and so repeats keys of other shards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
    /// The size of its most up-to-date replica. Null if no replica answered.
    pub bytes: Option<u64>,
    /// The Redis keys in all its databases. Null for other layouts, and if no leader answered.
    pub keys: Option<u64>,
    /// An estimate for the last 5 to 10 seconds, from a sample of the clients' requests.
    pub requests_per_second: f64,
}

/// One node's report.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeStats {
    /// Its number.
    pub node: u64,
    /// Its version of Polder.
    pub version: String,
    /// Why it cannot serve; empty if it is ready.
    pub unready: Vec<String>,
    /// Its replicas.
    pub replicas: Vec<ReplicaStats>,
}

/// One replica of a shard.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaStats {
    /// The shard.
    pub shard: u32,
    /// Its size in memtables and compressed tables, including deleted data that awaits compaction.
    pub bytes: u64,
    /// Its applied log index.
    pub applied: u64,
}
