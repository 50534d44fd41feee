//! The wait state of a blocking command: when the wait began, and whether it was unblocked.

use cluster::Unblock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use stdx::Mono;

/// The wait state that a blocking command's task carries.
#[derive(Clone, Debug)]
pub struct Blocking {
    /// When the client sent the command, on this node's clock. A wait that moves to another leader keeps its timeout.
    pub since: Mono,
    /// Whether the wait was unblocked.
    pub ended: Ended,
}

/// Whether a wait was unblocked from outside. The connection shares it with the task, which may be in transit between two machines of
/// this node at that moment.
#[derive(Clone, Debug, Default)]
pub struct Ended(Arc<AtomicU8>);

impl Ended {
    /// Ends the wait.
    pub fn set(&self, how: Unblock) {
        self.0.store(how as u8, Relaxed);
    }

    /// How it was ended, if it was.
    #[must_use]
    pub fn get(&self) -> Option<Unblock> {
        Unblock::from_number(self.0.load(Relaxed))
    }
}
