//! Keeping up with a source that changes.
//!
//! Changed keys are copied in rounds. A round copies each key once, however often it has changed, so it never takes longer than a
//! full copy; the next round copies only what changed meanwhile. Rounds shrink until only constantly changing keys are left. The
//! target has then caught up, and lags by one round. The reported lag is the age of the time up to which every change has arrived.

use super::{Job, Key, Live, Task};
use crate::Error;
use crate::lanes::Lanes;
use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

/// After a round this short, the target has caught up.
const SHORT: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 1000 });

/// The shortest pause between two rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often what differs is copied and compared again: a key that is written all the time differs each time.
const ROUNDS: usize = 5;

impl Live<'_> {
    /// Copies changed keys until a round no longer halves the time. That takes at most twice the time of the first round.
    pub(super) fn catch_up(&self, lanes: &Lanes<Job>) -> Result<(), Error> {
        let mut last = Duration::MAX;
        loop {
            let began = Instant::now();
            self.copy_changed(lanes)?;
            self.control.check_stopped()?;
            let took = began.elapsed();
            if took < SHORT || took > last / 2 {
                return Ok(());
            }
            last = took;
        }
    }

    /// Copies changed keys until a stop request, and reports the lag.
    pub(super) fn follow(&self, lanes: &Lanes<Job>) -> Result<(), Error> {
        while self.control.follows() {
            self.slowest_ms.store(0, Relaxed);
            // Read the notification time before the loss flag: a watcher sets the flag before it publishes a time.
            let since = match self.notified() {
                Some(notified) if !self.take_lost() => {
                    self.copy_changed(lanes)?;
                    notified
                }
                _ => {
                    let began = Instant::now();
                    self.compare_all(lanes)?;
                    // What still differs has changed meanwhile.
                    for key in self.settle(lanes)? {
                        self.changes.add(key);
                    }
                    began
                }
            };
            self.control.has_followed(since);
            self.rest();
        }
        Ok(())
    }

    /// Pauses for as long as the slowest keys took, so that constantly changing keys are not read constantly.
    fn rest(&self) {
        let slowest = Duration::from_millis(self.slowest_ms.load(Relaxed));
        let until = Instant::now() + slowest.max(POLL_INTERVAL);
        while self.control.follows() && Instant::now() < until {
            thread::sleep(POLL_INTERVAL.min(until.saturating_duration_since(Instant::now())));
        }
    }

    fn copy_changed(&self, lanes: &Lanes<Job>) -> Result<(), Error> {
        let keys = self.changes.take();
        self.control.begin("catching up", keys.len() as u64);
        self.each(lanes, Task::Update, keys)
    }

    /// Copies what differs and compares it again; what differs in the end is returned.
    pub(super) fn settle(&self, lanes: &Lanes<Job>) -> Result<HashSet<Key>, Error> {
        for round in 0..=ROUNDS {
            let mut keys = self.differing.take();
            keys.extend(self.changes.take());
            if keys.is_empty() {
                break;
            }
            let passes = if round < ROUNDS { 2 } else { 1 };
            self.control.begin("copying what differs", passes * keys.len() as u64);
            if round < ROUNDS {
                self.each(lanes, Task::Update, keys.iter().cloned())?;
            }
            self.each(lanes, Task::Recheck, keys)?;
            self.control.check_stopped()?;
        }
        Ok(self.differing.take())
    }
}
