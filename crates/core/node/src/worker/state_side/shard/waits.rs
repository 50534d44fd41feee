//! Blocking commands: how they enter the wait queue, are evaluated again when their keys are touched, and leave it.

use super::{Shard, Step};
use crate::io::{StateOutput, Task};
use crate::worker::state_side::context::Context;
use bytes::Bytes;
use cluster::Unblock;
use cluster::Work;
use command::{Fault, Reply, SessionId, slot_of};
use state::cross_shard::Key;
use state::records::Type;
use state::{Evaluated, Wait};
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, WallMs};
use storage::EngineError;

/// The error when the wait queue is full.
const WAIT_QUEUE_FULL: &str = "BUSY too many clients wait on this shard; nothing was written, back off and retry";

impl<R: Clone> Shard<R> {
    /// Answers an evaluated task, or blocks it if it found nothing.
    pub(super) fn conclude(
        &mut self,
        order: u64,
        task: Task<R>,
        mut evaluated: Evaluated,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let (Some(wait), Some(blocking)) = (evaluated.wait.take(), &task.blocking) else {
            return self.answer(order, task, evaluated, now, out);
        };
        let until = wait.timeout.and_then(|timeout| end(blocking.since, timeout));
        if until.is_some_and(|until| until <= now) {
            // Redis sends this reply at a timeout, for every command.
            evaluated.reply = Reply::NullArray;
            return self.answer(order, task, evaluated, now, out);
        }
        self.drop_empty_builder();
        if self.draining {
            let fault = self.ended_by_drain(&task);
            out.push(StateOutput::Reply(task.to, Err(fault)));
        } else {
            self.enter_wait_queue(order, task, *wait, until, out);
        }
    }

    fn enter_wait_queue(
        &mut self,
        order: u64,
        mut task: Task<R>,
        mut wait: Wait,
        until: Option<Mono>,
        out: &mut Vec<StateOutput<R>>,
    ) {
        // An earlier wait of the session, whose cancellation never arrived.
        if let Some(forgotten) = self.wait_queue.remove_session(task.request.session) {
            out.push(StateOutput::Reply(forgotten.to, Err(Fault::Unblocked)));
        }
        let again = wait.again.take();
        if let (Some(again), Work::Blocking { command, .. }) = (&again, &mut task.request.work) {
            *command = again.clone();
        }
        if task.request.session.node != self.node || task.request.forwarding.is_some() {
            out.push(StateOutput::Waits(task.to.clone(), again));
        }
        if let Err(task) = self.wait_queue.enter(order, task, wait, until) {
            out.push(StateOutput::Reply(task.to, Ok(Reply::error(WAIT_QUEUE_FULL))));
        }
    }

    /// Evaluates the blocked commands of touched keys again, until no touched key is left.
    pub(super) fn serve(&mut self, cx: &mut Context<'_, R>) -> Step {
        while let Some((db, key)) = self.next_to_serve() {
            if self.handle.slots().contains(slot_of(&key)) {
                self.serve_own_key(db, &key, cx)?;
                continue;
            }
            let mut after = 0;
            while let Some(ticket) = self.wait_queue.next_of_any_type(db, &key, after) {
                after = ticket;
                self.reevaluate(ticket, cx)?;
            }
        }
        Ok(())
    }

    fn serve_own_key(&mut self, db: u16, key: &Bytes, cx: &mut Context<'_, R>) -> Step {
        let mut after = 0;
        loop {
            let found = self.kind_of(db, key, cx.wall, cx.rng)?;
            let next = self.wait_queue.next(db, key, after, found);
            if self.transactions.is_active() && self.wake_subscribers(&Key::new(db, key), found.is_some(), next, cx.now)
            {
                return Ok(());
            }
            let Some(ticket) = next else { return Ok(()) };
            after = ticket;
            // A stream may have nothing for this reader, whose turn would only delay the others.
            if self.reevaluate(ticket, cx)? && found.is_some_and(|kind| kind != Type::Stream) {
                self.begin_turn(Key::new(db, key), cx.now);
            }
        }
    }

    /// Whether an item has become due for a blocked command, which is then evaluated again at the end of the round.
    pub fn wake_due(&mut self, wall: WallMs) -> bool {
        self.wait_queue.next_due_ms().is_some() && self.wait_queue.wake_due(self.time_ms(wall))
    }

    fn kind_of(&mut self, db: u16, key: &Bytes, wall: WallMs, rng: &mut Rng) -> Result<Option<Type>, EngineError> {
        let env = self.env(db, 2, wall);
        let found = self.build(rng, |builder, on| builder.kind_of(on, env, key));
        self.drop_empty_builder();
        found
    }

    /// Returns whether the command has begun a transaction.
    fn reevaluate(&mut self, ticket: u64, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let Some(waiting) = self.wait_queue.lift(ticket) else { return Ok(false) };
        if let Some(how) = waiting.task.ended() {
            let task = self.wait_queue.leave(ticket, waiting);
            cx.out.push(StateOutput::Reply(task.to, how.answer()));
            return Ok(false);
        }
        if self.stored.as_ref().is_some_and(|stored| stored.is_fenced(&waiting.task.request)) {
            let task = self.wait_queue.leave(ticket, waiting);
            cx.out.push(StateOutput::Bounce(task, self.leader));
            return Ok(false);
        }
        let env = self.env(waiting.task.request.db, waiting.task.request.resp, cx.wall);
        let touched = self.wait_queue.awaited.touched();
        let evaluated = match self.run(&waiting.task, env, cx.rng) {
            Ok(Some(evaluated)) => evaluated,
            Ok(None) => {
                self.wait_queue.awaited.clear_touched(touched);
                let mut task = self.wait_queue.leave(ticket, waiting);
                task.renew(cx.now);
                self.begin_transaction(task, Some(ticket), cx);
                return Ok(true);
            }
            Err(error) => {
                self.wait_queue.put_back(ticket, waiting, None);
                return Err(error);
            }
        };
        if let Some(wait) = &evaluated.wait {
            // The attempt may have recorded itself in the key. That must wake no other wait, or two would wake each other for ever.
            self.wait_queue.awaited.clear_touched(touched);
            self.drop_empty_builder();
            self.wait_queue.put_back(ticket, waiting, wait.due_ms);
            return Ok(false);
        }
        let mut task = self.wait_queue.leave(ticket, waiting);
        task.renew(cx.now);
        self.answer(ticket, task, evaluated, cx.now, cx.out);
        self.seal_if_large(cx);
        Ok(false)
    }

    /// Ends the waits that have timed out. Their commands are evaluated once more, so that the reply is true when it is sent.
    pub fn end_due_waits(&mut self, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let mut any = false;
        while let Some(mut task) = self.wait_queue.remove_due(cx.now) {
            any = true;
            task.renew(cx.now);
            self.task(task, cx)?;
        }
        Ok(any)
    }

    /// Ends a wait on request.
    pub fn unblock(&mut self, session: SessionId, number: u64, how: Unblock, out: &mut Vec<StateOutput<R>>) {
        // A resend may have a stored reply. If it comes to wait, its sender unblocks it again.
        let queued = || self.waiting.take(|task| task.is_wait(session, number) && !task.request.is_resend()).pop();
        let task = self.wait_queue.remove_wait(session, number).or_else(queued);
        if let Some(task) = task {
            out.push(StateOutput::Reply(task.to, how.answer()));
            return;
        }
        // It may be evaluated already. The mark takes effect only if its proposal is lost.
        self.end_evaluated(how, |task| task.is_wait(session, number));
    }

    /// A node is unreachable: drops the watches of its clients and ends their waits.
    pub fn peer_lost(&mut self, node: NodeId, out: &mut Vec<StateOutput<R>>) {
        self.watches.remove_watches_of(node);
        self.drop_grants(Some(node));
        let is_theirs = |task: &Task<R>| task.request.session.node == node && task.blocking.is_some();
        self.end_evaluated(Unblock::Gone, is_theirs);
        self.waiting.iter().filter(|task| is_theirs(task)).for_each(|task| end_wait(task, Unblock::Gone));
        let gone = self.wait_queue.remove_node(node);
        out.extend(gone.into_iter().map(|task| StateOutput::Reply(task.to, Err(Fault::Unblocked))));
    }

    fn end_evaluated(&self, how: Unblock, which: impl Fn(&Task<R>) -> bool) {
        let building = self.builder.iter().flat_map(|(_, waiters)| waiters);
        let held = self.barriers.values().flatten().chain(&self.barrier_wanted).map(|held| &held.waiter);
        let evaluated = building.chain(self.pending.iter()).chain(held).map(|waiter| &waiter.task);
        evaluated.chain(self.transactions.tasks()).filter(|task| which(task)).for_each(|task| end_wait(task, how));
    }

    /// The node is shutting down: ends all waits.
    pub fn drain(&mut self, out: &mut Vec<StateOutput<R>>) -> Step {
        self.draining = true;
        self.end_tails(|_| true, out)?;
        for (_, task) in self.wait_queue.clear() {
            let fault = self.ended_by_drain(&task);
            out.push(StateOutput::Reply(task.to, Err(fault)));
        }
        Ok(())
    }

    /// Other nodes dispatch a request again after `ShuttingDown`.
    fn ended_by_drain(&self, task: &Task<R>) -> Fault {
        if task.request.session.node == self.node { Fault::Unblocked } else { Fault::ShuttingDown }
    }
}

fn end_wait<R>(task: &Task<R>, how: Unblock) {
    if let Some(blocking) = &task.blocking {
        blocking.ended.set(how);
    }
}

/// When a wait ends; `None` if that overflows the clock.
fn end(since: Mono, timeout: Duration) -> Option<Mono> {
    u64::try_from(timeout.as_nanos()).ok().and_then(|ns| since.0.checked_add(ns)).map(Mono)
}
