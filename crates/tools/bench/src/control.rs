//! How another thread follows and interrupts a run.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::watch;

/// The steps of a run, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// Checking the addresses, the login and the permissions.
    #[default]
    Checking,
    /// Writing every key once; counts keys.
    Loading,
    /// Opening the clients' connections; counts clients.
    Connecting,
    /// Running the load unmeasured; counts milliseconds.
    WarmingUp,
    /// Measuring; counts milliseconds.
    Measuring,
    /// Deleting the run's keys; counts keys.
    Deleting,
}

/// How far a run has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The current step.
    pub phase: Phase,
    /// How much of it is done, in its own unit.
    pub done: u64,
    /// How much there is to do.
    pub total: u64,
    /// Successful requests of the measured window so far.
    pub requests: u64,
    /// Failed ones.
    pub errors: u64,
}

/// Shared between a run and the thread that watches it.
#[derive(Debug, Default)]
pub struct Control {
    progress: Mutex<Progress>,
    /// Added to the progress without its lock.
    advanced: AtomicU64,
    interrupts: watch::Sender<u32>,
}

impl Control {
    /// The first call ends the load, and the run goes on to delete its keys. The second gives that up too.
    pub fn interrupt(&self) {
        self.interrupts.send_modify(|count| *count = count.saturating_add(1));
    }

    /// Whether [`Control::interrupt`] was called.
    pub fn is_interrupted(&self) -> bool {
        *self.interrupts.borrow() > 0
    }

    /// How far the run has come.
    pub fn progress(&self) -> Progress {
        let progress = self.progress.lock();
        Progress { done: progress.done + self.advanced.load(Relaxed), ..*progress }
    }

    pub(crate) fn begin(&self, phase: Phase, total: u64) {
        self.publish(Progress { phase, total, ..Progress::default() });
    }

    pub(crate) fn publish(&self, progress: Progress) {
        let mut current = self.progress.lock();
        self.advanced.store(0, Relaxed);
        *current = progress;
    }

    pub(crate) fn advance(&self) {
        self.advanced.fetch_add(1, Relaxed);
    }

    /// The output of `work`, or `None` after the first interrupt.
    pub(crate) async fn unless_interrupted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.until(1, work).await
    }

    /// The output of `work`, or `None` after the second interrupt.
    pub(crate) async fn unless_abandoned<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.until(2, work).await
    }

    async fn until<T>(&self, interrupts: u32, work: impl Future<Output = T>) -> Option<T> {
        let mut receiver = self.interrupts.subscribe();
        tokio::select! {
            biased;
            _ = receiver.wait_for(|count| *count >= interrupts) => None,
            output = work => Some(output),
        }
    }
}
