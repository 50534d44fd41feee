//! Tasks that wait to be evaluated, in the order in which they will be.

use crate::io::Task;
use cluster::Work;
use std::collections::VecDeque;

/// First come, first served, but for walks of a coordination keyspace: those go last. Its requests come in no order, and a lease must
/// not end while its renewal stands behind walks.
pub(super) struct Queue<R> {
    ordered: VecDeque<Task<R>>,
    walks: VecDeque<Task<R>>,
}

impl<R> Default for Queue<R> {
    fn default() -> Queue<R> {
        Queue { ordered: VecDeque::new(), walks: VecDeque::new() }
    }
}

fn is_walk<R>(task: &Task<R>) -> bool {
    matches!(&task.request.work, Work::Coordinate(request) if request.walks())
}

impl<R> Queue<R> {
    pub fn len(&self) -> usize {
        self.ordered.len() + self.walks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &Task<R>> {
        self.ordered.iter().chain(&self.walks)
    }

    /// Whether a task that arrives has nobody to wait for.
    pub fn lets_pass(&self, task: &Task<R>) -> bool {
        self.ordered.is_empty() && (self.walks.is_empty() || !is_walk(task))
    }

    pub fn push_back(&mut self, task: Task<R>) {
        self.lane(&task).push_back(task);
    }

    pub fn push_front(&mut self, task: Task<R>) {
        self.lane(&task).push_front(task);
    }

    fn lane(&mut self, task: &Task<R>) -> &mut VecDeque<Task<R>> {
        if is_walk(task) { &mut self.walks } else { &mut self.ordered }
    }

    pub fn pop_front(&mut self) -> Option<Task<R>> {
        self.ordered.pop_front().or_else(|| self.walks.pop_front())
    }

    /// Takes out those that `which` names, in order.
    pub fn take(&mut self, which: impl Fn(&Task<R>) -> bool) -> Vec<Task<R>> {
        let mut taken = Vec::new();
        for lane in [&mut self.ordered, &mut self.walks] {
            if lane.iter().any(&which) {
                let (named, rest): (VecDeque<_>, _) = std::mem::take(lane).into_iter().partition(&which);
                taken.extend(named);
                *lane = rest;
            }
        }
        taken
    }
}
