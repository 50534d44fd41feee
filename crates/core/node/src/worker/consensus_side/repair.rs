//! Replicas whose applied state is repaired while they keep their log and their vote. See `replica::repair`.

use super::messages::fills_tables;
use super::{ConsensusSide, Slot};
use crate::io::{ConsensusOutput, StateEvent};
use consensus::{Message, MessageKind};
use stdx::{Mono, ShardId};
use storage::Disk;
use storage::log::LogReader;

impl<D: Disk + Clone> ConsensusSide<D> {
    pub(super) fn quarantine(&mut self, shard: ShardId, now: Mono) {
        self.with(shard, now, |slot| {
            // A joining group has lost its log too, and the state side is about to learn that.
            if !slot.group.is_joining() {
                slot.group.quarantine(now);
                slot.skip_committed();
            }
        });
    }

    pub(super) fn repair_requested(
        &mut self,
        shard: ShardId,
        request: Box<Message>,
        now: Mono,
        out: &mut Vec<ConsensusOutput>,
    ) {
        let peer = request.from;
        self.raft(shard, request, now, out);
        if let Some(slot) = self.slots.get_mut(&shard)
            && slot.group.may_repair(peer)
            && slot.snapshots.insert(peer)
        {
            let offer = Message::new(MessageKind::Repair, self.node, peer, slot.group.term());
            out.push(ConsensusOutput::State(StateEvent::RepairWanted(shard, offer.into())));
        }
    }

    pub(super) fn repaired(&mut self, shard: ShardId, index: u64, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let Some(slot) = self.slots.get_mut(&shard).filter(|slot| !slot.group.is_joining()) else { return };
        self.touched.insert(shard);
        match slot.group.repaired(index) {
            Some(entries) => out.push(ConsensusOutput::State(StateEvent::Replayed(shard, index, entries))),
            None => self.rebuild(shard, format!("its log cannot be read after entry {index}"), now, out),
        }
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Whether a quarantined replica must drop a message's entries. It cannot truncate its log, so this bounds both log and replay.
    pub(super) fn is_replay_too_long(&self, message: &Message, log: &LogReader<D>, bytes_max: u64) -> bool {
        self.group.is_quarantined() && message.entries.iter().any(fills_tables) && log.bytes(self.handle.id) > bytes_max
    }

    /// Reports a quarantined replica's committed entries to Raft as applied. The log retains them, because they are not flushed.
    pub(super) fn skip_committed(&mut self) {
        if self.group.is_quarantined() && self.handed_out > self.applied {
            self.applied = self.handed_out;
            self.group.applied(self.applied);
        }
    }
}
