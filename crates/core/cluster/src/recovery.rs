//! Recovery from quorum loss: an operator's action when most replicas of some shards are permanently lost.
//!
//! ```text
//!   survivors' logs ─ assess ─▶ a recovery source per shard ─ it becomes sole voter ─▶ Lose ─▶ placement adds replicas
//! ```
//!
//! This can lose acknowledged writes: entries that only the lost nodes had are gone, and all entries of a recovery source count
//! as committed. So it never happens automatically.

mod sites;
#[cfg(test)]
pub(crate) mod testing;

pub(crate) use sites::may_stay;

use crate::NamespaceId;
use crate::admin_command::Refusal;
use crate::map::{ClusterMap, ShardRecord};
use crate::version::Feature;
use serde::{Deserialize, Serialize};
use sites::RolledBackSites;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{NodeId, ShardId};

/// A recovery raises the map version by this much. If lost nodes return with changes of their own, their map is still older, and
/// they stop.
const VERSION_LEAP: u64 = 1 << 20;

/// The last entry of a log. Of two logs, the one with the greater end has all committed entries of the other (Raft, 5.4.1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct LogEnd {
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// The log ends of a node's intact replicas, by shard.
pub type Logs = BTreeMap<u32, LogEnd>;

/// The recovery plan for the shards that have no majority without the lost nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovery {
    /// Shards that are recovered from one survivor, with its node and log end.
    pub recovery_sources: BTreeMap<u32, (u64, LogEnd)>,
    /// Shards without a surviving replica, and the other sides of their splits and merges.
    pub emptied: BTreeSet<u32>,
}

/// The shards of a grown namespace in which a recovery may leave parts of transactions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TornShards {
    /// Those that may lose their part.
    pub recovered: Vec<u32>,
    /// Those that lose all their data.
    pub emptied: Vec<u32>,
    /// Those that keep the parts that they have installed. They abort the prepared ones whose commit record is lost.
    pub intact: Vec<u32>,
}

impl Recovery {
    /// Where it may tear transactions: in each grown namespace that loses some of its data, but not all. No site is grown.
    #[must_use]
    pub fn torn(&self, map: &ClusterMap) -> BTreeMap<NamespaceId, TornShards> {
        let mut torn = BTreeMap::<NamespaceId, TornShards>::new();
        for (shard, record) in map.shards.iter().filter(|(_, record)| !record.is_hidden()) {
            let shards = torn.entry(record.namespace).or_default();
            if self.recovery_sources.contains_key(shard) {
                shards.recovered.push(*shard);
            } else if self.emptied.contains(shard) {
                shards.emptied.push(*shard);
            } else {
                shards.intact.push(*shard);
            }
        }
        torn.retain(|namespace, TornShards { recovered, emptied, intact }| {
            let loses_part = !recovered.is_empty() || (!emptied.is_empty() && !intact.is_empty());
            loses_part && map.is_grown(*namespace)
        });
        torn
    }
}

/// Plans a recovery with only these survivors.
///
/// # Errors
/// When no replica of the system shard survives.
pub fn assess(map: &ClusterMap, survivors: &BTreeMap<u64, Logs>) -> Result<Recovery, Refusal> {
    let mut recovery = Recovery::default();
    for (shard, record) in &map.shards {
        let end = |node: &u64| survivors.get(node)?.get(shard).copied();
        if keeps_majority(record, |node| end(node).is_some()) {
            continue;
        }
        let members = record.replicas.iter().chain(&record.from);
        // A replica that lacks part of a restore has no consistent state.
        let is_intact = |end: &LogEnd| end.index >= record.restored_index;
        match members.filter_map(|node| Some((end(node).filter(is_intact)?, Reverse(*node)))).max() {
            Some((end, Reverse(node))) => drop(recovery.recovery_sources.insert(*shard, (node, end))),
            None if *shard == ShardId::SYSTEM.0 => return Err(Refusal::NothingLeft(*shard)),
            None => drop(recovery.emptied.insert(*shard)),
        }
    }
    for (shard, record) in &map.shards {
        let Some(partner) = record.partner() else { continue };
        // A parent that is recovered adopts the slots that the map gives it. Otherwise nobody knows which slots a survivor has.
        let is_settled = record.parent().is_some() && recovery.recovery_sources.contains_key(&partner);
        if !is_settled && [*shard, partner].iter().any(|side| recovery.emptied.contains(side)) {
            recovery.emptied.extend([*shard, partner]);
        }
    }
    recovery.recovery_sources.retain(|shard, _| !recovery.emptied.contains(shard));
    Ok(recovery)
}

/// Whether a shard can still commit. During a move it needs a majority of both its old and its new members.
pub(crate) fn keeps_majority(record: &ShardRecord, survives: impl Fn(&u64) -> bool) -> bool {
    let decides =
        |voters: &[u64]| voters.is_empty() || voters.iter().filter(|node| survives(node)).count() > voters.len() / 2;
    decides(&record.replicas) && decides(&record.from)
}

impl ClusterMap {
    /// Removes lost nodes and their replicas from the map.
    pub(crate) fn lose(
        &mut self,
        lost: &BTreeSet<u64>,
        inherited: &BTreeSet<u32>,
        emptied: &BTreeSet<u32>,
    ) -> Result<(), Refusal> {
        lost.iter().try_for_each(|node| self.topology().known(*node))?;
        self.version += VERSION_LEAP;
        let rolled_back = RolledBackSites::new(self, inherited, emptied);
        self.nodes.retain(|node, _| !lost.contains(node));
        self.draining.retain(|node| !lost.contains(node));
        let dropped = self.cancel_resharding(emptied);
        emptied.difference(&dropped).try_for_each(|shard| self.begin_empty(*shard))?;
        // A recovery source may have missed a split or a merge, unless shards never changed. Backups must learn that logs were
        // rewritten.
        let is_noted = self.next_shard > 0 || self.backups.running().next().is_some();
        let recovered = (is_noted && self.cluster_version.allows(Feature::RecoveryNumbers)).then(|| self.next_number());
        for shard in inherited {
            self.shards.entry(*shard).and_modify(|record| record.recovered = recovered);
        }
        let is_hit = |record: &ShardRecord| record.replicas.iter().chain(&record.from).any(|node| lost.contains(node));
        for (shard, record) in self.shards.iter_mut().filter(|(_, record)| is_hit(record)) {
            record.replicas.retain(|node| !lost.contains(node));
            record.from.retain(|node| !lost.contains(node));
            if record.replicas.is_empty() {
                record.replicas.clone_from(&record.from);
            }
            if record.replicas.is_empty() {
                return Err(Refusal::NothingLeft(*shard));
            }
            record.moving = true;
            record.epoch += 1;
            // All nodes that bootstrap a group must use the same members.
            record.forming.iter_mut().for_each(|forming| forming.initial_members.clear());
        }
        rolled_back.replace(self);
        Ok(())
    }

    /// Cancels the splits and merges of these shards. Returns the new shards of the splits, which it removes.
    fn cancel_resharding(&mut self, shards: &BTreeSet<u32>) -> BTreeSet<u32> {
        let mut dropped = BTreeSet::new();
        self.shards.retain(|shard, record| {
            let is_cancelled = record.partner().is_some_and(|other| shards.contains(shard) || shards.contains(&other));
            let is_dropped = is_cancelled && record.merging.take().is_none();
            dropped.extend(is_dropped.then_some(*shard));
            !is_dropped
        });
        dropped
    }

    /// Replaces a shard with an empty one. That has a new number, so that no state of the old shard is mistaken for its own.
    pub(crate) fn begin_empty(&mut self, shard: u32) -> Result<(), Refusal> {
        let old = self.shards.get(&shard).ok_or(Refusal::NoShard(shard))?;
        // Placement keeps the system shard on live nodes. If no remaining node may hold the shard, it begins elsewhere and moves
        // later.
        let mut replicas: Vec<u64> = self.stateful_nodes().collect();
        if replicas.iter().any(|node| self.topology().may_hold(*node, old.namespace)) {
            replicas.retain(|node| self.topology().may_hold(*node, old.namespace));
        }
        replicas.sort_by_key(|node| (!self.role(*node).holds_data(), !self.hosts(NodeId(*node), ShardId::SYSTEM)));
        replicas.truncate(old.replicas.len());
        self.begin_empty_on(shard, replicas)
    }

    /// The same on these nodes.
    pub(crate) fn begin_empty_on(&mut self, shard: u32, replicas: Vec<u64>) -> Result<(), Refusal> {
        let old = self.shards.get(&shard).ok_or(Refusal::NoShard(shard))?.clone();
        if shard == ShardId::SYSTEM.0 || self.is_resharding(shard) || replicas.is_empty() {
            return Err(Refusal::NothingLeft(shard));
        }
        let record = ShardRecord::new(old.namespace, old.slots, replicas);
        self.form(
            ShardRecord { keyspace: old.keyspace, retention: old.retention, restore: old.restore, ..record },
            None,
        )?;
        self.retire(shard);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_command::AdminCommand;
    use crate::testing::{after, map};

    /// Nodes whose logs are the longer the higher their number is.
    fn survivors(map: &ClusterMap, nodes: &[u64]) -> BTreeMap<u64, Logs> {
        let logs = |node: u64| {
            let held = map.shards.iter().filter(|(_, record)| record.replicas.contains(&node));
            held.map(|(shard, _)| (*shard, LogEnd { term: 2, index: node })).collect()
        };
        nodes.iter().map(|node| (*node, logs(*node))).collect()
    }

    fn lose(nodes: &[u64], emptied: &[u32]) -> AdminCommand {
        AdminCommand::Lose {
            nodes: nodes.iter().copied().collect(),
            inherited: [].into(),
            emptied: emptied.iter().copied().collect(),
        }
    }

    #[test]
    fn only_shards_without_a_majority_are_touched() {
        let mut map = map(&["", "", "", "", ""]);
        // On nodes 1 2 3, 2 3 4, 3 4 5, 4 5 1 and 5 1 2.
        map.shards.retain(|id, _| (2..7).contains(id));
        let recovery = assess(&map, &survivors(&map, &[1, 2])).unwrap();
        let recovery_sources: Vec<_> =
            recovery.recovery_sources.iter().map(|(shard, (node, _))| (*shard, *node)).collect();
        assert_eq!((recovery_sources, recovery.emptied), (vec![(3, 2), (5, 1)], BTreeSet::from([4])));

        assert_eq!(map.after(&lose(&[3, 4, 5], &[])), Err(Refusal::NothingLeft(4)), "nobody agreed to that");
        let left = after(&map, lose(&[3, 4, 5], &[4]));
        let replicas: Vec<_> = left.shards.iter().map(|(id, record)| (*id, record.replicas.clone())).collect();
        assert_eq!(replicas, [(2, vec![1, 2]), (3, vec![2]), (5, vec![1]), (6, vec![1, 2]), (7, vec![1, 2])]);
        assert_eq!(left.shards[&7].slots, map.shards[&4].slots);
        assert!(left.is_gone(ShardId(4)) && left.founded().eq(map.founded()));
    }

    #[test]
    fn transactions_are_torn_where_a_grown_namespace_loses_a_part() {
        let ungrown = map(&["", "", ""]);
        let mut grown = ungrown.clone();
        let (namespace, second) = (grown.shards[&1].namespace, 100);
        grown.shards.get_mut(&1).unwrap().slots.end = 999;
        let slots = crate::SlotRange { start: 1_000, ..crate::SlotRange::ALL };
        grown.shards.insert(second, ShardRecord::new(namespace, slots, vec![1, 2, 3]));
        grown.next_shard = second + 1;
        let torn = |map: &ClusterMap, recovered: &[u32], emptied: &[u32]| {
            let recovery_sources = recovered.iter().map(|shard| (*shard, (1, LogEnd::default()))).collect();
            let torn = Recovery { recovery_sources, emptied: emptied.iter().copied().collect() }.torn(map);
            Vec::from_iter(torn.into_iter().map(|(id, shards)| (id, [shards.recovered, shards.emptied, shards.intact])))
        };
        assert_eq!(torn(&grown, &[1, 2], &[]), [(namespace, [vec![1], vec![], vec![second]])]);
        assert_eq!(torn(&grown, &[], &[second]), [(namespace, [vec![], vec![second], vec![1]])]);
        assert_eq!(torn(&grown, &[1, second], &[]), [(namespace, [vec![1, second], vec![], vec![]])]);
        assert!(torn(&grown, &[], &[1, second]).is_empty(), "nothing is left of any transaction");
        assert!(torn(&grown, &[0, 2], &[3]).is_empty(), "other layouts have no transactions across shards");
        assert!(torn(&ungrown, &[1], &[]).is_empty());
    }

    #[test]
    fn a_later_term_counts_for_more_than_a_longer_log() {
        let map = after(
            &map(&["", "", "", "", ""]),
            AdminCommand::Place { shard: 0, replicas: vec![1, 2, 3, 4, 5], epoch: 1 },
        );
        let mut logs = survivors(&map, &[1, 2]);
        assert_eq!(assess(&map, &logs).unwrap().recovery_sources[&0].0, 2);
        logs.get_mut(&1).unwrap().insert(0, LogEnd { term: 3, index: 1 });
        assert_eq!(assess(&map, &logs).unwrap().recovery_sources[&0].0, 1);
    }

    #[test]
    fn what_survivors_know_of_the_map_is_not_lost_with_the_system_shard() {
        let stored = map(&["", "", ""]);
        let latest = after(&stored, AdminCommand::Pause);
        let order = lose(&[2, 3], &[]);
        let left = crate::carry_out(Some(&stored.to_json()), Some(&latest), &order, stdx::WallMs(1)).unwrap().unwrap();
        let left = ClusterMap::from_json(&left).unwrap();
        assert!(left.placement_paused && left.version > latest.version);
    }

    #[test]
    fn what_nobody_can_tell_is_refused() {
        let map = map(&["", "", "", ""]);
        assert_eq!(assess(&map, &survivors(&map, &[4])), Err(Refusal::NothingLeft(0)));
    }

    /// Shard 2 is on the nodes 1 2 3, and shard 3 on 2 3 4.
    #[test]
    fn a_split_or_merge_that_loses_one_side_is_cancelled() {
        let map = map(&["", "", "", ""]);
        let (child, at) = (map.peek_number(), Some(map.shards[&3].slots.end));
        let splitting = after(&map, AdminCommand::Split { shard: 3, at });
        let merging = after(&map, AdminCommand::Merge { shard: 3 });
        let unaffected = assess(&map, &survivors(&map, &[1])).unwrap();
        for (busy, partner) in [(splitting, child), (merging, 2)] {
            let recovery = assess(&busy, &survivors(&busy, &[1])).unwrap();
            assert_eq!(recovery.emptied, &unaffected.emptied | &[partner].into());
            assert!(!recovery.recovery_sources.contains_key(&partner));
            // The split or merge may also begin after the plan was made.
            for emptied in [&recovery.emptied, &unaffected.emptied] {
                let left = after(&busy, lose(&[2, 3, 4], &Vec::from_iter(emptied.iter().copied())));
                left.check_invariants();
                assert_eq!(left.shards.len(), map.shards.len());
                assert!(left.shards.values().all(|record| record.partner().is_none()));
            }
        }
    }
}
