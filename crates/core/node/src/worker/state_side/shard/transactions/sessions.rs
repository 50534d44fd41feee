//! Decides whether a request runs on this shard alone, waits for a lock, or needs a transaction, and holds it meanwhile.
//!
//! Invariants:
//! - No request overtakes a held request of its session. Other sessions go on.
//! - A held request has changed nothing, and a held session has at least one.

use super::super::{Shard, WAITING_MAX};
use super::lock_queue::Owner;
use crate::io::{StateOutput, Task};
use crate::worker::state_side::context::Context;
use cluster::{Control, Request, Work};
use command::{Fault, SessionId, SlotRange};
use state::cross_shard::{Key, LockSet, Needs, TransactionId, is_confined, names_undeclared_keys};
use std::collections::{BTreeMap, VecDeque};
use stdx::Mono;
use storage::EngineError;

/// The requests of a session, in order. The first decides its state.
pub(super) struct Session<R> {
    pub tasks: VecDeque<Task<R>>,
    /// The attempt that runs its first requests.
    pub attempt: Option<TransactionId>,
    /// The place of its blocking command in the wait queue, if it was there before.
    pub ticket: Option<u64>,
    /// Its first request has failed in a batch, perhaps because of another one.
    pub runs_alone: bool,
    /// How many of its requests have their keys in its entry of `ready`.
    declared: usize,
}

impl<R> Session<R> {
    /// Adds the keys of its pipeline, up to `max` requests, so that pipelines over the same keys share an attempt.
    pub fn declare_pipeline(&mut self, locks: &mut LockSet, max: usize) {
        let count = self.tasks.len().min(max);
        let before = std::mem::replace(&mut self.declared, count);
        if before < count {
            let works = || self.tasks.range(before..count).map(|task| &task.request.work);
            let keys = works().flat_map(Work::commands).flat_map(|command| command.keys());
            locks.extend(&LockSet::of_keys(keys, works().any(may_write)));
        }
    }
}

pub(super) struct Sessions<R> {
    pub held: BTreeMap<SessionId, Session<R>>,
    /// Those that need an attempt, with the locks that their first requests declare.
    pub ready: VecDeque<(SessionId, LockSet)>,
    /// Those that get another attempt at the next tick.
    pub delayed: Vec<(SessionId, LockSet)>,
    /// Whether a ready session may be able to start.
    pub is_due: bool,
}

impl<R> Sessions<R> {
    pub fn new() -> Sessions<R> {
        Sessions { held: BTreeMap::new(), ready: VecDeque::new(), delayed: Vec::new(), is_due: false }
    }

    pub fn tasks(&self) -> impl Iterator<Item = &Task<R>> {
        self.held.values().flat_map(|session| &session.tasks)
    }

    /// The first request of each session that is in no attempt.
    pub fn waiting(&self) -> impl Iterator<Item = &Task<R>> {
        self.held.values().filter(|session| session.attempt.is_none()).map(|session| &session.tasks[0])
    }

    pub fn end_delays(&mut self) {
        self.delayed.drain(..).rev().for_each(|delayed| self.ready.push_front(delayed));
        self.is_due = !self.ready.is_empty();
    }

    /// Returns whether the task is its session's first.
    fn hold(&mut self, task: Task<R>, ticket: Option<u64>) -> bool {
        let new = || Session { tasks: VecDeque::new(), attempt: None, ticket, runs_alone: false, declared: 1 };
        let session = self.held.entry(task.request.session).or_insert_with(new);
        session.tasks.push_back(task);
        session.tasks.len() == 1
    }
}

/// Whether a request takes exclusive locks.
pub(super) fn may_write(work: &Work) -> bool {
    work.commands().iter().any(|command| !command.spec.is_readonly())
}

/// Whether locks apply to it. An erasure waits for all of them, because prepare records hold values.
fn uses_keys(work: &Work) -> bool {
    !matches!(work, Work::Control(control) if !matches!(control, Control::Erasure(_)))
}

impl<R: Clone> Shard<R> {
    /// Adds the keys that a request declares or depends on.
    pub(super) fn declare(&self, Request { session, db, work, .. }: &Request, needs: &mut Needs) {
        work.commands().iter().for_each(|command| needs.declare(*db, command));
        match work {
            Work::Watch { keys, .. } => needs.keys.extend(keys.iter().map(|key| Key::new(*db, key))),
            Work::Transaction { watched: true, .. } => needs.keys.extend(self.watches.keys_of(*session)),
            _ => {}
        }
    }

    pub(super) fn declared_locks(&self, request: &Request) -> LockSet {
        let mut needs = Needs::default();
        self.declare(request, &mut needs);
        if matches!(request.work, Work::Control(_)) {
            LockSet::whole(true)
        } else {
            needs.locks(may_write(&request.work))
        }
    }

    /// Holds a task behind the held ones of its session. Returns any other task.
    pub fn admit_in_order(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Result<Option<Task<R>>, EngineError> {
        if !uses_keys(&task.request.work) || !self.transactions.sessions.held.contains_key(&task.request.session) {
            return Ok(Some(task));
        }
        if let Some(task) = self.admit_once(task, cx)? {
            self.transactions.sessions.hold(task, None);
        }
        Ok(None)
    }

    /// Returns a task if its declared keys are here and free. Holds any other.
    pub fn admit_by_locks(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Option<Task<R>> {
        let (request, session) = (&*task.request, task.request.session);
        if !uses_keys(&request.work) {
            return Some(task);
        }
        self.transactions.queue.remove_session(session);
        if self.needs_transaction(request) {
            self.begin_transaction(task, None, cx);
            return None;
        }
        // A blocking command may not get to its later keys, so they are checked as it names them.
        if self.overlay.locks.is_empty() || task.blocking.is_some() {
            return Some(task);
        }
        let wanted = self.declared_locks(request);
        if self.overlay.locks.admits(&wanted, None) {
            return Some(task);
        }
        self.transactions.sessions.hold(task, None);
        self.wait_for_locks(wanted, Owner::Session(session), Mono(u64::MAX));
        None
    }

    fn needs_transaction(&self, request: &Request) -> bool {
        let slots = self.handle.slots();
        match &request.work {
            Work::Blocking { .. } => false,
            Work::Single(command) if is_confined(command, slots) => false,
            // An evaluation that is undone would have used up the watches.
            Work::Transaction { watched: true, commands } if commands.iter().any(names_undeclared_keys) => true,
            _ => {
                let mut needs = Needs::default();
                self.declare(request, &mut needs);
                (needs.is_whole && slots != SlotRange::ALL) || !needs.keys.iter().all(|key| key.is_in(slots))
            }
        }
    }

    /// Holds a task for a transaction.
    pub fn begin_transaction(&mut self, task: Task<R>, ticket: Option<u64>, cx: &mut Context<'_, R>) {
        self.drop_empty_builder();
        if self.transactions.sessions.held.len() >= WAITING_MAX {
            return cx.out.push(StateOutput::Reply(task.to, Err(Fault::Overloaded)));
        }
        let (session, locks) = (task.request.session, self.declared_locks(&task.request));
        if let Work::Watch { continues, .. } = task.request.work {
            if continues {
                self.watches.resume(session)
            } else {
                self.watches.unwatch(session)
            }
            // No connection has so high a number.
            self.watches.begin_foreign(session, cx.rng.next_u64() | 1 << 63);
        }
        let sessions = &mut self.transactions.sessions;
        if sessions.hold(task, ticket) {
            sessions.ready.push_back((session, locks));
            sessions.is_due = true;
        }
    }

    /// Puts a session's held requests back at the front of the queue of tasks.
    pub(super) fn resume_session(&mut self, session: SessionId) {
        let tasks = self.transactions.sessions.held.remove(&session).into_iter().flat_map(|session| session.tasks);
        tasks.rev().for_each(|task| self.waiting.push_front(task));
    }

    pub(super) fn resume_all_sessions(&mut self) {
        while let Some((session, _)) = self.transactions.sessions.held.last_key_value() {
            self.resume_session(*session);
        }
    }

    /// Whether a held request must not take effect any more: it was unblocked, or its sender has abandoned it.
    pub(super) fn is_withdrawn(&self, task: &Task<R>) -> bool {
        task.ended().is_some() || self.is_fenced(task)
    }

    fn is_fenced(&self, task: &Task<R>) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.is_fenced(&task.request))
    }

    /// Resumes the sessions with a request that is withdrawn or late, which is then refused like any other.
    pub(super) fn expire_sessions(&mut self, cx: &mut Context<'_, R>) {
        let has_ended = |task: &Task<R>| self.is_withdrawn(task) || self.script_delay.is_late(task.deadline, cx.now);
        let ended = self.transactions.sessions.held.iter().filter(|(_, session)| session.tasks.iter().any(has_ended));
        for (id, attempt) in Vec::from_iter(ended.map(|(id, session)| (*id, session.attempt))) {
            attempt.into_iter().for_each(|attempt| self.retry_attempt(attempt));
            self.transactions.queue.remove_session(id);
            self.give_up_session(id, cx);
        }
        let Sessions { held, ready, delayed, .. } = &mut self.transactions.sessions;
        ready.retain(|(id, _)| held.contains_key(id));
        delayed.retain(|(id, _)| held.contains_key(id));
        self.transactions.sessions.end_delays();
    }

    fn give_up_session(&mut self, id: SessionId, cx: &mut Context<'_, R>) {
        let (mut follows_fenced, mut rest) = (false, Vec::new());
        for task in self.transactions.sessions.held.remove(&id).into_iter().flat_map(|session| session.tasks) {
            // The sender repeats a fenced request only if none behind it has run.
            follows_fenced = self.is_fenced(&task) || (follows_fenced && !task.request.is_resend());
            if follows_fenced {
                cx.out.push(StateOutput::Bounce(task, self.leader));
            } else if self.script_delay.is_late(task.deadline, cx.now) {
                cx.out.push(StateOutput::Reply(task.to, Err(Fault::Deadline)));
            } else {
                rest.push(task);
            }
        }
        rest.into_iter().rev().for_each(|task| self.waiting.push_front(task));
    }
}
