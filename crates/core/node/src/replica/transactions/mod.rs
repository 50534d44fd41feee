//! Transactions across the shards of a `single` namespace (`Layout::Colocated`): two-phase locking and two-phase commit between their leaders.
//!
//! ```text
//!   coordinator                                        participant
//!     a request names a key of another shard
//!     Lock ────────────────────────────────────────▶   locks in memory, or queues
//!     runs it; after a miss, locks more  ◀── Granted
//!     copies large renamed collections (`transfer`)
//!     Prepare ─────────────────────────────────────▶   its log: a prepare record
//!     its log: own changes, replies, commit record ◀── Vote
//!     Commit ──────────────────────────────────────▶   its log: the changes; unlocks
//!     its log: deletes the commit record ◀── Installed
//! ```
//!
//! The coordinator is a participant too, and sends to itself, but needs no prepare record. A shard without changes often needs none
//! either ([`votes`]): its vote confirms the locks and releases them. Messages may be lost, repeated or reordered.
//!
//! Invariants:
//! - A transaction has committed if and only if its decision entry has. Whoever has proposed that entry never sends `Abort`.
//! - Each lock is held without a gap from its grant until all changes are prepared. A prepared one is held until the decision.
//! - An attempt waits at a shard only while it holds nothing there or at higher slots, so there is no deadlock.
//! - A commit record outlives the prepare records of its transaction. No slot leaves a shard that has a prepare record.
//! - All state in memory but the outbox belongs to one epoch of one leader.

mod admission;
mod attempt;
mod batching;
mod coordinator;
mod decision;
mod expiry;
mod held;
mod lock_queue;
mod mail;
mod message;
mod obstacles;
mod participant;
mod subscriptions;
#[cfg(test)]
mod tests;
mod transfer;
mod votes;
mod wakes;

pub use mail::Outbox;

use super::{AppliedState, Context, Proposer, Queue, Step};
use crate::io::Task;
use crate::shared::ShardHandle;
use bytes::Bytes;
use command::{Fault, Reply, SessionId};
use coordinator::{Coordinator, Ran};
use mail::Mail;
use message::{Body, Message};
use participant::Participant;
use state::cross_shard::{Locks, OpenTransactions, TransactionId};
use state::{EvictionRule, Others, Watches};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::EngineError;

/// An unanswered message is first repeated after this long.
const RESEND: Duration = Duration::from_millis(200);
/// How long a handover or a rewind keeps transactions from preparing, unless it asks again.
pub const QUIET: Duration = Duration::from_millis(200);
/// Below `Feature::SharedEviction`: for this long after slots have moved, the reported sizes of the shards may count them twice.
const SIZES_SETTLE: Duration = Duration::from_secs(1);

/// A leader's coordinator and participant. Neither sees the other: this type passes messages and the shard's own vote between them.
pub struct Transactions<R> {
    /// Whether this epoch has read the prepare and commit records.
    is_loaded: bool,
    /// The last time at which slots may have moved.
    unsettled_at: Mono,
    /// The size of the pages in which a renamed collection is copied.
    page_bytes: usize,
    mail: Mail,
    coordinator: Coordinator<R>,
    participant: Participant,
    /// A step is due, and waits for the replica to be offloaded.
    pub is_deferred: bool,
}

/// The result of one step of a shard's transactions.
pub enum Progress {
    /// Nothing can be done now.
    Idle,
    /// Something was done.
    Stepped,
    /// Long requests were evaluated. The first was of this session, and may have had a script. A run that was resumed `began` earlier.
    Ran { session: SessionId, is_script: bool, began: Mono },
}

impl<R: Clone> Transactions<R> {
    pub fn new(shard: ShardId, outbox: Outbox, page_bytes: usize) -> Transactions<R> {
        Transactions {
            is_loaded: false,
            unsettled_at: Mono(0),
            page_bytes,
            mail: Mail::new(shard, outbox),
            coordinator: Coordinator::default(),
            participant: Participant::default(),
            is_deferred: false,
        }
    }

    /// Whether the shard takes part in transactions, and evaluates under their locks.
    pub fn is_active(&self) -> bool {
        self.is_loaded
    }

    /// Whether evaluation must wait for `load`.
    pub fn must_load(&self, handle: &ShardHandle) -> bool {
        !self.is_loaded && handle.has_transactions()
    }

    /// Takes over the transactions of earlier epochs. The outcome of all their proposals must be known.
    pub fn load(&mut self, proposer: &mut Proposer<R>, cx: &Context<'_, R>) -> Step {
        let open = OpenTransactions::read(&cx.state.store.long_read_view())?;
        for (id, locks) in open.prepared {
            proposer.overlay.locks.acquire(id, &locks);
            self.participant.inherit(id, cx.now);
        }
        open.committed.into_iter().for_each(|(id, participants)| self.coordinator.inherit(id, participants, cx.now));
        (self.is_loaded, self.unsettled_at) = (true, cx.now);
        proposer.overlay.renamed_bytes_max = transfer::page_bytes(self.page_bytes, cx);
        Ok(())
    }

    /// Aborts the undecided attempts, drops all locks, and puts the held requests back at the front of the queue.
    pub fn reset(&mut self, queue: &mut Queue<R>, proposer: &mut Proposer<R>, cx: &Context<'_, R>) {
        self.coordinator.abort_all(&mut self.mail);
        self.coordinator.sessions.requeue(queue);
        *self = Transactions::new(self.mail.shard, std::mem::take(&mut self.mail.outbox), self.page_bytes);
        proposer.overlay.locks = Locks::default();
        cx.handle().transactions.reset();
    }

    /// The messages that must still be sent after the term has ended.
    pub fn into_outbox(mut self, watches: &mut Watches, node: NodeId) -> Outbox {
        self.mail.unwatch_ended(watches, node);
        self.mail.outbox
    }

    /// The requests that wait for a lock or a transaction.
    pub fn tasks(&self) -> impl Iterator<Item = &Task<R>> {
        self.coordinator.sessions.tasks()
    }

    /// Takes the messages of another shard, and returns the reply.
    pub fn receive(&mut self, encoded: &Bytes) -> Result<Reply, Fault> {
        self.mail.receive(encoded)
    }

    /// A proposal of this leader was applied.
    pub fn applied(&mut self, sequence: u64) {
        self.mail.applied(sequence);
    }

    /// Whether the entry under construction should stay open for the next prepare record, unless a client waits for it.
    #[inline]
    pub fn delays_entry(&self, proposer: &Proposer<R>, now: Mono) -> bool {
        self.participant.delays_entry(proposer.next_sequence(), now) && !self.mail.awaits(proposer.next_sequence())
    }

    /// Sends the round's messages.
    pub fn flush(&mut self, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        if proposer.watches.has_ended() {
            self.mail.unwatch_ended(&mut proposer.watches, cx.state.node);
        }
        self.mail.outbox.flush(proposer.evaluations(), cx);
    }

    /// Whether the next step may grant or confirm locks, and so must know whether the shard is sealed.
    pub fn may_grant(&self) -> bool {
        let next = self.mail.inbox.front().and_then(|(_, message)| message.body.as_ref());
        matches!(next, Some(Body::Lock(_) | Body::Prepare(_) | Body::Vote(_) | Body::Staged(_)))
            || self.coordinator.has_runnable()
    }

    pub fn has_deferred_long_attempt(&self) -> bool {
        self.is_deferred && self.coordinator.has_long_attempt()
    }

    /// Takes the next step. One that may take long or wait for the disk is deferred until the replica is offloaded. `sweep` takes a
    /// step of the background work that has waited for all locks.
    pub fn step(
        &mut self,
        may_take_long: bool,
        is_sealed: bool,
        sweep: impl FnMut(&mut Proposer<R>, &mut Context<'_, R>) -> Step,
        queue: &mut Queue<R>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Progress, EngineError> {
        self.participant.unpin(proposer, cx);
        proposer.advance_order(self.mail.others_order);
        let progress = if let Some((_, message)) = self.mail.inbox.front() {
            if !cx.conditions.is_offloaded && (message.is_large() || cx.conditions.defers_background()) {
                self.is_deferred = true;
                return Ok(Progress::Idle);
            }
            let (from, message) = self.mail.inbox.pop_front().expect("a message is at the front");
            cx.noting_waits(|cx| self.deliver(from, message, is_sealed, proposer, cx)).map(|()| Progress::Stepped)
        } else if let Some(free) = self.participant.serve_lock_queue(sweep, &mut self.mail, proposer, cx)? {
            free.into_iter().rev().for_each(|session| self.coordinator.sessions.resume(session));
            Ok(Progress::Stepped)
        } else if self.coordinator.start_attempts(&mut self.mail, proposer, cx) {
            Ok(Progress::Stepped)
        } else {
            self.run_next_attempt(may_take_long, is_sealed, proposer, cx)
        };
        self.coordinator.sessions.requeue(queue);
        progress
    }

    fn deliver(
        &mut self,
        from: ShardId,
        Message { id, round, body }: Message,
        is_sealed: bool,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let Transactions { mail, coordinator, participant, .. } = self;
        match body {
            Some(Body::Lock(lock)) => participant.lock(id, round, lock, is_sealed, mail, proposer, cx)?,
            Some(Body::Release(())) => participant.release_grant(id, round, &mut proposer.overlay.locks),
            Some(Body::Prepare(prepare)) => participant.vote(id, prepare, is_sealed, mail, proposer, cx),
            Some(Body::Commit(())) => participant.resolve(id, true, mail, proposer, cx)?,
            Some(Body::Abort(())) => participant.resolve(id, false, mail, proposer, cx)?,
            Some(Body::Unwatch(watcher)) => proposer.watches.unwatch(watcher.into()),
            Some(Body::Pass(passed)) => participant.subscriptions.passed(&passed, from, &mut proposer.overlay.locks),
            Some(
                answer @ (Body::Granted(_)
                | Body::Queued(())
                | Body::Deferred(())
                | Body::Stuck(_)
                | Body::Lost(())
                | Body::Refused(())),
            ) => coordinator.lock_answered(id, from, round, answer, mail, proposer, cx),
            Some(Body::Vote(is_yes)) => self.count_vote(id, from, is_yes, is_sealed, proposer, cx)?,
            Some(Body::Decided(())) => coordinator.announce_commit(id, mail, cx.now),
            Some(Body::Installed(())) => coordinator.installed(id, from),
            Some(Body::Inquire(is_prepared)) => coordinator.inquired(id, from, round, is_prepared, mail, proposer, cx),
            Some(Body::Wake(changed)) => self.woken(id, from, &changed, proposer, cx),
            Some(Body::Woken(woken)) => participant.subscriptions.acknowledged(&woken, from, id, proposer.next_order()),
            Some(Body::Renew(renewed)) => {
                let order = proposer.next_order();
                for key in renewed.keys.iter().filter(|key| key.is_in(cx.handle().slots())) {
                    participant.subscriptions.renew(key, from, order, &mut proposer.blocked.awaited, cx.now);
                }
            }
            Some(Body::Read(_) | Body::Stage(_)) => {
                participant.serve_transfer(Message { id, round, body }, mail, proposer, cx)?;
            }
            Some(Body::Page(_) | Body::Staged(_) | Body::Lapsed(()) | Body::DiskFull(())) => {
                let is_voting = coordinator.transfer_answered(from, Message { id, round, body }, mail, proposer, cx);
                if is_voting {
                    self.count_vote(id, self.mail.shard, true, is_sealed, proposer, cx)?;
                }
            }
            Some(Body::Prolong(())) => participant.prolong(id, proposer, cx),
            None => {}
        }
        Ok(())
    }

    fn run_next_attempt(
        &mut self,
        may_take_long: bool,
        is_sealed: bool,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Progress, EngineError> {
        let is_quiet = self.participant.is_quiet(cx.now);
        match self.coordinator.run_next_attempt(may_take_long, is_quiet, &mut self.mail, proposer, cx)? {
            Ran::Nothing { has_long_attempt } => {
                self.is_deferred |= has_long_attempt;
                Ok(Progress::Idle)
            }
            Ran::Attempt { progress, asks_votes: None } => Ok(progress),
            Ran::Attempt { progress, asks_votes: Some(id) } => {
                self.count_vote(id, self.mail.shard, true, is_sealed, proposer, cx).map(|()| progress)
            }
        }
    }

    /// Counts a vote. After the last one, this shard confirms its own locks, and the coordinator decides.
    fn count_vote(
        &mut self,
        id: TransactionId,
        from: ShardId,
        is_yes: bool,
        is_sealed: bool,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let Transactions { mail, coordinator, participant, .. } = self;
        let Some(own) = coordinator.voted(id, from, is_yes, mail, cx.now) else { return Ok(()) };
        if !is_yes || !participant.confirms(id, &own, is_sealed, cx) || coordinator.has_withdrawn_member(id, proposer) {
            coordinator.outvoted(id, mail, proposer, cx);
            return Ok(());
        }
        participant.release_grant(id, u32::MAX, &mut proposer.overlay.locks);
        coordinator.decide(id, mail, proposer, cx)
    }

    /// Handles timeouts. Messages are repeated only while the leader `evaluates`.
    pub fn tick(&mut self, evaluates: bool, queue: &mut Queue<R>, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
        proposer.overlay.renamed_bytes_max = transfer::page_bytes(self.page_bytes, cx);
        let Transactions { mail, coordinator, participant, .. } = self;
        for session in coordinator.expire_sessions(mail, proposer, cx) {
            participant.queue.remove_session(session);
        }
        participant.queue.tick(cx.now);
        participant.subscriptions.expire(&mut proposer.blocked.awaited, &mut proposer.overlay.locks, cx.now);
        if evaluates {
            participant.tick(mail, &mut proposer.overlay.locks, cx);
            participant.queue.give_up_stuck(|id, obstacle| coordinator.sessions.fail_if_outlasted(id, obstacle, cx));
            coordinator.tick(mail, proposer, cx);
        }
        coordinator.sessions.requeue(queue);
        let oldest = participant.oldest_prepared().map(|(since, id)| (cx.now.since(since), id.coordinator()));
        let contended = participant.queue.contended_keys(coordinator.sessions.waiting(), &proposer.overlay.locks);
        cx.handle().transactions.sample(cx.now, oldest, contended);
    }

    /// Adopts what is known of the namespace's other shards. Returns whether this one may have to evict, or to sample its keys again.
    pub fn note_other_sizes(&mut self, proposer: &mut Proposer<R>, cx: &Context<'_, R>) -> bool {
        if cx.handle().is_resizing() {
            self.unsettled_at = cx.now;
        }
        let is_settled = cx.now.since(self.unsettled_at) >= SIZES_SETTLE;
        let (quota, slots) = (&cx.handle().storage_quota, cx.handle().slots());
        let even =
            Others { slots, bytes: if is_settled { quota.elsewhere() } else { 0 }, rule: EvictionRule::EvenShares };
        let others = quota.others().unwrap_or(even);
        std::mem::replace(&mut proposer.overlay.elsewhere, others) != others || others.is_pending()
    }

    /// Keeps transactions from preparing and deciding here for some time. Returns whether all earlier ones are resolved and applied.
    pub fn quiesce(&mut self, time: Duration, handle: &ShardHandle, now: Mono) -> bool {
        self.participant.quiesce(time, now) && !self.coordinator.is_deciding() && !has_prepare_records(handle)
    }

    /// Like `quiesce`, but keeps pins: they hold no changes, and backups leave them out.
    pub fn quiesce_for_cut(&mut self, time: Duration, handle: &ShardHandle, now: Mono) -> bool {
        self.participant.hold_votes(time, now) && !self.coordinator.is_deciding() && has_only_pins(handle)
    }

    /// Lets transactions go on.
    pub fn end_quiet(&mut self) {
        self.participant.end_quiet();
        self.coordinator.sessions.end_delays();
    }

    /// Drops the locks in memory of the coordinators on one node, or on all.
    pub fn drop_grants(&mut self, of: Option<NodeId>, proposer: &mut Proposer<R>) {
        self.participant.drop_grants(of, &mut proposer.overlay.locks);
    }

    /// A node is unreachable.
    pub fn peer_lost(&mut self, node: NodeId, proposer: &mut Proposer<R>) {
        self.drop_grants(Some(node), proposer);
        self.coordinator.stop_renewing(node);
    }

    pub fn check_invariants(&self, locks: &Locks) {
        assert!(locks.iter().all(|(id, held)| locks.admits(held, Some(*id))), "no two holders conflict");
        self.participant.check_invariants(locks);
        self.coordinator.check_invariants();
    }
}

/// Whether the applied state has a prepare record.
pub fn has_prepare_records(handle: &ShardHandle) -> bool {
    handle.local.as_ref().is_some_and(|local| !local.directory.prepared().is_empty())
}

/// Whether the applied state has no prepare record but pins.
pub fn has_only_pins(handle: &ShardHandle) -> bool {
    handle.local.as_ref().is_none_or(|local| local.directory.prepared().are_all_of(handle.id))
}

/// The records of transactions in the applied state.
pub fn open_transactions(state: &AppliedState) -> Result<OpenTransactions, EngineError> {
    if state.handle.has_transactions() {
        OpenTransactions::read(&state.store.read())
    } else {
        Ok(OpenTransactions::default())
    }
}
