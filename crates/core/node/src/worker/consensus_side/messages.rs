//! Steps a group with a peer's message, unless the log or the engine cannot keep up.

use super::{ConsensusSide, Slot};
use crate::io::ConsensusOutput;
use cluster::Layout;
use consensus::{Entry, EntryKind, Message, MessageKind, Role, StepError, Urgency};
use stdx::{Mono, ShardId};
use storage::Disk;

/// While a shard has more bytes than this that are not durable yet, it drops a leader's entries.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;

impl<D: Disk + Clone> ConsensusSide<D> {
    pub(super) fn raft(&mut self, shard: ShardId, message: Box<Message>, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let Some(slot) = self.slots.get_mut(&shard) else { return };
        if slot.is_late_heartbeat_response(&message)
            || slot.is_replay_too_long(&message, &self.log, self.config.log_bytes_kept)
            || (slot.is_needless_campaign(&message) && self.ineligible.contains(&message.from))
        {
            return;
        }
        slot.wake(now);
        self.touched.insert(shard);
        // Heartbeats are no activity: they must not keep a group awake.
        if !message.entries.is_empty() {
            // Backpressure for a slow log or engine: the leader resends the entries.
            if slot.unwritten > UNWRITTEN_BYTES_MAX || message.entries.iter().any(fills_tables) && slot.is_overfull() {
                return;
            }
            slot.active_at = now;
        }
        slot.update_urgency(now);
        // Any other error means a stale or foreign message, whose loss Raft tolerates.
        if let Err(error @ (StepError::LogLost { .. } | StepError::LogFault(_))) = slot.group.step(message, now) {
            self.rebuild(shard, error.to_string(), now, out);
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Tells the group how soon its committed entries are wanted. The cluster map is never deferred.
    #[inline]
    pub(super) fn update_urgency(&mut self, now: Mono) {
        self.group.set_urgency(if self.handle.is_eager(now) {
            Urgency::Eager
        } else if self.bulk.is_open(now) && self.handle.layout != Layout::System {
            Urgency::Deferred
        } else {
            Urgency::Normal
        });
    }

    /// Whether a message asks a hibernating follower to replace its leader. Without heartbeats it has no vote guard, so a node that
    /// only loses the leader's packets would win. The failure detector wakes the follower if the leader is gone.
    fn is_needless_campaign(&self, message: &Message) -> bool {
        message.kind == MessageKind::RequestPreVote
            && self.hibernating
            && self.group.role() == Role::Follower
            && self.group.leader().is_some_and(|leader| leader != message.from)
    }

    /// Whether unflushed applied state exceeds this node's memory budget.
    fn is_overfull(&self) -> bool {
        self.handle.local.as_ref().is_some_and(|local| local.replica.must_refuse())
    }
}

/// Whether applying an entry takes memory until a flush. A term's first entry and membership changes do not. So even
/// with full disks a leader can begin to serve reads, and a node with free space can replace a full one.
pub(super) fn fills_tables(entry: &Entry) -> bool {
    entry.kind == EntryKind::Normal && !entry.data.is_empty()
}
