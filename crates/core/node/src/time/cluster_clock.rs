//! The cluster time: an offset to this node's monotonic clock that follows the median of the members' wall clocks.
//!
//! A heartbeat bounds its sender's clock from both sides, so a delay widens a sample and never falsifies it. The *median* is the interval from
//! the latest time that a majority has reached to the earliest that a majority has not passed. The offset moves only when it falls outside.
//! Every majority includes a correct clock, so it then moves towards the correct ones.
//!
//! Invariants: a state ≥ `Holdover` never falls below `Holdover`; median low ≤ median high; retention time ≤ cluster time.

use super::retention_clock::RetentionClock;
use cluster::Clocks;
use state::sites::SkippedTime;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId, WallMs, WallOffset};

/// The error of reading two clocks one after the other, in microseconds.
const READ_ERROR_US: i64 = 500;
/// Two monotonic clocks drift apart by less than one part in this many.
const DRIFT_ONE_IN: u32 = 500;
/// A sample counts for this many failure-detection timeouts.
const SAMPLE_TIMEOUTS: u32 = 2;
/// After a larger correction, in microseconds, a starting node waits one more round: threads may still hold the earlier time.
const SETTLED_US: u64 = 50_000;
/// A change of the cluster time by this many microseconds is a step.
const STEP_US_MIN: u64 = 2_000_000;
/// Forward steps within this many milliseconds are one correction.
const CORRECTION_MS: u64 = 10_000;
/// A step is reported for this long.
const STEP_REPORTED_FOR: Duration = Duration::from_hours(1);

/// How far a node can rely on its cluster time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClockState {
    /// It has received no other clock since its start. It follows its own, or the cluster time of an earlier process.
    Unchecked,
    /// It has received too few clocks, or they disagree. It follows the earliest, so that nothing expires early.
    Estimated,
    /// It has been synchronised, and runs on its monotonic clock while no majority agrees.
    Holdover,
    /// A majority of wall clocks confirms it.
    Synchronised,
}

/// What a node knows of the true time without trusting its machine's clock. It is saved for the next start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KnownTime {
    /// The true time is not before this.
    pub earliest: WallOffset,
    /// Whether `earliest` is the cluster time. It is not once the machine has been off for an unknown time.
    pub is_exact: bool,
    /// The cluster time while it is not exact. It is lost at a reboot.
    pub estimate: Option<WallOffset>,
    /// The times that the latest forward correction has skipped, which a site's next leader may have to log.
    pub skipped: Option<SkippedTime>,
}

impl KnownTime {
    /// A time that other clocks have confirmed.
    #[must_use]
    pub fn exact(time: WallOffset) -> KnownTime {
        KnownTime { earliest: time, is_exact: true, estimate: None, skipped: None }
    }

    /// A time that has stood still during a reboot.
    #[must_use]
    pub fn at_least(earliest: WallOffset) -> KnownTime {
        KnownTime { earliest, is_exact: false, estimate: None, skipped: None }
    }
}

/// The clocks of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockStatus {
    /// How reliable `cluster` is.
    pub state: ClockState,
    /// The cluster time.
    pub cluster: WallOffset,
    /// The machine's wall clock.
    pub machine: WallOffset,
    /// `None` until a node without a saved time has synchronised.
    pub known: Option<KnownTime>,
    /// Whether the clocks of a majority are known. Without them, the cluster time cannot follow a correction.
    pub hears_majority: bool,
    /// The latest step of the cluster time within the last hour: when it happened, and its size in microseconds.
    pub step: Option<(Mono, i64)>,
    /// The time by which audit and usage records age.
    pub retention: WallMs,
}

impl ClockStatus {
    /// Whether a majority of clocks has confirmed `cluster`, to this process or to an earlier one since the machine's start.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.known.is_some_and(|known| known.is_exact)
    }

    /// The size of `step`: negative if the time went back, and 0 if there was none.
    #[must_use]
    pub fn step_seconds(&self) -> f64 {
        self.step.map_or(0.0, |(_, micros)| (micros / 1000) as f64 / 1000.0)
    }

    /// How far the machine's clock is ahead of the cluster time; negative if it is behind.
    #[must_use]
    pub fn skew_seconds(&self) -> f64 {
        (self.machine.0.saturating_sub(self.cluster.0) / 1000) as f64 / 1000.0
    }
}

/// The clocks in a peer's heartbeat. All other times are on this node's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// `None` from an earlier release. Its clock is taken to agree with this machine's.
    pub clocks: Option<Clocks>,
    /// When the heartbeat that it answers left this node.
    pub echo: Mono,
    /// How long the peer had held that heartbeat.
    pub held: Duration,
    pub received: Mono,
}

impl Sample {
    /// The offsets that a clock can have at `now`, if it showed `reading_us` when the heartbeat was sent.
    fn interval(&self, reading_us: u64, now: Mono) -> Interval {
        let error = READ_ERROR_US + (now.since(self.echo) / DRIFT_ONE_IN).as_micros() as i64;
        let offset = |sent: Mono| WallOffset::between(sent, reading_us).0;
        Interval { low: offset(self.received) - error, high: offset(self.sent_after()).saturating_add(error) }
    }

    fn sent_after(&self) -> Mono {
        (self.echo + self.held).min(self.received)
    }
}

/// A range of offsets, in microseconds.
#[derive(Clone, Copy, Debug)]
struct Interval {
    low: i64,
    high: i64,
}

impl Interval {
    /// `None` without the clocks of a majority.
    fn median(clocks: &mut [Interval], members: usize) -> Option<Interval> {
        let majority = members / 2 + 1;
        let low = clocks.select_nth_unstable_by_key(clocks.len().checked_sub(majority)?, |clock| clock.low).1.low;
        let high = clocks.select_nth_unstable_by_key(majority - 1, |clock| clock.high).1.high;
        assert!(low <= high, "two majorities share a clock");
        Some(Interval { low, high })
    }

    fn width(self) -> Duration {
        Duration::from_micros(self.high.abs_diff(self.low))
    }

    fn nearest(self, offset: WallOffset) -> WallOffset {
        WallOffset(offset.0.clamp(self.low, self.high))
    }
}

/// See the module.
#[derive(Debug)]
pub struct ClusterClock {
    node: NodeId,
    timeout: Duration,
    status: ClockStatus,
    started: Option<Mono>,
    samples: BTreeMap<NodeId, Sample>,
    retention: Option<RetentionClock>,
}

impl ClusterClock {
    /// `timeout` is that of failure detection. Clocks agree if they are known to be within half of it.
    pub fn new(node: NodeId, timeout: Duration) -> ClusterClock {
        let (cluster, machine) = (WallOffset(0), WallOffset(0));
        let status = ClockStatus {
            state: ClockState::Unchecked,
            cluster,
            machine,
            known: None,
            hears_majority: false,
            step: None,
            retention: WallMs(0),
        };
        ClusterClock { node, timeout, status, started: None, samples: BTreeMap::new(), retention: None }
    }

    /// Continues from what an earlier process knew.
    pub fn recall(&mut self, known: KnownTime) {
        assert!(self.started.is_none(), "the saved time is recalled before the first comparison");
        (self.status.known, self.status.cluster) = (Some(known), known.earliest);
    }

    /// When the clocks were first compared.
    pub fn started(&self) -> Option<Mono> {
        self.started
    }

    pub fn status(&self) -> ClockStatus {
        self.status
    }

    /// The clocks for a heartbeat that is sent at `now`.
    pub fn clocks(&self, now: Mono) -> Clocks {
        let ClockStatus { state, cluster, machine, .. } = self.status;
        Clocks {
            machine_us: machine.micros(now),
            cluster_us: (state >= ClockState::Holdover).then(|| cluster.micros(now)),
        }
    }

    /// Stores the latest sample of a peer.
    pub fn record(&mut self, peer: NodeId, sample: Sample) {
        let Some(started) = self.started else { return };
        // Otherwise it answers an earlier process, or nothing. It was still sent on a connection to this one.
        let is_answer = (started..=sample.received).contains(&sample.echo);
        self.samples
            .insert(peer, if is_answer { sample } else { Sample { echo: started, held: Duration::ZERO, ..sample } });
    }

    /// Compares the clocks of `members`. `logged` gives the latest time of any local replica.
    pub fn update(&mut self, now: Mono, machine: WallOffset, members: &[NodeId], logged: impl FnOnce() -> WallOffset) {
        let previous = match self.started {
            Some(_) => Some(self.status.cluster),
            None => self.status.known.and_then(|known| known.estimate),
        };
        self.started.get_or_insert(now);
        self.status.machine = machine;
        if self.status.state == ClockState::Unchecked && !self.status.is_confirmed() {
            self.status.cluster = machine;
        }
        let lifetime = self.timeout * SAMPLE_TIMEOUTS;
        self.samples.retain(|_, sample| now.since(sample.sent_after()) <= lifetime);

        let mut clocks: Vec<Interval> = members.iter().filter_map(|member| self.wall_clock(*member, now)).collect();
        let median = Interval::median(&mut clocks, members.len());
        let is_agreed = median.is_some_and(|median| self.is_precise(median));
        let (before, is_starting) = (self.status.cluster, self.status.state < ClockState::Holdover);
        let is_known = !is_starting || is_agreed || self.estimate(now, &clocks, members.len(), logged());
        if let Some(median) = median {
            self.status.cluster = median.nearest(self.status.cluster);
        }

        let is_settled = !is_starting || before.0.abs_diff(self.status.cluster.0) <= SETTLED_US;
        self.status.hears_majority = median.is_some();
        self.status.state = match is_known && is_settled {
            true if is_agreed => ClockState::Synchronised,
            true => ClockState::Holdover,
            false if self.samples.is_empty() => self.status.state,
            false => ClockState::Estimated,
        };
        let skipped = self.skipped(now, previous.unwrap_or(before));
        if self.status.state >= ClockState::Holdover || self.status.is_confirmed() {
            self.status.known = Some(KnownTime { skipped, ..KnownTime::exact(self.status.cluster) });
        } else if let Some(known) = &mut self.status.known {
            (known.estimate, known.skipped) = (Some(self.status.cluster), skipped);
        }
        if !is_starting {
            assert!(self.status.state >= ClockState::Holdover, "a clock that has synchronised never starts over");
            self.track_steps(now, before);
        }
    }

    fn skipped(&self, now: Mono, before: WallOffset) -> Option<SkippedTime> {
        let (WallMs(from_ms), WallMs(to_ms)) = (before.wall(now), self.status.cluster.wall(now));
        let earlier = self.status.known.and_then(|known| known.skipped);
        if to_ms >= from_ms + STEP_US_MIN / 1000 {
            let continued = earlier.filter(|earlier| from_ms <= earlier.to_ms + CORRECTION_MS);
            Some(SkippedTime { from_ms: continued.map_or(from_ms, |earlier| earlier.from_ms), to_ms })
        } else {
            earlier.and_then(|earlier| earlier.within(0, to_ms))
        }
    }

    fn track_steps(&mut self, now: Mono, before: WallOffset) {
        let (cluster, earlier) = (self.status.cluster, self.status.step);
        let change_us = cluster.0.saturating_sub(before.0);
        let step = (change_us.unsigned_abs() >= STEP_US_MIN).then_some((now, change_us));
        self.status.step = step.or(earlier).filter(|(at, _)| now.since(*at) < STEP_REPORTED_FOR);
        self.status.retention =
            self.retention.get_or_insert_with(|| RetentionClock::new(now, before)).update(now, cluster);
        assert!(self.status.retention <= cluster.wall(now), "retention is never ahead of the cluster time");
    }

    /// Sets the time of a starting node for which no majority agrees. Returns whether waiting would not improve it.
    fn estimate(&mut self, now: Mono, clocks: &[Interval], members: usize, logged: WallOffset) -> bool {
        let cluster_time = |sample: &Sample| Some(sample.interval(sample.clocks?.cluster_us?, now));
        if let Some(theirs) = self.samples.values().filter_map(cluster_time).min_by_key(|theirs| theirs.width()) {
            self.status.cluster = theirs.nearest(self.status.cluster);
            return self.is_precise(theirs);
        }
        if !self.status.is_confirmed() {
            let earliest = clocks.iter().map(|clock| clock.high).fold(self.status.cluster.0, i64::min);
            // A clock that is behind both the past and another clock is outvoted. The saved time comes first, because a shard
            // that needs no other node may have logged that other clock's time.
            let past = self.status.known.map_or(logged, |known| known.earliest);
            let confirmed = clocks.iter().map(|clock| clock.low.min(past.0));
            self.status.cluster = WallOffset(confirmed.fold(earliest, i64::max));
        }
        !clocks.is_empty() && clocks.len() == members && clocks.iter().all(|clock| self.is_precise(*clock))
    }

    fn wall_clock(&self, member: NodeId, now: Mono) -> Option<Interval> {
        let WallOffset(machine) = self.status.machine;
        let own = Interval { low: machine - READ_ERROR_US, high: machine.saturating_add(READ_ERROR_US) };
        if member == self.node {
            return Some(own);
        }
        let sample = self.samples.get(&member)?;
        Some(sample.clocks.map_or(own, |clocks| sample.interval(clocks.machine_us, now)))
    }

    fn is_precise(&self, interval: Interval) -> bool {
        interval.width() <= self.timeout / 2
    }
}
