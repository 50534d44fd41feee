//! The inputs of placement besides the cluster map.

use super::Load;
use crate::message::Eligibility;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// Why the disk of a node takes no replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Disk {
    /// It has no free space.
    Full,
    /// A write to it has stalled.
    Stalled,
}

impl Disk {
    /// The disk fault that a node's reported eligibility implies.
    #[must_use]
    pub fn of(eligibility: Eligibility) -> Option<Disk> {
        match eligibility {
            Eligibility::Full => Some(Disk::Full),
            Eligibility::Stalled => Some(Disk::Stalled),
            Eligibility::Eligible | Eligibility::Ineligible | Eligibility::Impaired => None,
        }
    }
}

/// As the end of a sentence about the disk.
impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Disk::Full => "is full",
            Disk::Stalled => "is stalled",
        })
    }
}

/// A node's view of all nodes and shards. The leader of the system shard plans by its own view, and serves it to nodes that show
/// the plan.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterView {
    /// The unreachable nodes, each with the time since it was last heard.
    pub silent: BTreeMap<u64, Duration>,
    /// Nodes whose disk takes no replica.
    pub disks: BTreeMap<u64, Disk>,
    /// By node, the shards for whose new replicas it has recently lacked disk space.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub no_space: BTreeMap<u64, BTreeSet<u32>>,
    /// The measured loads of shards. Cold shards (`Load::is_cold`) are omitted.
    pub loads: BTreeMap<u32, Load>,
    /// Whether every leader has had time to measure and report since the last change. Until then, an omitted shard may have any
    /// load.
    pub measured: bool,
}

/// A borrowed `ClusterView`. It can also be made from the unreachable nodes alone.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    pub(super) unreachable: &'a BTreeMap<u64, Duration>,
    pub(super) disks: &'a BTreeMap<u64, Disk>,
    pub(super) no_space: &'a BTreeMap<u64, BTreeSet<u32>>,
    pub(super) loads: &'a BTreeMap<u32, Load>,
    pub(super) measured: bool,
}

impl Seen<'_> {
    /// Whether a node cannot acknowledge entries at the moment: it is unreachable, or its disk is stalled.
    pub(super) fn is_away(&self, node: u64) -> bool {
        self.unreachable.contains_key(&node) || self.disks.get(&node) == Some(&Disk::Stalled)
    }

    /// Whether a node has recently lacked the disk space for a replica of this shard.
    pub(super) fn lacks_space(&self, node: u64, shard: u32) -> bool {
        self.no_space.get(&node).is_some_and(|shards| shards.contains(&shard))
    }
}

impl<'a> From<&'a ClusterView> for Seen<'a> {
    fn from(ClusterView { silent: unreachable, disks, no_space, loads, measured }: &'a ClusterView) -> Seen<'a> {
        Seen { unreachable, disks, no_space, loads, measured: *measured }
    }
}

impl<'a> From<&'a BTreeMap<u64, Duration>> for Seen<'a> {
    fn from(unreachable: &'a BTreeMap<u64, Duration>) -> Seen<'a> {
        static NO_DISKS: BTreeMap<u64, Disk> = BTreeMap::new();
        static ALL_FIT: BTreeMap<u64, BTreeSet<u32>> = BTreeMap::new();
        static NO_LOADS: BTreeMap<u32, Load> = BTreeMap::new();
        Seen { unreachable, disks: &NO_DISKS, no_space: &ALL_FIT, loads: &NO_LOADS, measured: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_json() {
        let (unreachable, disks) = ([(3, Duration::from_secs(7))].into(), [(1, Disk::Full), (2, Disk::Stalled)].into());
        let view = ClusterView { silent: unreachable, disks, ..ClusterView::default() };
        let golden =
            r#"{"silent":{"3":{"secs":7,"nanos":0}},"disks":{"1":"full","2":"stalled"},"loads":{},"measured":false}"#;
        assert_eq!(serde_json::to_string(&view).unwrap(), golden);
        assert_eq!(serde_json::from_str::<ClusterView>(golden).unwrap(), view);
    }
}
