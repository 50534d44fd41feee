//! Keeps the log of a merged shard after its replica is removed, because a replication stream may still lack its last entries.

use super::{ConsensusSide, Slot};
use crate::io::{ConsensusOutput, StateEvent};
use crate::log_holds::{LogHolds, MERGED_LOG_KEPT};
use command::SlotRange;
use std::sync::Arc;
use stdx::{Mono, ShardId};
use storage::Disk;

/// A log without a group.
pub(super) struct MergedLog {
    holds: Arc<LogHolds>,
    until: Mono,
}

impl Drop for MergedLog {
    fn drop(&mut self) {
        self.holds.set_end(None);
    }
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Removes the replica of a shard that the cluster map no longer has.
    pub(super) fn abandon(&mut self, shard: ShardId, now: Mono, out: &mut Vec<ConsensusOutput>) {
        if !self.slots.get(&shard).is_some_and(|slot| slot.is_merged_and_streamed(now)) {
            return self.remove_replica(shard, now, out);
        }
        let slot = self.stop_group(shard, now, out).expect("the group was running");
        slot.handle.log_holds.set_end(Some(slot.handed_out));
        let log = MergedLog { holds: slot.handle.log_holds.clone(), until: now + MERGED_LOG_KEPT };
        self.merged_logs.insert(shard, log);
        out.push(ConsensusOutput::State(StateEvent::Released(shard)));
    }

    /// Removes the logs that no stream holds, that have been kept for too long, or whose space is needed.
    pub(super) fn remove_merged_logs(&mut self, now: Mono) {
        let disk_full = self.disk_full;
        let is_over = |log: &MergedLog| disk_full || now >= log.until || log.holds.needed_by_streams(now).is_none();
        self.removed.extend(self.merged_logs.extract_if(.., |_, log| is_over(log)).map(|(shard, _)| shard));
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// The streams of a deleted or restored namespace must end, so only a merge keeps the log.
    fn is_merged_and_streamed(&self, now: Mono) -> bool {
        let is_merged = self.handle.extent().merging.is_some() || self.handle.held() == Some(SlotRange::NONE);
        is_merged && self.handle.log_holds.needed_by_streams(now).is_some()
    }
}
