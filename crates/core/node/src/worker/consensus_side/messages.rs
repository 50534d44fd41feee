//! Steps a group with a peer's message, unless the log or the engine cannot keep up.

use super::{ConsensusSide, Slot};
use crate::io::ConsensusOutput;
use consensus::{Entry, EntryKind, Message, StepError};
use stdx::{Mono, ShardId};
use storage::Disk;

/// Entries of one shard on their way to the disk, in bytes, beyond which no more are taken from a leader.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;

impl<D: Disk + Clone> ConsensusSide<D> {
    pub(super) fn raft(&mut self, shard: ShardId, message: Message, now: Mono, out: &mut Vec<ConsensusOutput>) {
        if self
            .slots
            .get(&shard)
            .is_some_and(|slot| slot.is_late_heartbeat_response(&message) || self.is_replay_too_long(slot, &message))
        {
            return;
        }
        let mut damage = None;
        self.with(shard, now, |slot| {
            // A log or an engine that does not keep up must not be fed: the leader sends it again.
            if !message.entries.is_empty() && slot.unwritten > UNWRITTEN_BYTES_MAX
                || message.entries.iter().any(fills_tables) && slot.is_overfull()
            {
                return;
            }
            // Heartbeats are no activity: they must not keep a group awake.
            if !message.entries.is_empty() {
                slot.active_at = now;
            }
            slot.group.set_eager(slot.handle.is_tailed(now));
            // Any other refusal is of a stale or foreign message: Raft tolerates its loss.
            if let Err(error @ (StepError::LogLost { .. } | StepError::Fenced(_))) = slot.group.step(message, now) {
                damage = Some(error.to_string());
            }
        });
        if let Some(why) = damage {
            self.rebuild(shard, why, now, out);
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Whether applied state waits for the engine beyond what this node may keep in memory.
    fn is_overfull(&self) -> bool {
        self.handle.local.as_ref().is_some_and(|local| local.replica.must_refuse())
    }
}

/// Whether applying an entry takes memory until a flush. The first entry of a term does not, nor does a new membership: with full disks,
/// too, a leader can begin to serve reads, and a node with room can take the place of one without.
pub(super) fn fills_tables(entry: &Entry) -> bool {
    entry.kind == EntryKind::Normal && !entry.data.is_empty()
}
