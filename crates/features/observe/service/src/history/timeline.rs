//! Samples at three resolutions, and the series that are computed from them.
//!
//! Samples keep the buckets of their histograms, so a percentile over any step is that of all its requests.

use api::{HISTORY_POINTS_MAX, HISTORY_SECONDS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use stdx::WallMs;
use stdx::codec::{DecodeError, Put as _, Reader};
use telemetry::DurationCounts;

/// The step in milliseconds and the number of steps of each tier: 15 minutes, 2 hours and a day, each with some to spare.
const TIERS: [(u64, usize); 3] = [(2_000, 460), (10_000, 730), (60_000, 1_450)];
/// A step is shown once it is this old, by when every node has added a sample to it.
const SETTLE_MS: u64 = 1_500;

const _: () = assert!(TIERS[2].0 * TIERS[2].1 as u64 > HISTORY_SECONDS_MAX as u64 * 1_000);
const _: () = assert!((TIERS[0].1 + TIERS[1].1 + TIERS[2].1) * size_of::<(u64, Sample)>() < 1 << 20);

/// What a node measured over some time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sample {
    /// The time that it covers.
    pub elapsed_ms: u64,
    /// The part of that in which requests were counted.
    pub metered_ms: u64,
    pub cpu_ms: u64,
    pub errors: u64,
    pub requests: DurationCounts,
    pub fsyncs: DurationCounts,
    /// This and `connections` are the highest values, the other gauges the latest.
    pub memory_bytes: u64,
    pub memory_limit_bytes: u64,
    pub connections: u64,
    /// 0 if the disk was not measured.
    pub disk_used_bytes: u64,
    pub disk_free_bytes: u64,
}

type Series = (&'static str, fn(&Sample) -> Option<f64>);

const SERIES: [Series; 11] = [
    ("requests_per_second", |s| ratio(s.requests.count() as f64 * 1e3, s.metered_ms)),
    ("errors_per_second", |s| ratio(s.errors as f64 * 1e3, s.metered_ms)),
    ("latency_p50_seconds", |s| s.requests.quantile(0.5)),
    ("latency_p99_seconds", |s| s.requests.quantile(0.99)),
    ("memory_bytes", |s| (s.memory_bytes > 0).then_some(s.memory_bytes as f64)),
    ("memory_limit_bytes", |s| Some(s.memory_limit_bytes as f64)),
    ("disk_used_bytes", |s| (s.disk_used_bytes > 0).then_some(s.disk_used_bytes as f64)),
    ("disk_free_bytes", |s| (s.disk_used_bytes > 0).then_some(s.disk_free_bytes as f64)),
    ("cpu_cores", |s| ratio(s.cpu_ms as f64, s.elapsed_ms)),
    ("fsync_p99_seconds", |s| s.fsyncs.quantile(0.99)),
    ("connections", |s| Some(s.connections as f64)),
];

fn ratio(amount: f64, ms: u64) -> Option<f64> {
    (ms > 0).then(|| amount / ms as f64)
}

impl Sample {
    fn merge(&mut self, later: &Sample) {
        let mut merged = Sample {
            elapsed_ms: self.elapsed_ms.saturating_add(later.elapsed_ms),
            metered_ms: self.metered_ms.saturating_add(later.metered_ms),
            cpu_ms: self.cpu_ms.saturating_add(later.cpu_ms),
            errors: self.errors.saturating_add(later.errors),
            memory_bytes: self.memory_bytes.max(later.memory_bytes),
            connections: self.connections.max(later.connections),
            ..*later
        };
        merged.requests.merge(&self.requests);
        merged.fsyncs.merge(&self.fsyncs);
        *self = merged;
    }

    /// The numbers that are stored, in their order. A change needs a new version of the file.
    fn fields(&mut self) -> impl Iterator<Item = &mut u64> {
        let numbers = [
            &mut self.elapsed_ms,
            &mut self.metered_ms,
            &mut self.cpu_ms,
            &mut self.errors,
            &mut self.memory_bytes,
            &mut self.memory_limit_bytes,
            &mut self.connections,
            &mut self.disk_used_bytes,
            &mut self.disk_free_bytes,
        ];
        numbers.into_iter().chain(&mut self.requests.buckets).chain(&mut self.fsyncs.buckets)
    }
}

/// Equal steps of wall-clock time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HistoryRange {
    /// When the first one begins.
    pub start_ms: u64,
    /// The length of each.
    pub step_ms: u64,
    /// Their number.
    pub points: usize,
}

impl HistoryRange {
    /// The finest steps that are still kept for the `seconds` before `until_ms`, or before now.
    /// They begin at multiples of their length, so points do not change between queries.
    #[must_use]
    pub fn ending(seconds: u32, until_ms: Option<u64>, now: WallMs) -> HistoryRange {
        let range_ms = u64::from(seconds.max(1)) * 1_000;
        let age_ms = until_ms.map_or(0, |until_ms| now.0.saturating_sub(until_ms));
        let covers = |(step_ms, steps): &(u64, usize)| step_ms * *steps as u64 >= age_ms + range_ms + 10 * step_ms;
        let (unit_ms, _) = TIERS.into_iter().find(covers).unwrap_or(TIERS[2]);
        let step_ms = range_ms.div_ceil(HISTORY_POINTS_MAX as u64).next_multiple_of(unit_ms);
        let points = range_ms.div_ceil(step_ms);
        let last = now.0.saturating_sub(age_ms.max(SETTLE_MS)) / step_ms;
        HistoryRange { start_ms: (last + 1).saturating_sub(points) * step_ms, step_ms, points: points as usize }
    }
}

/// For each tier, the steps that have a sample, by ascending start time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Timeline([VecDeque<(u64, Sample)>; TIERS.len()]);

impl Timeline {
    /// Adds a sample that ends at `at`. If the clock was set back, the samples that now lie in the future are dropped.
    pub fn add(&mut self, at: WallMs, sample: &Sample) {
        for (tier, (step_ms, steps)) in self.0.iter_mut().zip(TIERS) {
            let start_ms = at.0 - at.0 % step_ms;
            tier.truncate(tier.partition_point(|(start, _)| *start <= start_ms));
            if let Some((_, open)) = tier.back_mut().filter(|(start, _)| *start == start_ms) {
                open.merge(sample);
                continue;
            }
            if tier.len() == steps {
                tier.pop_front();
            }
            tier.reserve_exact(steps - tier.len());
            tier.push_back((start_ms, *sample));
        }
    }

    /// Whether it has samples from after `at`.
    pub fn ends_after(&self, at: WallMs) -> bool {
        self.0[0].back().is_some_and(|(start_ms, _)| *start_ms > at.0)
    }

    /// The points of each series, from the coarsest tier that fits the steps.
    pub fn series(&self, range: HistoryRange) -> BTreeMap<&'static str, Vec<Option<f64>>> {
        let tier = TIERS.iter().rposition(|(step_ms, _)| range.step_ms.is_multiple_of(*step_ms)).unwrap_or(0);
        let mut points: Vec<Option<Sample>> = vec![None; range.points.min(HISTORY_POINTS_MAX)];
        for (start_ms, sample) in &self.0[tier] {
            let number = start_ms.checked_sub(range.start_ms).and_then(|offset| offset.checked_div(range.step_ms));
            if let Some(point) = number.and_then(|number| points.get_mut(usize::try_from(number).ok()?)) {
                point.get_or_insert_default().merge(sample);
            }
        }
        SERIES
            .into_iter()
            .map(|(name, value)| (name, points.iter().map(|p| p.as_ref().and_then(value)).collect()))
            .collect()
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.iter().map(VecDeque::capacity).sum::<usize>() * size_of::<(u64, Sample)>()
    }

    /// For each tier the number of steps, and for each step its start and its fields, all as varints.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for tier in &self.0 {
            out.put_varint(tier.len() as u64);
            for (start_ms, mut sample) in tier.iter().copied() {
                out.put_varint(start_ms);
                sample.fields().for_each(|field| out.put_varint(*field));
            }
        }
        out
    }

    pub fn decode(encoded: Vec<u8>) -> Result<Timeline, DecodeError> {
        let (mut reader, mut timeline) = (Reader::new(encoded.into()), Timeline::default());
        for (tier, (_, steps)) in timeline.0.iter_mut().zip(TIERS) {
            tier.reserve_exact(steps);
            for _ in 0..reader.varint()?.min(steps as u64) {
                let (start_ms, mut sample) = (reader.varint()?, Sample::default());
                for field in sample.fields() {
                    *field = reader.varint()?;
                }
                tier.push_back((start_ms, sample));
            }
        }
        reader.finish().map(|()| timeline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    fn second(requests: u64) -> Sample {
        let mut sample = Sample { elapsed_ms: 1_000, metered_ms: 1_000, memory_bytes: requests, ..Sample::default() };
        sample.requests.buckets[1] = requests;
        sample
    }

    #[test]
    fn every_range_is_complete_after_days_in_fixed_memory() {
        let mut timeline = Timeline::default();
        (0..=2 * DAY).for_each(|at| timeline.add(WallMs(at * 1_000), &second(7)));
        assert!(timeline.memory_bytes() < 1 << 20 && timeline.encode().len() < 200_000);
        for seconds in [1, 2, 60, 799, 801, 900, 901, 3_600, 7_200, 7_201, 50_000, 86_400] {
            let range = HistoryRange::ending(seconds, None, WallMs(2 * DAY * 1_000));
            assert!(range.points <= 400 && range.points as u64 * range.step_ms >= u64::from(seconds) * 1_000);
            assert_eq!(timeline.series(range)["requests_per_second"], vec![Some(7.0); range.points], "{seconds}");
        }
        for age_seconds in [10, 890, 7_000, 80_000] {
            let until_ms = (2 * DAY - age_seconds) * 1_000;
            let range = HistoryRange::ending(300, Some(until_ms), WallMs(2 * DAY * 1_000));
            assert_eq!((until_ms - range.start_ms) / range.step_ms + 1, range.points as u64, "{age_seconds}");
            assert_eq!(timeline.series(range)["requests_per_second"], vec![Some(7.0); range.points], "{age_seconds}");
        }
        assert_eq!(Timeline::decode(timeline.encode()), Ok(timeline));
    }

    #[test]
    fn gaps_are_null_and_a_clock_that_goes_back_keeps_the_past() {
        let mut timeline = Timeline::default();
        for (at, requests) in [(10, 2), (11, 4), (14, 9), (500, 1), (16, 5)] {
            timeline.add(WallMs(at * 1_000), &second(requests));
        }
        let series = timeline.series(HistoryRange { start_ms: 10_000, step_ms: 2_000, points: 4 });
        assert_eq!(series["requests_per_second"], [Some(3.0), None, Some(9.0), Some(5.0)]);
        assert_eq!(series["memory_bytes"], [Some(4.0), None, Some(9.0), Some(5.0)]);
        assert_eq!(series["disk_free_bytes"], [None; 4]);
        assert_eq!(timeline.0[0].len(), 3);
    }

    #[test]
    fn any_range_from_a_peer_is_bounded() {
        let mut timeline = Timeline::default();
        timeline.add(WallMs(1), &second(1));
        let series = timeline.series(HistoryRange { start_ms: 0, step_ms: 0, points: usize::MAX });
        assert_eq!(series["connections"], [None; 400]);
    }
}
