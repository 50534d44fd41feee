//! The thread that reads, writes and takes over snapshots: what replicas on other nodes are made of. Clients wait for the
//! workers, and the workers do not wait for this.

use crate::Node;
use node::{CopyTask, StateInput};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

/// Where state threads put tasks, with their worker's number. Each transfer has one under way at a time.
pub type CopyQueue = Sender<(usize, CopyTask)>;

/// What the thread owns.
pub struct CopyThread {
    /// The process.
    pub node: Arc<Node>,
    /// Tasks, until no state thread is left.
    pub queue: Receiver<(usize, CopyTask)>,
}

impl CopyThread {
    /// Runs until all state threads have ended.
    pub fn run(self) {
        platform::lower_thread_priority();
        for (worker, task) in self.queue {
            // Nobody would hear of it, and the process is waited for.
            if !self.node.is_stopping() {
                self.node.workers[worker].state.send(StateInput::Copied(task.run()));
            }
        }
    }
}
