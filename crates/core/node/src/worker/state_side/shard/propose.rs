//! Seals the entry under construction and proposes it.

use super::{IN_FLIGHT_MAX, LeaderState, Notifications, Shard};
use crate::io::{ConsensusInput, StateOutput};
use crate::worker::entry::{Payload, Stamp};
use crate::worker::state_side::context::Context;
use crate::worker::state_side::pending::Waiter;
use crate::worker::state_side::stored_replies::StoredReplies;
use state::LeaderContext;
use stdx::WallMs;
use storage::{Batch, Op};

/// An entry is closed at this size, in bytes; one command may exceed it.
const ENTRY_BYTES_TARGET: usize = 1 << 20;

impl<R: Clone> Shard<R> {
    pub(super) fn seal_if_large(&mut self, cx: &mut Context<'_, R>) {
        let replies = self.stored.as_ref().map_or(0, StoredReplies::unwritten_bytes);
        if self.builder.as_ref().is_some_and(|(b, _)| b.size() + replies >= ENTRY_BYTES_TARGET) {
            self.seal(cx);
        }
    }

    /// Whether to propose the entry under construction. While others are in flight, it waits until it answers as many
    /// tasks as they do together. Every entry costs a message to each follower, an fsync on every replica and thread
    /// wake-ups, so few large entries serve many small clients better.
    pub(super) fn may_propose(&self) -> bool {
        let Some((_, waiters)) = &self.builder else { return false };
        let worth_it = self.pending.len() < IN_FLIGHT_MAX && waiters.len() >= self.pending.waiters();
        self.pending.is_empty() || worth_it || self.overdue
    }

    pub(super) fn seal(&mut self, cx: &mut Context<'_, R>) {
        let Some(LeaderState { term, .. }) = self.leader_state else { return };
        let Some((mut builder, waiters)) = self.builder.take() else { return };
        self.overdue = false;
        if builder.is_empty() {
            debug_assert!(waiters.is_empty(), "only effects make a task wait for an entry under construction");
            return;
        }
        let told = Notifications::of(&mut builder);
        let batch = {
            let base = self.replica.read();
            let replies = self.stored.as_mut().map(StoredReplies::take_changes).unwrap_or_default();
            let on = &mut LeaderContext {
                base: &base,
                overlay: &mut self.overlay,
                watches: &mut self.watches,
                awaited: &mut self.wait_queue.awaited,
                rng: cx.rng,
                scripts: &mut self.scripts,
            };
            builder.finish_with(on, replies)
        };
        self.propose(batch, term, waiters, self.stamp(cx.wall), cx.out);
        self.pending.announce(told);
    }

    /// Proposes a batch that bypasses the overlay, in an entry of its own. Returns its sequence, if this replica leads.
    pub(super) fn log_alone(&mut self, batch: Batch, waiters: Vec<Waiter<R>>, cx: &mut Context<'_, R>) -> Option<u64> {
        // The entry under construction already has the next sequence number.
        self.seal(cx);
        self.log_stamped(batch, waiters, self.stamp(cx.wall), cx.out)
    }

    /// Like `log_alone`, when no entry is under construction.
    pub(super) fn log_stamped(
        &mut self,
        batch: Batch,
        waiters: Vec<Waiter<R>>,
        stamp: Stamp,
        out: &mut Vec<StateOutput<R>>,
    ) -> Option<u64> {
        let term = self.leader_state?.term;
        let sequence = self.next_sequence;
        self.propose(batch, term, waiters, stamp, out);
        // It invalidates no client-side cache entry.
        self.pending.announce(Notifications { notices: Vec::new(), changed: Some(Vec::new()) });
        Some(sequence)
    }

    fn stamp(&self, wall: WallMs) -> Stamp {
        Stamp::Advance(WallMs(self.time_ms(wall)))
    }

    fn propose(
        &mut self,
        batch: Batch,
        term: u64,
        waiters: Vec<Waiter<R>>,
        stamp: Stamp,
        out: &mut Vec<StateOutput<R>>,
    ) {
        assert!(self.builder.is_none(), "the entry under construction is sealed before another is proposed");
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.written += batch.ops.iter().filter(|op| matches!(op, Op::Put(..))).count();
        let data = Payload { proposer: self.node, sequence, stamp, batch }.encode();
        let (shard, epoch) = (self.handle.id, self.epoch);
        let (entries, claim) = (vec![data], self.claim_of(&waiters));
        self.pending.push(sequence, epoch, term, waiters);
        out.push(StateOutput::Consensus(ConsensusInput::Propose { shard, epoch, sequence, term, entries, claim }));
    }
}
