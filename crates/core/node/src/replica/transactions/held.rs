//! The requests that wait for a lock or a transaction, by session.
//!
//! Invariants:
//! - No request overtakes a held request of its session. Other sessions go on.
//! - A held request has changed nothing, and a held session has at least one.

use super::obstacles::Met;
use super::wakes::Claim;
use crate::io::Task;
use crate::replica::{Context, Proposer, Queue};
use cluster::{Request, Work};
use command::{Fault, SessionId};
use state::Watches;
use state::cross_shard::{Key, LockSet, Needs, TransactionId};
use std::collections::{BTreeMap, VecDeque};

/// The requests of a session, in order. The first decides its state.
pub(super) struct HeldSession<R> {
    pub tasks: VecDeque<Task<R>>,
    /// The attempt that runs its first requests.
    pub attempt: Option<TransactionId>,
    /// The place of its blocking command in the wait queue, if it was there before.
    pub ticket: Option<u64>,
    /// The key of another shard for which that command was woken.
    pub claim: Option<Claim>,
    /// The first request has failed in a batch, perhaps because of another one.
    pub runs_alone: bool,
    /// How many requests its next attempt may take, because the one behind them must run alone.
    pub requests_max: usize,
    /// A shard has voted against the first request. Exclusive locks keep its keys from expiring, so even a read takes them.
    pub was_outvoted: bool,
    /// How many attempts of the first request have begun to copy a collection.
    pub copying_attempts: u32,
    /// It waits for an obstacle to go, and is neither ready nor delayed.
    pub is_parked: bool,
    /// An obstacle that the first request's declared keys do not show.
    pub met: Option<Met>,
    /// Whether all its requests are single commands with keys that cannot take long.
    pub is_brief: bool,
    /// How many of its requests have their keys in its entry of `ready`.
    declared: usize,
}

impl<R> HeldSession<R> {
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

pub(super) struct HeldSessions<R> {
    pub held: BTreeMap<SessionId, HeldSession<R>>,
    /// The sessions that need an attempt, with the locks that their first requests declare.
    pub ready: VecDeque<(SessionId, LockSet)>,
    /// The sessions that get another attempt at the next tick.
    pub delayed: Vec<(SessionId, LockSet)>,
    /// Whether a ready session may be able to start.
    pub is_due: bool,
    /// Requests that are not held any more, in the order in which `requeue` puts each at the front of the queue.
    resumed: Vec<Task<R>>,
}

impl<R> HeldSessions<R> {
    pub fn new() -> HeldSessions<R> {
        HeldSessions {
            held: BTreeMap::new(),
            ready: VecDeque::new(),
            delayed: Vec::new(),
            is_due: false,
            resumed: Vec::new(),
        }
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

    /// Makes a parked session ready.
    pub fn unpark(&mut self, id: SessionId, watches: &Watches) {
        let session = self.held.get_mut(&id).expect("a parked session is held");
        (session.is_parked, session.met, session.declared) = (false, None, 1);
        self.ready.push_back((id, declared_locks(&session.tasks[0].request, watches)));
        self.is_due = true;
    }

    /// Returns whether the task is its session's first.
    pub fn hold(&mut self, task: Task<R>, ticket: Option<u64>) -> bool {
        let new = || HeldSession {
            tasks: VecDeque::new(),
            attempt: None,
            ticket,
            claim: None,
            runs_alone: false,
            requests_max: usize::MAX,
            was_outvoted: false,
            copying_attempts: 0,
            is_parked: false,
            met: None,
            is_brief: true,
            declared: 1,
        };
        let session = self.held.entry(task.request.session).or_insert_with(new);
        let work = &task.request.work;
        session.is_brief &= matches!(work, Work::Single(command) if command.spec.has_keys()) && !work.may_take_long();
        session.tasks.push_back(task);
        session.tasks.len() == 1
    }

    /// The requests of a batch, in order.
    pub fn of_batch<'a>(&'a self, members: &'a [(SessionId, usize)]) -> impl Iterator<Item = &'a Task<R>> {
        members.iter().flat_map(|(session, count)| self.held[session].tasks.iter().take(*count))
    }

    /// Keeps the request at this index of a batch out of the next batch.
    pub fn single_out(&mut self, members: &[(SessionId, usize)], index: usize) {
        let mut requests = members.iter().flat_map(|(session, count)| (0..*count).map(move |at| (session, at)));
        let (session, at) = requests.nth(index).expect("the batch has that request");
        let session = self.held.get_mut(session).expect("a member is held");
        if at == 0 { session.runs_alone = true } else { session.requests_max = at }
    }

    /// Stops holding a session, and returns its requests.
    pub fn remove(&mut self, id: SessionId) -> VecDeque<Task<R>> {
        self.held.remove(&id).map(|session| session.tasks).unwrap_or_default()
    }

    /// Lets a session's held requests be evaluated again.
    pub fn resume(&mut self, session: SessionId) {
        let tasks = self.remove(session).into_iter();
        self.resumed.extend(tasks.rev());
    }

    /// Resumes a session with a request that is withdrawn or late, which is then refused like any other. Late ones get `fault`.
    pub fn give_up(&mut self, id: SessionId, fault: &Fault, proposer: &Proposer<R>, cx: &mut Context<'_, R>)
    where
        R: Clone,
    {
        let (mut follows_fenced, mut rest) = (false, Vec::new());
        for task in self.remove(id) {
            // The sender repeats a fenced request only if none behind it has run.
            follows_fenced = proposer.is_fenced(&task) || (follows_fenced && !task.request.is_resend());
            if follows_fenced {
                cx.bounce(task);
            } else if cx.is_late(&task) {
                cx.reply(task, Err(fault.clone()));
            } else {
                rest.push(task);
            }
        }
        self.resumed.extend(rest.into_iter().rev());
    }

    /// Puts the resumed requests back at the front of the queue. Every step that resumes a session ends with this.
    pub fn requeue(&mut self, queue: &mut Queue<R>) {
        self.resumed.drain(..).for_each(|task| queue.push_front(task));
    }

    pub fn check_invariants(&self) {
        assert!(self.resumed.is_empty(), "resumed requests are back in the queue");
        for (id, _) in self.ready.iter().chain(&self.delayed) {
            assert!(self.held[id].attempt.is_none(), "a session is in one attempt at a time");
            assert!(!self.held[id].is_parked, "a parked session does not queue for an attempt");
        }
    }
}

/// Whether a request takes exclusive locks.
pub(super) fn may_write(work: &Work) -> bool {
    work.commands().iter().any(|command| !command.spec.is_readonly())
}

/// Adds the keys that a request declares or depends on.
pub(super) fn declare(Request { session, db, work, .. }: &Request, watches: &Watches, needs: &mut Needs) {
    work.commands().iter().for_each(|command| needs.declare(*db, command));
    match work {
        Work::Watch { keys, .. } => needs.keys.extend(keys.iter().map(|key| Key::new(*db, key))),
        Work::Transaction { watched: true, .. } => needs.keys.extend(watches.keys_of(*session)),
        _ => {}
    }
}

pub(super) fn declared_locks(request: &Request, watches: &Watches) -> LockSet {
    let mut needs = Needs::default();
    declare(request, watches, &mut needs);
    if matches!(request.work, Work::Control(_)) { LockSet::whole(true) } else { needs.locks(may_write(&request.work)) }
}

/// Whether a held request must not take effect any more: it was unblocked, or its sender has abandoned it.
pub(super) fn is_withdrawn<R: Clone>(task: &Task<R>, proposer: &Proposer<R>) -> bool {
    task.ended().is_some() || proposer.is_fenced(task)
}
