//! Measurements of the health-check probes that this node runs.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use telemetry::{Durations, Registry};

/// The label `kind`.
const KINDS: [&str; 3] = ["http", "tcp", "grpc"];
/// The label `result`. The last three make a check critical.
const RESULTS: [&str; 5] = ["passing", "warning", "critical", "timeout", "denied"];

/// Counts by kind and result.
#[derive(Debug, Default)]
pub struct ProbeMeters {
    results: [[AtomicU64; RESULTS.len()]; KINDS.len()],
    durations: [Durations; KINDS.len()],
    in_flight: AtomicU64,
}

/// Counts a probe as in flight until it is dropped.
pub struct InFlight<'a>(&'a AtomicU64);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl ProbeMeters {
    /// Counts the start of a probe.
    pub fn start(&self) -> InFlight<'_> {
        self.in_flight.fetch_add(1, Relaxed);
        InFlight(&self.in_flight)
    }

    /// Counts a finished probe under its two labels.
    pub fn record(&self, kind: &str, result: &str, time: Duration) {
        let index = |labels: &[&str], label| labels.iter().position(|known| *known == label).expect("a known label");
        let kind = index(&KINDS, kind);
        self.results[kind][index(&RESULTS, result)].fetch_add(1, Relaxed);
        self.durations[kind].add(time);
    }

    /// Adds the series of each kind that has run here.
    pub fn collect(&self, metrics: &mut Registry) {
        metrics.gauge("polder_probes_in_flight", "Health-check probes in progress.", self.in_flight.load(Relaxed));
        for ((kind, results), durations) in KINDS.into_iter().zip(&self.results).zip(&self.durations) {
            let durations = durations.counts();
            if durations.count() == 0 {
                continue;
            }
            let help = "The duration of health-check probes.";
            metrics.durations("polder_probe_duration_seconds", help).set(&[("kind", kind)], &durations);
            let mut counts = metrics.counters("polder_probes_total", "Finished health-check probes.");
            for (result, count) in RESULTS.into_iter().zip(results) {
                counts.set(&[("kind", kind), ("result", result)], count.load(Relaxed));
            }
        }
    }
}
