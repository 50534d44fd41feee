//! Chooses the next merge: a cold shard into a cold neighbour.
//!
//! A cold shard is below a quarter of the split thresholds, so a merged shard must double before it is split again.

use super::{Load, Planner, Rules, Step};
use crate::admin_command::AdminCommand;
use crate::map::ShardRecord;
use crate::namespace::{Layout, NamespaceId};
use crate::version::Feature;
use stdx::ShardId;

/// Limit on the bytes of keys and values in a merge. They travel as one log entry, for which both shards pause.
pub const MERGE_BYTES_MAX: usize = 16 << 20;
/// A cold shard takes fewer bytes on disk, where they are compressed.
const COLD_BYTES: u64 = MERGE_BYTES_MAX as u64 / 4;
/// A cold shard serves fewer requests per second.
const COLD_RATE: u64 = 100;

impl Load {
    /// Whether the load is negligible for every rule. The leader then does not report it, so idle shards cost no messages.
    #[must_use]
    pub fn is_cold(&self, rules: &Rules) -> bool {
        let is_below = |amount: u64, cold: u64, split: u64| amount < cold && (split == 0 || amount * 4 < split);
        is_below(self.size.amount, COLD_BYTES, rules.split_above)
            && is_below(self.rate.amount, COLD_RATE, rules.split_above_rate)
    }
}

impl Planner<'_> {
    pub(super) fn merge(&self) -> Option<Step> {
        if !self.rules.merge || !self.map.cluster_version.allows(Feature::Merges) {
            return None;
        }
        let mut sharded =
            self.map.namespaces.iter().filter(|(id, namespace)| {
                namespace.layout == Layout::Sharded && self.map.check_merges_in(**id).is_ok()
            });
        sharded.find_map(|(id, _)| self.merge_in(*id))
    }

    /// The neighbours with the fewest slots come first: splits are undone from the last one back.
    fn merge_in(&self, namespace: NamespaceId) -> Option<Step> {
        let mut shards: Vec<_> = self.map.shards_of(namespace).collect();
        let bootstrapped = self.map.founded().filter(|(_, of, _)| *of == namespace).count();
        if shards.len() <= bootstrapped.max(usize::from(self.map.namespaces.get(&namespace)?.initial_shards)) {
            return None;
        }
        shards.sort_by_key(|(_, shard)| shard.slots.start);
        let is_cold = |(id, shard): &(ShardId, &ShardRecord)| {
            self.has_majority(shard)
                && !shard.replicas.iter().any(|node| self.seen.disks.contains_key(node))
                && self.seen.loads.get(&id.0).is_none_or(|load| load.is_cold(self.rules))
        };
        let cold = shards.iter().zip(&shards[1..]).filter(|(left, right)| is_cold(left) && is_cold(right));
        let ((into, _), (shard, _)) = cold.min_by_key(|((_, left), (_, right))| right.slots.end - left.slots.start)?;
        let reason =
            format!("shard {}: it and its neighbour are small and idle; shard {} takes its slots", shard.0, into.0);
        Some(Step { order: AdminCommand::Merge { shard: shard.0 }, reason })
    }
}
