//! While its disks are full, a leader evaluates only the requests that may use the reserve.

use super::Shard;
use crate::space::Claim;
use crate::worker::state_side::pending::Waiter;

impl<R: Clone> Shard<R> {
    /// Starts, adjusts or ends rationing.
    pub fn ration(&mut self, least: Option<Claim>) {
        self.rationing = least;
        // The last sweep may have been refused.
        self.swept = None;
    }

    /// Whether the disks have no space for work with this claim.
    pub(super) fn lacks_space_for(&self, claim: impl FnOnce() -> Claim) -> bool {
        self.rationing.is_some_and(|least| claim() < least)
    }

    /// The claim of a proposal: the weakest of its writes. A rationed leader's background work counts as a removal.
    pub(super) fn claim_of(&self, waiters: &[Waiter<R>]) -> Claim {
        if self.rationing.is_none() {
            return Claim::Growth;
        }
        let writes = waiters.iter().filter(|waiter| waiter.wrote);
        writes.map(|waiter| Claim::of(&waiter.task.request.work)).min().unwrap_or(Claim::Removal)
    }

    /// Whether a request is evaluated again after its proposal was refused for lack of space.
    pub(super) fn retries_with_reserve(&self, waiter: &Waiter<R>) -> bool {
        self.rationing.is_some_and(|least| Claim::of(&waiter.task.request.work) >= least)
    }
}
