//! Admits proposals by free disk space. The first proposal that does not fit makes its shard's state side restrict
//! requests (`Conditions::required_claim` in `replica`), and its later proposals may use the reserve.

use super::ConsensusSide;
use crate::io::{ConsensusOutput, StateEvent};
use crate::space::{Claim, Space};
use stdx::ShardId;
use storage::Disk;

/// A leader with space cannot measure the reserves of its full followers. It stops upkeep after proposing this much into them.
const UNMEASURED_BYTES_MAX: u64 = 8 << 20;
/// The part (1/n) of the usual log that is kept for lagging followers when the reserve runs low.
const LOW_RESERVE_LOG_PART: u64 = 16;

impl<D: Disk + Clone> ConsensusSide<D> {
    pub(super) fn measured(&mut self, space: Space) {
        let unwritten: u64 = self.slots.values().map(|slot| slot.unwritten).sum();
        self.space = space.after(unwritten);
    }

    pub(super) fn log_bytes_kept(&self) -> u64 {
        let is_low = self.space.weakest_claim() == Some(Claim::Removal);
        self.config.log_bytes_kept / if is_low { LOW_RESERVE_LOG_PART } else { 1 }
    }

    pub(super) fn weakest_claim(&self) -> Claim {
        let own = self.space.weakest_claim().unwrap_or(Claim::Removal);
        if self.disk_full || self.reserve_used < UNMEASURED_BYTES_MAX { own } else { own.max(Claim::History) }
    }

    /// After a refusal, the shard tries again with the requests that have a stronger claim, if there is one.
    pub(super) fn require_claim(&mut self, shard: ShardId, refused: Claim, out: &mut Vec<ConsensusOutput>) {
        let least = refused.stronger().map(|claim| claim.max(self.weakest_claim()));
        self.required_claims.remove(&shard);
        self.required_claims.extend(least.map(|least| (shard, least)));
        out.push(ConsensusOutput::State(StateEvent::ClaimRequired(shard, least)));
    }

    /// Sends changes of the required claim to the shards that have one, including hibernating ones.
    pub(super) fn review_rationing(&mut self, out: &mut Vec<ConsensusOutput>) {
        if self.full.is_empty() {
            self.reserve_used = 0;
        }
        for (shard, told) in std::mem::take(&mut self.required_claims) {
            let Some(slot) = self.slots.get(&shard) else { continue };
            let is_full = self.disk_full || !slot.majority_has_space(self.node, false, &self.full);
            let claim = is_full.then(|| self.weakest_claim());
            self.required_claims.extend(claim.map(|claim| (shard, claim)));
            if claim != Some(told) {
                out.push(ConsensusOutput::State(StateEvent::ClaimRequired(shard, claim)));
            }
        }
    }
}
