//! Routes the consensus side's events to their shards.

use super::snapshots::snapshot_for;
use super::{StateSide, fence};
use crate::io::{ConsensusInput, StateEvent, StateOutput};
use crate::replica::{Round, final_invalidation};
use cluster::Layout;
use stdx::{Mono, ShardId, WallMs};

impl<R: Clone> StateSide<R> {
    pub(super) fn event(&mut self, event: StateEvent, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let id = event.shard();
        if self.transfers.is_installing(id) {
            return self.held.entry(id).or_default().push(event);
        }
        if let StateEvent::Released(_) = event {
            return self.release(id, now, wall, out);
        }
        let Some(shard) = self.shards.get_mut(&id) else { return };
        self.touched.insert(id);
        // Report progress even if the event leaves the state unchanged, as for entries that a snapshot already covers.
        shard.repeat_progress();
        let (mut step, round) = (Ok(()), &mut Round { now, wall, rng: &mut self.rng, out });
        match event {
            StateEvent::Role { role, term, leader, .. } => shard.role(role, term, leader, round),
            StateEvent::Proposed { sequence, count, term, index, .. } => shard.placed(sequence, count, term, index),
            StateEvent::Refused { sequence, fault, .. } => shard.refused(sequence, &fault, round),
            StateEvent::Committed(..) if shard.state().is_quarantined => {}
            StateEvent::Committed(_, entries) if shard.handle().layout == Layout::System => {
                step =
                    shard.commit(&entries, round).and_then(|()| self.system.observe(&shard.state().store, round.out));
            }
            StateEvent::Committed(_, entries) => step = shard.commit_or_defer(entries, round),
            StateEvent::Replayed(_, index, entries) => {
                step = shard.replay(index, &entries, round);
                if shard.handle().layout == Layout::System && !shard.state().is_quarantined && step.is_ok() {
                    step = self.system.observe(&shard.state().store, round.out);
                }
            }
            StateEvent::ClaimRequired(_, least) => shard.require_claim(least),
            StateEvent::BarrierPassed { token, .. } => shard.barrier_ended(token, true, round),
            StateEvent::BarrierFailed { token, .. } => shard.barrier_ended(token, false, round),
            StateEvent::SnapshotWanted(_, to) => {
                let taken = snapshot_for(shard.state(), to, &mut self.transfers, now);
                let meta = taken.clone().unwrap_or_default().map(Box::new);
                round.out.push(StateOutput::Consensus(ConsensusInput::SnapshotTaken { shard: id, to, meta }));
                step = taken.map(drop);
            }
            StateEvent::RepairWanted(_, offer) => {
                step = snapshot_for(shard.state(), offer.to, &mut self.transfers, now).map(drop);
                self.transfers.announce(id, offer, now, round.out);
            }
            StateEvent::SnapshotAnnounced(_, message) => self.transfers.announce(id, message, now, round.out),
            StateEvent::Damaged(..) if shard.state().is_quarantined && !shard.state().trusts_log => {}
            StateEvent::Damaged(_, why) => {
                self.transfers.cancel(id);
                shard.log_damaged(why, round);
            }
            StateEvent::SnapshotAccepted(_, meta) => shard.accepted(meta.index, round.out),
            StateEvent::MembershipChanged(_, index, membership) => shard.membership(index, membership.encode()),
            StateEvent::Released(_) => {}
        }
        if let Err(error) = step {
            self.failed |= fence(shard, &error, round);
        }
        if shard.has_deferred_entries() {
            self.offload(id, now, out);
        }
    }

    /// Removes a shard's replica.
    fn release(&mut self, id: ShardId, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        self.transfers.cancel(id);
        if let Some(mut shard) = self.shards.remove(&id) {
            shard.end(&mut Round { now, wall, rng: &mut self.rng, out });
            out.push(StateOutput::Released(id));
            // After `Released`, which ends reads from this replica.
            out.extend(final_invalidation(shard.handle()).map(StateOutput::Changed));
        }
    }
}

impl StateEvent {
    /// The shard it is about.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            StateEvent::Role { shard, .. }
            | StateEvent::Proposed { shard, .. }
            | StateEvent::Refused { shard, .. }
            | StateEvent::Committed(shard, _)
            | StateEvent::BarrierPassed { shard, .. }
            | StateEvent::BarrierFailed { shard, .. }
            | StateEvent::SnapshotWanted(shard, _)
            | StateEvent::SnapshotAnnounced(shard, _)
            | StateEvent::Damaged(shard, _)
            | StateEvent::RepairWanted(shard, _)
            | StateEvent::Replayed(shard, ..)
            | StateEvent::ClaimRequired(shard, _)
            | StateEvent::SnapshotAccepted(shard, _)
            | StateEvent::Released(shard)
            | StateEvent::MembershipChanged(shard, ..) => *shard,
        }
    }
}
