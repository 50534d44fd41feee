//! The capability to propose: the entry under construction, the proposals in flight, and the replies that wait for either.
//!
//! Invariants:
//! - The entry under construction owns `next_sequence`, so no other is proposed before it.
//! - Every pending proposal has `sequence < next_sequence`, and no later epoch than the present one.
//! - The overlay holds the effects of exactly this epoch's unapplied entries, but for those that are proposed alone.

mod answer;
mod barriers;
mod exactly_once;
mod pending;
mod polling;
mod stored_replies;
mod wait_queue;

pub(super) use answer::has_timed_out;
pub use pending::{Pending, Waiter};
pub use stored_replies::Admission;

use super::notifications::{self, Notifications};
use super::{AppliedState, Context};
use crate::io::{ConsensusInput, StateOutput, Task};
use crate::memory::{MemoryBudget, Reservation};
use crate::space::Claim;
use crate::worker::entry::{Payload, Stamp};
use barriers::ReadBarriers;
use polling::PollingView;
use state::{LeaderContext, Overlay, ProposalBuilder, Scripts, Watches};
use std::sync::Arc;
use stdx::{Mono, Rng, WallMs};
use storage::{Batch, Op, View};
use stored_replies::StoredReplies;
pub(super) use wait_queue::WaitQueue;

/// The number of a shard's entries in flight at which the entry under construction stays open, so that a busy shard makes larger
/// entries instead of more.
const IN_FLIGHT_MAX: usize = 4;
/// An entry is closed at this size, in bytes; one command may exceed it.
const ENTRY_BYTES_TARGET: usize = 1 << 20;

/// The numbers of evaluations jump by multiples of this, because requests are sampled by them.
const ORDER_STEP: u64 = crate::uses::ONE_IN;
const ORDERS_PER_MS: u64 = 1 << 20;
/// No jump leads further, whatever a clock says.
const ORDER_MAX: u64 = 1 << 62;

/// A replica's open proposals, and the counters that must not repeat in a later term.
pub struct Proposals<R> {
    pub pending: Pending<R>,
    next_sequence: u64,
    /// Rises whenever evaluation restarts from applied state alone. A refusal voids all later proposals of its epoch.
    epoch: u64,
    /// Of the next read barrier.
    next_token: u64,
    evaluations: u64,
}

impl<R> Default for Proposals<R> {
    fn default() -> Proposals<R> {
        Proposals { pending: Pending::default(), next_sequence: 1, epoch: 1, next_token: 1, evaluations: 0 }
    }
}

impl<R> Proposals<R> {
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn check_invariants(&self) {
        self.pending.check_invariants(self.next_sequence, self.epoch);
    }
}

/// What a leader evaluates on and proposes with, for one term.
pub struct Proposer<R> {
    pub term: u64,
    pub proposals: Proposals<R>,
    pub overlay: Overlay,
    pub watches: Watches,
    pub scripts: Scripts,
    /// Blocking commands that found nothing.
    pub blocked: WaitQueue<R>,
    pub barriers: ReadBarriers<R>,
    /// The entry under construction, and the tasks that wait for it.
    entry: Option<(ProposalBuilder, Vec<Waiter<R>>)>,
    /// One of those tasks is past its deadline. The entry is proposed at once, and the task gets its outcome as far as that is known.
    is_overdue: bool,
    /// Whether entries are built on a [`PollingView`].
    is_polling: bool,
    /// The index of stored replies, once this epoch has needed it.
    stored: Option<StoredReplies>,
    /// The memory of the large replies made since the last tick, until the shell has taken them over.
    reply_memory: Reservation,
    /// Records that were proposed since `take_puts`.
    puts: usize,
}

impl<R: Clone> Proposer<R> {
    pub fn new(
        term: u64,
        proposals: Proposals<R>,
        scripts: Scripts,
        state: &AppliedState,
        memory: &Arc<MemoryBudget>,
    ) -> Proposer<R> {
        let local = state.handle.local.as_ref();
        let accesses = local.map(|local| Arc::clone(local.directory.accesses())).unwrap_or_default();
        Proposer {
            term,
            proposals,
            overlay: Overlay::with_hash_seed(state.store.hash_seed()).sharing(accesses),
            watches: Watches::new(),
            scripts,
            blocked: WaitQueue::default(),
            barriers: ReadBarriers::default(),
            entry: None,
            is_overdue: false,
            is_polling: false,
            stored: None,
            reply_memory: memory.reserve(0),
            puts: 0,
        }
    }

    /// The sequence of the entry under construction, or of the next one.
    pub fn next_sequence(&self) -> u64 {
        self.proposals.next_sequence
    }

    /// The number of the latest evaluation.
    pub fn evaluations(&self) -> u64 {
        self.proposals.evaluations
    }

    /// Numbers an evaluation. Tasks that are evaluated again keep their order by it.
    pub fn next_order(&mut self) -> u64 {
        self.proposals.evaluations += 1;
        self.proposals.evaluations
    }

    /// Numbers later evaluations above `order`, so that the tickets of different shards compare.
    #[inline]
    pub fn advance_order(&mut self, order: u64) {
        let ahead = order.min(ORDER_MAX).saturating_sub(self.proposals.evaluations);
        self.proposals.evaluations += ahead.next_multiple_of(ORDER_STEP);
    }

    /// Numbers later evaluations above those of any shard at an earlier time.
    pub fn advance_order_to_time(&mut self, time_ms: u64) {
        self.advance_order(time_ms.saturating_mul(ORDERS_PER_MS));
    }

    pub fn is_building(&self) -> bool {
        self.entry.is_some()
    }

    /// Whether everything that was evaluated is applied.
    pub fn is_idle(&self) -> bool {
        self.proposals.pending.is_empty() && self.entry.is_none()
    }

    /// Whether so many entries are in flight that background work should wait.
    pub fn is_busy(&self) -> bool {
        self.proposals.pending.len() >= IN_FLIGHT_MAX
    }

    pub fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    /// The number of records that were proposed since the last call.
    pub fn take_puts(&mut self) -> usize {
        std::mem::take(&mut self.puts)
    }

    /// What the evaluator works on, above `base`.
    pub fn evaluator<'a>(&'a mut self, base: &'a dyn View, rng: &'a mut Rng) -> LeaderContext<'a> {
        let Proposer { overlay, watches, scripts, blocked, .. } = self;
        LeaderContext { base, overlay, watches, awaited: &mut blocked.awaited, rng, scripts }
    }

    /// Runs `work` on the entry under construction, and begins one if there is none.
    pub fn build<T>(
        &mut self,
        cx: &mut Context<'_, R>,
        work: impl FnOnce(&mut ProposalBuilder, &mut LeaderContext<'_>) -> T,
    ) -> T {
        let store = &cx.state.store;
        // While a long task holds the lock, a flush would wait for it, and readers for the flush.
        let base: &dyn View = if cx.conditions.is_offloaded {
            &store.long_read_view()
        } else if self.is_polling {
            &PollingView::new(store.read())
        } else {
            &store.read()
        };
        self.build_on(base, cx, work)
    }

    /// Like `build`, for a caller that holds the replica's lock.
    #[inline]
    pub fn build_on<T>(
        &mut self,
        base: &dyn View,
        cx: &mut Context<'_, R>,
        work: impl FnOnce(&mut ProposalBuilder, &mut LeaderContext<'_>) -> T,
    ) -> T {
        let Proposer { entry, proposals, overlay, watches, scripts, blocked, .. } = self;
        let (builder, _) =
            entry.get_or_insert_with(|| (notifications::begin(cx.handle(), proposals.next_sequence), Vec::new()));
        work(
            builder,
            &mut LeaderContext { base, overlay, watches, awaited: &mut blocked.awaited, rng: cx.rng, scripts },
        )
    }

    /// A hint that so many further tasks are about to wait for the entry under construction.
    pub fn expect_waiters(&mut self, count: usize) {
        if let Some((builder, waiters)) = self.entry.as_mut().filter(|(_, waiters)| !waiters.is_empty()) {
            waiters.reserve(count);
            builder.expect_changes(count);
        }
    }

    /// Makes sure that an entry is proposed, even without effects. Its commit proves the shard's time, and that this replica leads.
    pub fn force_entry(&mut self, cx: &mut Context<'_, R>) {
        self.build(cx, |builder, _| builder.prove_time());
    }

    /// Runs a step of an etcd namespace's periodic work. Redis shards do not poll: they sweep only after a change or an expiry.
    pub fn polling<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        self.is_polling = true;
        let result = step(self);
        self.is_polling = false;
        result
    }

    pub fn drop_empty_entry(&mut self) {
        if self.entry.as_ref().is_some_and(|(builder, _)| builder.is_empty()) {
            self.entry = None;
        }
    }

    /// Whether the entry under construction should take no further command.
    #[inline]
    pub fn is_large(&self) -> bool {
        let replies = self.stored.as_ref().map_or(0, StoredReplies::unwritten_bytes);
        self.entry.as_ref().is_some_and(|(builder, _)| builder.size() + replies >= ENTRY_BYTES_TARGET)
    }

    pub fn seal_if_large(&mut self, cx: &mut Context<'_, R>) {
        if self.is_large() {
            self.seal(cx);
        }
    }

    /// Proposes the entry under construction if it is worth it, and requests a read barrier if replies need one.
    ///
    /// While other entries are in flight, this one waits until it answers as many tasks as they do together. Every entry costs a
    /// message to each follower, an fsync on every replica and thread wake-ups, so few large entries serve many small clients better.
    /// An entry that `is_delayed` waits for its first task.
    pub fn end_round(&mut self, is_delayed: bool, cx: &mut Context<'_, R>) {
        if let Some((_, waiters)) = self.entry.as_ref().filter(|(_, waiters)| !(is_delayed && waiters.is_empty())) {
            let pending = &self.proposals.pending;
            if pending.is_empty() || (!self.is_busy() && waiters.len() >= pending.waiters()) || self.is_overdue {
                self.seal(cx);
            }
        }
        if self.barriers.is_wanted() {
            let token = self.ask_barrier(cx);
            self.barriers.asked(token);
        }
    }

    /// Asks Raft to confirm that this replica leads. Returns the barrier's token.
    pub fn ask_barrier(&mut self, cx: &mut Context<'_, R>) -> u64 {
        let token = self.proposals.next_token;
        self.proposals.next_token += 1;
        cx.out.push(StateOutput::Consensus(ConsensusInput::Barrier { shard: cx.handle().id, token }));
        token
    }

    /// Proposes the entry under construction, unless it is empty.
    pub fn seal(&mut self, cx: &mut Context<'_, R>) {
        self.seal_stamped(None, cx);
    }

    /// Proposes the entry under construction, even an empty one, and takes the shard's time back with it.
    pub fn seal_rewind(&mut self, to: WallMs, cx: &mut Context<'_, R>) {
        self.force_entry(cx);
        self.seal_stamped(Some(Stamp::Rewind(to)), cx);
    }

    fn seal_stamped(&mut self, stamp: Option<Stamp>, cx: &mut Context<'_, R>) {
        let Some((mut builder, waiters)) = self.entry.take() else { return };
        self.is_overdue = false;
        if builder.is_empty() {
            debug_assert!(waiters.is_empty(), "only effects make a task wait for an entry under construction");
            return;
        }
        let notifications = Notifications::of(&mut builder);
        let replies = self.stored.as_mut().map(StoredReplies::take_changes).unwrap_or_default();
        let batch = builder.finish_with(&mut self.evaluator(&cx.state.store.read(), cx.rng), replies);
        self.propose(batch, waiters, stamp.unwrap_or_else(|| Stamp::Advance(WallMs(cx.time_ms()))), cx);
        self.proposals.pending.announce(notifications);
    }

    /// Proposes a batch that bypasses the overlay, in an entry of its own. Returns its sequence.
    pub fn propose_alone(&mut self, batch: Batch, waiters: Vec<Waiter<R>>, cx: &mut Context<'_, R>) -> u64 {
        // The entry under construction already has the next sequence number.
        self.seal(cx);
        self.propose_stamped(batch, waiters, Stamp::Advance(WallMs(cx.time_ms())), cx)
    }

    /// Like `propose_alone`, when no entry is under construction.
    pub fn propose_stamped(
        &mut self,
        batch: Batch,
        waiters: Vec<Waiter<R>>,
        stamp: Stamp,
        cx: &mut Context<'_, R>,
    ) -> u64 {
        let sequence = self.proposals.next_sequence;
        self.propose(batch, waiters, stamp, cx);
        self.proposals.pending.announce(Notifications::none());
        sequence
    }

    fn propose(&mut self, batch: Batch, waiters: Vec<Waiter<R>>, stamp: Stamp, cx: &mut Context<'_, R>) {
        assert!(self.entry.is_none(), "the entry under construction is sealed before another is proposed");
        let Proposals { next_sequence: sequence, epoch, .. } = self.proposals;
        self.proposals.next_sequence += 1;
        self.puts += batch.ops.iter().filter(|op| matches!(op, Op::Put(..))).count();
        let entries = vec![Payload { proposer: cx.state.node, sequence, stamp, batch }.encode()];
        let claim = if cx.conditions.is_disk_full() { weakest_claim(&waiters) } else { Claim::Growth };
        let (shard, term) = (cx.handle().id, self.term);
        self.proposals.pending.push(sequence, epoch, term, waiters);
        cx.out.push(StateOutput::Consensus(ConsensusInput::Propose { shard, epoch, sequence, term, entries, claim }));
    }

    /// A proposal of this term was applied.
    pub fn applied(&mut self, sequence: u64, cx: &mut Context<'_, R>) {
        self.overlay.retire(sequence);
        self.barriers.proven(sequence, cx);
    }

    pub fn tick(&mut self, now: Mono) {
        let is_overdue = self.entry_waiters().any(|waiter| now >= waiter.task.deadline);
        self.is_overdue = is_overdue;
        self.reply_memory.resize(0);
    }

    /// Drops all unproposed effects. Returns the tasks that must be evaluated again, each with its place in the order.
    pub fn end_epoch(&mut self, cx: &Context<'_, R>) -> Vec<(u64, Task<R>)> {
        self.proposals.epoch += 1;
        self.overlay.clear();
        self.stored = None;
        let mut back = self.entry.take().map(|(_, waiters)| waiters).unwrap_or_default();
        for held in self.barriers.take_all() {
            // A quarantined replica applies no proposal that could be proof.
            back.extend(if cx.state.is_quarantined { Some(held.waiter) } else { self.without_barrier(held) });
        }
        let mut back: Vec<_> = back.into_iter().map(|waiter| (waiter.order, waiter.task)).collect();
        for (ticket, mut task) in self.blocked.clear() {
            task.renew(cx.now);
            back.push((ticket, task));
        }
        back
    }

    pub fn check_invariants(&self) {
        self.proposals.check_invariants();
        self.barriers.check_invariants(self.proposals.next_token, self.proposals.next_sequence);
        self.blocked.check_invariants();
        self.stored.iter().for_each(StoredReplies::check_invariants);
    }
}

/// The claim of a proposal to the reserve of a full disk: the weakest of its writes. Background work counts as a removal.
fn weakest_claim<R>(waiters: &[Waiter<R>]) -> Claim {
    let writes = waiters.iter().filter(|waiter| waiter.wrote);
    writes.map(|waiter| Claim::of(&waiter.task.request.work)).min().unwrap_or(Claim::Removal)
}
