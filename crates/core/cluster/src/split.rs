//! Splitting a shard, as the cluster map records it.
//!
//! ```text
//!   Split ─▶ a new shard, forming: its nodes bootstrap an empty Raft group ─▶ the old one copies its slots there, and gives them away
//!                     └── Abandon ◀── that takes too long ◀──────────────────────────────┤
//!                                                       Formed ◀── the new one has them ◀┘
//! ```
//!
//! Until the new shard is formed, the map gives all slots to the old shard, and requests go there. The old shard's log, not the
//! map, decides which of the two serves a slot.

use crate::admin_command::Refusal;
use crate::map::{ClusterMap, Forming, SHARDS_MAX, ShardRecord};
use crate::namespace::Layout;
use crate::{Slot, SlotRange};

impl ShardRecord {
    /// The shard that this one is split from, or merged into.
    pub(crate) fn partner(&self) -> Option<u32> {
        self.parent().or(self.merging.map(|merging| merging.into))
    }
}

impl ClusterMap {
    /// Begins a split: a new shard on the same nodes is to take the slots from `at` on.
    pub(crate) fn split(&mut self, shard: u32, at: Option<u16>) -> Result<(), Refusal> {
        let old = self.reshardable(shard)?;
        let at = at.filter(|at| *at > old.slots.start && old.slots.contains(Slot(*at)));
        let Some(start) = at else { return Err(Refusal::Slot { shard, slots: old.slots }) };
        if self.shards.values().filter(|s| s.namespace == old.namespace).count() >= usize::from(SHARDS_MAX) {
            return Err(Refusal::TooManyShards);
        }
        let mut record = ShardRecord::new(old.namespace, SlotRange { start, ..old.slots }, old.replicas.clone());
        // The new shard gets another preferred leader.
        record.replicas.rotate_left(1);
        self.form(record, Some(shard))
    }

    /// The record of a shard that can be split or merged now.
    pub(crate) fn reshardable(&self, shard: u32) -> Result<&ShardRecord, Refusal> {
        let record = self.shards.get(&shard).ok_or(Refusal::NoShard(shard))?;
        // Only a resize begins to divide a `single` namespace.
        let is_resizing = self.namespaces.get(&record.namespace).is_some_and(|namespace| namespace.resize.is_some());
        if !self.has_layout(record, Layout::Sharded) && record.slots == SlotRange::ALL && !is_resizing {
            return Err(Refusal::NotSharded(shard));
        }
        if record.forming.is_some() || record.is_hidden() || self.is_resharding(shard) {
            return Err(Refusal::Splitting(shard));
        }
        Ok(record)
    }

    /// Whether a shard is on either side of a split or a merge.
    #[must_use]
    pub fn is_resharding(&self, shard: u32) -> bool {
        self.shards.iter().any(|(id, record)| record.partner().is_some_and(|partner| partner == shard || *id == shard))
    }

    /// Adds a shard whose nodes bootstrap its group. It takes its slots `from` another shard, or begins empty.
    pub(crate) fn form(&mut self, record: ShardRecord, from: Option<u32>) -> Result<(), Refusal> {
        if let Some((unaware, _)) = self.nodes.iter().find(|(_, node)| node.engine == 0 && !node.role.is_gateway()) {
            return Err(Refusal::EngineUnknown(*unaware));
        }
        let engine = |node: &u64| self.nodes.get(node).map(|record| (*node, record.engine));
        let forming = Some(Forming { from, initial_members: record.replicas.iter().filter_map(engine).collect() });
        let number = self.next_number();
        self.shards.insert(
            number,
            ShardRecord { forming, split_off: from.is_some(), created: from.is_none(), claimed_term: 0, ..record },
        );
        Ok(())
    }

    /// Completes a forming shard, which takes its slots from its parent.
    pub(crate) fn formed(&mut self, shard: u32) {
        let Some(record) = self.shards.get_mut(&shard) else { return };
        let start = record.slots.start;
        if let Some(old) = record.forming.take().and_then(|forming| self.shards.get_mut(&forming.from?)) {
            old.slots.end = start - 1;
        }
    }

    /// Cancels a split. A forming shard that begins empty is replaced, for another attempt.
    pub(crate) fn abandon(&mut self, shard: u32) -> Result<(), Refusal> {
        match self.shards.get(&shard).and_then(|record| record.forming.as_ref()) {
            Some(Forming { from: Some(_), .. }) => drop(self.shards.remove(&shard)),
            Some(Forming { from: None, .. }) => self.begin_empty(shard)?,
            None => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::admin_command::{AdminCommand, Refusal};
    use crate::testing::map;
    use crate::version::{ClusterVersion, Feature};
    use crate::{ClusterMap, SLOT_COUNT, ShardRecord, SlotRange};
    use stdx::{NodeId, ShardId};

    /// The shard that is being formed out of another one.
    fn child_of(map: &ClusterMap, parent: u32) -> Option<(ShardId, &ShardRecord)> {
        map.shards.iter().find(|(_, s)| s.parent() == Some(parent)).map(|(id, s)| (ShardId(*id), s))
    }

    fn split(map: &ClusterMap, shard: u32, at: u16) -> Result<ClusterMap, Refusal> {
        map.after(&AdminCommand::Split { shard, at: Some(at) }).map(|after| after.expect("a new shard is a change"))
    }

    #[test]
    fn a_shard_that_forms_serves_nothing_before_it_has_its_slots() {
        let map = map(&["", "", "", ""]);
        let older = map.to_json();
        let forming = split(&map, 2, 300).unwrap();
        assert_eq!(forming.shards_of(2).collect::<Vec<_>>(), map.shards_of(2).collect::<Vec<_>>());
        let (child, record) = child_of(&forming, 2).unwrap();
        assert_eq!((child, record.slots), (ShardId(19), SlotRange { start: 300, end: 1023 }));
        assert_eq!(record.replicas, [2, 3, 1], "another node is to lead it");
        assert_eq!(ClusterMap::from_json(&forming.to_json()).unwrap(), forming);

        let formed = forming.after(&AdminCommand::Formed { shard: 19 }).unwrap().unwrap();
        assert_eq!(formed.after(&AdminCommand::Formed { shard: 19 }), Ok(None), "it is said until it is known");
        assert_eq!(formed.after(&AdminCommand::Abandon { shard: 19 }), Ok(None), "it has slots");
        for slot in 0..SLOT_COUNT {
            let owners = formed.shards_of(2).filter(|(_, s)| (s.slots.start..=s.slots.end).contains(&slot)).count();
            assert_eq!(owners, 1, "slot {slot}");
        }
        assert!(formed.founded().eq(map.founded()));
        assert!(!String::from_utf8_lossy(&older).contains("next_shard"), "a map without splits is as it always was");
    }

    #[test]
    fn no_number_is_used_twice() {
        let forming = split(&map(&["", "", ""]), 2, 300).unwrap();
        let abandoned = forming.after(&AdminCommand::Abandon { shard: 19 }).unwrap().unwrap();
        assert!(child_of(&abandoned, 2).is_none());
        assert_eq!([18, 19, 20].map(|shard| abandoned.is_gone(ShardId(shard))), [false, true, false]);
        assert!(split(&abandoned, 2, 300).unwrap().shards.contains_key(&20));
    }

    #[test]
    fn a_node_founds_with_the_engine_that_it_had_when_the_shard_was_wanted() {
        let mut map = map(&["", "", ""]);
        let record = split(&map, 2, 300).unwrap().shards[&19].clone();
        assert!(
            record.may_bootstrap(NodeId(1), 1) && !record.may_bootstrap(NodeId(1), 7),
            "7 lost what 1 has promised"
        );
        assert!(!record.may_bootstrap(NodeId(4), 4), "it holds no replica of the old one");
        map.nodes.get_mut(&2).unwrap().engine = 0;
        assert_eq!(split(&map, 2, 300), Err(Refusal::EngineUnknown(2)));
    }

    #[test]
    fn what_cannot_be_split_is_refused() {
        let map = map(&["", "", ""]);
        let slots = map.shards[&2].slots;
        assert_eq!(split(&map, 99, 300), Err(Refusal::NoShard(99)));
        assert_eq!(split(&map, 1, 300), Err(Refusal::NotSharded(1)));
        for at in [0, slots.end + 1] {
            assert_eq!(split(&map, 2, at), Err(Refusal::Slot { shard: 2, slots }));
        }
        let forming = split(&map, 2, 300).unwrap();
        for shard in [2, 19] {
            assert_eq!(split(&forming, shard, 500), Err(Refusal::Splitting(shard)));
        }
        let early = ClusterMap { cluster_version: ClusterVersion(Feature::Splits as u32 - 1), ..map.clone() };
        assert_eq!(split(&early, 2, 300), Err(Refusal::NotYet(Feature::Splits)));
        let place = AdminCommand::Place { shard: 19, replicas: vec![1, 2], epoch: 1 };
        assert_eq!(forming.after(&place), Err(Refusal::Splitting(19)));
    }
}
