//! Transactions across the shards of a `single` namespace: two-phase locking and two-phase commit between their leaders.
//!
//! ```text
//!   coordinator                                        participant
//!     a request names a key of another shard
//!     Lock ────────────────────────────────────────▶   locks in memory, or queues
//!     runs it; after a miss, locks more  ◀── Granted
//!     Prepare ─────────────────────────────────────▶   its log: a prepare record
//!     its log: own changes, replies, commit record ◀── Vote
//!     Commit ──────────────────────────────────────▶   its log: the changes; unlocks
//!     its log: deletes the commit record ◀── Installed
//! ```
//!
//! The coordinator is a participant too, and sends to itself, but needs no prepare record. Without changes nothing is logged: a vote
//! then confirms the locks and releases them. Messages may be lost, repeated or reordered.
//!
//! Invariants:
//! - A transaction has committed if and only if its decision entry has. Whoever has proposed that entry never sends `Abort`.
//! - Each lock is held without a gap from its grant to the decision.
//! - An attempt waits at a shard only while it holds nothing there or at higher slots, so there is no deadlock.
//! - A commit record outlives the prepare records of its transaction. No slot leaves a shard that has a prepare record.
//! - All state in memory belongs to one epoch of one leader.

mod attempt;
mod coordinator;
mod decision;
mod lock_queue;
mod message;
mod participant;
mod sessions;
mod subscriptions;

use super::{Shard, Step};
use crate::io::{StateOutput, Task};
use crate::memory::MemoryBudget;
use crate::worker::state_side::context::Context;
use cluster::{Control, TransactionMessages, Work};
use command::{Fault, Reply, SessionId};
use coordinator::Coordinator;
use lock_queue::LockQueue;
use message::{Body, Envelope, Message, Watcher};
use participant::Participant;
use prost::Message as _;
use sessions::Sessions;
use state::cross_shard::{Locks, OpenTransactions, TransactionId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::EngineError;
use subscriptions::Subscriptions;

/// An unanswered message is first repeated after this long.
const RESEND: Duration = Duration::from_millis(200);
/// Messages that wait for a busy leader. Further ones are dropped, and their senders repeat them.
const INBOX_MAX: usize = 16_384;
/// An envelope takes no further message at this size.
const ENVELOPE_BYTES: usize = 1 << 20;
/// How long a handover or a rewind keeps transactions from preparing, unless it asks again.
pub(super) const QUIET: Duration = Duration::from_millis(200);
/// A transaction that has been prepared for this long is not about to end.
const STUCK: Duration = Duration::from_secs(1);
/// For this long after slots have moved, the reported sizes of the shards may count them twice.
const SIZES_SETTLE: Duration = Duration::from_secs(1);

/// A leader's state of transactions.
pub(super) struct Transactions<R> {
    /// Whether this epoch has read the prepare and commit records.
    is_loaded: bool,
    /// The last time at which slots may have moved.
    unsettled_at: Mono,
    memory: Arc<MemoryBudget>,
    inbox: VecDeque<(ShardId, Message)>,
    outbox: BTreeMap<ShardId, Vec<Message>>,
    /// Messages to send once the proposal with this sequence is applied.
    owed: Vec<(u64, ShardId, Message)>,
    /// Until then nothing is prepared or decided here.
    quiet_until: Mono,
    sessions: Sessions<R>,
    coordinator: Coordinator,
    participant: Participant,
    queue: LockQueue,
    subscriptions: Subscriptions,
}

/// The result of one step of a shard's transactions.
pub(super) enum Progress {
    /// Nothing can be done now.
    Idle,
    /// Something was done.
    Stepped,
    /// Long requests were evaluated. The first was of this session, and may have had a script.
    Ran { session: SessionId, is_script: bool },
}

impl<R> Transactions<R> {
    pub fn new(memory: Arc<MemoryBudget>) -> Transactions<R> {
        let (inbox, outbox, owed, coordinator, participant, queue, subscriptions) = Default::default();
        let sessions = Sessions::new();
        Transactions {
            is_loaded: false,
            unsettled_at: Mono(0),
            memory,
            inbox,
            outbox,
            owed,
            quiet_until: Mono(0),
            sessions,
            coordinator,
            participant,
            queue,
            subscriptions,
        }
    }

    /// Whether the shard takes part in transactions, and evaluates under their locks.
    pub fn is_active(&self) -> bool {
        self.is_loaded
    }

    /// The requests that wait for a lock or a transaction.
    pub fn tasks(&self) -> impl Iterator<Item = &Task<R>> {
        self.sessions.tasks()
    }
}

impl<R: Clone> Shard<R> {
    /// Whether evaluation must wait for `load_transactions`.
    pub(super) fn lacks_transactions(&self) -> bool {
        !self.transactions.is_loaded && self.handle.has_transactions()
    }

    /// Takes over the transactions of earlier epochs, once the outcome of all their proposals is known.
    pub(super) fn load_transactions(&mut self, now: Mono) -> Step {
        if !self.lacks_transactions() || !self.leads() || self.quarantined || !self.pending.is_empty() {
            return Ok(());
        }
        let open = OpenTransactions::read(&self.replica.long_read_view())?;
        for (id, locks) in open.prepared {
            self.overlay.locks.acquire(id, &locks);
            self.transactions.participant.inherit(id, now);
        }
        open.committed
            .into_iter()
            .for_each(|(id, participants)| self.transactions.coordinator.inherit(id, participants, now));
        (self.transactions.is_loaded, self.transactions.unsettled_at) = (true, now);
        Ok(())
    }

    /// Aborts the undecided attempts, drops all locks, and puts the held requests back at the front of the queue.
    pub(super) fn reset_transactions(&mut self) {
        self.abort_attempts();
        self.resume_all_sessions();
        let outbox = std::mem::take(&mut self.transactions.outbox);
        *self.transactions = Transactions { outbox, ..Transactions::new(self.transactions.memory.clone()) };
        self.overlay.locks = Locks::default();
        self.handle.transactions.reset();
    }

    /// Takes the messages of another shard, which never queue behind requests. Returns any other task.
    pub(super) fn receive_messages(&mut self, task: Task<R>, out: &mut Vec<StateOutput<R>>) -> Option<Task<R>> {
        let Work::Control(Control::Transactions(encoded)) = &task.request.work else { return Some(task) };
        let inbox = &mut self.transactions.inbox;
        out.push(match Envelope::decode(encoded.0.clone()) {
            _ if self.leader_state.is_none() => StateOutput::Bounce(task, self.leader),
            _ if inbox.len() >= INBOX_MAX => StateOutput::Reply(task.to, Err(Fault::Overloaded)),
            Ok(Envelope { from, messages }) => {
                inbox.extend(messages.into_iter().map(|message| (ShardId(from), message)));
                StateOutput::Reply(task.to, Ok(Reply::OK))
            }
            Err(_) => StateOutput::Reply(task.to, Ok(Reply::error("ERR the messages of a transaction do not decode"))),
        });
        None
    }

    fn send(&mut self, to: ShardId, message: Message) {
        if to == self.handle.id {
            self.transactions.inbox.push_back((to, message));
        } else {
            self.transactions.outbox.entry(to).or_default().push(message);
        }
    }

    /// Sends a message once the entry under construction is applied, which also proves that this replica leads.
    fn send_when_logged(&mut self, to: ShardId, message: Message, cx: &mut Context<'_, R>) {
        self.build(cx.rng, |builder, _| builder.prove_time());
        self.transactions.owed.push((self.next_sequence, to, message));
    }

    /// A proposal of this leader was applied.
    pub(super) fn send_owed(&mut self, sequence: u64) {
        if self.transactions.owed.is_empty() {
            return;
        }
        let due = Vec::from_iter(self.transactions.owed.extract_if(.., |(owed, ..)| *owed <= sequence));
        due.into_iter().for_each(|(_, to, message)| self.send(to, message));
    }

    /// Sends the round's messages, in one envelope for each shard.
    pub(super) fn flush_messages(&mut self, out: &mut Vec<StateOutput<R>>) {
        for ended in self.watches.take_ended() {
            let body = Body::Unwatch(Watcher { node: self.node.0, client: ended.watcher });
            ended.shards.into_iter().for_each(|to| self.send(to, Message::new(TransactionId::default(), body.clone())));
        }
        while let Some((to, messages)) = self.transactions.outbox.pop_first() {
            self.handle.transactions.count(|counts| counts.messages += messages.len() as u64);
            let mut messages = messages.into_iter().peekable();
            while messages.peek().is_some() {
                let (mut envelope, mut bytes) = (Envelope { from: self.handle.id.0, messages: Vec::new() }, 0);
                while let Some(message) = messages.next_if(|_| bytes < ENVELOPE_BYTES) {
                    bytes += message.encoded_len();
                    envelope.messages.push(message);
                }
                out.push(StateOutput::SendControl(
                    to,
                    Control::Transactions(TransactionMessages(envelope.encode_to_vec().into())),
                ));
            }
        }
    }

    /// Takes the next step. One that may take long or wait for the disk is deferred until the shard is offloaded.
    pub(super) fn step_transactions(
        &mut self,
        may_take_long: bool,
        cx: &mut Context<'_, R>,
    ) -> Result<Progress, EngineError> {
        if !self.transactions.is_loaded || !self.evaluates() {
            return Ok(Progress::Idle);
        }
        self.serve(cx)?;
        self.seal_if_large(cx);
        if let Some((_, message)) = self.transactions.inbox.front() {
            if !self.is_offloaded && (message.is_large() || self.defers_background()) {
                self.deferred.transactions = true;
                return Ok(Progress::Idle);
            }
            let (from, message) = self.transactions.inbox.pop_front().expect("it is at the front");
            self.noting_waits(cx.now, |shard| shard.handle_message(from, message, cx))?;
        } else if !self.serve_lock_queue(cx)? && !self.start_attempts(cx) {
            return self.run_next_attempt(may_take_long, cx);
        }
        Ok(Progress::Stepped)
    }

    fn handle_message(&mut self, from: ShardId, Message { id, round, body }: Message, cx: &mut Context<'_, R>) -> Step {
        match body {
            Some(Body::Lock(lock)) => self.lock(id, round, lock, cx)?,
            Some(Body::Release(())) => self.release_grant(id, round),
            Some(Body::Prepare(prepare)) => self.vote(id, prepare, cx)?,
            Some(Body::Commit(())) => self.resolve(id, true, cx)?,
            Some(Body::Abort(())) => self.resolve(id, false, cx)?,
            Some(Body::Unwatch(watcher)) => self.watches.unwatch(watcher.into()),
            Some(answer @ (Body::Granted(_) | Body::Queued(()) | Body::Lost(()) | Body::Refused(()))) => {
                self.lock_answered(id, from, round, answer, cx)
            }
            Some(Body::Vote(is_yes)) => self.voted(id, from, is_yes, cx)?,
            Some(Body::Decided(())) => self.announce_commit(id, cx.now),
            Some(Body::Installed(())) => self.transactions.coordinator.installed(id, from),
            Some(Body::Inquire(is_prepared)) => self.inquired(id, from, round, is_prepared, cx),
            Some(Body::Wake(key)) => self.woken(from, key),
            Some(Body::Pass(passed)) => self.transactions.subscriptions.end_turns(|key, _| *key == passed),
            None => {}
        }
        Ok(())
    }

    /// Handles timeouts. Returns whether the shard may have work.
    pub fn tick_transactions(&mut self, cx: &mut Context<'_, R>) -> bool {
        if !self.transactions.is_loaded {
            return self.leads() && self.lacks_transactions();
        }
        self.note_other_sizes(cx.now);
        self.expire_sessions(cx);
        self.transactions.queue.tick(cx.now);
        self.expire_subscriptions(cx.now);
        if self.evaluates() {
            self.tick_participant(cx.now);
            self.tick_coordinator(cx);
        }
        let oldest = self.transactions.participant.oldest_prepared();
        self.handle.transactions.sample(
            cx.now,
            oldest.map(|(since, id)| (cx.now.since(since), id.coordinator())),
            self.contended_keys(),
        );
        true
    }

    /// Adopts the size of the namespace's other shards. When they grow, this one may have to evict.
    fn note_other_sizes(&mut self, now: Mono) {
        if self.is_resizing() {
            self.transactions.unsettled_at = now;
        }
        let is_settled = now.since(self.transactions.unsettled_at) >= SIZES_SETTLE;
        let bytes = if is_settled { self.handle.storage_quota.elsewhere() } else { 0 };
        if std::mem::replace(&mut self.overlay.bytes_elsewhere, bytes) < bytes {
            self.swept = None;
        }
    }

    /// Keeps transactions from preparing and deciding here for some time. Returns whether all earlier ones are resolved and applied.
    pub fn quiesce(&mut self, time: Duration, now: Mono) -> bool {
        let Transactions { quiet_until, participant, coordinator, .. } = &mut *self.transactions;
        let oldest = participant.oldest_prepared();
        if oldest.is_none_or(|(since, _)| now.since(since) < STUCK) {
            *quiet_until = (now + time).max(*quiet_until);
        }
        oldest.is_none() && !coordinator.is_deciding() && !self.has_prepare_records()
    }

    /// Lets transactions go on.
    pub fn end_quiet(&mut self) {
        self.transactions.quiet_until = Mono(0);
        self.transactions.sessions.end_delays();
    }

    /// Whether the applied state has a prepare record.
    pub(super) fn has_prepare_records(&self) -> bool {
        self.handle.local.as_ref().is_some_and(|local| !local.directory.prepared().is_empty())
    }

    /// The records of transactions in the applied state.
    pub(super) fn open_transactions(&self) -> Result<OpenTransactions, EngineError> {
        if self.handle.has_transactions() {
            OpenTransactions::read(&self.replica.read())
        } else {
            Ok(OpenTransactions::default())
        }
    }

    pub(super) fn check_transactions(&self) {
        let locks = &self.overlay.locks;
        assert!(locks.iter().all(|(id, held)| locks.admits(held, Some(*id))), "no two holders conflict");
        assert!(self.leader_state.is_some() || !self.transactions.is_loaded, "only a leader has transactions");
        self.transactions.participant.check_invariants(locks);
        self.transactions.coordinator.check_invariants(&self.transactions.sessions);
    }
}
