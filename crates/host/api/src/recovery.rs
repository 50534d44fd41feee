//! The steps of a recovery from the loss of a majority.

use cluster::recovery::{LogEnd, Logs};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The logs of a node's intact replicas.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaLogs {
    /// One for each replica.
    pub logs: Vec<ReplicaLog>,
}

/// The last entry in a replica's log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaLog {
    /// The shard.
    pub shard: u32,
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl From<Logs> for ReplicaLogs {
    fn from(logs: Logs) -> ReplicaLogs {
        let logs = logs.into_iter().map(|(shard, LogEnd { term, index })| ReplicaLog { shard, term, index });
        ReplicaLogs { logs: logs.collect() }
    }
}

impl From<ReplicaLogs> for Logs {
    fn from(body: ReplicaLogs) -> Logs {
        body.logs.into_iter().map(|ReplicaLog { shard, term, index }| (shard, LogEnd { term, index })).collect()
    }
}

/// Shards that are to continue from the answering node's replicas alone.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForceLeaders {
    /// The shards.
    pub shards: Vec<u32>,
}

/// A shard whose leader is to be probed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaderProbe {
    /// The shard.
    pub shard: u32,
}
