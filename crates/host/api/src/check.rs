//! The progress and result of a consistency check.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The latest requested comparison of replicas.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    /// Every shard.
    pub shards: Vec<ShardComparison>,
    /// Every namespace with several sites, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sites: BTreeMap<String, SiteComparison>,
}

/// The progress or result of comparing the visible data of a namespace's sites.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SiteComparison {
    /// No reachable node remembers a result.
    Unknown,
    /// The sites are being compared.
    Running,
    /// All sites are equal.
    Equal,
    /// Sites differed although each had all changes of the others.
    Differed,
    /// The sites took writes or were catching up, so they were not compared.
    Busy,
    /// A site was unreachable or could not be read.
    Incomplete,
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
