//! Operations, latency and outages over time.

use super::{Class, Record, count, pauses, seconds};
use crate::report::{Interval, ShardOutages, Timeline};
use stdx::Mono;
use workload::Operation;

/// About as many as a plot can show.
const INTERVALS_MAX: u64 = 240;
/// Intervals are multiples of this, in nanoseconds.
const INTERVAL_STEP: u64 = 250_000_000;

/// An operation belongs to the interval in which it ended.
pub(super) fn timeline(record: &Record, operations: &[&Operation], lost: &[Mono], stale: &[Mono]) -> Timeline {
    let width = record.end.0.div_ceil(INTERVALS_MAX * INTERVAL_STEP).max(1) * INTERVAL_STEP;
    let mut groups: Vec<Vec<&Operation>> = vec![Vec::new(); record.end.0.div_ceil(width).max(1) as usize];
    let last = groups.len() - 1;
    let index = |at: Mono| ((at.0 / width) as usize).min(last);
    for operation in operations.iter().filter(|operation| operation.ended <= record.end) {
        groups[index(operation.ended)].push(operation);
    }
    let interval = |(at, group): (usize, Vec<&Operation>)| {
        let acknowledged = group.iter().filter(|operation| Class::of(operation) == Class::Acknowledged);
        let mut latencies: Vec<_> = acknowledged.map(|operation| operation.ended.since(operation.invoked)).collect();
        latencies.sort_unstable();
        let ms = |latency: &std::time::Duration| latency.as_micros() as f64 / 1e3;
        Interval {
            operations: count(group),
            median_ms: latencies.get(latencies.len() / 2).map(ms),
            max_ms: latencies.last().map(ms),
            writes_lost: lost.iter().filter(|time| index(**time) == at).count(),
            stale_reads: stale.iter().filter(|time| index(**time) == at).count(),
        }
    };
    let shard = |(name, times): &(String, Vec<Mono>)| ShardOutages {
        shard: name.clone(),
        outages: pauses::outages(times, Mono(0), record.end).map(|(from, to)| [seconds(from), seconds(to)]).collect(),
    };
    Timeline {
        interval_seconds: seconds(Mono(width)),
        intervals: groups.into_iter().enumerate().map(interval).collect(),
        shards: record.probes.iter().map(shard).collect(),
    }
}
