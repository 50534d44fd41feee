//! Limits how many requests each connection of a tenant has in flight.
//!
//! Deep pipelines fill queues even where there is capacity for all tenants. A window shortens the queues and keeps the shards busy,
//! which a pace does not.

use std::time::Duration;
use stdx::Mono;

/// The smallest window, in requests. Smaller batches cost throughput and gain little latency.
const REQUESTS_MIN: usize = 32;
/// A window that has grown to this size is removed.
const REQUESTS_MAX: f64 = 1_024.0;
/// The factors that change it in one tick.
const DECREASE: f64 = 0.7;
const INCREASE: f64 = 1.02;
/// The time in which queues drain behind a new window, and other nodes report that.
const SETTLING: Duration = Duration::from_millis(500);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Window {
    requests: Option<f64>,
    /// The deepest pipeline since the last tick.
    depth: usize,
    /// Until then, the tenant counts as using deep pipelines.
    deep_until: Mono,
    settled: Mono,
}

impl Window {
    pub fn requests(&self) -> Option<usize> {
        self.requests.map(|requests| requests as usize)
    }

    #[inline]
    pub fn record(&mut self, depth: usize) {
        self.depth = self.depth.max(depth);
    }

    /// Ends a tick. `delays_others` says that another tenant may have waited for this one.
    pub fn adjust(&mut self, delays_others: bool, now: Mono) {
        if std::mem::take(&mut self.depth) >= REQUESTS_MIN {
            self.deep_until = now + SETTLING;
        }
        let before = self.requests;
        if delays_others && now < self.deep_until {
            self.requests = Some(before.map_or(0.0, |requests| requests * DECREASE).max(REQUESTS_MIN as f64));
            if before.is_none() {
                self.settled = now + SETTLING;
            }
        } else {
            self.requests = before.map(|requests| requests * INCREASE).filter(|requests| *requests < REQUESTS_MAX);
        }
    }

    /// Whether it exists, and the tenant's pipelines are deep enough for it to matter.
    pub fn is_effective(&self, now: Mono) -> bool {
        self.requests.is_some() && now < self.deep_until
    }

    /// Whether it is too new for its effect to show.
    pub fn is_settling(&self, now: Mono) -> bool {
        now < self.settled
    }
}
