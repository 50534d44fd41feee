//! The pool of threads that wait for the disk in place of the workers. It fetches misses, and runs shards that are offloaded for
//! cold data. Shards take turns, so one tenant's large fetch does not delay another's small one.

use super::AbortOnPanic;
use super::loan::run_loan;
use crate::clock;
use crate::mailbox::Waiter;
use crate::node::Node;
use crate::trace::Recorder;
use node::{Fetch, Loan, StateInput};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::ShardId;
use tokio::runtime::Handle;

/// Reads in flight. An SSD or a cloud volume reaches its full rate with about so many.
const THREADS_MAX: usize = 64;

/// A handle of the pool. Its threads start when there is work, and end when they are idle.
#[derive(Clone)]
pub struct DiskPool {
    node: Arc<Node>,
    runtime: Handle,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    jobs: Turns<Job>,
    threads: usize,
}

enum Job {
    /// The miss of a fetch with this index.
    Miss(Arc<Running>, usize),
    /// An offloaded shard, with its worker's number.
    Loan(usize, Loan<Waiter>),
}

/// A fetch. Its worker is told when the last of its jobs is dropped.
struct Running {
    node: Arc<Node>,
    worker: usize,
    fetch: Fetch,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.node.workers[self.worker].state.send(StateInput::Fetched(self.fetch.fetched));
    }
}

impl DiskPool {
    /// A pool on the blocking threads of `runtime`.
    pub fn new(node: Arc<Node>, runtime: Handle) -> DiskPool {
        DiskPool { node, runtime, state: Arc::default() }
    }

    /// Queues all misses of a fetch.
    pub fn fetch(&self, worker: usize, fetch: Fetch) {
        let (shard, count) = (fetch.fetched.shard, fetch.count());
        self.node.meters.fetches.fetch_add(count as u64, Relaxed);
        let running = Arc::new(Running { node: self.node.clone(), worker, fetch });
        self.add(shard, count, |jobs| jobs.extend((0..count).map(|index| Job::Miss(running.clone(), index))));
    }

    /// Queues a shard before its own fetches: all its requests wait for it.
    pub fn lend(&self, worker: usize, loan: Loan<Waiter>) {
        self.add(loan.shard(), 1, |jobs| jobs.push_front(Job::Loan(worker, loan)));
    }

    fn add(&self, shard: ShardId, count: usize, add: impl FnOnce(&mut VecDeque<Job>)) {
        let mut state = self.state.lock();
        add(state.jobs.of(shard));
        let starting = count.min(THREADS_MAX - state.threads);
        state.threads += starting;
        drop(state);
        for _ in 0..starting {
            let pool = self.clone();
            self.runtime.spawn_blocking(move || pool.work());
        }
    }

    fn work(&self) {
        let (_guard, mut recorder) = (AbortOnPanic, Recorder::default());
        while let Some(job) = self.next_job() {
            match job {
                Job::Miss(running, index) if clock::now() < running.fetch.deadline && !self.node.is_stopping() => {
                    running.fetch.run(index);
                }
                Job::Miss(..) => {}
                Job::Loan(worker, loan) => run_loan(&self.node, worker, loan, &mut recorder),
            }
        }
    }

    /// `None` ends the thread's work.
    fn next_job(&self) -> Option<Job> {
        let mut state = self.state.lock();
        let job = state.jobs.next();
        state.threads -= usize::from(job.is_none());
        job
    }
}

/// A queue for each shard, served round robin.
struct Turns<T> {
    /// None is empty between two calls of `next`.
    queues: BTreeMap<ShardId, VecDeque<T>>,
    order: VecDeque<ShardId>,
}

impl<T> Default for Turns<T> {
    fn default() -> Turns<T> {
        Turns { queues: BTreeMap::new(), order: VecDeque::new() }
    }
}

impl<T> Turns<T> {
    /// The queue of a shard. The caller adds something.
    fn of(&mut self, shard: ShardId) -> &mut VecDeque<T> {
        self.queues.entry(shard).or_insert_with(|| {
            self.order.push_back(shard);
            VecDeque::new()
        })
    }

    fn next(&mut self) -> Option<T> {
        let shard = self.order.pop_front()?;
        let queue = self.queues.get_mut(&shard)?;
        let item = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&shard);
        } else {
            self.order.push_back(shard);
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_take_turns() {
        let mut turns = Turns::default();
        turns.of(ShardId(1)).extend("abcd".chars());
        turns.of(ShardId(2)).extend("XY".chars());
        assert_eq!(String::from_iter(std::iter::from_fn(|| turns.next())), "aXbYcd");
        assert!(turns.queues.is_empty());
    }
}
