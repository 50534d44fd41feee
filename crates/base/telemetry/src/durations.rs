//! A small histogram of durations with fixed, round bounds, for metrics that have many series.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The inclusive upper bounds of the buckets, in nanoseconds. One more bucket holds all longer durations.
pub(crate) const BOUNDS: [u64; 16] = [
    10_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
];
const BUCKETS: usize = BOUNDS.len() + 1;

/// Records durations without a lock, in 144 bytes.
#[derive(Debug, Default)]
pub struct Durations {
    buckets: [AtomicU64; BUCKETS],
    nanos: AtomicU64,
}

/// The contents of [`Durations`] at one time, or the difference between two times.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DurationCounts {
    /// The count of each bucket, not the cumulative one.
    pub buckets: [u64; BUCKETS],
    /// The sum of all durations. It wraps after 584 years.
    pub nanos: u64,
}

impl Durations {
    /// Counts `n` events of `nanos` each.
    #[inline]
    pub fn record(&self, nanos: u64, n: u64) {
        let bucket = if nanos <= BOUNDS[0] { 0 } else { BOUNDS.partition_point(|bound| *bound < nanos) };
        self.buckets[bucket].fetch_add(n, Relaxed);
        self.nanos.fetch_add(nanos.wrapping_mul(n), Relaxed);
    }

    /// Counts one event.
    pub fn add(&self, time: Duration) {
        self.record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), 1);
    }

    /// The current counts.
    #[must_use]
    pub fn counts(&self) -> DurationCounts {
        DurationCounts { buckets: self.buckets.each_ref().map(|b| b.load(Relaxed)), nanos: self.nanos.load(Relaxed) }
    }
}

impl DurationCounts {
    /// The number of events.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Adds the events of `other`.
    pub fn merge(&mut self, other: &DurationCounts) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(count, more)| *count = count.saturating_add(more));
        self.nanos = self.nanos.wrapping_add(other.nanos);
    }

    /// The events that were recorded after `earlier` was read.
    #[must_use]
    pub fn since(&self, earlier: &DurationCounts) -> DurationCounts {
        let buckets = std::array::from_fn(|at| self.buckets[at].saturating_sub(earlier.buckets[at]));
        DurationCounts { buckets, nanos: self.nanos.wrapping_sub(earlier.nanos) }
    }

    /// Estimates a quantile in seconds, by linear interpolation within its bucket, as Prometheus does. `None` without events.
    #[must_use]
    pub fn quantile(&self, quantile: f64) -> Option<f64> {
        let (mut rank, mut lower) = (self.count() as f64 * quantile, 0.0);
        for (count, upper) in self.buckets.iter().zip(BOUNDS) {
            let (count, upper) = (*count as f64, upper as f64 / 1e9);
            if count > 0.0 && rank <= count {
                return Some(lower + (upper - lower) * rank / count);
            }
            (rank, lower) = (rank - count, upper);
        }
        (self.count() > 0).then_some(lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive() {
        let durations = Durations::default();
        [0, 10_000, 10_001, 5_000_000_000, 5_000_000_001].into_iter().for_each(|nanos| durations.record(nanos, 2));
        let counts = durations.counts();
        assert_eq!([0, 1, 15, 16].map(|at| counts.buckets[at]), [4, 2, 2, 2]);
        assert_eq!((counts.count(), counts.nanos), (10, 2 * 10_000_020_002));
    }

    #[test]
    fn quantiles_cover_only_the_interval() {
        let durations = Durations::default();
        durations.add(Duration::from_secs(60));
        let before = durations.counts();
        assert_eq!(before.quantile(0.5), Some(5.0));
        assert_eq!(before.since(&before).quantile(0.5), None);
        durations.record(700_000, 90);
        durations.record(70_000_000, 10);
        let micros = |quantile| durations.counts().since(&before).quantile(quantile).map(|s| (s * 1e6).round());
        assert_eq!([0.45, 0.95, 1.0].map(micros), [Some(750.0), Some(75_000.0), Some(100_000.0)]);
    }
}
