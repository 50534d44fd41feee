//! Decides which requests are traced, and holds them until their stages are looked up.

use super::context::{TraceContext, random};
use super::exporter::ExportCounts;
use super::journal::Journal;
use super::request::{Details, Request, Sampling};
use super::slow::SlowList;
use config::TelemetrySettings;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use stdx::Mono;
use telemetry::Registry;
use tokio::sync::Notify;

/// Sampled requests whose stages are not complete. One more is dropped.
const UNFINISHED_MAX: usize = 8_192;
/// Unsampled slow requests in one batch. A stall makes thousands slow at once, and only the slowest are kept.
const SLOW_PER_BATCH: usize = 16;
/// How long requests are collected, so that one query to each node serves many.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Batch {
    sampled: Vec<Request>,
    slow: Vec<Request>,
}

/// A node's tracing state.
pub struct Tracer {
    /// The times of the workers' recent batches.
    pub journal: Journal,
    /// The most recent slow requests.
    pub slow_list: SlowList,
    pub(super) exports: Arc<ExportCounts>,
    /// Zero without a collector.
    ratio: f64,
    has_collector: bool,
    /// `u64::MAX` if slow requests are not kept.
    slow_nanos: u64,
    caller_limit: u64,
    /// The current second, and the traces that callers have asked for in it.
    caller_window: Mutex<(u64, u64)>,
    batch: Mutex<Batch>,
    has_batch: Notify,
    /// Once the batch is full of slow requests, the duration of its fastest.
    slow_floor_nanos: AtomicU64,
    unfinished: AtomicUsize,
    slow: AtomicU64,
    over_caller_limit: AtomicU64,
}

impl Tracer {
    /// A tracer for a node with so many workers.
    pub fn new(settings: &TelemetrySettings, workers: usize) -> Tracer {
        let has_collector = settings.collector.is_some();
        let slow_nanos = u64::try_from(settings.slow_threshold.as_nanos()).ok().filter(|nanos| *nanos > 0);
        Tracer {
            journal: Journal::new(workers),
            slow_list: SlowList::default(),
            exports: Arc::default(),
            ratio: if has_collector { settings.sample_ratio() } else { 0.0 },
            has_collector,
            slow_nanos: slow_nanos.unwrap_or(u64::MAX),
            caller_limit: settings.caller_traces_per_second,
            caller_window: Mutex::default(),
            batch: Mutex::default(),
            has_batch: Notify::new(),
            slow_floor_nanos: AtomicU64::new(0),
            unfinished: AtomicUsize::new(0),
            slow: AtomicU64::new(0),
            over_caller_limit: AtomicU64::new(0),
        }
    }

    /// A sampler for a sequence of requests.
    pub fn sampler(&self) -> Sampler {
        Sampler::new(self.ratio)
    }

    /// Whether the ratio picks a single request.
    pub fn draw(&self) -> bool {
        self.ratio > 0.0 && random(|rng| rng.unit()) < self.ratio
    }

    /// A caller's decision overrides the ratio's, which is `is_drawn`. Callers get a limited number of traces.
    pub fn decide(&self, parent: Option<TraceContext>, is_drawn: bool, now: Mono) -> Sampling {
        let is_sampled = match parent {
            Some(parent) => parent.is_sampled && self.has_collector && self.admit_caller(now),
            None => is_drawn,
        };
        Sampling { parent, is_sampled }
    }

    fn admit_caller(&self, now: Mono) -> bool {
        let (second, mut window) = (now.0 / 1_000_000_000, self.caller_window.lock());
        if window.0 < second {
            *window = (second, 0);
        }
        window.1 += 1;
        let is_admitted = window.1 <= self.caller_limit;
        self.over_caller_limit.fetch_add(u64::from(!is_admitted), Relaxed);
        is_admitted
    }

    /// Whether a request with these times counts as slow.
    #[inline]
    pub fn is_slow(&self, start: Mono, end: Mono) -> bool {
        end.0.saturating_sub(start.0) >= self.slow_nanos
    }

    /// Takes a finished request, and describes it if it is kept. One that `may_wait` at its client's wish is never slow.
    pub fn finish(
        &self,
        sampling: Sampling,
        start: Mono,
        end: Mono,
        may_wait: bool,
        details: impl FnOnce() -> Details,
    ) {
        let is_slow = !may_wait && self.is_slow(start, end);
        if is_slow {
            self.slow.fetch_add(1, Relaxed);
        }
        let request = || Request { sampling, is_slow, start, end, details: details() };
        if sampling.is_sampled && self.admit_sampled() {
            let request = request();
            self.batch.lock().sampled.push(request);
        } else if is_slow && end.0 - start.0 > self.slow_floor_nanos.load(Relaxed) {
            self.keep_slow(request());
        } else {
            return;
        }
        self.has_batch.notify_one();
    }

    fn admit_sampled(&self) -> bool {
        let is_admitted = self.unfinished.load(Relaxed) < UNFINISHED_MAX;
        if is_admitted {
            self.unfinished.fetch_add(1, Relaxed);
        } else {
            self.exports.queue_full.fetch_add(1, Relaxed);
        }
        is_admitted
    }

    fn keep_slow(&self, request: Request) {
        let slow = &mut self.batch.lock().slow;
        slow.insert(slow.partition_point(|kept| kept.nanos() >= request.nanos()), request);
        slow.truncate(SLOW_PER_BATCH);
        if let Some(fastest) = slow.get(SLOW_PER_BATCH - 1) {
            self.slow_floor_nanos.store(fastest.nanos(), Relaxed);
        }
    }

    /// Waits for a batch of requests. Pass their number to `release` when their traces are done.
    pub(crate) async fn next_batch(&self) -> Vec<Request> {
        self.has_batch.notified().await;
        tokio::time::sleep(BATCH_INTERVAL).await;
        self.take_batch()
    }

    fn take_batch(&self) -> Vec<Request> {
        let mut batch = self.batch.lock();
        let Batch { mut sampled, slow } = std::mem::take(&mut *batch);
        self.slow_floor_nanos.store(0, Relaxed);
        self.unfinished.fetch_add(slow.len(), Relaxed);
        sampled.extend(slow);
        sampled
    }

    /// Frees the capacity that finished requests have held.
    pub fn release(&self, requests: usize) {
        self.unfinished.fetch_sub(requests, Relaxed);
    }

    /// Adds the metrics of tracing.
    pub fn collect(&self, metrics: &mut Registry) {
        let exports = &self.exports;
        let help = "Requests that took at least telemetry.slow_threshold, kept or not.";
        metrics.counter("polder_slow_requests_total", help, self.slow.load(Relaxed));
        let help = "Traces that the OTLP collector has accepted.";
        metrics.counter("polder_traces_exported_total", help, exports.exported.load(Relaxed));
        metrics.gauge("polder_traces_queued", "Traces that wait for the collector.", exports.queued.load(Relaxed));
        let mut dropped = metrics.counters(
            "polder_traces_dropped_total",
            "Traces that were not exported: queue_full, export_failed or caller_limit.",
        );
        dropped.set(&[("reason", "queue_full")], exports.queue_full.load(Relaxed));
        dropped.set(&[("reason", "export_failed")], exports.failed.load(Relaxed));
        dropped.set(&[("reason", "caller_limit")], self.over_caller_limit.load(Relaxed));
    }
}

/// Picks requests independently at a ratio, by counting down a geometrically distributed gap.
#[derive(Debug)]
pub struct Sampler {
    ratio: f64,
    gap: u64,
}

impl Sampler {
    fn new(ratio: f64) -> Sampler {
        // A ratio of 1 divides by negative infinity, which gives 0. The conversion saturates.
        let gap = || ((1.0 - random(|rng| rng.unit())).ln() / (-ratio).ln_1p()) as u64;
        Sampler { ratio, gap: if ratio > 0.0 { gap() } else { u64::MAX } }
    }

    /// Whether the next request is picked.
    #[inline]
    pub fn draw(&mut self) -> bool {
        let is_picked = self.gap == 0;
        if is_picked {
            *self = Sampler::new(self.ratio);
        } else {
            self.gap -= 1;
        }
        is_picked
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Operation;

    #[test]
    fn a_sampler_keeps_its_ratio() {
        let picked = |ratio| {
            let mut sampler = Sampler::new(ratio);
            (0..100_000).filter(|_| sampler.draw()).count()
        };
        assert_eq!((picked(0.0), picked(1.0)), (0, 100_000));
        // The standard deviation is 31.
        assert!((700..1_300).contains(&picked(0.01)));
    }

    #[test]
    fn only_the_slowest_requests_of_a_stall_are_kept() {
        let tracer =
            Tracer::new(&TelemetrySettings { slow_threshold: Duration::from_nanos(10), ..Default::default() }, 1);
        let details = || Details {
            operation: Operation::Etcd("KV/Put"),
            namespace: String::new(),
            error: None,
            query_text: None,
            legs: Default::default(),
        };
        for nanos in (0..100).map(|n| n * 37 % 100) {
            tracer.finish(Sampling::default(), Mono(0), Mono(nanos), false, details);
        }
        tracer.finish(Sampling::default(), Mono(0), Mono(1_000), true, details);
        let kept: Vec<u64> = tracer.take_batch().iter().map(Request::nanos).collect();
        assert_eq!(kept, Vec::from_iter((84..100).rev()));
        assert_eq!(tracer.slow.load(Relaxed), 90);
    }
}
