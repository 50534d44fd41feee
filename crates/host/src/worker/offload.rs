//! The threads for offloaded execution. They run a shard's long work, such as scripts, while its worker serves the
//! other shards.

use crate::mailbox::Waiter;
use crate::trace::Recorder;
use crate::{Node, clock};
use node::{Offload, StateInput};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

/// Threads per worker and per kind of offloaded work. Further offloaded shards wait for one of them; nothing else does.
const THREADS_PER_WORKER: usize = 4;
/// The memory budget that each thread of one kind needs. It binds where a data directory has more workers than the budget would give.
const BUDGET_BYTES_PER_THREAD: usize = 32 << 20;

/// The threads for one kind of offloaded work.
#[must_use]
pub fn offload_threads(workers: usize, budget_bytes: usize) -> usize {
    (THREADS_PER_WORKER * workers).min((budget_bytes / BUDGET_BYTES_PER_THREAD).max(THREADS_PER_WORKER))
}

/// A shard, with its worker's number.
type Offloaded = (usize, Offload<Waiter>);
/// Where state threads put shards. Each is there once at most.
pub type OffloadQueue = Sender<Offloaded>;

/// What a thread owns.
#[derive(Clone)]
pub struct OffloadThread {
    /// The shared node state.
    pub node: Arc<Node>,
    /// The offloaded shards of the whole pool. It closes when the last state thread ends.
    pub queue: Arc<Mutex<Receiver<Offloaded>>>,
}

impl OffloadThread {
    /// Runs until all state threads have ended.
    pub fn run(self) {
        let mut recorder = Recorder::default();
        loop {
            let Ok((worker, offload)) = self.queue.lock().recv() else { return };
            run_offload(&self.node, worker, offload, &mut recorder);
        }
    }
}

/// Runs an offloaded shard for one time slice, and returns it to its worker.
pub(super) fn run_offload(node: &Node, worker: usize, offload: Offload<Waiter>, recorder: &mut Recorder) {
    // No worker would take it back, and the shutdown waits for this thread.
    if node.lifecycle.is_stopping() {
        return;
    }
    let mut returned = offload.run(|| {
        let now = clock::now();
        recorder.begin_evaluation(now);
        (now, clock::wall())
    });
    recorder.flush(&node.tracer.journal, worker, clock::now());
    // Before the replies, so that a client's next request meets the charge.
    returned.executions.drain(..).for_each(|execution| node.admission.executions.charge(execution));
    node.workers[worker].state.send(StateInput::Returned(returned));
}
