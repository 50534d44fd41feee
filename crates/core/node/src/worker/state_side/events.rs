//! Routes the consensus side's events to their shards.

use super::snapshots::snapshot_for;
use super::{StateSide, fence};
use crate::io::{ConsensusInput, StateEvent, StateOutput};
use cluster::Layout;
use stdx::{Mono, ShardId};

impl<R: Clone> StateSide<R> {
    pub(super) fn event(&mut self, event: StateEvent, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let id = event.shard();
        if self.transfers.is_installing(id) {
            return self.held.entry(id).or_default().push(event);
        }
        if let StateEvent::Released(_) = event {
            return self.release(id, now, out);
        }
        let Some(shard) = self.shards.get_mut(&id) else { return };
        self.touched.insert(id);
        // Report progress even if the event leaves the state unchanged, as for entries that a snapshot already covers.
        shard.reported = None;
        let mut step = Ok(());
        match event {
            StateEvent::Role { role, term, leader, .. } => shard.role(role, term, leader, now),
            StateEvent::Proposed { sequence, count, term, index, .. } => {
                shard.pending.placed(sequence, count, term, index)
            }
            StateEvent::Refused { sequence, fault, .. } => shard.refused(sequence, &fault, now, out),
            StateEvent::Committed(..) if shard.quarantined => {}
            StateEvent::Committed(_, entries) if shard.handle.layout == Layout::System => {
                step = shard.commit(&entries, out).and_then(|()| self.system.observe(shard, out));
            }
            StateEvent::Committed(_, entries) => step = shard.commit_or_defer(entries, now, out),
            StateEvent::Replayed(_, index, entries) => {
                step = shard.replay(index, entries, out);
                if shard.handle.layout == Layout::System && !shard.quarantined && step.is_ok() {
                    step = self.system.observe(shard, out);
                }
            }
            StateEvent::Rationed(_, least) => shard.ration(least),
            StateEvent::BarrierPassed { token, .. } => shard.barrier_passed(token, out),
            StateEvent::BarrierFailed { token, .. } => shard.barrier_failed(token, out),
            StateEvent::SnapshotWanted(_, to) => {
                let taken = snapshot_for(shard, to, &mut self.transfers, now);
                let meta = taken.clone().unwrap_or_default();
                out.push(StateOutput::Consensus(ConsensusInput::SnapshotTaken { shard: id, to, meta }));
                step = taken.map(drop);
            }
            StateEvent::RepairWanted(_, offer) => {
                step = snapshot_for(shard, offer.to, &mut self.transfers, now).map(drop);
                self.transfers.announce(id, offer, now, out);
            }
            StateEvent::SnapshotAnnounced(_, message) => self.transfers.announce(id, message, now, out),
            StateEvent::Damaged(..) if shard.quarantined && !shard.trusts_log => {}
            StateEvent::Damaged(_, why) => {
                self.transfers.cancel(id);
                shard.stop_serving(now, out);
                shard.trusts_log = false;
                out.push(StateOutput::Quarantined(id, why));
            }
            StateEvent::SnapshotAccepted(_, meta) => shard.accepted(meta.index, out),
            StateEvent::MembershipChanged(_, index, membership) => shard.membership(index, membership.encode()),
            StateEvent::Released(_) => {}
        }
        if let Err(error) = step {
            self.failed |= fence(shard, &error, now, out);
        }
        if !shard.deferred.entries.is_empty() {
            self.offload(id, now, out);
        }
    }

    /// Removes a shard's replica.
    fn release(&mut self, id: ShardId, now: Mono, out: &mut Vec<StateOutput<R>>) {
        self.transfers.cancel(id);
        if let Some(mut shard) = self.shards.remove(&id) {
            shard.end(now, out);
            out.push(StateOutput::Released(id));
            // After `Released`, which ends reads from this replica.
            out.extend(shard.final_invalidation().map(StateOutput::Changed));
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
            | StateEvent::Rationed(shard, _)
            | StateEvent::SnapshotAccepted(shard, _)
            | StateEvent::Released(shard)
            | StateEvent::MembershipChanged(shard, ..) => *shard,
        }
    }
}
