//! Tasks that wait to be evaluated, in the order in which they will be.

use super::context::Conditions;
use crate::io::Task;
use cluster::Work;
use command::SessionId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// First come, first served, with two exceptions. Walks of an etcd namespace go last: etcd requests are unordered, and
/// a lease must not expire while its renewal is queued behind walks. And a session that waits for the disk is parked.
///
/// Invariants:
/// - A session's parked tasks are older than its other tasks here.
/// - Every parked session has a task and an unfinished fetch.
/// - `parked_tasks` is the number of parked tasks.
pub struct Queue<R> {
    ordered: VecDeque<Task<R>>,
    walks: VecDeque<Task<R>>,
    parked: BTreeMap<SessionId, Parked<R>>,
    parked_tasks: usize,
}

/// The tasks of a session, in order, and how many of their fetches have not ended.
struct Parked<R> {
    tasks: VecDeque<Task<R>>,
    fetches: usize,
}

impl<R> Default for Queue<R> {
    fn default() -> Queue<R> {
        Queue { ordered: VecDeque::new(), walks: VecDeque::new(), parked: BTreeMap::new(), parked_tasks: 0 }
    }
}

fn is_walk<R>(task: &Task<R>) -> bool {
    matches!(&task.request.work, Work::Coordinate(request) if request.walks())
}

impl<R> Queue<R> {
    pub fn len(&self) -> usize {
        self.ordered.len() + self.walks.len() + self.parked_tasks
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &Task<R>> {
        self.parked.values().flat_map(|parked| &parked.tasks).chain(&self.ordered).chain(&self.walks)
    }

    /// Whether an arriving task may skip the queue: no task is ahead of it, and it can run on this thread.
    #[inline]
    pub fn lets_pass(&self, task: &Task<R>, conditions: &Conditions) -> bool {
        self.ordered.is_empty() && (self.walks.is_empty() || !is_walk(task)) && !self.needs_offload(task, conditions)
    }

    /// Whether a task must wait until the replica is offloaded.
    #[inline(always)]
    pub fn needs_offload(&self, task: &Task<R>, conditions: &Conditions) -> bool {
        let work = &task.request.work;
        !conditions.is_offloaded
            && (work.may_take_long() || task.must_wait() || conditions.misses.expects_waits(work))
            && !self.is_parked(task.request.session)
    }

    /// Puts tasks at the front, in the order in which they were evaluated.
    pub fn requeue(&mut self, mut evaluated: Vec<(u64, Task<R>)>) {
        evaluated.sort_by_key(|(order, _)| *order);
        evaluated.into_iter().rev().for_each(|(_, task)| self.push_front(task));
    }

    pub fn push_back(&mut self, task: Task<R>) {
        self.lane(&task).push_back(task);
    }

    /// Adds a task that is older than all others of its session, which therefore cannot stay parked.
    pub fn push_front(&mut self, task: Task<R>) {
        let later = self.unpark(task.request.session);
        self.resume(later);
        self.lane(&task).push_front(task);
    }

    fn lane(&mut self, task: &Task<R>) -> &mut VecDeque<Task<R>> {
        if is_walk(task) { &mut self.walks } else { &mut self.ordered }
    }

    pub fn front(&self) -> Option<&Task<R>> {
        self.ordered.front().or_else(|| self.walks.front())
    }

    pub fn pop_front(&mut self) -> Option<Task<R>> {
        self.ordered.pop_front().or_else(|| self.walks.pop_front())
    }

    #[inline]
    pub fn is_parked(&self, session: SessionId) -> bool {
        !self.parked.is_empty() && self.parked.contains_key(&session)
    }

    pub fn parked_sessions(&self) -> BTreeSet<SessionId> {
        self.parked.keys().copied().collect()
    }

    /// Parks a task behind the parked ones of its session.
    pub fn park(&mut self, task: Task<R>, has_fetch: bool) {
        let parked = self.parked.entry(task.request.session).or_insert(Parked { tasks: VecDeque::new(), fetches: 0 });
        parked.tasks.push_back(task);
        parked.fetches += usize::from(has_fetch);
        assert!(parked.fetches > 0, "a parked session has a fetch whose end resumes it");
        self.parked_tasks += 1;
    }

    /// Takes a session's tasks out once all its fetches have ended. A fetch from before it was last parked only resumes it early.
    pub fn end_fetch(&mut self, session: SessionId) -> Vec<Task<R>> {
        let Some(parked) = self.parked.get_mut(&session) else { return Vec::new() };
        parked.fetches -= 1;
        if parked.fetches == 0 { self.unpark(session) } else { Vec::new() }
    }

    fn unpark(&mut self, session: SessionId) -> Vec<Task<R>> {
        let tasks = self.parked.remove(&session).map_or_else(Vec::new, |parked| parked.tasks.into());
        self.parked_tasks -= tasks.len();
        tasks
    }

    /// Puts tasks that were parked at the front, in their order.
    pub fn resume(&mut self, tasks: Vec<Task<R>>) {
        tasks.into_iter().rev().for_each(|task| self.lane(&task).push_front(task));
    }

    /// Removes the tasks that match `which`, each session's in order.
    pub fn take(&mut self, which: impl Fn(&Task<R>) -> bool) -> Vec<Task<R>> {
        let mut taken = Vec::new();
        let take_from = |lane: &mut VecDeque<Task<R>>, taken: &mut Vec<Task<R>>| {
            if lane.iter().any(&which) {
                let (named, rest): (VecDeque<_>, _) = std::mem::take(lane).into_iter().partition(&which);
                taken.extend(named);
                *lane = rest;
            }
        };
        self.parked.retain(|_, parked| {
            take_from(&mut parked.tasks, &mut taken);
            !parked.tasks.is_empty()
        });
        self.parked_tasks -= taken.len();
        take_from(&mut self.ordered, &mut taken);
        take_from(&mut self.walks, &mut taken);
        taken
    }

    pub fn check_invariants(&self) {
        for parked in self.parked.values() {
            assert!(!parked.tasks.is_empty(), "a parked session has a task");
            assert!(parked.fetches > 0, "a parked session has a fetch whose end resumes it");
        }
        let tasks: usize = self.parked.values().map(|parked| parked.tasks.len()).sum();
        assert_eq!(self.parked_tasks, tasks, "`parked_tasks` counts the parked tasks");
    }
}
