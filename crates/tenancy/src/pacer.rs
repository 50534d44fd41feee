//! Fair shares: slows a tenant down while a lighter one is delayed.
//!
//! Nobody knows the cluster's capacity, so the pace follows feedback as in TCP: it falls quickly while a tenant that uses less
//! for its weight waits behind other work, and rises slowly otherwise.

use crate::bucket::Bucket;
use crate::limiter::{SMOOTHING, smooth};
use crate::usage::Waits;
use std::time::Duration;
use stdx::Mono;

/// A tenant is delayed when its requests exceed the expected latency by this part (1/n) of it on average.
const EXCESS_PART: u32 = 20;
/// A tenant counts as delayed for as long as its worst request was, up to this. A client that waits sends few samples.
const DELAYED_FOR_MAX: Duration = Duration::from_secs(2);
/// A tenant may use this multiple of a delayed one's share. Without the margin, two heavy tenants would slow each other to a halt.
const MARGIN: f64 = 1.2;
/// The factors that change the pace in one tick.
const DECREASE: f64 = 0.7;
const INCREASE: f64 = 1.04;
/// The increase while requests wait for over a second. Each of them is long, so harm shows only seconds later.
const SLOW_INCREASE: f64 = 1.01;
/// Pacing ends when the pace is this multiple of what the tenant uses.
const RELEASE: f64 = 4.0;
/// The work that a paced tenant may begin at once, in seconds of its pace. It covers the resolution of timers.
const BURST_SECONDS: f64 = 0.002;

/// What a tick has found out about the cluster, for one tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contention {
    /// The cores that the tenant uses on all nodes.
    pub cores: f64,
    /// The cores that it would use with the share of the lightest delayed tenant, if there is one.
    pub fair_cores: Option<f64>,
    /// The lowest pace on this node.
    pub floor_cores: f64,
}

/// One tenant's load and pace on one node. Amounts are CPU seconds.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// `None` while the tenant is not paced.
    bucket: Option<Bucket>,
    /// Counts the times that pacing began, so that a place in an earlier line is void.
    episode: u64,
    /// Estimates that were taken at admission, and are set off against the real costs.
    prepaid: f64,
    cost: f64,
    waits: Waits,
    delayed_until: Mono,
    /// The recent cost per second.
    pub cores: f64,
}

/// A request's place in a pacer's line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    episode: u64,
    position: f64,
    estimate: f64,
}

impl Pacer {
    pub fn is_pacing(&self) -> bool {
        self.bucket.is_some()
    }

    pub fn is_delayed(&self, now: Mono) -> bool {
        now <= self.delayed_until
    }

    /// Queues a request. Its estimated cost is taken now, so that those behind it are spread out.
    pub fn enqueue(&mut self, estimate: f64, now: Mono) -> Option<Place> {
        let bucket = self.bucket.as_mut()?;
        let position = bucket.end_of_line();
        bucket.take(estimate, now);
        self.prepaid += estimate;
        Some(Place { episode: self.episode, position, estimate })
    }

    pub fn wait_for(&mut self, place: Place, now: Mono) -> Duration {
        let bucket = self.bucket.as_mut().filter(|_| place.episode == self.episode);
        bucket.map_or(Duration::ZERO, |bucket| bucket.wait_for(place.position, now))
    }

    /// Takes a request that will not run out of the line.
    pub fn cancel(&mut self, place: Place) {
        if let Some(bucket) = self.bucket.as_mut().filter(|_| place.episode == self.episode) {
            let refund = place.estimate.min(self.prepaid);
            bucket.give_back(refund);
            self.prepaid -= refund;
        }
    }

    pub fn record(&mut self, cost_ns: u64, waits: Waits, now: Mono) {
        let cost = cost_ns as f64 * 1e-9;
        self.cost += cost;
        self.waits += waits;
        if let Some(bucket) = &mut self.bucket {
            let covered = cost.min(self.prepaid);
            self.prepaid -= covered;
            bucket.take(cost - covered, now);
        }
    }

    /// Measures the last `elapsed`. `is_node_late` says that every request on this node has waited.
    pub fn measure(&mut self, elapsed: Duration, expected: Duration, is_node_late: bool, now: Mono) {
        let (cost, waits) = (std::mem::take(&mut self.cost), std::mem::take(&mut self.waits));
        smooth(&mut self.cores, cost / elapsed.as_secs_f64(), elapsed, SMOOTHING);
        if waits.excess > expected / EXCESS_PART * waits.samples || (is_node_late && cost > 0.0) {
            self.delayed_until = self.delayed_until.max(now + waits.worst.min(DELAYED_FOR_MAX));
        }
    }

    pub fn adjust(&mut self, Contention { cores, fair_cores, floor_cores }: Contention, now: Mono) {
        let allowed = fair_cores.map(|fair| MARGIN * fair).filter(|allowed| cores > *allowed);
        let backlog = self.bucket.as_mut().map_or(Duration::ZERO, |bucket| bucket.wait(now));
        let pace = match (self.bucket.as_ref().map(Bucket::rate), allowed) {
            (None, Some(_)) if self.cores <= floor_cores => return,
            (None, None) => return,
            (pace, Some(allowed)) => {
                let fair_here = allowed * self.cores / cores;
                (DECREASE * pace.unwrap_or(self.cores).min(self.cores)).max(fair_here).max(floor_cores)
            }
            (Some(pace), None) if backlog.is_zero() && pace > RELEASE * self.cores => return self.release(),
            (Some(pace), None) if backlog > Duration::from_secs(1) => pace * SLOW_INCREASE,
            (Some(pace), None) => pace * INCREASE,
        };
        match &mut self.bucket {
            Some(bucket) => bucket.set_rate(pace, pace * BURST_SECONDS, now),
            None => {
                self.episode += 1;
                self.bucket = Some(Bucket::new(pace, pace * BURST_SECONDS, now));
            }
        }
    }

    pub fn release(&mut self) {
        (self.bucket, self.prepaid) = (None, 0.0);
    }
}
