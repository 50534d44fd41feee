//! Worker threads, each with its own queue. All jobs for a key go to the same lane, so they run in order.
//!
//! The queues are bounded in bytes and in jobs. The producer blocks while they are full.

use crate::{Error, lock};
use bytes::Bytes;
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

/// Bytes of jobs that wait or are worked on.
const WAITING_BYTES_MAX: usize = 2 * command::MAX_VALUE_BYTES;
/// Queued and running jobs per lane. The progress that is shown runs ahead by them, and Ctrl-C waits for them.
const WAITING_JOBS_MAX: usize = 8;

/// Queues of jobs, one for each lane.
pub struct Lanes<J> {
    state: Mutex<State<J>>,
    changed: Condvar,
}

struct State<J> {
    queues: Vec<VecDeque<(J, usize)>>,
    /// Jobs that were given and are not done.
    open: usize,
    bytes: usize,
    failure: Option<Error>,
    is_over: bool,
}

impl<J> State<J> {
    fn has_capacity(&self, bytes: usize) -> bool {
        self.open == 0 || (self.bytes + bytes <= WAITING_BYTES_MAX && self.open < WAITING_JOBS_MAX * self.queues.len())
    }
}

impl<J: Send> Lanes<J> {
    /// Runs `work` once for each lane, in threads of their own, while `feed` gives them jobs; the first failure ends all of them.
    ///
    /// # Errors
    /// Those of `work` and `feed`.
    pub fn run<T>(
        lanes: usize,
        work: impl Fn(usize, &Lanes<J>) -> Result<(), Error> + Sync,
        feed: impl FnOnce(&Lanes<J>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let queues = (0..lanes).map(|_| VecDeque::new()).collect();
        let state = State { queues, open: 0, bytes: 0, failure: None, is_over: false };
        let lanes_ = Lanes { state: Mutex::new(state), changed: Condvar::new() };
        let fed = thread::scope(|scope| {
            for lane in 0..lanes {
                let (lanes_, work) = (&lanes_, &work);
                scope.spawn(move || {
                    if let Err(error) = work(lane, lanes_) {
                        lanes_.fail(error);
                    }
                });
            }
            let fed = feed(&lanes_).and_then(|fed| lanes_.settle().map(|()| fed));
            lock(&lanes_.state).is_over = true;
            lanes_.changed.notify_all();
            fed
        });
        // Waiting threads get only `Error::Stopped`; the cause is returned here.
        match lock(&lanes_.state).failure.take() {
            Some(failure) => Err(failure),
            None => fed,
        }
    }

    fn fail(&self, error: Error) {
        lock(&self.state).failure.get_or_insert(error);
        self.changed.notify_all();
    }

    /// The lane of a key.
    pub fn of(&self, db: u32, key: &Bytes) -> usize {
        let mut hasher = DefaultHasher::new();
        (db, key).hash(&mut hasher);
        (hasher.finish() % lock(&self.state).queues.len() as u64) as usize
    }

    /// Queues a job of this size on a lane. Blocks while the queues are full.
    ///
    /// # Errors
    /// Another lane has failed.
    pub fn give(&self, lane: usize, job: J, bytes: usize) -> Result<(), Error> {
        let mut state = self.wait_until(|state| state.has_capacity(bytes))?;
        state.open += 1;
        state.bytes += bytes;
        state.queues[lane].push_back((job, bytes));
        self.changed.notify_all();
        Ok(())
    }

    /// Runs a lane's next job with `work`. Returns `false` when there are no more.
    ///
    /// # Errors
    /// Those of `work`.
    pub fn next(&self, lane: usize, work: impl FnOnce(J) -> Result<(), Error>) -> Result<bool, Error> {
        let ready = self.wait_until(|state| state.is_over || !state.queues[lane].is_empty());
        let Some((job, bytes)) = ready.ok().and_then(|mut state| state.queues[lane].pop_front()) else {
            return Ok(false);
        };
        work(job)?;
        let mut state = lock(&self.state);
        state.open -= 1;
        state.bytes -= bytes;
        drop(state);
        self.changed.notify_all();
        Ok(true)
    }

    /// Waits until all queued jobs are done.
    ///
    /// # Errors
    /// A lane has failed.
    pub fn settle(&self) -> Result<(), Error> {
        self.wait_until(|state| state.open == 0).map(drop)
    }

    /// Waits for a condition, and returns the locked state. Fails as soon as a lane has failed.
    fn wait_until(&self, is_met: impl Fn(&State<J>) -> bool) -> Result<MutexGuard<'_, State<J>>, Error> {
        let mut state = lock(&self.state);
        while state.failure.is_none() && !is_met(&state) {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        if state.failure.is_some() { Err(Error::Stopped) } else { Ok(state) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_works_in_order_and_all_is_done_at_the_end() {
        let seen = Mutex::new(vec![Vec::new(); 3]);
        let work = |lane: usize, lanes: &Lanes<u32>| {
            let note = |job| {
                seen.lock().unwrap()[lane].push(job);
                Ok(())
            };
            while lanes.next(lane, note)? {}
            Ok(())
        };
        Lanes::run(3, work, |lanes| (0..300).try_for_each(|n| lanes.give(n as usize % 3, n, 1 << 20))).unwrap();
        for (lane, jobs) in seen.into_inner().unwrap().into_iter().enumerate() {
            assert_eq!(jobs, (0..300).filter(|n| n % 3 == lane as u32).collect::<Vec<_>>());
        }
    }

    #[test]
    fn who_gives_is_never_far_ahead() {
        let done = Mutex::new(0);
        let work = |lane: usize, lanes: &Lanes<()>| {
            let count = |()| {
                *done.lock().unwrap() += 1;
                Ok(())
            };
            while lanes.next(lane, count)? {}
            Ok(())
        };
        let give = |lanes: &Lanes<()>, given: usize| {
            lanes.give(0, (), 1)?;
            assert!(given <= *done.lock().unwrap() + WAITING_JOBS_MAX);
            Ok(())
        };
        Lanes::run(1, work, |lanes| (1..=1000).try_for_each(|given| give(lanes, given))).unwrap();
    }

    #[test]
    fn a_failure_ends_everybody_and_is_told() {
        let work = |lane: usize, lanes: &Lanes<u32>| {
            let fail = |job| if job == 7 { Err(Error::Interrupted) } else { Ok(()) };
            while lanes.next(lane, fail)? {}
            Ok(())
        };
        let failed = Lanes::run(2, work, |lanes| (0..).try_for_each(|n| lanes.give(n as usize % 2, n, 1 << 20)));
        assert!(matches!(failed, Err(Error::Interrupted)));
    }
}
