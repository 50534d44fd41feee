//! Changes of leadership, the outcomes of proposals, and the retries of a deposed leader's own requests.
//!
//! Those requests need no stored reply, because this replica's log shows their outcome. If their entry is committed, they get the
//! reply that was evaluated. If it is overwritten, they had no effect, and go to the next leader.
//!
//! Invariant: while a request may be retried, no later request of its session is answered or bounced.

use super::proposer::{Pending, Proposals};
use super::transactions::Outbox;
use super::{AppliedState, Context, Leader, Queue, ReplicaMachine, Round, Route, route};
use crate::io::Task;
use crate::space::Claim;
use cluster::Work;
use command::{Fault, Reply, SessionId};
use std::collections::BTreeSet;
use stdx::{Mono, NodeId};

pub enum Role<R> {
    Follower(Follower<R>),
    Leader(Box<Leader<R>>),
}

/// All that outlives a term. The next [`Leader`] takes it over.
pub struct Follower<R> {
    pub proposals: Proposals<R>,
    /// The last messages of the term's transactions.
    pub outbox: Outbox,
    /// When the shard's load is next measured.
    pub measure_at: Mono,
}

impl<R> Default for Role<R> {
    fn default() -> Role<R> {
        Role::Follower(Follower { proposals: Proposals::default(), outbox: Outbox::default(), measure_at: Mono(0) })
    }
}

impl<R> Follower<R> {
    pub fn has_no_proposals(&self) -> bool {
        self.proposals.pending.is_empty() && !self.proposals.pending.has_lost()
    }

    /// Bounces the queued tasks that overtake no earlier request, and sends the last term's messages.
    pub fn advance(&mut self, queue: &mut Queue<R>, cx: &mut Context<'_, R>) {
        let pending = &self.proposals.pending;
        if !queue.is_empty() && !pending.has_unplaced() {
            let retried = pending.iter().filter(|waiter| waiter.task.is_retried_by(cx.state.node));
            let mut open: BTreeSet<SessionId> = retried.map(|waiter| waiter.task.request.session).collect();
            // A parked read may not need a leader.
            open.append(&mut queue.parked_sessions());
            queue.take(|task| !open.contains(&task.request.session)).into_iter().for_each(|task| cx.bounce(task));
        }
        self.outbox.flush(0, cx);
    }
}

impl<R: Clone> Role<R> {
    pub fn leader(&self) -> Option<&Leader<R>> {
        match self {
            Role::Leader(leader) => Some(leader),
            Role::Follower(_) => None,
        }
    }

    pub fn leader_mut(&mut self) -> Option<&mut Leader<R>> {
        match self {
            Role::Leader(leader) => Some(leader),
            Role::Follower(_) => None,
        }
    }

    pub fn pending(&self) -> &Pending<R> {
        match self {
            Role::Leader(leader) => &leader.proposer.proposals.pending,
            Role::Follower(follower) => &follower.proposals.pending,
        }
    }

    pub fn pending_mut(&mut self) -> &mut Pending<R> {
        match self {
            Role::Leader(leader) => &mut leader.proposer.proposals.pending,
            Role::Follower(follower) => &mut follower.proposals.pending,
        }
    }

    /// The tasks that are evaluated or held for a transaction, and not answered.
    pub fn open_tasks(&self) -> impl Iterator<Item = &Task<R>> {
        let unproposed = self.leader().into_iter().flat_map(Leader::unproposed_tasks);
        self.pending().iter().map(|waiter| &waiter.task).chain(unproposed)
    }

    /// Takes a control message that never queues behind requests. Returns any other task.
    pub fn receive(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Option<Task<R>> {
        let Work::Control(control) = &task.request.work else { return Some(task) };
        let outcome = match (route(control, cx.handle().layout), self.leader_mut()) {
            (Route::Feed(_) | Route::Transactions(_), None) => {
                cx.bounce(task);
                return None;
            }
            (Route::Feed(encoded), Some(leader)) => {
                leader.feed.receive(encoded, cx.now);
                Ok(Reply::OK)
            }
            (Route::Transactions(encoded), Some(leader)) => leader.transactions.receive(encoded),
            (Route::Validate, _) => Ok(Reply::Null),
            (Route::PartAck(mark), Some(leader)) if leader.has_begun() => {
                leader.resharding.acknowledged(mark, cx.now);
                Ok(Reply::OK)
            }
            _ => return Some(task),
        };
        cx.reply(task, outcome);
        None
    }

    /// Puts the tasks of overwritten entries at the front of the queue, once all later tasks of their term are back in it.
    pub fn requeue_overwritten(&mut self, queue: &mut Queue<R>, state: &AppliedState) {
        // The next leader's entries can arrive before the change of role.
        let is_deposed = self.leader().is_some_and(|leader| leader.proposer.term < state.applied.term);
        let pending = self.pending_mut();
        if pending.has_lost() && !is_deposed && !pending.has_unplaced() {
            queue.requeue(pending.take_lost().into_iter().map(|waiter| (waiter.order, waiter.task)).collect());
        }
    }

    /// Ends the term, if this replica leads.
    pub fn resign(self, queue: &mut Queue<R>, cx: &mut Context<'_, R>) -> Follower<R> {
        match self {
            Role::Leader(leader) => leader.resign(queue, cx),
            Role::Follower(follower) => follower,
        }
    }

    pub fn check_invariants(&self) {
        match self {
            Role::Leader(leader) => leader.check_invariants(),
            Role::Follower(follower) => follower.proposals.check_invariants(),
        }
    }
}

impl<R: Clone> ReplicaMachine<R> {
    /// Raft's role changed.
    pub fn role(&mut self, role: consensus::Role, term: u64, leader: Option<NodeId>, round: &mut Round<'_, R>) {
        self.conditions.leader = leader.filter(|leader| *leader != self.state.node);
        let (is_elected, led) = (role == consensus::Role::Leader, self.role.leader().map(|it| it.proposer.term));
        if is_elected && led == Some(term) {
            return;
        }
        let cx = &mut round.on(&self.state, &self.conditions);
        let follower = std::mem::take(&mut self.role).resign(&mut self.queue, cx);
        if led.is_some() {
            // No other leader would rewind a time that this one has not logged.
            cx.handle().time.reset();
        }
        self.role = if is_elected {
            Role::Leader(Box::new(Leader::new(term, follower, &self.config, cx)))
        } else {
            Role::Follower(follower)
        };
    }

    /// The consensus side has appended `count` proposals to the log, from `index` on.
    pub fn placed(&mut self, sequence: u64, count: u64, term: u64, index: u64) {
        self.role.pending_mut().placed(sequence, count, term, index);
    }

    /// The consensus side has refused a proposal, and so every later one of its epoch. None of them will be in the log,
    /// and no effects evaluated on top of them may be.
    pub fn refused(&mut self, sequence: u64, fault: &Fault, round: &mut Round<'_, R>) {
        let Some((epoch, refused)) = self.role.pending_mut().refused(sequence) else { return };
        let cx = &mut round.on(&self.state, &self.conditions);
        let required_claim = cx.conditions.required_claim;
        let (again, gone): (Vec<_>, Vec<_>) = refused.into_iter().partition(|waiter| match fault {
            Fault::NotLeader { .. } => true,
            Fault::DiskFull => required_claim.is_some_and(|required| Claim::of(&waiter.task.request.work) >= required),
            _ => false,
        });
        let again = again.into_iter().map(|waiter| (waiter.order, waiter.task)).collect();
        match self.role.leader_mut() {
            Some(leader) => leader.refused(epoch, fault, again, &mut self.queue, cx),
            None => self.queue.requeue(again),
        }
        gone.into_iter().for_each(|waiter| cx.reply(waiter.task, Err(fault.clone())));
    }

    /// A read barrier has passed or failed. The barriers of an ended term have no waiters.
    pub fn barrier_ended(&mut self, token: u64, has_passed: bool, round: &mut Round<'_, R>) {
        if let Some(leader) = self.role.leader_mut() {
            leader.barrier_ended(token, has_passed, &mut round.on(&self.state, &self.conditions));
        }
    }
}
