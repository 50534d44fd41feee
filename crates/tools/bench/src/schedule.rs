//! The send times of an open loop. Request `n` is due `n / rate` seconds after the start, whatever happens to earlier ones,
//! and the first free client takes it.

use crate::control::Control;
use crate::recorder::Window;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit};

const NANOS_PER_SECOND: u128 = 1_000_000_000;
/// The longest sleep of the pacer, so that it notices an interrupt at a low rate.
const SLEEP_MAX: Duration = Duration::from_millis(10);
/// Overdue requests are still sent this long after the end, so that a late stall shows in the percentiles.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(1);

pub(crate) struct Schedule {
    start: Instant,
    rate: u64,
    /// One permit for each request that is due and not taken. The backlog is only this number.
    due: Semaphore,
    released: AtomicU64,
    taken: AtomicU64,
}

impl Schedule {
    pub fn new(start: Instant, rate: u64) -> Schedule {
        Schedule { start, rate, due: Semaphore::new(0), released: AtomicU64::new(0), taken: AtomicU64::new(0) }
    }

    /// Releases requests until the window ends. It needs a thread of its own: tokio's timers round up to a millisecond, which
    /// would be added to every latency.
    pub fn pace(&self, window: &Window, control: &Control) {
        loop {
            let (now, end) = (Instant::now(), window.end());
            let due = self.release(now.min(end));
            if now >= end {
                break;
            }
            sleep(self.time_of(due).saturating_duration_since(Instant::now()).min(SLEEP_MAX));
        }
        while self.backlog() > 0 && !control.is_interrupted() && Instant::now() < window.end() + CATCH_UP_LIMIT {
            sleep(SLEEP_MAX);
        }
        self.due.close();
    }

    /// Waits for a request, and returns when it was due; `None` when the schedule has ended. It is cancel safe.
    pub async fn next(&self) -> Option<Instant> {
        self.due.acquire().await.ok().map(|permit| self.take(permit))
    }

    /// The same without waiting.
    pub fn try_next(&self) -> Option<Instant> {
        self.due.try_acquire().ok().map(|permit| self.take(permit))
    }

    /// Requests that are due and were not taken.
    pub fn backlog(&self) -> u64 {
        self.released.load(Relaxed).saturating_sub(self.taken.load(Relaxed))
    }

    /// Releases the requests that are due before `time`, and returns how many those are since the start.
    fn release(&self, time: Instant) -> u64 {
        let nanos = time.saturating_duration_since(self.start).as_nanos();
        let due = (nanos * u128::from(self.rate)).div_ceil(NANOS_PER_SECOND) as u64;
        self.due.add_permits(due.saturating_sub(self.released.fetch_max(due, Relaxed)) as usize);
        due
    }

    fn take(&self, permit: SemaphorePermit<'_>) -> Instant {
        permit.forget();
        self.time_of(self.taken.fetch_add(1, Relaxed))
    }

    fn time_of(&self, request: u64) -> Instant {
        self.start + Duration::from_nanos((u128::from(request) * NANOS_PER_SECOND / u128::from(self.rate)) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_are_taken_late_keep_their_send_times() {
        let start = Instant::now();
        let (schedule, at) = (Schedule::new(start, 4), |millis| start + Duration::from_millis(millis));
        assert_eq!((schedule.release(at(1_000)), schedule.backlog()), (4, 4));
        assert_eq!(std::iter::from_fn(|| schedule.try_next()).collect::<Vec<_>>(), [0, 250, 500, 750].map(at));
        schedule.release(at(1_001));
        assert_eq!([schedule.try_next(), schedule.try_next()], [Some(at(1_000)), None]);
    }
}
