//! What another thread sees of a running restore, and how it stops one.

use crate::Error;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use stdx::WallMs;

/// How far a restore has come.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// What it is doing, for people.
    pub phase: &'static str,
    /// The time that is restored, once that is known.
    pub time: Option<WallMs>,
    /// The bytes of the backup that were read.
    pub done: u64,
    /// The bytes to read.
    pub total: u64,
    /// Why the last call to the cluster is being repeated, if it is.
    pub waiting_for: Option<String>,
}

/// Shared between a restore and the thread that watches it.
#[derive(Debug, Default)]
pub struct Control {
    progress: Mutex<Progress>,
    done: AtomicU64,
    is_stopped: AtomicBool,
}

impl Control {
    /// Asks the restore to cancel itself and return.
    pub fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// How far it has come.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress { done: self.done.load(Relaxed), ..self.progress.lock().clone() }
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.is_stopped.load(Relaxed) { Err(Error::Interrupted) } else { Ok(()) }
    }

    pub(crate) fn set_phase(&self, phase: &'static str) {
        self.progress.lock().phase = phase;
    }

    pub(crate) fn set_plan(&self, time: WallMs, total: u64) {
        let mut progress = self.progress.lock();
        (progress.time, progress.total) = (Some(time), total);
    }

    pub(crate) fn set_done(&self, done: u64) {
        self.done.store(done, Relaxed);
    }

    pub(crate) fn set_waiting_for(&self, why: Option<String>) {
        self.progress.lock().waiting_for = why;
    }
}
