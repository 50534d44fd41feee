//! Keeping up with a source that changes.
//!
//! What has changed is copied in rounds. A round copies each key once, however often it has changed, so it never lasts longer than copying
//! everything; and what changes during one is all that the next has to do. They get shorter until only that is left which changes all the
//! time: then the target has caught up, and stays behind by what a round takes. That is measured and told: how long ago the moment is up to
//! which every change has arrived.

use super::{Job, Key, Live, Task};
use crate::Error;
use crate::lanes::Lanes;
use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

/// A round that takes no longer need not get any shorter.
const SHORT: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 1000 });

/// Between two looks at what has changed, at least.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How often what differs is copied and compared again: a key that is written all the time differs each time.
const ROUNDS: usize = 5;

impl Live<'_> {
    /// Copies what has changed until that takes no less time than before: twice the time of the first round at most.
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

    /// Copies what changes until it is asked to end, and tells how far behind it is.
    pub(super) fn follow(&self, lanes: &Lanes<Job>) -> Result<(), Error> {
        while self.control.follows() {
            self.slowest_ms.store(0, Relaxed);
            // First until when something was heard, then whether something was lost: whoever listens again has said so before.
            let since = match self.heard() {
                Some(heard) if !self.take_lost() => {
                    self.copy_changed(lanes)?;
                    heard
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

    /// Leaves the source alone for as long as its slowest keys took: they may change all the time, and need not be read all the time.
    fn rest(&self) {
        let slowest = Duration::from_millis(self.slowest_ms.load(Relaxed));
        let until = Instant::now() + slowest.max(LOOK_EVERY);
        while self.control.follows() && Instant::now() < until {
            thread::sleep(LOOK_EVERY.min(until.saturating_duration_since(Instant::now())));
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
