//! What the import tells while it runs, and how it is held back and ended.

use crate::report::{PRODUCERS_DROPPED, Report};
use crate::{Error, Item};
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// How soon a sleeper notices that the import is to end.
const NOTICE: Duration = Duration::from_millis(100);

/// Shared by everything that works on one import, and whoever watches it.
#[derive(Debug)]
pub struct Control {
    stop: AtomicBool,
    /// A live source is followed; to be asked to end means to end that.
    follows: AtomicBool,
    done: AtomicU64,
    total: AtomicU64,
    phase: Mutex<String>,
    /// The server that is being retried, and why.
    retrying: Mutex<Option<String>>,
    /// How far the target is behind a source that is followed, once it has caught up.
    lag: Mutex<Option<Lag>>,
    report: Mutex<Report>,
    bytes_per_second: Option<u64>,
    /// When the bytes that were allowed last will have been due.
    due: Mutex<Instant>,
}

/// How far a target is behind its source.
#[derive(Clone, Copy, Debug)]
struct Lag {
    /// What changed before this moment is on the target.
    since: Instant,
    /// The longest that such a moment was ago until the next one was reached.
    longest: Duration,
}

impl Lag {
    /// A bound that holds at this moment and does not change all the time: a power of two, in seconds.
    fn seconds_max(self) -> u64 {
        (self.longest.max(self.since.elapsed()).as_secs() + 1).next_power_of_two()
    }
}

/// Where an import stands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    /// What it does.
    pub phase: String,
    /// How much of that is done: bytes of a file, or keys.
    pub done: u64,
    /// Of how much; zero when that is not known.
    pub total: u64,
    /// Keys written.
    pub keys: u64,
    /// Bytes written.
    pub bytes: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Control {
    /// For an import that writes so many bytes a second at most.
    #[must_use]
    pub fn new(bytes_per_second: Option<u64>) -> Control {
        Control {
            stop: AtomicBool::new(false),
            follows: AtomicBool::new(false),
            done: AtomicU64::new(0),
            total: AtomicU64::new(0),
            phase: Mutex::new("starting".to_owned()),
            retrying: Mutex::default(),
            lag: Mutex::default(),
            report: Mutex::default(),
            bytes_per_second: bytes_per_second.filter(|rate| *rate > 0),
            due: Mutex::new(Instant::now()),
        }
    }

    /// Asks the import to end: one that follows its source ends after a last look, any other can be continued.
    pub fn stop(&self) {
        if !self.follows.swap(false, Relaxed) {
            self.stop.store(true, Relaxed);
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.load(Relaxed)
    }

    pub(crate) fn check_stopped(&self) -> Result<(), Error> {
        if self.is_stopped() { Err(Error::Interrupted) } else { Ok(()) }
    }

    /// From here on the source is followed, until somebody asks to end.
    pub(crate) fn follow(&self) {
        self.follows.store(true, Relaxed);
    }

    pub(crate) fn follows(&self) -> bool {
        self.follows.load(Relaxed)
    }

    /// What changed in the source before `since` is on the target.
    pub(crate) fn has_followed(&self, since: Instant) {
        let mut lag = lock(&self.lag);
        let longest = lag.map_or(since, |lag| lag.since).elapsed();
        *lag = Some(Lag { since, longest });
    }

    /// Where the import stands.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let (keys, bytes) = self.note(|report| (report.keys, report.bytes));
        let (phase, total) = match *lock(&self.lag) {
            // Whatever it does to keep up.
            Some(lag) if self.follows() => {
                (format!("following, at most {} s behind; end with Ctrl-C", lag.seconds_max()), 0)
            }
            _ => (lock(&self.phase).clone(), self.total.load(Relaxed)),
        };
        let phase = lock(&self.retrying).clone().unwrap_or(phase);
        Progress { phase, done: self.done.load(Relaxed), total, keys, bytes }
    }

    /// Shows this in place of the phase.
    pub(crate) fn set_retrying(&self, what: Option<String>) {
        *lock(&self.retrying) = what;
    }

    pub(crate) fn begin(&self, phase: impl Into<String>, total: u64) {
        self.done.store(0, Relaxed);
        self.total.store(total, Relaxed);
        *lock(&self.phase) = phase.into();
    }

    pub(crate) fn advance(&self, by: u64) {
        self.done.fetch_add(by, Relaxed);
    }

    pub(crate) fn reach(&self, done: u64) {
        self.done.store(done, Relaxed);
    }

    /// Changes the report, or reads it.
    pub(crate) fn note<T>(&self, change: impl FnOnce(&mut Report) -> T) -> T {
        change(&mut lock(&self.report))
    }

    pub(crate) fn refuse(&self, refused: Vec<(u32, Bytes, crate::report::Reason)>) {
        if !refused.is_empty() {
            self.note(|report| refused.iter().for_each(|(db, key, reason)| report.refuse(*db, key, reason)));
        }
    }

    /// Reports something other than a key that is not imported, and why: the import is incomplete.
    pub(crate) fn omit(&self, what: String) {
        self.note(|report| report.omitted.insert(what));
    }

    /// Adds a line to the report that leaves the import complete.
    pub(crate) fn remark(&self, text: String) {
        self.note(|report| report.remarks.insert(text));
    }

    /// Remarks on what an item loses on its way.
    pub(crate) fn remark_on(&self, item: &Item) {
        if item.has_producers() {
            self.remark(PRODUCERS_DROPPED.to_owned());
        }
    }

    /// Waits until so many bytes may be written.
    pub(crate) fn pace(&self, bytes: usize) -> Result<(), Error> {
        let Some(rate) = self.bytes_per_second else { return Ok(()) };
        let begin = {
            let mut due = lock(&self.due);
            let begin = (*due).max(Instant::now());
            *due = begin + Duration::from_secs_f64(bytes as f64 / rate as f64);
            begin
        };
        self.sleep_until(begin)
    }

    /// Sleeps unless the import is to end.
    pub(crate) fn sleep_until(&self, until: Instant) -> Result<(), Error> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            if self.is_stopped() {
                return Err(Error::Interrupted);
            }
            thread::sleep(left.min(NOTICE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_never_less_than_it_was_between_two_looks() {
        let ago = |seconds: u64| Instant::now() - Duration::from_millis(seconds * 1000 + 100);
        let control = Control::new(None);
        control.begin("comparing", 0);
        let phase = || control.progress().phase;
        control.follow();
        assert_eq!(phase(), "comparing");
        control.has_followed(ago(5));
        assert_eq!(phase(), "following, at most 8 s behind; end with Ctrl-C");
        // Before that moment was reached, the last one was five seconds ago.
        control.has_followed(ago(1));
        assert_eq!(phase(), "following, at most 8 s behind; end with Ctrl-C");
        control.has_followed(ago(0));
        assert_eq!(phase(), "following, at most 2 s behind; end with Ctrl-C");
        control.stop();
        assert_eq!(phase(), "comparing");
    }
}
