//! Rebuilds replicas whose data is lost or damaged, and tracks the snapshots for them and for lagging followers.

use super::{ConsensusSide, ReplicaBoot, Slot};
use crate::io::{ConsensusOutput, StateEvent};
use consensus::{HardState, LogUnavailable, Restored, SnapshotMeta};
use stdx::{Mono, NodeId, ShardId};
use storage::Disk;
use storage::log::Record;

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Restarts a group with empty state. It takes no part in elections until it has installed a snapshot, because it
    /// discards its votes and acknowledged entries.
    ///
    /// A sole voter has no peer to rebuild from. It stops and discards nothing: the next process continues with the
    /// readable part of its disk.
    ///
    /// An I/O error in reading the log discards nothing either, and ends the process: it may be transient, and may hit
    /// all nodes at once.
    pub(super) fn rebuild(&mut self, shard: ShardId, why: String, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let Some(slot) = self.slots.get(&shard) else { return };
        if let Some(fault @ LogUnavailable::Io(_)) = slot.group.fault() {
            let why = format!("the replica of {shard} cannot go on, and nothing of it is lost: {fault}");
            self.failed = true;
            out.push(ConsensusOutput::Failed(why));
            return;
        }
        // A joining group already waits for a snapshot, and has nothing more to lose.
        if slot.group.is_joining() {
            return;
        }
        let members = slot.group.membership();
        let is_only_voter = members.voters == [self.node] && !members.is_joint();
        out.push(ConsensusOutput::State(StateEvent::Damaged(shard, why)));
        let Some(old) = self.stop_group(shard, now, out) else { return };
        if is_only_voter {
            return;
        }
        let boot = ReplicaBoot { handle: old.handle, restored: Restored::joining(), placement: old.placement };
        self.host(boot, now, out);
    }

    /// Starts a group that joins with empty state, or that is being bootstrapped.
    pub(super) fn host(&mut self, boot: ReplicaBoot, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let shard = boot.handle.id;
        self.begun.insert(shard, first_records(shard, &boot.restored));
        if let Err(why) = self.add(boot, now) {
            out.push(ConsensusOutput::State(StateEvent::Damaged(shard, why)));
        }
    }

    /// Stops a group, ends its lease and fails its read barriers.
    pub(super) fn stop_group(&mut self, shard: ShardId, now: Mono, out: &mut Vec<ConsensusOutput>) -> Option<Slot<D>> {
        let mut old = self.slots.remove(&shard)?;
        old.handle.set_lease(Mono(0));
        old.handle.set_majority_until(Mono(0));
        old.handle.clear_leader(self.node, now);
        for token in std::mem::take(&mut old.barriers).into_values() {
            out.push(ConsensusOutput::State(StateEvent::BarrierFailed { shard, token }));
        }
        // Writes in flight belong to the old group.
        self.in_flight.retain(|write| write.shard != shard);
        Some(*old)
    }

    pub(super) fn snapshot_taken(&mut self, shard: ShardId, to: NodeId, meta: Option<SnapshotMeta>, now: Mono) {
        let Some(slot) = self.slots.get_mut(&shard) else { return };
        match meta {
            Some(meta) => {
                slot.keep_for(to, meta.index, now);
                slot.group.provide_snapshot(to, meta);
            }
            None => {
                slot.snapshots.remove(&to);
            }
        }
        self.touched.insert(shard);
        self.budget_catch_up();
    }

    pub(super) fn snapshot_reported(&mut self, shard: ShardId, to: NodeId, installed: bool, now: Mono) {
        self.with(shard, now, |slot| {
            slot.snapshots.remove(&to);
            slot.group.report_snapshot(to, installed);
        });
    }
}

/// The first log records of a replica that starts from `restored`.
fn first_records(shard: ShardId, restored: &Restored) -> Vec<Record> {
    if restored.membership.voters.is_empty() {
        return discard_log_records(shard).to_vec();
    }
    let ((index, term), HardState { term: reached, vote, commit }) = (restored.start, restored.hard_state);
    let state = storage::log::HardState { term: reached, vote: vote.0, commit };
    vec![Record::Remove { shard }, Record::Start { shard, index, term }, Record::HardState { shard, state }]
}

/// The records that discard a replica's log. A hard state without a log start marks the replica as being rebuilt, in
/// case the process ends first.
pub fn discard_log_records(shard: ShardId) -> [Record; 2] {
    [Record::Remove { shard }, Record::HardState { shard, state: storage::log::HardState::default() }]
}
