//! A queue of requests that are admitted at a pace. Amounts are seconds of work.

use crate::bucket::Bucket;
use std::time::Duration;
use stdx::Mono;

/// The work that may begin at once, in seconds of the pace. It covers the resolution of timers.
const BURST_SECONDS: f64 = 0.002;
/// A slow line admits this much work together, so that writes share log entries. One by one, each would cost a round of consensus.
const BATCH_SECONDS: f64 = 0.0008;
/// The longest time that it gathers a batch for.
const SLICE_SECONDS_MAX: f64 = 0.012;

/// The time between two batches; 0 if the burst holds a batch anyway.
fn slice_seconds(pace: f64) -> f64 {
    (BATCH_SECONDS / pace - BURST_SECONDS).clamp(0.0, SLICE_SECONDS_MAX)
}

/// A request's estimated cost is taken when it joins, so that those behind it are spread out. Its real cost follows later.
///
/// Costs are measured, and a stalled host inflates them. So neither one estimate, nor all finished work together, delays the line
/// by more than its maximum debt.
#[derive(Debug, Default)]
pub(crate) struct Line {
    /// `None` while there is no pace.
    bucket: Option<Bucket>,
    /// Counts the releases, each of which voids all places.
    episode: u64,
    /// The estimates that are not set off against real costs yet, and their number.
    prepaid: f64,
    unsettled: u64,
    debt_max: f64,
}

/// A request's place in a line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    episode: u64,
    position: f64,
    estimate: f64,
}

impl Line {
    /// Seconds of work per second.
    pub fn pace(&self) -> Option<f64> {
        self.bucket.as_ref().map(Bucket::rate)
    }

    /// Sets the pace. A lower one forgives the debt that it would not pay off within `debt_max`.
    pub fn set_pace(&mut self, pace: f64, debt_max: Duration, now: Mono) {
        let burst = pace * (BURST_SECONDS + slice_seconds(pace));
        let bucket = self.bucket.get_or_insert_with(|| Bucket::new(pace, burst, now));
        bucket.set_rate(pace, burst, now);
        let debt_max_before = std::mem::replace(&mut self.debt_max, pace * debt_max.as_secs_f64());
        let excess = -bucket.available(now) - self.prepaid - self.debt_max;
        // Any further excess is the estimates of queued requests, which must stay spread out.
        bucket.give_back(excess.min(debt_max_before - self.debt_max).max(0.0));
    }

    pub fn release(&mut self) {
        *self = Line { episode: self.episode + 1, ..Line::default() };
    }

    /// How long a request would wait.
    pub fn backlog(&mut self, now: Mono) -> Duration {
        self.bucket.as_mut().map_or(Duration::ZERO, |bucket| bucket.wait(now))
    }

    /// Returns `None` without a pace.
    pub fn join(&mut self, estimate: f64, now: Mono) -> Option<Place> {
        let bucket = self.bucket.as_mut()?;
        let (position, estimate) = (bucket.end_of_line(), estimate.min(self.debt_max));
        bucket.take(estimate, now);
        (self.prepaid, self.unsettled) = (self.prepaid + estimate, self.unsettled + 1);
        Some(Place { episode: self.episode, position, estimate })
    }

    pub fn wait_for(&mut self, place: Place, now: Mono) -> Duration {
        let Some(bucket) = self.bucket.as_mut().filter(|_| place.episode == self.episode) else {
            return Duration::ZERO;
        };
        let (wait, slice_ns) = (bucket.wait_for(place.position, now), (slice_seconds(bucket.rate()) * 1e9) as u64);
        if wait.is_zero() || slice_ns == 0 {
            return wait;
        }
        wait.max(Duration::from_nanos(slice_ns - now.0 % slice_ns))
    }

    /// Takes out a request that will not run.
    pub fn cancel(&mut self, place: Place) {
        if let Some(bucket) = self.bucket.as_mut().filter(|_| place.episode == self.episode) {
            let refund = place.estimate.min(self.prepaid);
            bucket.give_back(refund);
            (self.prepaid, self.unsettled) = (self.prepaid - refund, self.unsettled.saturating_sub(1));
        }
    }

    /// Charges the cost of any number of requests, as far as estimates do not cover it.
    #[inline]
    pub fn charge(&mut self, cost: f64, now: Mono) {
        if let Some(bucket) = &mut self.bucket {
            let covered = cost.min(self.prepaid);
            self.prepaid -= covered;
            bucket.take_within(cost - covered, self.prepaid + self.debt_max, now);
        }
    }

    /// Replaces one request's estimate by its cost, which may be lower.
    pub fn settle(&mut self, cost: f64, now: Mono) {
        if let Some(bucket) = &mut self.bucket {
            let estimate = self.prepaid / self.unsettled.max(1) as f64;
            (self.prepaid, self.unsettled) = (self.prepaid - estimate, self.unsettled.saturating_sub(1));
            bucket.take_within((cost - estimate).max(0.0), self.prepaid + self.debt_max, now);
            bucket.give_back((estimate - cost).max(0.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Mono = Mono(0);
    const DEBT_MAX: Duration = Duration::from_secs(5);

    /// The backlog in seconds after `work`, at a tenth of a core.
    fn backlog(work: impl FnOnce(&mut Line)) -> f64 {
        let mut line = Line::default();
        line.set_pace(0.1, DEBT_MAX, NOW);
        work(&mut line);
        line.backlog(NOW).as_secs_f64().round()
    }

    #[test]
    fn inflated_costs_delay_a_line_by_at_most_its_maximum_debt() {
        assert_eq!(backlog(|line| (0..100).for_each(|_| line.charge(60.0, NOW))), 5.0);
        assert_eq!(backlog(|line| line.settle(60.0, NOW)), 5.0);
        assert_eq!(backlog(|line| assert!(line.join(60.0, NOW).is_some())), 5.0);
        let slowed_down = |line: &mut Line| {
            line.charge(60.0, NOW);
            line.set_pace(0.01, DEBT_MAX, NOW);
        };
        assert_eq!(backlog(slowed_down), 5.0);
    }

    #[test]
    fn ordinary_costs_and_queued_requests_count_in_full() {
        assert_eq!(backlog(|line| line.charge(0.3, NOW)), 3.0);
        let queued = |line: &mut Line| {
            (0..20).for_each(|_| assert!(line.join(0.1, NOW).is_some()));
            line.set_pace(0.1, DEBT_MAX, NOW);
        };
        assert_eq!(backlog(queued), 20.0);
    }
}
