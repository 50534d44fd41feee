//! Evaluates one task on a leader, against applied state or into the entry under construction.

use super::polling::PollingView;
use super::{Shard, Step, notifications};
use crate::io::{StateOutput, Task};
use crate::milestone::Milestone;
use crate::read::Attempt;
use crate::shared::Local;
use crate::space::Claim;
use crate::worker::state_side::context::Context;
use cluster::{Control, Freshness, Layout, Principal, RestoreStep, Work};
use command::{Fault, Reply};
use state::cross_shard::names_undeclared_keys;
use state::{Env, Evaluated, LeaderContext, ProposalBuilder, Transaction, WatchOutcome, evaluate_read};
use stdx::{Rng, WallMs};
use storage::{EngineError, View, counting_waits, without_waiting};

/// The result of evaluating a task.
pub(super) enum Outcome {
    /// A reply from applied state.
    Read(Reply),
    /// A reply and effects.
    Evaluated(Evaluated),
    /// It names a key that is locked or belongs to another shard, and has changed nothing.
    Conflict,
}

impl<R: Clone> Shard<R> {
    /// Evaluates a task, and answers it or leaves it with the entry or the wait that its answer depends on.
    pub(super) fn evaluate(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Step {
        if self.waiting.is_parked(task.request.session) {
            self.park_behind(task, cx.out);
            return Ok(());
        }
        let (step, has_waited) = counting_waits(|| self.evaluate_unparked(task, cx));
        if has_waited {
            self.note_miss(true, cx.now);
        }
        step
    }

    /// `evaluate` for a task whose session is not parked.
    fn evaluate_unparked(&mut self, mut task: Task<R>, cx: &mut Context<'_, R>) -> Step {
        if let Some(how) = task.ended() {
            cx.out.push(StateOutput::Reply(task.to, how.answer()));
            return Ok(());
        }
        if self.script_delay.is_late(task.deadline, cx.now) {
            cx.out.push(StateOutput::Reply(task.to, Err(self.timeout_fault(cx.now))));
            return Ok(());
        }
        if self.lacks_space_for(|| Claim::of(&task.request.work)) {
            cx.out.push(StateOutput::Reply(task.to, Err(Fault::DiskFull)));
            return Ok(());
        }
        (self.pending.stamper)(&mut task.to, Milestone::Evaluating(cx.now));
        let Some(task) = self.admit(task, cx)? else { return Ok(()) };
        if let Work::Control(Control::Check(step)) = &task.request.work {
            self.log_step_for(&step.clone(), task, cx);
            return Ok(());
        }
        let Some(task) = self.fetch_ahead(task, cx.now, cx.out) else { return Ok(()) };
        let brief = match self.probe(&task, cx.wall) {
            Attempt::Miss(miss) if !task.must_wait() => {
                self.park(task, miss, cx);
                return Ok(());
            }
            Attempt::TooLong | Attempt::Miss(_) => return self.hold_read(task, cx),
            Attempt::Done(reply, ..) => Some(reply),
            Attempt::Pass => None,
        };
        let mut repeated_rng = task.repeated_rng();
        let rng = repeated_rng.as_mut().unwrap_or(cx.rng);
        let outcome = || self.outcome(&task, brief, &mut Context { now: cx.now, wall: cx.wall, rng, out: cx.out });
        let outcome = match if task.stops_at_miss() { without_waiting(outcome) } else { Ok(outcome()) } {
            Ok(outcome) => outcome,
            Err(miss) => {
                self.drop_empty_builder();
                self.park(task, miss, cx);
                return Ok(());
            }
        };
        match outcome {
            // The engine failed, so `fence` follows, which bounces the queued tasks.
            Err(error) => {
                self.waiting.push_front(task);
                Err(error)
            }
            Ok((_, outcome)) if !self.admits_reply(&task, &outcome) => {
                self.drop_empty_builder();
                self.hold_read(task, cx)
            }
            Ok((_, Outcome::Conflict)) => {
                self.begin_transaction(task, None, cx);
                Ok(())
            }
            Ok((order, Outcome::Read(reply))) => {
                self.note_reply(&task, &reply, false, cx.now);
                self.reply_as_leader(order, task, reply, cx.now, cx.out);
                Ok(())
            }
            Ok((order, Outcome::Evaluated(evaluated))) => {
                self.conclude(order, task, evaluated, cx.now, cx.out);
                self.seal_if_large(cx);
                // Blocked commands are served right after the command, transaction or script that unblocked them.
                self.serve(cx)
            }
        }
    }

    /// Returns a task that may be evaluated here and now. Any other is answered, bounced or held.
    #[inline]
    fn admit(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Result<Option<Task<R>>, EngineError> {
        let has_locks = self.transactions.is_active();
        let task = if has_locks { self.admit_in_order(task, cx)? } else { Some(task) };
        let Some(task) = task.and_then(|task| self.admit_by_slots(task, cx.out)) else { return Ok(None) };
        let Some(task) = self.admit_during_restore(task, cx)? else { return Ok(None) };
        let task = self.admit_once(task, cx)?;
        Ok(if has_locks { task.and_then(|task| self.admit_by_locks(task, cx)) } else { task })
    }

    /// The outcome of a task, and the number of its evaluation. `brief` is the reply from applied state, if a probe has read it.
    fn outcome(
        &mut self,
        task: &Task<R>,
        brief: Option<Reply>,
        cx: &mut Context<'_, R>,
    ) -> Result<(u64, Outcome), EngineError> {
        if self.wake_due(cx.wall) {
            // Items that have become due go to blocked clients before this later request.
            counting_waits(|| self.serve(cx)).0?;
        }
        self.evaluations += 1;
        let order = self.evaluations;
        let was_probed = brief.is_some();
        if !was_probed {
            self.handle.uses().note(order, || task.request.work.scope());
        }
        if task.request.work == Work::Control(Control::Ping) {
            return Ok((order, Outcome::Read(Reply::OK)));
        }
        if let Work::Control(Control::Cut(step)) = task.request.work {
            return Ok((order, Outcome::Read(self.confirm_cut(step))));
        }
        if let Some(reply) = self.handle_handoff(task, cx)? {
            return Ok((order, Outcome::Read(reply)));
        }
        let env = self.env(task.request.db, task.request.resp, cx.wall);
        if let Work::Control(Control::Erasure(message)) = &task.request.work {
            let evaluated = self.erasure_message(&message.0, cx)?;
            return Ok((order, Outcome::Evaluated(self.audited(task, evaluated, env, cx.rng)?)));
        }
        if let Work::Single(command) | Work::Everywhere { command, .. } = &task.request.work
            && command.spec.is_readonly()
            && !self.needs_guard(&task.request.work)
            && self.pending.is_empty()
            && self.builder.is_none()
            && let Some(Local { directory, .. }) = &self.handle.local
        {
            let reply = if brief.is_some() {
                brief
            } else {
                let base: &dyn View =
                    if self.is_offloaded { &self.replica.long_read_view() } else { &self.replica.read() };
                evaluate_read(command, base, directory, env, cx.rng)?
            };
            if let Some(reply) = reply {
                return Ok((order, Outcome::Read(reply)));
            }
        } else if let Work::Coordinate(request) = &task.request.work
            && request.is_read()
            && !self.is_behind_client(task)
        {
            // etcd requests are not pipelined, so a read need not see what is proposed.
            let base: &dyn View = if self.is_offloaded { &self.replica.long_read_view() } else { &self.replica.read() };
            let reply = if brief.is_some() { brief } else { state::coordination::read(base, request)? };
            if let Some(reply) = reply {
                return Ok((order, Outcome::Read(reply)));
            }
        }
        self.overlay.repeats_read = was_probed;
        let evaluated = self.run(task, env, cx.rng);
        self.overlay.repeats_read = false;
        Ok((order, evaluated?.map_or(Outcome::Conflict, Outcome::Evaluated)))
    }

    /// Whether the task's client may have read or watched, on a follower, proposals that this leader has not applied yet.
    fn is_behind_client(&self, task: &Task<R>) -> bool {
        match task.request.freshness {
            Freshness::Index(index) => self.applied.index < index && !self.pending.is_empty(),
            Freshness::Ordered => !self.pending.is_empty(),
            Freshness::Latest => self.handle.has_unapplied_commits(),
            Freshness::Age(_) | Freshness::Any => false,
        }
    }

    pub(super) fn drop_empty_builder(&mut self) {
        if self.builder.as_ref().is_some_and(|(builder, _)| builder.is_empty()) {
            self.builder = None;
        }
    }

    /// Whether work may name keys that `admit_by_locks` has not checked.
    fn needs_guard(&self, work: &Work) -> bool {
        self.transactions.is_active()
            && (matches!(work, Work::Blocking { .. }) || work.commands().iter().any(names_undeclared_keys))
    }

    /// Evaluates a task into the entry under construction. `None` if it needs a transaction.
    pub(super) fn run(&mut self, task: &Task<R>, env: Env, rng: &mut Rng) -> Result<Option<Evaluated>, EngineError> {
        if !self.needs_guard(&task.request.work) {
            return self.run_work(task, env, rng).map(Some);
        }
        self.build(rng, |builder, on| builder.begin_guard(on, !task.request.work.is_read()));
        let evaluated = self.run_work(task, env, rng);
        self.build(rng, |builder, on| builder.end_guard(on, evaluated))
    }

    fn run_work(&mut self, task: &Task<R>, env: Env, rng: &mut Rng) -> Result<Evaluated, EngineError> {
        let session = task.request.session;
        if let Work::Transaction { watched: true, .. } = &task.request.work
            && self.watches.take(session, env.now_ms) != WatchOutcome::Clean
        {
            return Ok(Evaluated::plain(Reply::NullArray));
        }
        if let Work::Watch { continues: true, .. } = &task.request.work {
            self.watches.resume(session);
        }
        self.scripts.act_for(task.request.principal.script_user());
        let (limits, is_system) = (self.limits(), self.handle.layout == Layout::System);
        if let (true, Work::Control(Control::Audit(message))) = (is_system, &task.request.work) {
            return self.audit_message(&message.0, env, rng);
        }
        if let Work::Control(Control::Restore(message)) = &task.request.work
            && let RestoreStep::Publish { publication, users } = &message.step
        {
            let evaluated = self.publish_restore(publication, users.as_ref().zip(Some(&message.payload)), env, rng)?;
            return self.audited(task, evaluated, env, rng);
        }
        if let Work::Control(Control::Restore(message)) = &task.request.work
            && let RestoreStep::Checkpoint(restore, step) = message.step
        {
            return self.standby_checkpoint(restore, step, message.payload.clone(), env, rng);
        }
        let known = if is_system { self.handle.map() } else { None };
        let guards_scripts = self.rationing.is_some() && task.request.work.has_script();
        let evaluated = self.build(rng, |builder, on| {
            builder.on_behalf_of(session);
            match &task.request.work {
                Work::Single(command) if guards_scripts => {
                    builder.without_growth(on, env, |builder, on| builder.evaluate(on, env, command))
                }
                Work::Transaction { commands, .. } if guards_scripts => {
                    builder.without_growth(on, env, |builder, on| builder.execute(on, env, Transaction { commands }))
                }
                Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
                    builder.evaluate(on, env, command)
                }
                Work::Transaction { commands, .. } => builder.execute(on, env, Transaction { commands }),
                Work::Watch { keys, .. } => builder.watch(on, env, session, keys),
                Work::Coordinate(request) => builder.coordinate(on, env, &limits, request),
                Work::Control(Control::Admin(command)) if is_system => builder.amend_map(on, env, |stored| {
                    cluster::carry_out(stored, known.as_deref(), command, WallMs(env.now_ms))
                }),
                Work::Control(_) => {
                    builder.amend_map(on, env, |_| Err("ERR admin commands are for the system shard".to_owned()))
                }
                Work::Unwatch => {
                    on.watches.unwatch(session);
                    Ok(Evaluated::plain(Reply::OK))
                }
            }
        })?;
        self.audited(task, evaluated, env, rng)
    }

    /// Adds the audit record of an admin command to its effects.
    fn audited(
        &mut self,
        task: &Task<R>,
        evaluated: Evaluated,
        env: Env,
        rng: &mut Rng,
    ) -> Result<Evaluated, EngineError> {
        let is_system = self.handle.layout == Layout::System;
        match &task.request.principal {
            Principal::Audited(event) if is_system => self.record_command(event, evaluated, env, rng),
            _ => Ok(evaluated),
        }
    }

    /// Runs `work` on the entry under construction, and begins one if there is none.
    pub(super) fn build<T>(
        &mut self,
        rng: &mut Rng,
        work: impl FnOnce(&mut ProposalBuilder, &mut LeaderContext<'_>) -> T,
    ) -> T {
        debug_assert!(self.leads(), "only a leader builds an entry");
        let (builder, _) =
            self.builder.get_or_insert_with(|| (notifications::begin(&self.handle, self.next_sequence), Vec::new()));
        // While a long task holds the lock, a flush would wait for it, and readers for the flush.
        let base: &dyn View = if self.is_offloaded {
            &self.replica.long_read_view()
        } else if self.is_polling {
            &PollingView::new(self.replica.read())
        } else {
            &self.replica.read()
        };
        let on = &mut LeaderContext {
            base,
            overlay: &mut self.overlay,
            watches: &mut self.watches,
            awaited: &mut self.wait_queue.awaited,
            rng,
            scripts: &mut self.scripts,
        };
        work(builder, on)
    }
}
