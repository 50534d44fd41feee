//! The history of metrics that each node keeps.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest range of a query: a day.
pub const HISTORY_SECONDS_MAX: u32 = 86_400;
/// The most points of one series.
pub const HISTORY_POINTS_MAX: usize = 400;

/// A request for a span of the history.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    /// How far back it reaches.
    #[schemars(range(min = 1, max = HISTORY_SECONDS_MAX))]
    pub range_seconds: u32,
    /// Where it ends, in milliseconds since 1970. By default, and at the latest, now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// The history of all nodes that answered.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// The answering node's time, in milliseconds since 1970.
    pub now_ms: u64,
    /// When the first point begins.
    pub start_ms: u64,
    /// The length of each point. The last one may still be in progress.
    pub step_ms: u64,
    /// By node number.
    pub nodes: Vec<NodeHistory>,
    /// The nodes that did not answer.
    pub missing: Vec<u64>,
}

/// One node's history.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeHistory {
    /// The node.
    pub node: u64,
    /// Equally long lists of at most 400 points, oldest first: `requests_per_second`, `errors_per_second`, `latency_p50_seconds`,
    /// `latency_p99_seconds`, `memory_bytes`, `memory_limit_bytes`, `disk_used_bytes`, `disk_free_bytes`, `cpu_cores`,
    /// `fsync_p99_seconds` and `connections`. A point is null where the node was down or had nothing to measure.
    pub series: BTreeMap<String, Vec<Option<f64>>>,
}
