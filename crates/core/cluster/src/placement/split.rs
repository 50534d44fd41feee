//! Chooses the next split: a shard with too much data, or too many requests for one leader.
//!
//! Splitting converges. No split is undone while it is needed, and each leaves at most three quarters in either shard. A
//! measurement holds only for the slots that it covered, so both halves are measured again before either is split.

use super::{Planner, Rules, Seen, Step, absent};
use crate::admin_command::AdminCommand;
use crate::map::{ClusterMap, ShardRecord};
use crate::namespace::resize_step;
use crate::version::Feature;
use crate::{SlotRange, map::SlotRangeForm};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Automatic splits stop at this many shards of a namespace per node: further leaders would spread no load.
const SHARDS_PER_NODE: usize = 64;

/// An amount, and the slot that about halves it; `None` if no slot leaves a quarter on either side.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Measured {
    /// The total.
    pub amount: u64,
    /// The first slot of the second half.
    pub half: Option<u16>,
}

/// A shard's load, as its leader measures it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Load {
    /// The slots that it has.
    #[serde(with = "SlotRangeForm")]
    pub slots: SlotRange,
    /// Bytes that it holds.
    pub size: Measured,
    /// Requests that it answers in a second, over a minute.
    pub rate: Measured,
}

impl Measured {
    /// The excess over `limit` in percent, and the slot to split at. A limit of 0 means none.
    fn excess(self, limit: u64) -> Option<(u64, u16)> {
        let above = self.amount.checked_sub(limit).filter(|above| limit > 0 && *above > 0)?;
        Some((above.saturating_mul(100) / limit, self.half?))
    }
}

impl Load {
    /// If the rules split a shard with this load: the excess in percent, the slot, and the reason.
    #[must_use]
    pub fn excess(&self, rules: &Rules) -> Option<(u64, u16, String)> {
        let Load { size, rate, .. } = self;
        let size = size.excess(rules.split_above).map(|(above, at)| {
            (above, at, format!("it holds {} MiB, more than {}", size.amount >> 20, rules.split_above >> 20))
        });
        let rate = rate.excess(rules.split_above_rate).map(|(above, at)| {
            (above, at, format!("it serves {} requests a second, more than {}", rate.amount, rules.split_above_rate))
        });
        size.into_iter().chain(rate).max_by_key(|(above, ..)| *above)
    }
}

/// The next step of each namespace whose number of shards an operator has changed.
pub(super) fn resize(map: &ClusterMap, seen: Seen<'_>) -> impl Iterator<Item = Step> {
    map.namespaces.iter().filter_map(move |(id, namespace)| {
        let (order, wanted) = (resize_step(map, *id)?, namespace.initial_shards);
        // A merge with a shard that is lost for good would cost its neighbour's data in the recovery.
        let is_down = |shard| absent(map, shard, |node| seen.unreachable.contains_key(&node)).1 > 0;
        if matches!(order, AdminCommand::Merge { .. }) && map.shards_of(*id).any(|(_, shard)| is_down(shard)) {
            return None;
        }
        Some(Step { order, reason: format!("namespace {} changes its number of shards to {wanted}", namespace.name) })
    })
}

impl Planner<'_> {
    /// Splits the shard that is farthest above a limit. One at a time: each costs a copy.
    pub(super) fn split(&self) -> Option<Step> {
        let shards = &self.map.shards;
        let may_split = self.rules.may_split() && self.map.cluster_version.allows(Feature::Splits);
        if !may_split || shards.values().any(|s| s.forming.is_some() || s.merging.is_some()) {
            return None;
        }
        let most = SHARDS_PER_NODE * self.map.data_nodes().count();
        let is_below_limit = |s: &ShardRecord| shards.values().filter(|o| o.namespace == s.namespace).count() < most;
        let wanted = self.seen.loads.iter().filter_map(|(id, load)| {
            let shard = shards.get(id).filter(|s| s.slots == load.slots && is_below_limit(s) && self.has_majority(s));
            shard.and_then(|_| load.excess(self.rules)).map(|(above, at, why)| (above, Reverse(*id), at, why))
        });
        let (_, Reverse(shard), at, why) = wanted.max()?;
        let reason = format!("shard {shard}: {why}; a new one takes its slots from {at} on");
        Some(Step { order: AdminCommand::Split { shard, at: Some(at) }, reason })
    }
}
