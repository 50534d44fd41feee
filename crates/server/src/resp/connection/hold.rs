//! Holds a subscription's confirmation, and the output behind it, until the other nodes count the subscriber.
//!
//! Only the output waits. Later commands run at once, so a slow node cannot delay a further subscription and make it miss
//! messages. One barrier is in flight at a time, and the next one covers all changes that were made meanwhile.

use super::Connection;
use super::gather::Answers;
use std::pin::Pin;
use std::task::{self, Poll};

/// Output that may not be written yet. Positions count bytes from the start of the connection's output.
pub(super) struct Hold {
    from: u64,
    barrier: Pin<Box<dyn Future<Output = Answers> + Send>>,
    /// Where the first confirmation starts that `barrier` does not cover.
    next: Option<u64>,
}

impl Hold {
    pub(super) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Answers> {
        self.barrier.as_mut().poll(cx)
    }
}

impl Connection {
    /// Holds all output that is encoded from now on.
    pub(super) fn hold_output(&mut self) {
        let end = self.output_end();
        match &mut self.hold {
            Some(hold) => hold.next = hold.next.or(Some(end)),
            None => self.hold_from(end),
        }
    }

    /// Releases the output that the completed barrier covers.
    pub(super) fn release_output(&mut self) {
        if let Some(next) = self.hold.take().and_then(|hold| hold.next) {
            self.hold_from(next);
        }
    }

    fn hold_from(&mut self, from: u64) {
        let barrier = Box::pin(self.node.clone().subscription_barrier());
        self.hold = Some(Box::new(Hold { from, barrier, next: None }));
    }

    /// The position behind the encoded output.
    pub(super) fn output_end(&self) -> u64 {
        self.position + (self.output.len() - self.written) as u64
    }

    /// The end of the part of `output` that may be written.
    pub(super) fn writable_end(&self) -> usize {
        self.hold.as_ref().map_or(self.output.len(), |hold| self.written + (hold.from - self.position) as usize)
    }
}
