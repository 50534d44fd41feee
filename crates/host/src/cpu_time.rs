//! The CPU time of a piece of work, without a system call for each.
//!
//! Elapsed time is cheap to measure, but includes waits for a core and pauses of the process. So each thread also reads its CPU clock
//! every `READ_INTERVAL`, and no work counts for more than that clock has advanced.

use std::cell::Cell;
use std::time::Duration;
use stdx::Mono;

const READ_INTERVAL: Duration = Duration::from_millis(2);

thread_local! {
    /// When this thread's CPU clock is read next, and its latest reading.
    static NEXT_READ: Cell<Mono> = const { Cell::new(Mono(0)) };
    static READING: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The CPU nanoseconds of the work that this thread did from `began` until `now`.
#[inline]
pub fn spent_ns(began: Mono, now: Mono) -> u64 {
    let elapsed_ns = now.0.saturating_sub(began.0);
    if now < NEXT_READ.get() { elapsed_ns } else { elapsed_ns.min(advance_ns(now)) }
}

#[cold]
fn advance_ns(now: Mono) -> u64 {
    NEXT_READ.set(now + READ_INTERVAL);
    let reading = platform::thread_cpu_time();
    reading.saturating_sub(READING.replace(reading)).as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_not_cpu_time() {
        let after_pause = Mono(0) + Duration::from_hours(24);
        assert!(Duration::from_nanos(spent_ns(Mono(0), after_pause)) <= platform::thread_cpu_time());
        assert_eq!(spent_ns(after_pause, after_pause + Duration::from_micros(30)), 30_000);
    }
}
