//! Counts the requests of the measured window.

use crate::report::{ErrorCount, Latency, Series};
use crate::request::{Operation, Request, RequestError};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use telemetry::Histogram;

/// Servers choose the error codes. Kinds beyond this many are counted as `other`.
const ERROR_KINDS_MAX: usize = 32;
/// A reply after the window's end with at most this latency was in flight, and is no sign of a backlog.
const IN_FLIGHT_LATENCY_MAX: Duration = Duration::from_millis(100);

/// The measured time: from the end of the warm-up to the planned end, or to an interrupt.
pub(crate) struct Window {
    /// When the warm-up began.
    origin: Instant,
    start: Instant,
    end_nanos: AtomicU64,
}

impl Window {
    pub fn new(origin: Instant, warmup: Duration, duration: Duration) -> Window {
        Window { origin, start: origin + warmup, end_nanos: AtomicU64::new((warmup + duration).as_nanos() as u64) }
    }

    pub fn start(&self) -> Instant {
        self.start
    }

    pub fn end(&self) -> Instant {
        self.origin + Duration::from_nanos(self.end_nanos.load(Relaxed))
    }

    /// Zero if it was cut during the warm-up.
    pub fn length(&self) -> Duration {
        self.end().saturating_duration_since(self.start)
    }

    /// Ends it no later than `now`.
    pub fn cut(&self, now: Instant) {
        self.end_nanos.fetch_min((now - self.origin).as_nanos() as u64, Relaxed);
    }
}

/// A histogram with its exact maximum.
#[derive(Default)]
pub(crate) struct Distribution {
    histogram: Histogram,
    max_nanos: AtomicU64,
}

impl Distribution {
    fn add(&self, time: Duration) {
        let nanos = time.as_nanos() as u64;
        self.histogram.record(nanos, 1);
        if nanos > self.max_nanos.load(Relaxed) {
            self.max_nanos.fetch_max(nanos, Relaxed);
        }
    }

    /// `None` without samples.
    pub fn latency(&self) -> Option<Latency> {
        let max = self.max_nanos.load(Relaxed);
        // A percentile is the upper bound of its bucket, which may lie above every sample.
        let millis = |percent| self.histogram.percentile(percent).map(|nanos| nanos.min(max) as f64 / 1e6);
        let (p50, p90, p99, p99_9) = (millis(50.0)?, millis(90.0)?, millis(99.0)?, millis(99.9)?);
        Some(Latency { p50, p90, p99, p99_9, max: max as f64 / 1e6 })
    }
}

/// Successful requests.
#[derive(Default)]
pub(crate) struct Successes {
    latencies: Distribution,
    /// Replies after the window's end. They count for latency, or a stall at the end would be hidden, but not for throughput.
    late: AtomicU64,
    /// Those of them that were merely in flight.
    in_flight: AtomicU64,
}

impl Successes {
    fn add(&self, latency: Duration, is_late: bool) {
        self.latencies.add(latency);
        if is_late {
            self.late.fetch_add(1, Relaxed);
            self.in_flight.fetch_add(u64::from(latency <= IN_FLIGHT_LATENCY_MAX), Relaxed);
        }
    }

    pub fn count(&self) -> u64 {
        self.latencies.histogram.count().saturating_sub(self.late.load(Relaxed))
    }

    /// The requests that kept up with an open loop. In a short run, those in flight at the end are a large share.
    pub fn on_schedule(&self) -> u64 {
        self.count() + self.in_flight.load(Relaxed)
    }

    pub fn series(&self, length: Duration) -> Series {
        let requests = self.count();
        Series { requests, per_second: requests as f64 / length.as_secs_f64(), latency_ms: self.latencies.latency() }
    }
}

/// Shared by all clients. Only errors take a lock.
pub(crate) struct Recorder {
    pub window: Window,
    pub total: Successes,
    pub reads: Successes,
    pub writes: Successes,
    /// From the scheduled send time until a client was free.
    pub send_delays: Distribution,
    errors: Mutex<Vec<ErrorCount>>,
}

impl Recorder {
    pub fn new(window: Window) -> Recorder {
        let (total, reads, writes, send_delays, errors) = Default::default();
        Recorder { window, total, reads, writes, send_delays, errors }
    }

    /// Counts a request that ended at `now`, unless that is during the warm-up.
    pub fn record(&self, request: &Request, result: Result<bool, RequestError>, now: Instant) {
        if now < self.window.start {
            return;
        }
        if request.sent > request.due {
            self.send_delays.add(request.sent - request.due);
        }
        match result {
            Ok(true) => {
                let (latency, is_late) = (now - request.due, now > self.window.end());
                self.total.add(latency, is_late);
                if request.operation == Operation::Read { &self.reads } else { &self.writes }.add(latency, is_late);
            }
            Ok(false) => self.count_error(RequestError::MISSING_KEY, "a key that was loaded is not there"),
            Err(error) => self.count_error(&error.kind, &error.message),
        }
    }

    /// The most frequent kind first.
    pub fn errors(&self) -> Vec<ErrorCount> {
        let mut errors = self.errors.lock().clone();
        errors.sort_by_key(|error| std::cmp::Reverse(error.count));
        errors
    }

    fn count_error(&self, kind: &str, message: &str) {
        let mut errors = self.errors.lock();
        let has_capacity = errors.len() < ERROR_KINDS_MAX || errors.iter().any(|error| error.kind == kind);
        let kind = if has_capacity { kind } else { "other" };
        match errors.iter_mut().find(|error| error.kind == kind) {
            Some(error) => error.count += 1,
            None => errors.push(ErrorCount { kind: kind.to_owned(), count: 1, example: message.to_owned() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A window from 1,000 to 3,000 ms, with reads that are due and end at these times.
    fn recorded(reads: impl IntoIterator<Item = (u64, u64, Result<bool, RequestError>)>) -> Recorder {
        let origin = Instant::now();
        let at = |millis| origin + Duration::from_millis(millis);
        let recorder = Recorder::new(Window::new(origin, Duration::from_secs(1), Duration::from_secs(2)));
        for (due, ended, result) in reads {
            let request = Request { sent: at(ended), ..Request::new(Operation::Read, 0, at(due)) };
            recorder.record(&request, result, at(ended));
        }
        recorder
    }

    #[test]
    fn latency_starts_when_a_request_is_due_and_includes_replies_after_the_end() {
        let recorder = recorded([(0, 999, Ok(true)), (1_000, 1_010, Ok(true)), (2_900, 3_400, Ok(true))]);
        let series = recorder.total.series(recorder.window.length());
        assert_eq!((series.requests, series.per_second), (1, 0.5));
        let latency = series.latency_ms.unwrap();
        assert!((10.0..10.4).contains(&latency.p50), "{latency:?}");
        assert_eq!((latency.p99, latency.max), (500.0, 500.0));
    }

    #[test]
    fn a_request_in_flight_at_the_end_is_on_schedule_and_a_backlog_is_not() {
        let recorder = recorded([(1_000, 1_030, Ok(true)), (2_990, 3_020, Ok(true)), (2_500, 3_020, Ok(true))]);
        assert_eq!((recorder.total.count(), recorder.total.on_schedule()), (1, 2));
    }

    #[test]
    fn errors_and_missing_keys_are_no_throughput() {
        let busy = || Err(RequestError::new("BUSY", "BUSY overloaded", true));
        let recorder = recorded([Ok(false), busy(), busy()].map(|result| (1_000, 1_001, result)));
        assert_eq!((recorder.total.count(), recorder.total.latencies.latency()), (0, None));
        let kinds: Vec<_> = recorder.errors().into_iter().map(|error| (error.kind, error.count)).collect();
        assert_eq!(kinds, [("BUSY".to_owned(), 2), ("missing key".to_owned(), 1)]);
    }

    #[test]
    fn the_kinds_of_errors_are_bounded() {
        let errors =
            recorded((0..100).map(|n| (1_000, 1_001, Err(RequestError::new(n.to_string(), "", false))))).errors();
        assert_eq!((errors.len(), errors[0].kind.as_str(), errors[0].count), (ERROR_KINDS_MAX + 1, "other", 68));
    }
}
