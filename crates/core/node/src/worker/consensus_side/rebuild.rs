//! Replicas that are started anew because what they held is lost or damaged, and the snapshots that bring them, and those
//! that fell behind, up to date.

use super::{ConsensusSide, ReplicaBoot, Slot};
use crate::io::{ConsensusOutput, StateEvent};
use consensus::{HardState, LogUnavailable, Restored, SnapshotMeta};
use stdx::{Mono, NodeId, ShardId};
use storage::Disk;
use storage::log::Record;

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Starts a group anew as one that knows nothing: it takes no part in elections until it has installed a snapshot,
    /// because it may have promised what it forgets here.
    ///
    /// The only voter has nobody to be rebuilt from. It ends and forgets nothing: the next start of the process goes on
    /// with what can be read of its disk.
    ///
    /// Nobody forgets anything because the disk refuses to read the log: that may pass, and may come to all nodes at
    /// once. Then the process ends.
    pub(super) fn rebuild(&mut self, shard: ShardId, why: String, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let Some(slot) = self.slots.get(&shard) else { return };
        if let Some(fault @ LogUnavailable::Io(_)) = slot.group.fault() {
            let why = format!("the replica of {shard} cannot go on, and nothing of it is lost: {fault}");
            self.failed = true;
            out.push(ConsensusOutput::Failed(why));
            return;
        }
        // One that waits for a snapshot anyway has nothing more to lose.
        if slot.group.is_joining() {
            return;
        }
        let members = slot.group.membership();
        let is_only_voter = members.voters == [self.node] && !members.is_joint();
        out.push(ConsensusOutput::State(StateEvent::Damaged(shard, why)));
        let Some(old) = self.withdraw(shard, now, out) else { return };
        if is_only_voter {
            return;
        }
        let boot = ReplicaBoot { handle: old.handle, restored: Restored::joining(), placement: old.placement };
        self.host(boot, now, out);
    }

    /// Starts a group that knows nothing, or that is being founded.
    pub(super) fn host(&mut self, boot: ReplicaBoot, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let shard = boot.handle.id;
        self.begun.insert(shard, first_records(shard, &boot.restored));
        if let Err(why) = self.add(boot, now) {
            out.push(ConsensusOutput::State(StateEvent::Damaged(shard, why)));
        }
    }

    /// Ends a group here, and whatever rests on it.
    pub(super) fn withdraw(&mut self, shard: ShardId, now: Mono, out: &mut Vec<ConsensusOutput>) -> Option<Slot<D>> {
        let mut old = self.slots.remove(&shard)?;
        old.handle.set_lease(Mono(0));
        old.handle.forget_leader(self.node, now);
        for token in std::mem::take(&mut old.barriers).into_values() {
            out.push(ConsensusOutput::State(StateEvent::BarrierFailed { shard, token }));
        }
        // What is under way to the log belongs to the old group.
        for (_, numbers) in &mut self.in_flight {
            numbers.retain(|(s, _)| *s != shard);
        }
        Some(old)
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
        self.lend_log();
    }

    pub(super) fn snapshot_reported(&mut self, shard: ShardId, to: NodeId, installed: bool, now: Mono) {
        self.with(shard, now, |slot| {
            slot.snapshots.remove(&to);
            slot.group.report_snapshot(to, installed);
        });
    }
}

/// The first records of a replica that starts with this.
fn first_records(shard: ShardId, restored: &Restored) -> Vec<Record> {
    if restored.membership.voters.is_empty() {
        return forget_records(shard).to_vec();
    }
    let ((index, term), HardState { term: reached, vote, commit }) = (restored.start, restored.hard_state);
    let state = storage::log::HardState { term: reached, vote: vote.0, commit };
    vec![Record::Remove { shard }, Record::Start { shard, index, term }, Record::HardState { shard, state }]
}

/// The records of a replica that forgets everything: the hard state of a log without a beginning is the mark of one
/// that is being rebuilt, should the process end before it is.
pub fn forget_records(shard: ShardId) -> [Record; 2] {
    [Record::Remove { shard }, Record::HardState { shard, state: storage::log::HardState::default() }]
}
