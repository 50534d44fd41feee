//! Long reads. Each runs from its snapshot on a thread of its own, once it has a permit and there is memory for its
//! reply.
//!
//! One namespace never holds all permits. A read is answered with `BUSY` when it has waited for `timeouts.busy`, or
//! when its snapshot retains too much memory. If its client has left, it is dropped between two pieces.

use crate::mailbox::{Answer, Waiter, Wakes};
use crate::trace::{Hop, Recorder, Tracer};
use crate::{Node, clock, tasks};
use cluster::NamespaceId;
use command::Fault;
use node::{Execution, Milestone, SnapshotRead};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use stdx::Mono;
use telemetry::Histogram;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc};

/// Reads that run or wait. One more is refused.
const UNDER_WAY_MAX: usize = 1_024;
/// One permit per so many bytes of the budget, within `PERMITS`: a reply takes memory before its size is known.
const BYTES_PER_PERMIT: usize = 512 << 20;
const PERMITS: (usize, usize) = (2, 5);

struct Job {
    to: Waiter,
    read: Box<SnapshotRead>,
    /// `LongReads::flushed` when the snapshot was taken.
    flushed: u64,
    _place: OwnedSemaphorePermit,
}

/// The reply to a read that has panicked.
const FAILED: command::Reply =
    command::Reply::error("ERR the read has failed through a bug in Polder; see the node's log");

/// The long reads of a node.
pub struct LongReads {
    places: Arc<Semaphore>,
    permits: Semaphore,
    permits_max: usize,
    /// Bounded by `places`.
    jobs: mpsc::UnboundedSender<Job>,
    queue: Mutex<mpsc::UnboundedReceiver<Job>>,
    /// Bytes of tables that were flushed so far. A snapshot keeps those in memory that were there when it was taken.
    flushed: AtomicU64,
    /// How long each read ran.
    pub times: Histogram,
}

impl LongReads {
    /// For a node with a budget of `total_bytes`.
    pub fn new(total_bytes: usize) -> LongReads {
        let (jobs, queue) = mpsc::unbounded_channel();
        let permits_max = (total_bytes / BYTES_PER_PERMIT).clamp(PERMITS.0, PERMITS.1);
        LongReads {
            places: Arc::new(Semaphore::new(UNDER_WAY_MAX)),
            permits: Semaphore::new(permits_max),
            permits_max,
            jobs,
            queue: Mutex::new(queue),
            flushed: AtomicU64::new(0),
            times: Histogram::default(),
        }
    }

    /// Notes a flush of this many bytes.
    pub(crate) fn note_flush(&self, bytes: u64) {
        self.flushed.fetch_add(bytes, Relaxed);
    }

    /// Reads that run or wait.
    pub fn under_way(&self) -> usize {
        UNDER_WAY_MAX - self.places.available_permits()
    }
}

impl Node {
    /// Queues a long read. A peer is told that it waits, so that it does not give up at the request's deadline.
    pub fn read_long(&self, mut to: Waiter, read: Box<SnapshotRead>, wakes: &mut Wakes) {
        if *to.hop_mut() == Hop::None {
            to.stamp_queued(read.shard, clock::now());
        }
        let reads = &self.routing.long_reads;
        let Ok(place) = reads.places.clone().try_acquire_owned() else {
            return self.refuse(to, Fault::Overloaded, wakes);
        };
        self.waits(&to, None, wakes);
        // The receiver lives as long as the node.
        let _ = reads.jobs.send(Job { to, read, flushed: reads.flushed.load(Relaxed), _place: place });
    }

    fn is_wanted(&self, job: &Job) -> bool {
        !self.lifecycle.is_stopping() && self.routing.is_waiting(&job.to)
    }

    /// Waiting reads with later and later snapshots would keep every table in memory that was flushed meanwhile.
    fn holds_too_much(&self, job: &Job) -> bool {
        self.routing.long_reads.flushed.load(Relaxed) - job.flushed > (self.config.limits.memory.total_bytes / 8) as u64
    }
}

/// Starts a task for each long read.
pub async fn serve_long_reads(node: Arc<Node>) {
    let mut queue = node.routing.long_reads.queue.lock().await;
    let mut by_namespace: BTreeMap<NamespaceId, Weak<Semaphore>> = BTreeMap::new();
    while let Some(job) = queue.recv().await {
        by_namespace.retain(|_, permits| permits.strong_count() > 0);
        let known = by_namespace.get(&job.read.namespace).and_then(Weak::upgrade);
        let own_permits = known.unwrap_or_else(|| Arc::new(Semaphore::new(node.routing.long_reads.permits_max - 1)));
        by_namespace.insert(job.read.namespace, Arc::downgrade(&own_permits));
        tasks::spawn("long-read", serve(node.clone(), job, own_permits));
    }
}

async fn serve(node: Arc<Node>, mut job: Job, own_permits: Arc<Semaphore>) {
    let acquire = async {
        let permits = (own_permits.acquire().await, node.routing.long_reads.permits.acquire().await);
        if !node.memory.is_free(0) {
            node.memory.turn(0).await;
        }
        permits
    };
    let permits = tokio::select! {
        permits = node.memory.wait_in_queue(acquire) => Some(permits),
        () = give_up(&node, &job) => None,
    };
    let (node, has_permit) = (node.clone(), permits.is_some());
    // The reply counts against the budget before the permit is released.
    tasks::blocking(move || {
        let start = clock::now();
        let read = || tasks::catching("long-read", || run(&node, &job)).unwrap_or(Ok(FAILED));
        let answer = if has_permit { read() } else { Err(Fault::Overloaded) };
        trace(&node.tracer, &mut job.to, start);
        node.with_wakes(|wakes| node.answer(job.to, answer, job.read.index, wakes));
    })
    .await;
}

/// Records a long read that ran from `start` until now.
fn trace(tracer: &Tracer, waiter: &mut Waiter, start: Mono) {
    let (mut recorder, now) = (Recorder::default(), clock::now());
    waiter.stamp(Milestone::Evaluating(start));
    waiter.stamp_answered(now, &mut recorder);
    recorder.flush(&tracer.journal, 0, now);
}

/// Completes when a read is not to wait any longer.
async fn give_up(node: &Node, job: &Job) {
    let until = clock::now() + node.config.timeouts.busy;
    loop {
        tokio::time::sleep(node.config.raft.heartbeat).await;
        if clock::now() >= until || !node.is_wanted(job) || node.holds_too_much(job) {
            return;
        }
    }
}

fn run(node: &Node, job: &Job) -> Answer {
    let began = clock::now();
    let goes_on = || node.is_wanted(job) && !node.memory.is_critical();
    let answer = if node.is_wanted(job) { job.read.run(&goes_on) } else { Err(Fault::Overloaded) };
    let time = clock::now().since(began);
    node.routing.long_reads.times.add(time);
    node.admission.executions.charge(Execution { session: job.read.session, is_script: false, time });
    answer
}
