//! One shard on the state side: a leader evaluates commands, and every replica applies committed entries.
//!
//! Invariants:
//! - The handle publishes `applied.index` and `quarantined`.
//! - A replica that is `rebuilt`, or does not trust its log, is quarantined.
//! - Only a leader has an entry under construction. That entry owns `next_sequence`, so no other is proposed before it.
//! - While committed entries are deferred, the shard is offloaded, so no later entry overtakes them.
//! - Every pending proposal has `sequence < next_sequence` and `epoch <= self.epoch`.
//! - Every read barrier has `token < next_token`, and its replies have `sequence <= next_sequence`.

mod answer;
mod apply;
mod audit;
mod check;
mod coordination;
mod cut;
mod erasing;
mod evaluate;
mod exactly_once;
mod feed;
mod leadership;
mod long_read;
mod misses;
mod notifications;
mod polling;
mod propose;
mod queue;
mod rationing;
mod repair;
mod restore;
mod retry;
mod rewind;
mod split;
mod subjects;
mod sweep;
mod system;
mod time_slice;
mod transactions;
mod waits;

pub use check::CheckConfig;
pub use notifications::Notifications;
pub use repair::is_repairable;
pub use split::{Split, SplitConfig};

use super::StateConfig;
use super::context::Context;
use super::pending::{Pending, Waiter};
use super::stored_replies::StoredReplies;
use super::wait_queue::WaitQueue;
use crate::io::{ConsensusInput, StateOutput, Task};
use crate::memory::Reservation;

use crate::script_delay::ScriptDelay;
use crate::shared::ShardHandle;
use crate::space::Claim;
use bytes::Bytes;
use check::Check;
use cluster::Work;

use command::{Coordinate, Fault, Reply, SessionId};
use coordination::Tail;
use long_read::HeldRead;
use misses::Coldness;
use queue::Queue;
use rewind::Rewind;
use state::coordination::Limits;
use state::{Budget, Env, Overlay, ProposalBuilder, Scripts, Watches};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, WallMs};
use storage::{Applied, EngineError, Replica};
use time_slice::Deferred;
use transactions::{Progress, Transactions};

/// The number of a shard's entries in flight at which the builder stays open, so that a busy shard makes larger entries
/// instead of more.
const IN_FLIGHT_MAX: usize = 4;
/// Tasks of one shard that may wait for leadership to settle, for its replica or for a script; one more is refused as overload.
pub const WAITING_MAX: usize = 65_536;
/// The bytes of proposed, unapplied effects at which a shard stops evaluating until some are applied.
const OVERLAY_BYTES_MAX: usize = 64 << 20;
/// How long a leader whose proposals were refused waits before it proposes again.
const REFUSED_PAUSE: Duration = Duration::from_millis(10);

/// The term this replica leads in, and whether it may evaluate yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LeaderState {
    term: u64,
    /// An entry of this term is applied, and so is every entry committed in earlier terms.
    begun: bool,
    /// A proposal was refused, so the overlay was dropped. Nothing is evaluated until all pending proposals are
    /// resolved, and not before this time: leadership is probably moving, and constant retries would not speed that up.
    settling: Option<Mono>,
}

/// A reply that waits for proof of leadership.
struct Held<R> {
    waiter: Waiter<R>,
    /// Proposals from this sequence on were made after its evaluation, so the commit of one in its term is proof too.
    /// The task must then not be evaluated again, because it would see effects of later requests.
    sequence: u64,
}

/// One shard.
pub struct Shard<R> {
    node: NodeId,
    pub handle: Arc<ShardHandle>,
    pub replica: Arc<Replica>,
    leader_state: Option<LeaderState>,
    /// Rises whenever evaluation restarts from applied state alone. A refusal voids all later proposals of its epoch.
    epoch: u64,
    leader: Option<NodeId>,
    overlay: Overlay,
    watches: Watches,
    /// The index of stored replies, once this term has needed it.
    stored: Option<StoredReplies>,
    replies_expire_at: Mono,
    scripts: Scripts,
    script_delay: ScriptDelay,
    /// The setting `databases`.
    databases: u16,
    /// It runs on an offload thread, where it delays no other shard.
    is_offloaded: bool,
    coldness: Coldness,
    /// Whether entries are built on a [`polling::PollingView`].
    is_polling: bool,
    pub deferred: Deferred,
    /// The shard's configured budget.
    budget: Option<Budget>,
    builder: Option<(ProposalBuilder, Vec<Waiter<R>>)>,
    /// A task in the entry under construction is past its deadline. The entry is proposed at once, and the task gets
    /// its outcome as far as that is known.
    overdue: bool,
    next_sequence: u64,
    pub pending: Pending<R>,
    waiting: Queue<R>,
    /// A long read that waits for its snapshot. Nothing is evaluated meanwhile.
    held_read: Option<HeldRead<R>>,
    /// The memory of the large replies made since the last tick, until the shell has taken them over.
    replies: Reservation,
    /// Blocking commands that found nothing.
    wait_queue: WaitQueue<R>,
    /// Requests that wait for events of an etcd namespace.
    tails: Vec<Tail<R>>,
    /// The limits of an etcd namespace, unless the cluster map overrides them.
    coordination: Limits,
    /// When its leases were last checked.
    tended_at: Mono,
    /// Records that were written since then.
    written: usize,
    /// The node is shutting down, so no request may start a long wait.
    draining: bool,
    /// Replies that wait for proof that this replica still led after they were evaluated, by token. Every write
    /// acknowledged earlier is applied here, so the proof makes them linearizable.
    barriers: BTreeMap<u64, Vec<Held<R>>>,
    barrier_wanted: Vec<Held<R>>,
    next_token: u64,
    evaluations: u64,
    pub applied: Applied,
    membership: VecDeque<(u64, Bytes)>,
    pub quarantined: bool,
    /// A snapshot was installed since the replica was quarantined.
    rebuilt: bool,
    /// False while the replica is rebuilt without its log.
    pub trusts_log: bool,
    /// While the disks are full: the weakest claim that is served.
    rationing: Option<Claim>,
    check: Check,
    /// The latest cuts that this replica held for, each with the term that it led in.
    held_cuts: VecDeque<(u64, u64)>,
    split: Split,
    /// The progress of restores, including this leader's proposals, once this term has needed it.
    restore: Option<state::restore::Progress>,
    rewind: Rewind,
    transactions: Box<Transactions<R>>,
    feed: Box<feed::Feed>,
    pub sweep_at: Mono,
    /// The applied index at which a sweep left nothing to do, and the next expiry in that state, in ms.
    swept: Option<(u64, Option<u64>)>,
    /// The `sweep_settings` of the last sweep.
    swept_with: (bool, u64),
    /// The applied and flushed positions last reported to the consensus side; `None` forces a report.
    pub reported: Option<(u64, u64, u64)>,
}

/// The result of a step. An error takes the replica out of service.
pub type Step = Result<(), EngineError>;

impl<R: Clone> Shard<R> {
    /// A shard that starts from the replica's applied state.
    pub fn new(
        node: NodeId,
        handle: Arc<ShardHandle>,
        replica: Arc<Replica>,
        config: &StateConfig,
        budget: Option<Budget>,
        split: Split,
    ) -> Shard<R> {
        let applied = replica.applied();
        handle.set_applied(applied.index);
        let (quarantined, hash_seed) = (handle.is_quarantined(), replica.hash_seed());
        let trusts_log = !quarantined || replica.is_quarantined();
        let scripts = Scripts::new(config.scripts).served_by(config.script_server.clone(), handle.namespace);
        let accesses = handle.local.as_ref().map(|local| Arc::clone(local.directory.accesses())).unwrap_or_default();
        Shard {
            node,
            handle,
            replica,
            leader_state: None,
            epoch: 1,
            leader: None,
            overlay: Overlay::with_hash_seed(hash_seed).sharing(accesses),
            watches: Watches::new(),
            stored: None,
            replies_expire_at: Mono(0),
            scripts,
            script_delay: ScriptDelay::NONE,
            databases: config.databases,
            is_offloaded: false,
            coldness: Coldness::default(),
            is_polling: false,
            deferred: Deferred::default(),
            budget,
            builder: None,
            overdue: false,
            next_sequence: 1,
            pending: Pending::default(),
            waiting: Queue::default(),
            wait_queue: WaitQueue::default(),
            tails: Vec::new(),
            coordination: config.coordination,
            held_read: None,
            replies: config.memory.reserve(0),
            tended_at: Mono(0),
            written: 0,
            draining: false,
            barriers: BTreeMap::new(),
            barrier_wanted: Vec::new(),
            next_token: 1,
            evaluations: 0,
            applied,
            membership: VecDeque::new(),
            quarantined,
            rebuilt: false,
            trusts_log,
            rationing: None,
            check: Check::default(),
            held_cuts: VecDeque::new(),
            split,
            restore: None,
            rewind: Rewind::default(),
            transactions: Box::new(Transactions::new(config.memory.clone())),
            feed: Box::default(),
            sweep_at: Mono(0),
            swept: None,
            swept_with: (false, 0),
            reported: None,
        }
    }

    /// Whether this replica leads and has applied an entry of its own term.
    pub fn leads(&self) -> bool {
        self.leader_state.is_some_and(|r| r.begun)
    }

    /// The index up to which a snapshot is of no use. Damaged state is replaced by one at the same index, and in a rebuild by any.
    pub fn position(&self) -> u64 {
        if self.trusts_log { self.applied.index.saturating_sub(self.awaits_repair().into()) } else { 0 }
    }

    /// Whether it may be able to continue at a tick, without other input.
    pub fn is_settling(&self) -> bool {
        self.overdue || self.held_read.is_some() || self.leader_state.is_some_and(|r| r.settling.is_some())
    }

    /// The applied and flushed positions, if they have changed since the last call.
    pub fn progress(&mut self) -> Option<ConsensusInput> {
        let flushed = self.replica.flushed();
        let progress = (self.applied.index, flushed.index, flushed.term);
        if self.reported.replace(progress) == Some(progress) {
            return None;
        }
        let (shard, applied) = (self.handle.id, self.applied.index);
        Some(ConsensusInput::Applied { shard, applied, flushed: (flushed.index, flushed.term) })
    }

    fn evaluates(&self) -> bool {
        !self.rewind.is_running && self.can_build()
    }

    fn can_build(&self) -> bool {
        self.leader_state.is_some_and(|r| r.begun && r.settling.is_none())
            && !self.quarantined
            && self.handle.time.is_checked()
            && !self.split.pauses()
            && !self.lacks_transactions()
            && self.held_read.is_none()
            && !self.pending.has_lost()
            && self.overlay.bytes() < OVERLAY_BYTES_MAX
            && !self.replica.must_wait()
    }

    /// The number of unanswered tasks and proposals.
    pub fn unanswered(&self) -> usize {
        let held: usize = self.barriers.values().map(Vec::len).sum();
        let building = self.builder.as_ref().map_or(0, |(_, waiters)| waiters.len());
        self.pending.len()
            + usize::from(self.pending.has_lost())
            + self.waiting.len()
            + self.transactions.tasks().count()
            + held
            + self.barrier_wanted.len()
            + building
            + usize::from(self.held_read.is_some())
    }

    /// A task arrived.
    pub fn task(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Step {
        if self.quarantined {
            // The leader serves it meanwhile.
            cx.out.push(StateOutput::Bounce(task, self.leader));
            return Ok(());
        }
        let Some(task) = self.bounce_if_restoring(task, cx.out) else { return Ok(()) };
        if matches!(task.request.work, Work::Coordinate(Coordinate::Events { .. })) {
            return self.tail(task, cx.now, cx.wall, cx.out);
        }
        if matches!(task.request.work, Work::Control(cluster::Control::Site(_))) {
            self.receive_from_site(task, cx);
            return Ok(());
        }
        let Some(task) = self.receive_messages(task, cx.out) else { return Ok(()) };
        if self.handle_part_ack(&task, cx.now) {
            cx.out.push(StateOutput::Reply(task.to, Ok(Reply::OK)));
            return Ok(());
        }
        let Some(task) = self.read_at_replica(task, cx) else { return Ok(()) };
        if self.waiting.lets_pass(&task) && self.takes(&task) {
            return self.evaluate(task, cx);
        }
        // A follower bounces a task at once, unless earlier tasks may still have to be bounced.
        if self.leader_state.is_none() && self.pending.is_empty() && !self.pending.has_lost() && self.waiting.is_empty()
        {
            cx.out.push(StateOutput::Bounce(task, self.leader));
        } else {
            self.wait(task, cx.out);
        }
        Ok(())
    }

    /// Queues a task until it can be evaluated or bounced.
    pub fn wait(&mut self, task: Task<R>, out: &mut Vec<StateOutput<R>>) {
        if self.waiting.len() >= WAITING_MAX {
            out.push(StateOutput::Reply(task.to, Err(Fault::Overloaded)));
        } else {
            self.waiting.push_back(task);
        }
    }

    /// Removes all queued tasks, in order, to be dispatched again.
    pub fn take_waiting(&mut self) -> Vec<Task<R>> {
        self.waiting.take(|_| true)
    }

    /// Evaluates or bounces the queued tasks, as leadership allows.
    pub fn settle(&mut self, cx: &mut Context<'_, R>) -> Step {
        self.handle_slot_change(cx.now);
        if let Some(leader_state) = &mut self.leader_state
            && leader_state.settling.is_some_and(|until| cx.now >= until)
            && self.pending.is_empty()
        {
            leader_state.settling = None;
        }
        self.requeue_lost();
        self.load_transactions(cx.now)?;
        self.release_read(cx)?;
        if self.wants_rewind(cx.now, cx.wall) {
            self.rewind(cx)?;
        }
        loop {
            while self.evaluates() && !self.has_task_to_offload() {
                let Some(task) = self.waiting.pop_front() else { break };
                self.evaluate(task, cx)?;
            }
            if matches!(self.step_transactions(false, cx)?, Progress::Idle) {
                break;
            }
        }
        self.bounce_waiting(cx.out);
        Ok(())
    }

    fn env(&self, db: u16, resp: u8, wall: WallMs) -> Env {
        let env = self.handle.env_at(db, resp, self.time_ms(wall), self.applied.stamp_ms);
        if env.extended_formats { Env { databases: self.databases, ..env } } else { env }
    }

    fn time_ms(&self, wall: WallMs) -> u64 {
        let time_ms = self.handle.time.advance_ms(wall, self.applied.stamp_ms);
        assert!(time_ms >= self.applied.stamp_ms, "a shard's time is never behind its log");
        time_ms
    }

    /// Ends a round: proposes the entry under construction, and requests a read barrier if replies need one.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn advance(&mut self, cx: &mut Context<'_, R>) -> Step {
        if self.evaluates() {
            // A sweep may have deleted a key that blocked commands wait for.
            self.serve(cx)?;
        }
        if self.leads_site() {
            self.step_feed(cx)?;
        }
        if self.may_propose() {
            self.seal(cx);
        }
        if !self.barrier_wanted.is_empty() {
            let token = self.next_token;
            self.next_token += 1;
            self.barriers.insert(token, std::mem::take(&mut self.barrier_wanted));
            cx.out.push(StateOutput::Consensus(ConsensusInput::Barrier { shard: self.handle.id, token }));
        }
        self.flush_messages(cx.out);
        self.pursue_split(cx)
    }

    /// Fails the tasks whose deadline has passed.
    pub fn expire(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        self.coldness.tick(now);
        let delay = self.script_delay;
        if !delay.is_active(now) {
            self.pending.expire(now, |to, outcome| out.push(StateOutput::Reply(to, outcome)));
        }
        self.overdue = self.builder.iter().flat_map(|(_, waiters)| waiters).any(|w| now >= w.task.deadline);
        self.replies.resize(0);
        self.tend_held_read(now, out);
        let queued = self.waiting.take(|task| delay.is_late(task.deadline, now));
        out.extend(queued.into_iter().map(|task| StateOutput::Reply(task.to, Err(self.timeout_fault(now)))));
        let mut late = Vec::new();
        for held in self.barriers.values_mut().filter(|_| !delay.is_active(now)) {
            let (gone, rest): (Vec<_>, Vec<_>) =
                std::mem::take(held).into_iter().partition(|h| now >= h.waiter.task.deadline);
            *held = rest;
            late.extend(gone.into_iter().map(|h| h.waiter.task));
        }
        out.extend(late.into_iter().map(|task| StateOutput::Reply(task.to, Err(Fault::Deadline))));
    }

    /// The fault for a task that timed out in the queue. Under a lease the cluster is healthy, so this shard is
    /// overloaded. After long scripts a missing lease means nothing, because a group without proposals hibernates.
    fn timeout_fault(&self, now: Mono) -> Fault {
        if self.handle.hears_majority(now) || self.script_delay.is_active(now) {
            Fault::Overloaded
        } else {
            Fault::Deadline
        }
    }

    /// A session ended.
    pub fn session_closed(&mut self, session: SessionId) {
        self.watches.unwatch(session);
    }

    /// The replica is removed: every waiting task is failed or bounced.
    pub fn end(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        self.stop_serving(now, out);
        self.pending.expire(Mono(u64::MAX), |to, outcome| out.push(StateOutput::Reply(to, outcome)));
    }

    /// Stops serving, because the replica's data cannot be used.
    pub fn stop_serving(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        (self.quarantined, self.rebuilt) = (true, false);
        self.handle.set_quarantined(true);
        self.leader_state = None;
        self.check.give_up();
        self.split.rest();
        self.reset(Vec::new(), now);
        self.forgo_retries(out);
        self.drop_tails(out);
        let waiting = self.take_waiting();
        out.extend(waiting.into_iter().map(|task| StateOutput::Bounce(task, self.leader)));
    }

    /// Checks the module's invariants, between two inputs of a shard that is not offloaded.
    pub fn check_invariants(&self) {
        let id = self.handle.id;
        assert_eq!(self.handle.applied(), self.applied.index, "{id}: the handle publishes the applied index");
        assert_eq!(self.handle.is_quarantined(), self.quarantined, "{id}: the handle publishes the quarantine");
        assert!(self.quarantined || !self.rebuilt, "{id}: only a quarantined replica awaits the end of a rebuild");
        assert!(self.quarantined || self.trusts_log, "{id}: a replica that distrusts its log serves nothing");
        assert!(self.leads() || self.builder.is_none(), "{id}: only a leader has an entry under construction");
        assert!(self.deferred.entries.is_empty(), "{id}: a shard with deferred entries is offloaded");
        assert!(self.barriers.keys().all(|token| *token < self.next_token), "{id}: the next barrier token is unused");
        for held in self.barriers.values().flatten().chain(&self.barrier_wanted) {
            assert!(held.sequence <= self.next_sequence, "{id}: the next proposal proves every held reply");
        }
        self.pending.check_invariants(self.next_sequence, self.epoch);
        self.waiting.check_invariants();
        self.check_transactions();
        self.wait_queue.check_invariants();
        self.stored.iter().for_each(StoredReplies::check_invariants);
    }
}
