//! The invariants of the cluster map, which `bootstrap` establishes and every admin command preserves:
//!
//! - a shard's replicas are one or more distinct nodes of the map, and none is a gateway;
//! - a shard's namespace exists, and so does the restore of a hidden shard;
//! - the serving shards of a Redis namespace partition the slots, and a shard of any other layout has all slots;
//! - a split takes the upper slots of its parent, and a merge goes into the shard with the preceding slots;
//! - no shard is both present and retired, and shards and restores have numbers `< next_shard`, unless that is 0;
//! - draining nodes are in the map;
//! - a pending raise has `to > cluster_version`, and some node has not acknowledged it;
//! - at most one backup schedule, one single backup and one standby run.

use crate::map::{ClusterMap, Nodes, ShardRecord, Shards};
use crate::namespace::{NamespaceId, Namespaces, check_sites};
use crate::{SLOT_COUNT, SlotRange};
use std::collections::BTreeMap;

impl ClusterMap {
    /// Checks the map's invariants. For the simulator and tests: a node must not panic on a map that it reads.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check_invariants(&self) {
        for (id, shard) in &self.shards {
            check_replicas(&self.nodes, *id, shard);
            assert!(self.namespaces.contains_key(&shard.namespace), "the namespace of shard {id} is not in the map");
            assert!(!self.retired.contains_key(id), "shard {id} is both present and retired");
            if let Some(restore) = shard.restore {
                assert!(
                    self.restores.contains_key(&restore),
                    "shard {id} is hidden by restore {restore}, which has ended"
                );
            }
            check_partners(&self.shards, *id, shard);
        }
        check_slots(&self.namespaces, &self.shards);
        check_sites(&self.namespaces, &self.shards);
        let mut numbers = self.shards.keys().chain(self.retired.keys()).chain(self.restores.keys());
        assert!(self.next_shard == 0 || numbers.all(|id| *id < self.next_shard), "the next number is unused");
        assert!(self.draining.iter().all(|node| self.nodes.contains_key(node)), "draining nodes are in the map");
        if let Some(rise) = &self.rise {
            assert!(rise.to > self.cluster_version, "a pending raise is above the cluster version");
            assert!(rise.promised.iter().all(|node| self.nodes.contains_key(node)), "only members acknowledge a raise");
            assert!(rise.promised.len() < self.nodes.len(), "a raise completes with the last acknowledgement");
        }
        let schedules = self.backups.running().filter(|(_, spec)| spec.schedule.is_some()).count();
        let singles = self.backups.running().count() - schedules;
        assert!(schedules <= 1 && singles <= 1, "at most one schedule and one single backup run");
        let standbys = self.restores.values().filter_map(|restore| restore.standby()).count();
        assert!(standbys <= 1, "a cluster has at most one standby");
    }
}

fn check_replicas(nodes: &Nodes, id: u32, shard: &ShardRecord) {
    assert!(!shard.replicas.is_empty(), "shard {id} has no replica");
    for (at, node) in shard.replicas.iter().enumerate() {
        assert!(nodes.contains_key(node), "shard {id} has a replica on node {node}, which is not in the map");
        assert!(!nodes[node].role.is_gateway(), "shard {id} has a replica on gateway {node}");
        assert!(!shard.replicas[..at].contains(node), "shard {id} has two replicas on node {node}");
    }
    assert!(shard.moving || shard.from.is_empty(), "shard {id} has the members of a move that has ended");
}

fn check_partners(shards: &Shards, id: u32, shard: &ShardRecord) {
    let slots_of = |other: u32| shards.get(&other).filter(|s| s.namespace == shard.namespace).map(|s| s.slots);
    if let Some(parent) = shard.parent() {
        let is_upper_part = |slots: SlotRange| slots.start < shard.slots.start && slots.end == shard.slots.end;
        assert!(
            slots_of(parent).is_some_and(is_upper_part),
            "shard {id} does not take the upper slots of shard {parent}"
        );
    }
    if let Some(merging) = shard.merging {
        let precedes = |slots: SlotRange| slots.end + 1 == shard.slots.start;
        assert!(
            slots_of(merging.into).is_some_and(precedes),
            "shard {id} is merging into a shard that does not precede it"
        );
    }
}

fn check_slots(namespaces: &Namespaces, shards: &Shards) {
    let mut serving: BTreeMap<NamespaceId, Vec<SlotRange>> = BTreeMap::new();
    for (id, shard) in shards {
        if !namespaces[&shard.namespace].layout.is_redis() {
            assert!(shard.slots == SlotRange::ALL, "shard {id} lacks slots, though its namespace is not sharded");
        } else if shard.parent().is_none() && !shard.is_hidden() {
            serving.entry(shard.namespace).or_default().push(shard.slots);
        }
    }
    for (namespace, mut ranges) in serving {
        ranges.sort_unstable_by_key(|slots| slots.start);
        let follow = |next: u16, slots: &SlotRange| (slots.start == next && next <= slots.end).then(|| slots.end + 1);
        let end = ranges.iter().try_fold(0, follow);
        assert!(end == Some(SLOT_COUNT), "the shards of namespace {namespace} do not partition the slots: {ranges:?}");
    }
}
