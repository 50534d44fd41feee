//! Pauses and availability, from the times at which each shard acknowledged the probes' writes.

use std::time::Duration;
use stdx::Mono;

/// A longer time without an acknowledged write is an outage. The probes write several times within it.
pub(super) const OUTAGE_MIN: Duration = Duration::from_millis(500);

type Probes = [(String, Vec<Mono>)];

/// The intervals between acknowledgements that overlap `from..to`, whole. The last one ends at `to`.
fn gaps(times: &[Mono], from: Mono, to: Mono) -> impl Iterator<Item = (Mono, Mono)> {
    let starts = std::iter::once(Mono(0)).chain(times.iter().copied());
    let ends = times.iter().copied().chain([to]);
    starts.zip(ends).filter(move |(start, end)| *end > from && *start < to)
}

/// The outages of one shard, cut to `from..to`.
pub(super) fn outages(times: &[Mono], from: Mono, to: Mono) -> impl Iterator<Item = (Mono, Mono)> {
    let long = gaps(times, from, to).filter(|(start, end)| end.since(*start) > OUTAGE_MIN);
    long.map(move |(start, end)| (start.max(from), end.min(to)))
}

/// The longest time in which some shard acknowledged no write, of those that overlap `from..to`. It counts from the last write before it.
#[must_use]
pub fn longest_pause(probes: &Probes, from: Mono, to: Mono) -> Duration {
    let all = probes.iter().flat_map(|(_, times)| gaps(times, from, to));
    all.map(|(start, end)| end.min(to).since(start)).max().unwrap_or_default()
}

/// The share of `from..to` in which no shard had an outage, rounded down to a thousandth.
pub(super) fn availability(probes: &Probes, from: Mono, to: Mono) -> f64 {
    let mut all: Vec<_> = probes.iter().flat_map(|(_, times)| outages(times, from, to)).collect();
    all.sort_unstable();
    let (mut down, mut counted) = (Duration::ZERO, from);
    for (start, end) in all {
        down += end.since(start.max(counted));
        counted = counted.max(end);
    }
    let whole = to.since(from);
    (whole.saturating_sub(down).as_nanos() * 1000).checked_div(whole.as_nanos()).unwrap_or(0) as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::tests::ms;

    /// A shard that acknowledges a write every 100 ms for 10 s, except within the pause.
    fn shard(pause: (u64, u64)) -> (String, Vec<Mono>) {
        let times = (0..=10_000).step_by(100).filter(|at| *at <= pause.0 || *at >= pause.1);
        (String::new(), times.map(ms).collect())
    }

    #[test]
    fn overlapping_outages_of_shards_count_once() {
        let probes = [shard((1000, 3000)), shard((2000, 3500)), shard((6000, 6400))];
        assert_eq!(availability(&probes, ms(0), ms(10_000)), 0.75);
        assert_eq!(longest_pause(&probes, ms(0), ms(10_000)), Duration::from_secs(2));
        assert_eq!(availability(&probes, ms(5000), ms(7000)), 1.0);
        assert_eq!(longest_pause(&probes, ms(5000), ms(7000)), Duration::from_millis(400));
    }

    #[test]
    fn a_shard_that_never_returns_is_down_to_the_end() {
        let probes = [shard((1000, 99_000))];
        assert_eq!(availability(&probes, ms(2000), ms(12_000)), 0.0);
        assert_eq!(longest_pause(&probes, ms(2000), ms(12_000)), Duration::from_secs(11));
    }
}
