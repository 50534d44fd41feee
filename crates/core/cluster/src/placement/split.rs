//! Which shard is split next: one that holds too much, or is asked too much for one leader.
//!
//! This comes to an end by itself. No split is undone while it is needed, each leaves at most three quarters in either shard, and what was measured counts
//! for the slots that the shard had then: both halves are measured anew before either is split again.

use super::{Planner, Rules, Step};
use crate::admin_command::AdminCommand;
use crate::map::ShardRecord;
use crate::version::Feature;
use crate::{SlotRange, map::SlotRangeForm};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// A namespace has no more shards than this for each node because of splits by rule: further leaders would spread nothing.
const SHARDS_PER_NODE: usize = 64;

/// An amount, and the slot from which on there is about half of it; `None` where no slot leaves a quarter of it on either side.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Measured {
    /// How much there is.
    pub amount: u64,
    /// The first slot of the second half.
    pub half: Option<u16>,
}

/// What the leader of a shard measures of it.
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
    /// By how many hundredths of the limit it is above, and where it can be halved; a limit of 0 is none.
    fn excess(self, limit: u64) -> Option<(u64, u16)> {
        let above = self.amount.checked_sub(limit).filter(|above| limit > 0 && *above > 0)?;
        Some((above.saturating_mul(100) / limit, self.half?))
    }
}

impl Load {
    /// Whether the rules want a shard with this load to be split: by how much it is too much, at which slot, and why.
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

impl Planner<'_> {
    /// Splits the shard that is farthest above a limit. One at a time: each costs a copy.
    pub(super) fn split(&self) -> Option<Step> {
        let shards = &self.map.shards;
        let may_split = self.rules.may_split() && self.map.cluster_version.allows(Feature::Splits);
        if !may_split || shards.values().any(|s| s.forming.is_some() || s.merging.is_some()) {
            return None;
        }
        let most = SHARDS_PER_NODE * self.map.data_nodes().count();
        let has_room = |s: &ShardRecord| shards.values().filter(|o| o.namespace == s.namespace).count() < most;
        let wanted = self.seen.loads.iter().filter_map(|(id, load)| {
            let shard = shards.get(id).filter(|s| s.slots == load.slots && has_room(s) && self.has_majority(s));
            shard.and_then(|_| load.excess(self.rules)).map(|(above, at, why)| (above, Reverse(*id), at, why))
        });
        let (_, Reverse(shard), at, why) = wanted.max()?;
        let reason = format!("shard {shard}: {why}; a new one takes its slots from {at} on");
        Some(Step { order: AdminCommand::Split { shard, at: Some(at) }, reason })
    }
}
