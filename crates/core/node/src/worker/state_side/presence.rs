//! The inputs of placement about nodes: which are reachable, since when the others are not, and whose disk is full or stalled.

use cluster::Eligibility;
use cluster::placement::Disk;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// This worker's view of the nodes.
#[derive(Debug, Default)]
pub struct Presence {
    reachable: BTreeSet<NodeId>,
    unreachable_since: BTreeMap<NodeId, Mono>,
    disks: BTreeMap<u64, Disk>,
}

impl Presence {
    /// A node has become reachable.
    pub fn found(&mut self, node: NodeId) {
        self.reachable.insert(node);
        self.unreachable_since.remove(&node);
    }

    /// A node has become unreachable.
    pub fn lost(&mut self, node: NodeId, now: Mono) {
        self.reachable.remove(&node);
        self.unreachable_since.entry(node).or_insert(now);
    }

    /// Records a node's leader eligibility, which includes the state of its disk.
    pub fn eligibility(&mut self, node: NodeId, eligibility: Eligibility) {
        match Disk::of(eligibility) {
            Some(disk) => self.disks.insert(node.0, disk),
            None => self.disks.remove(&node.0),
        };
    }

    /// Nodes whose disk takes no replica.
    pub fn disks(&self) -> &BTreeMap<u64, Disk> {
        &self.disks
    }

    /// How long each unreachable node of `nodes` has been so. A node that was never reachable counts from the first
    /// call that names it.
    pub fn unreachable(&mut self, nodes: impl Iterator<Item = u64>, now: Mono) -> BTreeMap<u64, Duration> {
        let nodes: BTreeSet<u64> = nodes.collect();
        // A node that was removed starts from zero if it joins again.
        self.unreachable_since.retain(|id, _| nodes.contains(&id.0));
        let unreachable = nodes.into_iter().filter(|id| !self.reachable.contains(&NodeId(*id)));
        unreachable.map(|id| (id, now.since(*self.unreachable_since.entry(NodeId(id)).or_insert(now)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_counted_from_when_it_began() {
        let at = |s: u64| Mono(s * 1_000_000_000);
        let mut presence = Presence::default();
        presence.found(NodeId(1));
        presence.lost(NodeId(2), at(5));
        presence.lost(NodeId(2), at(7));
        let unreachable = |presence: &mut Presence, s| {
            presence.unreachable([1, 2, 3].into_iter(), at(s)).into_iter().collect::<Vec<_>>()
        };
        assert_eq!(unreachable(&mut presence, 10), [(2, Duration::from_secs(5)), (3, Duration::ZERO)]);
        presence.found(NodeId(2));
        assert_eq!(unreachable(&mut presence, 12), [(3, Duration::from_secs(2))]);
        assert!(presence.unreachable([1, 2].into_iter(), at(13)).is_empty());
        assert_eq!(unreachable(&mut presence, 14), [(3, Duration::ZERO)], "it was removed and has joined again");
    }

    #[test]
    fn a_disk_takes_nothing_until_its_node_says_otherwise() {
        let mut presence = Presence::default();
        presence.eligibility(NodeId(1), Eligibility::Full);
        presence.eligibility(NodeId(2), Eligibility::Ineligible);
        presence.eligibility(NodeId(3), Eligibility::Stalled);
        assert_eq!(*presence.disks(), BTreeMap::from([(1, Disk::Full), (3, Disk::Stalled)]));
        presence.eligibility(NodeId(1), Eligibility::Ineligible);
        presence.eligibility(NodeId(3), Eligibility::Eligible);
        assert!(presence.disks().is_empty());
    }
}
