//! Evaluates a run: consecutive tasks of one shard, each a short command on keys that nothing hinders.
//!
//! The conditions of the shard are checked once for the run, and it takes the replica's read lock once. Any other task, and any task of a
//! shard that has locks, is sealed or lacks space, goes through `Leader::evaluate`, which gives a task of a run the same outcome.
//!
//! Invariant: a run is not atomic. It ends after any command that fills the entry or has work for blocked commands.

use super::Leader;
use crate::io::Task;
use crate::memory::LARGE_BYTES;
use crate::milestone::Milestone;
use crate::replica::{Context, Queue, Step, long_read, resharding};
use cluster::Work;
use command::{Command, Flag, Trait};
use state::cross_shard::{is_confined, may_need_transaction};
use state::{Env, Evaluated};
use std::vec;
use storage::{EngineError, Miss, View, counting_waits, without_waiting};

/// The most tasks under one read lock, for which a flush may be waiting.
const TASKS_MAX: usize = 64;

/// A task that a run has evaluated, but could not answer under the lock.
type Interruption<R> = (u64, Task<R>, Result<Result<Evaluated, EngineError>, Miss>);

impl<R> Task<R> {
    /// Its command, if the task can be part of a run.
    #[inline]
    pub(crate) fn short_command(&self) -> Option<&Command> {
        let Work::Single(command) = &self.request.work else { return None };
        let spec = command.spec;
        let is_short = (spec.flags.has(Flag::Fast) || spec.has(Trait::OverwritesString)) && spec.has_keys();
        let is_first_attempt = self.misses == 0 && !self.request.is_resend();
        let needs_leader = !self.request.is_replica_read();
        (is_short && is_first_attempt && needs_leader && !self.request.work.may_take_long()).then_some(command)
    }
}

impl<R: Clone> Leader<R> {
    /// Evaluates the run at the front of `tasks`, which may be empty.
    pub fn evaluate_run(
        &mut self,
        tasks: &mut vec::IntoIter<Task<R>>,
        queue: &mut Queue<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        if !self.is_unhindered(cx) {
            return Ok(());
        }
        self.review_time(cx)?;
        let (step, has_waited) = counting_waits(|| {
            let interruption = self.evaluate_under_lock(tasks, queue, &cx.state.store.read(), cx);
            match interruption {
                Some((order, task, outcome)) => {
                    let outcome = outcome.map(|it| it.map(|evaluated| (order, evaluated.into())));
                    self.conclude(task, outcome, queue, cx)
                }
                None => {
                    self.proposer.seal_if_large(cx);
                    self.serve_blocked(cx)
                }
            }
        });
        if has_waited {
            cx.conditions.misses.note(true, cx.now);
        }
        step
    }

    /// Whether the shard's state asks for no check of a task, and for no work before it.
    #[inline]
    fn is_unhindered(&mut self, cx: &Context<'_, R>) -> bool {
        let handle = cx.handle();
        self.evaluates(cx.state)
            && handle.layout.is_redis()
            && !handle.is_restoring()
            && self.transactions.is_idle(&self.proposer)
            && !cx.conditions.is_disk_full()
            && !self.feed.is_behind(handle)
            && self.proposer.blocked.next_due_ms().is_none_or(|due_ms| due_ms > cx.time_ms())
            && matches!(self.restore.is_sealed(cx.state), Ok(false))
    }

    fn evaluate_under_lock(
        &mut self,
        tasks: &mut vec::IntoIter<Task<R>>,
        queue: &Queue<R>,
        view: &dyn View,
        cx: &mut Context<'_, R>,
    ) -> Option<Interruption<R>> {
        let (env, expected) = (cx.env(), tasks.len().min(TASKS_MAX));
        for done in 0..TASKS_MAX {
            let task = tasks.as_mut_slice().first_mut()?;
            if !self.joins_run(task, queue, cx) {
                break;
            }
            (self.proposer.proposals.pending.stamper)(&mut task.to, Milestone::Evaluating(cx.now));
            if done == 1 {
                self.proposer.expect_waiters(expected - 1);
            }
            let (request, order) = (&*task.request, self.proposer.next_order());
            let Work::Single(command) = &request.work else { unreachable!("a run has only single commands") };
            cx.handle().uses().note(order, || request.work.scope());
            let env = Env { db: request.db, resp3: request.resp >= 3, ..env };
            let outcome = without_waiting(|| {
                self.proposer.build_on(view, cx, |builder, on| {
                    builder.on_behalf_of(request.session);
                    builder.evaluate(on, env, command)
                })
            });
            match outcome {
                Ok(Ok(evaluated)) if evaluated.reply.size_bytes() < LARGE_BYTES => {
                    self.proposer.answer(order, tasks.next()?, evaluated, cx)
                }
                outcome => return Some((order, tasks.next()?, outcome)),
            }
            if self.proposer.is_large() || self.proposer.blocked.awaited.touched() > 0 {
                break;
            }
        }
        None
    }

    #[inline(always)]
    fn joins_run(&mut self, task: &Task<R>, queue: &Queue<R>, cx: &Context<'_, R>) -> bool {
        let Some(command) = task.short_command() else { return false };
        // Without proposals, a read needs no entry to be evaluated on.
        let is_read_for_overlay = || !self.proposer.is_idle() && !long_read::may_be_long(task, cx.handle());
        task.request.shard == cx.handle().id
            && cx.now < task.deadline
            && !cx.has_dropped_write(task)
            && (command.is_write() || is_read_for_overlay())
            && queue.lets_pass(task, cx.conditions)
            && !queue.is_parked(task.request.session)
            && resharding::owns_slots(task, cx)
            && (!self.transactions.is_active()
                || (is_confined(command, cx.handle().slots()) && !may_need_transaction(command)))
            && (task.request.forwarding.is_none() || self.proposer.admits_first_attempt(task, cx.now))
    }
}
