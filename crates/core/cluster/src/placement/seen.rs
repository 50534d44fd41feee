//! What placement goes by besides the cluster map.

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
    /// It has no room.
    Full,
    /// A write to it does not end.
    Stalled,
}

impl Disk {
    /// What is wrong with the disk of a node that says this of itself.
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

/// What a node knows of all nodes and shards. The leader of the system shard plans by its own, and gives it to whoever shows the plan.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterView {
    /// For how long nodes have not been heard; those that it does not name are heard.
    pub silent: BTreeMap<u64, Duration>,
    /// Nodes whose disk takes no replica.
    pub disks: BTreeMap<u64, Disk>,
    /// By node, the shards for whose new replicas it has recently lacked disk space.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub no_space: BTreeMap<u64, BTreeSet<u32>>,
    /// What was measured of shards. Those that are cold (`Load::is_cold`) are missing.
    pub loads: BTreeMap<u32, Load>,
    /// Whether every leader has had the time to measure and to say so since anything changed. Until then a shard that is missing may be
    /// anything.
    pub measured: bool,
}

/// The parts of a `ClusterView`. Who knows only for how long some nodes are silent may say just that.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    pub(super) silent: &'a BTreeMap<u64, Duration>,
    pub(super) disks: &'a BTreeMap<u64, Disk>,
    pub(super) no_space: &'a BTreeMap<u64, BTreeSet<u32>>,
    pub(super) loads: &'a BTreeMap<u32, Load>,
    pub(super) measured: bool,
}

impl Seen<'_> {
    /// Whether a node confirms no entry at the moment: it is silent, or its disk is stalled.
    pub(super) fn is_away(&self, node: u64) -> bool {
        self.silent.contains_key(&node) || self.disks.get(&node) == Some(&Disk::Stalled)
    }

    /// Whether a node has recently lacked the disk space for a replica of this shard.
    pub(super) fn lacks_space(&self, node: u64, shard: u32) -> bool {
        self.no_space.get(&node).is_some_and(|shards| shards.contains(&shard))
    }
}

impl<'a> From<&'a ClusterView> for Seen<'a> {
    fn from(ClusterView { silent, disks, no_space, loads, measured }: &'a ClusterView) -> Seen<'a> {
        Seen { silent, disks, no_space, loads, measured: *measured }
    }
}

impl<'a> From<&'a BTreeMap<u64, Duration>> for Seen<'a> {
    fn from(silent: &'a BTreeMap<u64, Duration>) -> Seen<'a> {
        static NO_DISKS: BTreeMap<u64, Disk> = BTreeMap::new();
        static ALL_FIT: BTreeMap<u64, BTreeSet<u32>> = BTreeMap::new();
        static NO_LOADS: BTreeMap<u32, Load> = BTreeMap::new();
        Seen { silent, disks: &NO_DISKS, no_space: &ALL_FIT, loads: &NO_LOADS, measured: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_json() {
        let (silent, disks) = ([(3, Duration::from_secs(7))].into(), [(1, Disk::Full), (2, Disk::Stalled)].into());
        let survey = ClusterView { silent, disks, ..ClusterView::default() };
        let golden =
            r#"{"silent":{"3":{"secs":7,"nanos":0}},"disks":{"1":"full","2":"stalled"},"loads":{},"measured":false}"#;
        assert_eq!(serde_json::to_string(&survey).unwrap(), golden);
        assert_eq!(serde_json::from_str::<ClusterView>(golden).unwrap(), survey);
    }
}
