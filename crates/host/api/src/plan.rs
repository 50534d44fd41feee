//! The placement plan.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Which replicas move, which would move next, and why.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Plan {
    /// What puts data at risk, each with its remedy.
    pub warnings: Vec<String>,
    /// Whether placement is paused.
    pub paused: bool,
    /// Shards that have lost their majority.
    pub stuck: Vec<StuckShards>,
    /// Unreachable nodes, with the number of replicas placed on each.
    pub silent: BTreeMap<u64, usize>,
    /// Nodes that get no replicas because their disk is full.
    pub full: Vec<u64>,
    /// Nodes that get no replicas because their disk has stalled.
    pub stalled: Vec<u64>,
    /// Nodes being drained, with the number of replicas that each may still hold.
    pub draining: BTreeMap<u64, usize>,
    /// Moving shards, with their target nodes.
    pub moving: BTreeMap<u32, Vec<u64>>,
    /// Splitting shards, with the first slot of the new shard.
    pub splitting: BTreeMap<u32, u16>,
    /// Merging shards, with the shard that takes their slots.
    pub merging: BTreeMap<u32, u32>,
    /// As `shortage`, within the regions of each namespace, and within each site as `NAMESPACE@SITE`.
    pub regional_shortages: BTreeMap<String, (usize, usize)>,
    /// The numbers of usable and of needed nodes, if there are too few.
    pub shortage: Option<(usize, usize)>,
    /// The next steps.
    pub next: Vec<PlannedStep>,
    /// If there are none: the steps that would follow once placement runs and all moves are done.
    pub later: Vec<PlannedStep>,
    /// The latest steps taken, oldest first.
    pub decided: Vec<PastStep>,
    /// The measured round trips between regions: what a write pays if its shard's majority spans them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub round_trips: Vec<RegionRoundTrip>,
    /// What the loss of each region would cost, if the cluster has at least two.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub region_losses: Vec<crate::Loss>,
}

/// The round trip between two regions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RegionRoundTrip {
    /// The regions. Nodes without one have the empty name.
    pub regions: [String; 2],
    /// The median over their nodes, in microseconds.
    pub round_trip_us: u64,
}

/// Shards that have lost their majority for the same reason.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StuckShards {
    /// The shards.
    pub shards: Vec<u32>,
    /// The unreachable nodes that hold their replicas.
    pub missing: Vec<u64>,
    /// How many of those must return.
    pub needed: usize,
    /// Whether all of them belong to available namespaces that another site serves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub served_elsewhere: bool,
}

/// A step that placement would take.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PlannedStep {
    /// The change in the form that nodes exchange, which may differ between releases.
    pub order: serde_json::Value,
    /// What changes and why, for people.
    pub reason: String,
}

/// A step that placement took.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PastStep {
    /// When.
    pub seconds_ago: u64,
    /// What changed and why, for people.
    pub reason: String,
}

/// What an admin command would lead to if the cluster stayed as it is otherwise.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Preview {
    /// Whether the command changes the cluster map at all.
    pub changes_map: bool,
    /// The shards whose replicas would move, including moves that are due anyway.
    pub moves: Vec<PreviewMove>,
    /// The nodes that hold replicas before or after the moves.
    pub nodes: Vec<PreviewNode>,
    /// What would hold the moves up or put data at risk.
    pub warnings: Vec<String>,
}

/// A shard whose replicas would move.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PreviewMove {
    /// The shard.
    pub shard: u32,
    /// Its namespace.
    pub namespace: String,
    /// The nodes that are to hold its replicas now.
    pub from: Vec<u64>,
    /// Those that would.
    pub to: Vec<u64>,
    /// Why its first move would happen, for people.
    pub reason: String,
}

/// How many replicas a node would hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PreviewNode {
    /// The node.
    pub node: u64,
    /// Its replicas now.
    pub replicas_before: usize,
    /// Its replicas after the moves.
    pub replicas_after: usize,
}
