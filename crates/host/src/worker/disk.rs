//! The pool of threads that wait for the disk in place of the workers. It fetches misses, and runs shards that are
//! offloaded for cold data. Shards are served round robin, and no shard gets all threads, so one tenant's large fetch does not
//! delay another's small one.

use super::offload::run_offload;
use super::spawn;
use crate::mailbox::Waiter;
use crate::process::spare_bytes;
use crate::trace::Recorder;
use crate::{Node, clock};
use node::{Fetch, Offload, StateInput};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::ShardId;

/// Reads in flight. An SSD or a cloud volume reaches its full rate with about so many.
const THREADS_MAX: usize = 64;
/// The pool's limit under the smallest memory budget.
const THREADS_MIN: usize = 4;
/// The pool has one thread for this much of the spare memory budget. Its stack and allocator pages take about 2 MiB.
const BUDGET_BYTES_PER_THREAD: usize = 8 << 20;
/// This part of the threads runs only offloaded shards, and the misses of shards that have no other thread.
const RESERVED_ONE_IN: usize = 4;
/// A thread ends after so long without work.
const IDLE: Duration = Duration::from_secs(10);

/// A handle of the pool. Its threads start when there is work.
#[derive(Clone)]
pub struct DiskPool {
    node: Arc<Node>,
    shared: Arc<Shared>,
}

/// What the threads share. Only jobs hold the node, so an idle thread delays no shutdown.
struct Shared {
    state: Mutex<State>,
    has_jobs: Condvar,
    threads_max: usize,
}

struct State {
    jobs: RoundRobin<Job>,
    threads: usize,
}

enum Job {
    /// The miss of a fetch with this index.
    Miss(Arc<Running>, usize),
    /// An offloaded shard, with its worker's number.
    Offload(Arc<Node>, usize, Offload<Waiter>),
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
    /// A pool without threads.
    pub fn new(node: Arc<Node>) -> DiskPool {
        let threads_max = threads_max(&node.config.limits.memory);
        let jobs = RoundRobin::new(threads_max - threads_max / RESERVED_ONE_IN, |job| matches!(job, Job::Offload(..)));
        let state = Mutex::new(State { jobs, threads: 0 });
        DiskPool { node, shared: Arc::new(Shared { state, has_jobs: Condvar::new(), threads_max }) }
    }

    /// Queues all misses of a fetch.
    pub fn fetch(&self, worker: usize, fetch: Fetch) {
        let (shard, count) = (fetch.fetched.shard, fetch.count());
        self.node.meters.fetches.fetch_add(count as u64, Relaxed);
        let running = Arc::new(Running { node: self.node.clone(), worker, fetch });
        self.add(shard, |jobs| jobs.extend((0..count).map(|index| Job::Miss(running.clone(), index))));
    }

    /// Queues a shard before its own fetches: all its requests wait for it.
    pub fn offload(&self, worker: usize, offload: Offload<Waiter>) {
        self.add(offload.shard(), |jobs| jobs.push_front(Job::Offload(self.node.clone(), worker, offload)));
    }

    fn add(&self, shard: ShardId, add: impl FnOnce(&mut VecDeque<Job>)) {
        let mut state = self.shared.state.lock();
        add(state.jobs.of(shard));
        if let Err(error) = self.shared.call_thread(state, true) {
            self.node.lifecycle.fail(format!("no thread can be started to read from the disk: {error}"));
        }
    }
}

fn threads_max(memory: &config::Memory) -> usize {
    (spare_bytes(memory) / BUDGET_BYTES_PER_THREAD).clamp(THREADS_MIN, THREADS_MAX)
}

impl Shared {
    /// Wakes or starts one thread, which calls the next if jobs are left. So a worker pays for one wake-up, however large the fetch.
    ///
    /// # Errors
    /// When no thread is there, and none can be started.
    fn call_thread(self: &Arc<Self>, mut state: MutexGuard<'_, State>, is_worker: bool) -> std::io::Result<()> {
        if !state.jobs.has_next() || self.has_jobs.notify_one() || state.threads == self.threads_max {
            return Ok(());
        }
        state.threads += 1;
        drop(state);
        let shared = self.clone();
        let started = spawn("disk".into(), move || {
            // Requests in memory go first. A thread of the pool passes its priority on.
            if is_worker {
                platform::lower_thread_priority();
            }
            shared.work();
        });
        let Err(error) = started else { return Ok(()) };
        let mut state = self.state.lock();
        state.threads -= 1;
        if state.threads == 0 { Err(error) } else { Ok(()) }
    }

    fn work(self: &Arc<Self>) {
        let mut recorder = Recorder::default();
        let mut served = None;
        while let Some((shard, job)) = self.next_job(served) {
            served = Some(shard);
            match job {
                Job::Miss(running, index)
                    if clock::now() < running.fetch.deadline && !running.node.lifecycle.is_stopping() =>
                {
                    running.fetch.run(index);
                }
                Job::Miss(..) => {}
                Job::Offload(node, worker, offload) => run_offload(&node, worker, offload, &mut recorder),
            }
        }
    }

    /// Ends the thread's job for the shard `served`, if it had one, and waits for another. `None` ends the thread.
    fn next_job(self: &Arc<Self>, served: Option<ShardId>) -> Option<(ShardId, Job)> {
        let mut state = self.state.lock();
        served.into_iter().for_each(|shard| state.jobs.finish(shard));
        self.has_jobs.wait_while_for(&mut state, |state| !state.jobs.has_next(), IDLE);
        let job = state.jobs.next();
        state.threads -= usize::from(job.is_none());
        // If no thread can be started, this one does the remaining jobs.
        let _ = self.call_thread(state, false);
        job
    }
}

/// A queue for each shard, served round robin. Beyond `shared_max` running jobs, only a shard's first job and urgent ones start.
struct RoundRobin<T> {
    /// None is empty between two calls of `next`.
    queues: BTreeMap<ShardId, VecDeque<T>>,
    order: VecDeque<ShardId>,
    /// The shard of each running job.
    running: Vec<ShardId>,
    shared_max: usize,
    is_urgent: fn(&T) -> bool,
}

impl<T> RoundRobin<T> {
    fn new(shared_max: usize, is_urgent: fn(&T) -> bool) -> RoundRobin<T> {
        RoundRobin { queues: BTreeMap::new(), order: VecDeque::new(), running: Vec::new(), shared_max, is_urgent }
    }

    /// The queue of a shard. The caller adds something.
    fn of(&mut self, shard: ShardId) -> &mut VecDeque<T> {
        self.queues.entry(shard).or_insert_with(|| {
            self.order.push_back(shard);
            VecDeque::new()
        })
    }

    /// The first place in `order` whose shard may start a job.
    fn turn(&self) -> Option<usize> {
        self.order.iter().position(|shard| {
            self.running.len() < self.shared_max
                || !self.running.contains(shard)
                || self.queues[shard].front().is_some_and(self.is_urgent)
        })
    }

    fn has_next(&self) -> bool {
        self.turn().is_some()
    }

    /// Starts a job, which runs until `finish`.
    fn next(&mut self) -> Option<(ShardId, T)> {
        let shard = self.order.remove(self.turn()?)?;
        let queue = self.queues.get_mut(&shard)?;
        let item = queue.pop_front()?;
        if queue.is_empty() {
            self.queues.remove(&shard);
        } else {
            self.order.push_back(shard);
        }
        self.running.push(shard);
        Some((shard, item))
    }

    fn finish(&mut self, shard: ShardId) {
        let at = self.running.iter().position(|running| *running == shard).expect("the job was started");
        self.running.swap_remove(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pool_follows_the_memory_budget() {
        let in_container = |mib: usize| {
            let total_bytes = (mib << 20) / 10 * 7;
            let (active_table_bytes, block_cache_bytes) = (16 << 20, total_bytes / 16);
            threads_max(&config::Memory { total_bytes, active_table_bytes, cache_bytes: None, block_cache_bytes })
        };
        assert_eq!([128, 256, 512, 4096].map(in_container), [4, 4, 23, 64]);
    }

    fn started(turns: &mut RoundRobin<char>) -> String {
        std::iter::from_fn(|| turns.next()).map(|(_, job)| job).collect()
    }

    #[test]
    fn shards_take_turns() {
        let mut turns = RoundRobin::new(usize::MAX, |_| false);
        turns.of(ShardId(1)).extend("abcd".chars());
        turns.of(ShardId(2)).extend("XY".chars());
        assert_eq!(started(&mut turns), "aXbYcd");
        assert!(turns.queues.is_empty());
    }

    #[test]
    fn a_busy_shard_leaves_the_reserve_to_other_shards_and_to_urgent_jobs() {
        let mut turns = RoundRobin::new(2, |job| *job == '!');
        turns.of(ShardId(1)).extend("abcd".chars());
        assert_eq!(started(&mut turns), "ab");
        turns.of(ShardId(2)).extend("XY".chars());
        turns.of(ShardId(1)).push_front('!');
        assert_eq!(started(&mut turns), "!X");
        turns.finish(ShardId(2));
        assert_eq!(started(&mut turns), "Y");
        [2, 1, 1].into_iter().for_each(|shard| turns.finish(ShardId(shard)));
        assert_eq!(started(&mut turns), "c");
    }
}
