//! What another thread sees of a running restore, and how it stops one.

use crate::Error;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use stdx::WallMs;

/// How soon a pause notices that the restore was stopped.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);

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
    /// While a standby follows the log: the time of its data.
    pub following: Option<WallMs>,
}

/// Shared between a restore and the thread that watches it.
#[derive(Debug, Default)]
pub struct Control {
    progress: Mutex<Progress>,
    done: AtomicU64,
    is_stopped: AtomicBool,
    is_stop_deferred: AtomicBool,
    announcement: Mutex<Option<String>>,
}

/// While this lives, a request to stop has no effect.
pub(crate) struct DeferredStop<'a>(&'a Control);

impl Drop for DeferredStop<'_> {
    fn drop(&mut self) {
        self.0.is_stop_deferred.store(false, Relaxed);
    }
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

    /// The latest event that the operator should hear of, once.
    pub fn take_announcement(&self) -> Option<String> {
        self.announcement.lock().take()
    }

    pub(crate) fn announce(&self, line: String) {
        *self.announcement.lock() = Some(line);
    }

    pub(crate) fn defer_stop(&self) -> DeferredStop<'_> {
        self.is_stop_deferred.store(true, Relaxed);
        DeferredStop(self)
    }

    /// Pauses, unless the restore is stopped.
    pub(crate) fn sleep(&self, pause: Duration) -> Result<(), Error> {
        let began = Instant::now();
        while began.elapsed() < pause && self.check().is_ok() {
            std::thread::sleep(WAKE_INTERVAL);
        }
        self.check()
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let stops = self.is_stopped.load(Relaxed) && !self.is_stop_deferred.load(Relaxed);
        if stops { Err(Error::Interrupted) } else { Ok(()) }
    }

    pub(crate) fn set_phase(&self, phase: &'static str) {
        let mut progress = self.progress.lock();
        (progress.phase, progress.following) = (phase, None);
    }

    pub(crate) fn set_following(&self, time: WallMs) {
        let mut progress = self.progress.lock();
        (progress.phase, progress.following, progress.total) = ("Following", Some(time), 0);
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
