//! What a run has measured. The fields are those of `polder bench --json`.

use serde::Serialize;

/// A rate is sustained if this share of it succeeds.
const SUSTAINED_SHARE: f64 = 0.99;
/// Above this share of busy time, the generator's threads may limit the result.
const GENERATOR_BUSY_MAX: f64 = 0.9;

/// The result of the measured window.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The nodes that got requests, as `host:port`.
    pub addresses: Vec<String>,
    /// Whether requests were routed by slot.
    pub sharded: bool,
    /// The length of the window.
    pub seconds: f64,
    /// Whether an interrupt cut the window short.
    pub interrupted: bool,
    /// All successful requests.
    pub total: Series,
    /// The reads among them, if the workload has any.
    pub get: Option<Series>,
    /// The writes among them, if the workload has any.
    pub set: Option<Series>,
    /// Failed requests by kind, the most frequent first.
    pub errors: Vec<ErrorCount>,
    /// Only for an open loop.
    pub rate: Option<RateReport>,
    /// The share of the window in which the generator's threads were not idle, from 0 to 1.
    pub generator_busy: f64,
}

impl Report {
    /// All failed requests.
    #[must_use]
    pub fn error_count(&self) -> u64 {
        self.errors.iter().map(|error| error.count).sum()
    }

    /// Whether the generator, and not the cluster, may have been the limit.
    #[must_use]
    pub fn is_generator_saturated(&self) -> bool {
        self.generator_busy > GENERATOR_BUSY_MAX
    }
}

/// The throughput and latency of successful requests.
#[derive(Clone, Debug, Serialize)]
pub struct Series {
    /// Replies within the window.
    pub requests: u64,
    /// The same per second.
    pub per_second: f64,
    /// `None` if no request succeeded.
    pub latency_ms: Option<Latency>,
}

/// Percentiles in milliseconds. They are at most 3 % too high, and end at 69 s; the maximum is exact.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Latency {
    /// The median.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p99_9: f64,
    /// The maximum.
    pub max: f64,
}

/// Failed requests of one kind.
#[derive(Clone, Debug, Serialize)]
pub struct ErrorCount {
    /// The server's error code, or a lower-case name such as `timeout`.
    pub kind: String,
    /// How many.
    pub count: u64,
    /// The text of the first one, unescaped.
    pub example: String,
}

/// How an open loop kept to its schedule.
#[derive(Clone, Debug, Serialize)]
pub struct RateReport {
    /// The requested rate.
    pub per_second: u64,
    /// Whether at least 99 % of it succeeded.
    pub sustained: bool,
    /// Requests that were due and never sent. They are in no percentile.
    pub unsent: u64,
    /// The part of the latency before a request was sent.
    pub send_delay_ms: Option<Latency>,
}

impl RateReport {
    pub(crate) fn is_sustained(rate: u64, seconds: f64, successes: u64) -> bool {
        successes >= (rate as f64 * seconds * SUSTAINED_SHARE) as u64
    }
}

/// What became of the run's keys.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Cleanup {
    /// What all of them start with.
    pub prefix: String,
    /// How many may still exist.
    pub keys_left: u64,
    /// Why they were not deleted, unescaped.
    pub error: Option<String>,
    /// Writes that got no reply in time. A stalled node may apply them after the deletion.
    pub timed_out_writes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_sustained_from_99_percent() {
        assert!(RateReport::is_sustained(1_000, 10.0, 9_900) && !RateReport::is_sustained(1_000, 10.0, 9_899));
        assert!(RateReport::is_sustained(1, 10.0, 9) && !RateReport::is_sustained(1, 10.0, 8));
    }
}
