//! A simulated machine: its disks, its clocks, its process if one runs, and its active faults.

use super::Event;
use crate::fault::{Counts, Kind};
use crate::node::{Disks, SimNode};
use crate::plan::Shape;
use cluster::ClusterVersion;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId, WallMs, WallOffset};

/// Wall clocks start here, in milliseconds since 1970.
pub const EPOCH_MS: u64 = 1_700_000_000_000;
/// Machines have been up for at most so long when a history begins.
const UPTIME_S_MAX: u64 = 100_000;

/// Steps of a worker that are in the queue.
#[derive(Clone, Copy, Default)]
pub struct Due {
    /// Of its consensus side.
    pub consensus: bool,
    /// Of its state side.
    pub state: bool,
    /// Of its log.
    pub sync: bool,
}

/// Until when the steps of a worker's sides are stuck.
#[derive(Clone, Copy, Default)]
pub struct Stuck {
    /// Of a consensus side.
    pub consensus: Mono,
    /// Of a state side.
    pub state: Mono,
}

/// A process that will die after some more effects, and how long it stays down.
#[derive(Clone, Copy)]
pub struct Doom {
    /// Effects it still carries out.
    pub effects: u64,
    /// Then it is down for so long.
    pub down: Duration,
    /// The kind of fault that the kill is counted as.
    pub kind: Kind,
}

/// A node.
pub struct Slot {
    /// The disks, which outlive its processes.
    pub disks: Disks,
    /// It has run before: whatever its disks hold, it belongs to a cluster that exists.
    pub has_run: bool,
    /// The highest cluster version that its release supports.
    pub program: ClusterVersion,
    /// The process.
    pub process: Option<SimNode>,
    /// Counts its starts, so that the events of an earlier process are dropped.
    pub incarnation: u64,
    /// Whether it is paused.
    pub paused: bool,
    /// The events that came during its pause.
    pub deferred: Vec<Event>,
    /// By worker.
    pub due: Vec<Due>,
    /// A kill after some more effects.
    pub doom: Option<Doom>,
    /// A kill that is armed when a replica is quarantined or accepts a snapshot.
    pub doom_in_rebuild: Option<Doom>,
    /// The fault that destroys its data while it is down, as (kind, dice).
    pub destruction: Option<(Kind, u64)>,
    /// A fault that destroys its data is going on.
    pub being_destroyed: bool,
    /// How long the process that was killed stays down.
    pub down: Duration,
    /// Calls to its disks that had failed when the process last began or stopped.
    pub faults_seen: u64,
    /// Added to each fsync.
    pub slow_disk: Duration,
    /// No fsync returns before this time.
    pub hung_until: Mono,
    /// Threads that stand still.
    pub stuck: Stuck,
    /// Added to each step of the state side.
    pub slow_engine: Duration,
    uptime: u64,
    /// Since when the monotonic clock stands still, and for how long it did before.
    frozen_at: Option<Mono>,
    missed_ns: u64,
    drift_ppm: i64,
    /// The error of the wall clock.
    pub wall_offset_ms: i64,
    /// Added to that during a leap.
    pub leap_ms: i64,
    /// A process has started without the cluster time of its predecessor.
    pub has_lost_time: bool,
}

impl Slot {
    /// A node that was never started, with a release that supports cluster versions up to `program`.
    pub fn draw(shape: &Shape, program: ClusterVersion, rng: &mut Rng, counts: &mut Counts) -> Slot {
        let around = |rng: &mut Rng, max: u64| rng.range(0, 2 * max + 1) as i64 - max as i64;
        let (drift_ppm, wall_offset_ms) = (around(rng, shape.drift_ppm_max), around(rng, shape.skew_ms_max));
        counts.add(Kind::Drift, u64::from(drift_ppm != 0));
        counts.add(Kind::Skew, u64::from(wall_offset_ms != 0));
        Slot {
            disks: Disks::new(shape.workers, shape.tables),
            has_run: false,
            program,
            process: None,
            incarnation: 0,
            paused: false,
            deferred: Vec::new(),
            due: vec![Due::default(); shape.workers],
            doom: None,
            doom_in_rebuild: None,
            destruction: None,
            being_destroyed: false,
            down: Duration::ZERO,
            faults_seen: 0,
            slow_disk: Duration::ZERO,
            hung_until: Mono(0),
            stuck: Stuck::default(),
            slow_engine: Duration::ZERO,
            uptime: rng.below(UPTIME_S_MAX) * 1_000_000_000,
            frozen_at: None,
            missed_ns: 0,
            drift_ppm,
            wall_offset_ms,
            leap_ms: 0,
            has_lost_time: false,
        }
    }

    /// The node's monotonic clock when the world's says `now`.
    pub fn mono(&self, now: Mono) -> Mono {
        let now = Mono(self.frozen_at.unwrap_or(now).0 - self.missed_ns);
        let drift = i128::from(now.0) * i128::from(self.drift_ppm) / 1_000_000;
        Mono((i128::from(now.0) + drift) as u64 + self.uptime)
    }

    /// Pauses the process. Unless the pause `is_counted`, the monotonic clock stands still, too.
    pub fn pause(&mut self, is_counted: bool, now: Mono) {
        (self.paused, self.frozen_at) = (true, (!is_counted).then_some(now));
    }

    /// Ends a pause, if there is one.
    pub fn unpause(&mut self, now: Mono) {
        self.paused = false;
        self.missed_ns += self.frozen_at.take().map_or(0, |since| now.0 - since.0);
    }

    /// Whether the monotonic clock stands still.
    pub fn is_frozen(&self) -> bool {
        self.frozen_at.is_some()
    }

    /// Whether the monotonic clock has counted all time so far.
    pub fn has_true_clock(&self) -> bool {
        !self.is_frozen() && self.missed_ns == 0
    }

    /// Whether its process takes itself for the leader of a shard of which `other` knows a later term.
    pub fn is_deposed_at(&self, id: NodeId, other: &SimNode) -> bool {
        let Some(process) = &self.process else { return false };
        let (own, theirs) = (process.table(), other.table());
        let mut led = own.shards.values().filter(|shard| shard.leader() == Some(id));
        led.any(|shard| theirs.shards.get(&shard.id).is_some_and(|known| known.term() > shard.term()))
    }

    /// The wall clock of its machine.
    pub fn machine_clock(&self, now: Mono) -> WallOffset {
        let start_ms = EPOCH_MS.saturating_add_signed(self.wall_offset_ms + self.leap_ms);
        WallOffset::between(self.mono(now), start_ms * 1000 + now.0 / 1000)
    }

    /// The cluster time of its process.
    pub fn wall(&self, now: Mono) -> WallMs {
        let offset = self.process.as_ref().map_or_else(|| self.machine_clock(now), |process| process.clock().cluster);
        offset.wall(self.mono(now))
    }

    /// Its process, if that is still this incarnation.
    pub fn incarnation(&self, incarnation: u64) -> Option<&SimNode> {
        self.process.as_ref().filter(|_| self.incarnation == incarnation)
    }

    /// How far the process has applied a shard; 0 without one.
    pub fn applied(&self, shard: ShardId) -> u64 {
        let handle = |p: &SimNode| p.table().shards.get(&shard).map(|h| h.applied());
        self.process.as_ref().and_then(handle).unwrap_or(0)
    }

    /// Whether it runs, is not paused, and its data is intact.
    pub fn is_well(&self) -> bool {
        !self.paused
            && !self.being_destroyed
            && !self.disks.is_corrupt()
            && self.destruction.is_none()
            && self.process.as_ref().is_some_and(SimNode::is_intact)
    }
}
