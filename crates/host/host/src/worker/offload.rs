//! The threads that shards are lent to for what may take long, as scripts do: their worker goes on with the others.

use crate::Node;
use crate::clock;
use crate::mailbox::Waiter;
use crate::trace::Recorder;
use node::{Offload, StateInput};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

/// So many threads a node has for each worker and each kind of loan. Further shards that are lent wait for one of them; nothing else does.
pub const OFFLOAD_THREADS_PER_WORKER: usize = 4;

/// A shard, with its worker's number.
type Lent = (usize, Offload<Waiter>);
/// Where state threads put shards. Each is there once at most.
pub type OffloadQueue = Sender<Lent>;

/// What a thread owns.
#[derive(Clone)]
pub struct OffloadThread {
    /// The process.
    pub node: Arc<Node>,
    /// Loans for all these threads, until no state thread is left.
    pub queue: Arc<Mutex<Receiver<Lent>>>,
}

impl OffloadThread {
    /// Runs until all state threads have ended.
    pub fn run(self) {
        let mut recorder = Recorder::default();
        loop {
            let Ok((worker, loan)) = self.queue.lock().recv() else { return };
            run_loan(&self.node, worker, loan, &mut recorder);
        }
    }
}

/// Runs an offloaded shard's turn, and returns the shard to its worker.
pub(super) fn run_loan(node: &Node, worker: usize, loan: Offload<Waiter>, recorder: &mut Recorder) {
    // No worker would take it back, and the shutdown waits for this thread.
    if node.is_stopping() {
        return;
    }
    let mut returned = loan.run(|| {
        let now = clock::now();
        recorder.begin_evaluation(now);
        (now, clock::wall())
    });
    recorder.flush(&node.tracer.journal, worker, clock::now());
    // Before the replies, so that a client's next request meets the charge.
    returned.executions.drain(..).for_each(|execution| node.charge_execution(execution));
    node.workers[worker].state.send(StateInput::Returned(returned));
}
