//! The progress and result of a consistency check.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The latest requested comparison of replicas.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    /// Every shard.
    pub shards: Vec<ShardComparison>,
}

/// The comparison of one shard's replicas.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShardComparison {
    /// The shard.
    pub id: u32,
    /// Its namespace.
    pub namespace: String,
    /// The progress or result.
    pub state: ComparisonState,
}

/// The progress or result of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonState {
    /// No reachable replica remembers a request.
    Unknown,
    /// The replicas are being compared.
    Running,
    /// All replicas are equal.
    Equal,
    /// Replicas differed. One that differs from a majority is rebuilt.
    Differed,
    /// A replica was unreachable, restarted or could not be read.
    Incomplete,
    /// There is nothing to compare.
    SingleReplica,
}
