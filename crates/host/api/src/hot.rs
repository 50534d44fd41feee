//! The busiest shards and keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Estimates for the last 5 to 10 seconds, from a sample of the requests of all nodes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Hot {
    /// At most 100 shards, the busiest first.
    pub shards: Vec<HotShard>,
    /// At most 100 keys that the caller may read, the busiest first.
    pub keys: Vec<HotKey>,
    /// Whether keys were left out because the caller may not read them.
    pub keys_hidden: bool,
    /// The nodes that did not answer. Requests of their clients are not counted.
    pub missing: Vec<u64>,
    /// The busy `single` namespaces that have several shards.
    #[serde(default)]
    pub cross_shard: Vec<CrossShardRate>,
    /// At most 100 keys that the caller may read, and whose locks requests have waited for. The most contended is first.
    #[serde(default)]
    pub contended_keys: Vec<ContendedKey>,
}

/// The requests of a namespace that ran as transactions across shards.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CrossShardRate {
    /// The namespace.
    pub namespace: String,
    /// Their rate.
    pub requests_per_second: f64,
    /// Their share of its requests, from 0 to 1.
    pub share: f64,
}

/// A key that transactions across shards lock while other requests need it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ContendedKey {
    /// Its namespace.
    pub namespace: String,
    /// Its shard.
    pub shard: u32,
    /// Its name, written like that of a busy key. A lock covers the name in all databases.
    pub key: String,
    /// The mean number of requests that waited for it.
    pub waiting: f64,
}

/// A busy shard.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HotShard {
    /// Its number.
    pub shard: u32,
    /// Its namespace.
    pub namespace: String,
    /// Reads and writes of clients.
    pub requests_per_second: f64,
}

/// A busy key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HotKey {
    /// Its namespace.
    pub namespace: String,
    /// Its Redis database; 0 for an etcd key.
    pub db: u16,
    /// Its shard.
    pub shard: u32,
    /// Its name, with unprintable bytes as `\xNN`. A name of more than 256 bytes is cut, and ends with `…`.
    pub key: String,
    /// Requests whose first key it is.
    pub requests_per_second: f64,
}
