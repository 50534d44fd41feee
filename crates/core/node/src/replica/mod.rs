//! One replica of a shard: a leader evaluates commands, and every replica applies committed entries.
//!
//! ```text
//!   task ─▶ Queue ─▶ Leader ─ evaluate ─▶ Proposer ─ propose ─▶ Raft ─ committed ─▶ AppliedState ─▶ reply
//!                      │                     ▲
//!                      └── its machines ─────┘
//! ```
//!
//! | machine | runs on | job |
//! |---|---|---|
//! | `transactions` | the leader | Two-phase commit across shards: a coordinator and a participant |
//! | `resharding` | the leader | Splits and merges |
//! | `feed` | the leader | The exchange with other sites |
//! | `restore`, `cut` | the leader | Loading and sealing for a restore; the cuts of backups |
//! | `sweeper`, `rewind` | the leader | Expiry and garbage; taking the shard's time back |
//! | `erasure`, `audit`, `system` | the leader | Erasing data subjects; the system shard's records. Their only state is in records. |
//! | `long_read` | the leader | Snapshots for long reads |
//! | `check`, `tails` | every replica | Comparing replicas; waiting for etcd events |
//!
//! A machine owns its state, and never sees the [`ReplicaMachine`] or the [`Leader`]. It reads and sends through a [`Context`], and
//! proposes through the [`Proposer`] if it is given one. Transactions also return tasks to the [`Queue`]. [`route`] decides which
//! machine gets a control message, and [`WaitReason`] lists why a task may wait to be evaluated.
//!
//! Invariant: while committed entries are deferred, the replica is offloaded, so no later entry overtakes them.

mod applied;
mod apply;
mod audit;
mod check;
mod context;
mod control;
mod cut;
mod erasure;
mod feed;
mod fetch;
mod leader;
mod long_read;
mod misses;
mod notifications;
mod proposer;
mod queue;
mod repair;
mod resharding;
mod restore;
mod rewind;
mod role;
mod streams;
mod sweeper;
mod system;
mod tails;
#[cfg(test)]
mod testing;
mod tick;
mod time_slice;
mod transactions;
mod wait_reason;

pub use applied::AppliedState;
pub use check::CheckConfig;
pub use context::{Context, Round};
pub use control::{Report, Route, route};
pub use fetch::{Fetch, Fetched};
pub use notifications::final_invalidation;
pub use repair::is_repairable;
pub use resharding::SplitConfig;
pub use system::SystemProposer;
pub use time_slice::Execution;
pub use wait_reason::WaitReason;

use crate::io::{ConsensusInput, StateOutput, Task};
use crate::milestone::Stamper;
use crate::shared::ShardHandle;
use crate::space::Claim;
use crate::worker::StateConfig;
use check::Check;
use cluster::{Unblock, Work};
use command::{Fault, SessionId};
use consensus::Entry;
use context::Conditions;
use leader::{Leader, LeaderConfig};
use proposer::Proposer;
use queue::Queue;
use role::Role;
use std::sync::Arc;
use std::vec;
use stdx::NodeId;
use storage::{EngineError, Replica};
use tails::Tails;

/// Tasks of one shard that may wait for one of the [`WaitReason`]s; one more is refused as overload.
pub const WAITING_MAX: usize = 65_536;

/// The result of a step. An error takes the replica out of service.
pub type Step = Result<(), EngineError>;

/// The state machine of one replica.
pub struct ReplicaMachine<R> {
    state: AppliedState,
    conditions: Conditions,
    role: Role<R>,
    queue: Queue<R>,
    check: Check,
    tails: Tails<R>,
    /// Committed entries that delete ranges, and would wait for the disk.
    deferred_entries: Vec<Entry>,
    /// The applied and flushed positions last reported to the consensus side; `None` forces a report.
    reported: Option<(u64, (u64, u64))>,
    config: LeaderConfig,
}

impl<R> ReplicaMachine<R> {
    pub fn state(&self) -> &AppliedState {
        &self.state
    }

    pub fn handle(&self) -> &Arc<ShardHandle> {
        &self.state.handle
    }
}

impl<R: Clone> ReplicaMachine<R> {
    /// A follower that starts from the applied state in `store`.
    pub fn new(node: NodeId, handle: Arc<ShardHandle>, store: Arc<Replica>, config: &StateConfig) -> ReplicaMachine<R> {
        ReplicaMachine {
            conditions: Conditions::new(handle.layout, config.memory.clone()),
            config: LeaderConfig::new(config, handle.namespace),
            state: AppliedState::new(node, handle, store, config.databases),
            role: Role::default(),
            queue: Queue::default(),
            check: Check::default(),
            tails: Tails::default(),
            deferred_entries: Vec::new(),
            reported: None,
        }
    }

    /// Reports the progress of each task to its waiter.
    pub fn set_stamper(&mut self, stamper: Stamper<R>) {
        self.role.pending_mut().stamper = stamper;
    }

    /// Whether this replica leads and has applied an entry of its own term.
    pub fn leads(&self) -> bool {
        self.role.leader().is_some_and(Leader::has_begun)
    }

    /// The applied and flushed positions, if they have changed since the last call.
    #[inline]
    pub fn progress(&mut self) -> Option<ConsensusInput> {
        let (applied, flushed) = (self.state.applied.index, self.state.store.flushed_entry());
        let is_new = self.reported.replace((applied, flushed)) != Some((applied, flushed));
        is_new.then_some(ConsensusInput::Applied { shard: self.state.handle.id, applied, flushed })
    }

    /// Makes the next `progress` report even unchanged positions.
    pub fn repeat_progress(&mut self) {
        self.reported = None;
    }

    /// The number of unanswered tasks and proposals.
    pub fn unanswered(&self) -> usize {
        let pending = self.role.pending();
        let with_leader = self.role.leader().map_or(0, Leader::unanswered);
        pending.len() + usize::from(pending.has_lost()) + self.queue.len() + with_leader
    }

    /// Tasks arrived. Takes those at the front that form a run, if there are any.
    pub fn run(&mut self, tasks: &mut vec::IntoIter<Task<R>>, round: &mut Round<'_, R>) -> Step {
        let Some(leader) = self.role.leader_mut() else { return Ok(()) };
        leader.evaluate_run(tasks, &mut self.queue, &mut round.on(&self.state, &self.conditions))
    }

    /// A task arrived that is part of no run.
    pub fn task(&mut self, task: Task<R>, round: &mut Round<'_, R>) -> Step {
        let cx = &mut round.on(&self.state, &self.conditions);
        let work = &task.request.work;
        let is_incomplete = cx.handle().is_restoring() && !matches!(work, Work::Control(_) | Work::Unwatch);
        if cx.state.is_quarantined || is_incomplete {
            cx.bounce(task);
            return Ok(());
        }
        let task = match work {
            work if work.awaited_events().is_some() => return self.tails.add(task, cx),
            Work::Control(_) => self.role.receive(task, cx),
            _ => Some(task),
        };
        let Some(task) = task.and_then(|task| self.queue.read_at_replica(task, cx)) else { return Ok(()) };
        match &mut self.role {
            Role::Leader(leader) if self.queue.lets_pass(&task, cx.conditions) && leader.evaluates(cx.state) => {
                return leader.evaluate(task, &mut self.queue, cx);
            }
            // A follower bounces a task at once, unless earlier tasks may still have to be bounced.
            Role::Follower(follower) if follower.has_no_proposals() && self.queue.is_empty() => cx.bounce(task),
            _ => self.wait(task, round.out),
        }
        Ok(())
    }

    /// Queues a task until it can be evaluated or bounced.
    pub fn wait(&mut self, task: Task<R>, out: &mut Vec<StateOutput<R>>) {
        if self.queue.len() >= WAITING_MAX {
            out.push(StateOutput::Reply(task.to, Err(Fault::Overloaded)));
        } else {
            self.queue.push_back(task);
        }
    }

    /// Removes all queued tasks, in order, to be dispatched again.
    pub fn take_waiting(&mut self) -> Vec<Task<R>> {
        self.queue.take(|_| true)
    }

    /// Ends a round: evaluates or bounces the queued tasks, proposes, and sends the round's messages.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn advance(&mut self, round: &mut Round<'_, R>) -> Step {
        let has_changed_slots = std::mem::take(&mut self.state.has_changed_slots);
        let cx = &mut round.on(&self.state, &self.conditions);
        if let Some(leader) = self.role.leader_mut().filter(|_| has_changed_slots) {
            leader.slots_changed(&mut self.queue, cx);
        }
        self.role.requeue_overwritten(&mut self.queue, cx.state);
        match &mut self.role {
            Role::Leader(leader) => {
                leader.settle(&mut self.queue, cx)?;
                cx.noting_waits(|cx| leader.advance(cx))
            }
            Role::Follower(follower) => {
                follower.advance(&mut self.queue, cx);
                Ok(())
            }
        }
    }

    /// A fetch of the session has ended.
    pub fn fetched(&mut self, session: SessionId, round: &mut Round<'_, R>) {
        self.queue.fetched(session, &mut round.on(&self.state, &self.conditions));
    }

    /// The disks are full, and only work with at least this claim may use the reserve. `None` ends that.
    pub fn require_claim(&mut self, claim: Option<Claim>) {
        self.conditions.required_claim = claim;
        if let Some(leader) = self.role.leader_mut() {
            // The last sweep may have been refused.
            leader.sweeper.repeat();
        }
    }

    /// A session ended.
    pub fn session_closed(&mut self, session: SessionId) {
        if let Some(leader) = self.role.leader_mut() {
            leader.proposer.watches.unwatch(session);
        }
    }

    /// Ends a blocking command's wait on request.
    pub fn unblock(&mut self, session: SessionId, number: u64, how: Unblock, out: &mut Vec<StateOutput<R>>) {
        let is_named = |task: &Task<R>| task.is_wait(session, number);
        let blocked = self.role.leader_mut().and_then(|leader| leader.proposer.blocked.remove_wait(session, number));
        // A resend may have a stored reply. If it comes to wait, its sender unblocks it again.
        match blocked.or_else(|| self.queue.take(|task| is_named(task) && !task.request.is_resend()).pop()) {
            Some(task) => out.push(StateOutput::Reply(task.to, how.answer())),
            // The command may be evaluated already. The mark takes effect only if its proposal is lost.
            None => self.role.open_tasks().filter(|task| is_named(task)).for_each(|task| end_wait(task, how)),
        }
    }

    /// A node is unreachable: drops the watches and locks of its clients, and ends their waits.
    pub fn peer_lost(&mut self, node: NodeId, round: &mut Round<'_, R>) {
        let tasks = self.role.open_tasks().chain(self.queue.iter());
        tasks.filter(|task| task.request.session.node == node).for_each(|task| end_wait(task, Unblock::Gone));
        if let Some(leader) = self.role.leader_mut() {
            leader.peer_lost(node, &mut round.on(&self.state, &self.conditions));
        }
    }

    /// The node is shutting down: ends all waits.
    pub fn drain(&mut self, round: &mut Round<'_, R>) -> Step {
        self.conditions.is_draining = true;
        let cx = &mut round.on(&self.state, &self.conditions);
        self.tails.end_all(cx)?;
        if let Some(leader) = self.role.leader_mut() {
            leader.proposer.end_blocked(cx);
        }
        Ok(())
    }

    /// The replica is removed: every waiting task is failed or bounced.
    pub fn end(&mut self, round: &mut Round<'_, R>) {
        self.stop_serving(round);
        let cx = &mut round.on(&self.state, &self.conditions);
        self.role.pending_mut().expire(stdx::Mono(u64::MAX), |task, outcome| cx.reply(task, outcome));
    }

    /// Checks the invariants of all parts, between two inputs of a replica that is not offloaded.
    pub fn check_invariants(&self) {
        assert!(self.deferred_entries.is_empty(), "{}: a replica with deferred entries is offloaded", self.handle().id);
        self.state.check_invariants();
        self.queue.check_invariants();
        self.role.check_invariants();
    }
}

fn end_wait<R>(task: &Task<R>, how: Unblock) {
    if let Some(blocking) = &task.blocking {
        blocking.ended.set(how);
    }
}
