//! The plan of one seed: the cluster's shape, fault rates, a schedule of faults, and the workloads. A plan is explicit,
//! so that shrinking can leave out one part without changing the others.

mod shape;

pub use shape::{Focus, Rates, Shape};

use crate::atlas;
use crate::engine::FIRST_TABLE_SEED;
use crate::fault::{Fault, Kind};
use crate::layers::Layer;
use crate::random::pick;
use crate::upkeep::{REPLICAS, Upkeep, Work};
use std::fmt;
use std::time::Duration;
use stdx::{NodeId, Rng};
use workload::Protocol;

/// Longest time a killed process stays down.
const DOWN_MS_MAX: u64 = 5_000;
/// Faults a schedule holds at most.
const FAULTS_MAX: usize = 400;
/// Clocks step by up to so much at a time, either way.
pub const CLOCK_STEP_MS_MAX: u64 = 10_000;
/// The largest leap of a clock: three years.
pub const LEAP_MS_MAX: u64 = 3 * 365 * 24 * 3_600_000;
/// A node that starts with a wrong clock takes the time from heartbeats, to within this many milliseconds.
const SYNC_ERROR_MS: u64 = 1_000;
/// How long a monotonic clock drifts uncorrected, in seconds: through a partition, or within the width of a round trip.
const HOLDOVER_S_MAX: u64 = 200;
/// Separates the random stream of leaps from the rest of the plan.
const LEAPS_STREAM: u64 = 0x6c65_6170;
/// One suitable seed in this many has leaps. In one of this many of those, all clocks leap.
const LEAPS_ONE_IN: u64 = 3;
/// The clients' timeouts. At its timeout a client closes its connection, and never learns the outcome.
const CLIENT_TIMEOUTS_MS: [u64; 4] = [7_000, 7_000, 2_000, 400];
/// Before this no fault happens, so that there is something to lose.
const CALM: Duration = Duration::from_secs(2);
/// One seed in so many has zones. As many each change replication factors, change region constraints, and merge cold shards.
const PLACEMENT_ONE_IN: u64 = 5;
/// The most admin commands of each of these kinds.
const COMMANDS_MAX: u64 = 4;
/// Separates the random stream of weak reads from the rest of the plan.
const WEAK_READS_STREAM: u64 = 0x7765_616b;
/// One seed in this many has clients that read at weak levels. Of those, one in this many speaks etcd's protocol.
const WEAK_READS_ONE_IN: u64 = 4;
/// Separates the random stream of namespaces from the rest of the plan.
const NAMESPACES_STREAM: u64 = 0x7465_6e61_6e74;
/// One seed in this many creates and deletes Redis namespaces.
const NAMESPACES_ONE_IN: u64 = 8;
/// Separates the random stream of read runs from the rest of the plan.
const READ_RUNS_STREAM: u64 = 0x7275_6e73;
/// One seed in this many has clients that pipeline reads of several keys.
const READ_RUNS_ONE_IN: u64 = 8;
/// From this seed on, followers apply in bulk, at the server's interval. All fresh seeds are higher.
const FIRST_BULK_SEED: u64 = 1_943_415_000_000_000;
const APPLY_INTERVAL: Duration = Duration::from_millis(20);
/// One of those seeds in this many has `Shape::renames_strings`.
const RENAMED_STRINGS_ONE_IN: u64 = 3;
/// One of those seeds of the layer `zookeeper` in this many has `Shape::fails_transfers`.
const FAILED_TRANSFERS_ONE_IN: u64 = 5;
/// The modulus and the remainder of the high seeds that have `Shape::late_maps`.
const LATE_MAPS: (u64, u64) = (16, 11);
/// Separates the random stream of `Shape::proxies` from the rest of the plan.
const PROXIES_STREAM: u64 = 0x7072_6f78_7969;
/// Separates the random stream of full clusters and double damage from the rest of the plan.
const ACCIDENTS_STREAM: u64 = 0x6469_736b;
/// One seed in this many has each of the two.
const ACCIDENTS_ONE_IN: u64 = 10;
/// Most seeds with backups keep this many times as much log.
pub(crate) const ARCHIVED_LOG_FACTOR: u64 = 30;
/// The longest time between two faults of a series, in milliseconds.
const SERIES_PAUSE_MS_MAX: u64 = 2_500;

/// One drawn experiment.
#[derive(Clone, PartialEq, Debug)]
pub struct Plan {
    /// The seed of all random streams.
    pub seed: u64,
    /// The cluster.
    pub shape: Shape,
    /// The rates of random faults.
    pub rates: Rates,
    /// The scheduled faults, in time order.
    pub faults: Vec<Fault>,
    /// How long faults are injected.
    pub faulty: Duration,
    /// How long clients wait for an answer. With a short timeout they reconnect while their abandoned requests are
    /// still in flight.
    pub client_timeout: Duration,
    /// Clients of each workload, and the seed it is drawn from.
    pub workloads: Vec<Load>,
    /// The operators' tasks, if any.
    pub upkeep: Upkeep,
    /// The layer that runs on every node. Only [`Layer::plan`] sets it.
    pub layer: Option<Layer>,
}

/// One workload of a plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Load {
    /// The workload.
    pub kind: LoadKind,
    /// Decides the details.
    pub seed: u64,
    /// How many clients run it, each with one request at a time.
    pub clients: u64,
}

/// Which workload a load is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoadKind {
    /// One of the linearizable workloads, chosen by the load's seed.
    Linearizable,
    /// Reads at every consistency level.
    WeakReads(Protocol),
    /// Pipelines that read several registers, beside writers.
    ReadRuns,
    /// Keys with deadlines.
    Expiry,
    /// The same keys in several namespaces.
    Namespaces,
    /// A register whose key is too long for the engine's tables.
    LongKeys,
    /// Appends and reads over any keys.
    Transactions,
    /// The same, with clients that keep to one key each.
    RacingTransactions,
    /// Pipelines that read all keys, beside bursts of appends.
    Sweeps,
    /// Keys that expire during transactions.
    RacingExpiry,
    /// Lists that are renamed between shards.
    Renames,
    /// A renamed hash and a flushed database.
    Relocations,
    /// Transactions that publish, in pipelines that pause.
    Messages,
    /// Writes at all sites of an available namespace.
    Convergence,
}

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Plan {
        let mut plan = Plan::draw_in_memory(seed);
        plan.draw_engine(seed);
        plan.follow_seed_range(seed);
        plan.shape.log_bytes_kept = plan.shape.log_bytes_kept.max(atlas::log_bytes_min(&plan));
        plan
    }

    /// Turns on what only high seeds have, so that lower ones keep their histories.
    pub(crate) fn follow_seed_range(&mut self, seed: u64) {
        self.shape.late_maps = (seed >= FIRST_TABLE_SEED && seed % LATE_MAPS.0 == LATE_MAPS.1).then_some(3);
        self.shape.apply_interval = if seed >= FIRST_BULK_SEED { APPLY_INTERVAL } else { Duration::ZERO };
        self.shape.renames_strings = seed >= FIRST_BULK_SEED && seed.is_multiple_of(RENAMED_STRINGS_ONE_IN);
        self.shape.fails_transfers = seed >= FIRST_BULK_SEED
            && self.layer == Some(Layer::Zookeeper)
            && seed.is_multiple_of(FAILED_TRANSFERS_ONE_IN);
    }

    /// The plan of a seed, without the choice of the engine.
    pub(crate) fn draw_in_memory(seed: u64) -> Plan {
        let mut rng = Rng::new(seed);
        let mut shape = Shape::draw(&mut rng.fork());
        let rates = Rates::draw(&mut rng.fork());
        let faulty = Duration::from_millis(rng.range(5_000, 30_000));
        let mut draw = rng.fork();
        let loads = draw.range(1, 4);
        let workloads = (0..loads)
            .map(|_| Load {
                kind: LoadKind::Linearizable,
                seed: draw.next_u64(),
                clients: draw.range(2, 10).div_ceil(loads) + 1,
            })
            .collect();
        let mut faults = schedule(&shape, faulty, &mut rng.fork());
        let client_timeout = Duration::from_millis(pick(&mut rng, &CLIENT_TIMEOUTS_MS));
        // A comparison of replicas wakes groups, which hides any that hibernated too early.
        shape.check = rng.one_in(2);
        let upkeep = Upkeep::draw(seed, shape.nodes, faulty);
        faults.extend(upkeep.troubles(seed, faulty));
        let mut plan = Plan { seed, shape, rates, faults, faulty, client_timeout, workloads, upkeep, layer: None };
        plan.draw_placement(&mut rng.fork());
        plan.draw_weak_reads(&mut Rng::new(seed ^ WEAK_READS_STREAM));
        plan.draw_namespaces(&mut Rng::new(seed ^ NAMESPACES_STREAM));
        plan.draw_read_runs(&mut Rng::new(seed ^ READ_RUNS_STREAM));
        plan.draw_leaps(&mut Rng::new(seed ^ LEAPS_STREAM));
        plan.draw_disk_accidents(&mut Rng::new(seed ^ ACCIDENTS_STREAM));
        // With the usual short log, the archive would have little but gaps.
        if plan.upkeep.chores.iter().any(|chore| chore.work == Work::Backup && chore.dice % 4 != 0) {
            plan.shape.log_bytes_kept *= ARCHIVED_LOG_FACTOR;
        }
        // A cut keeps the strict order only within a region, and one zone is one region.
        if plan.upkeep.chores.iter().any(|chore| chore.work == Work::Backup && chore.dice & 4 == 0) {
            plan.shape.zones = plan.shape.zones.max(1);
        }
        plan.shape.proxies = Rng::new(seed ^ PROXIES_STREAM).one_in(2);
        // Leaders of earlier releases, and those of distant replicas, always have the long lease.
        plan.shape.shortens_lease = !seed.is_multiple_of(3);
        plan.faults.sort_by_key(|fault| fault.at);
        plan
    }

    /// Zones, and the changes that make placement move replicas and merge shards.
    fn draw_placement(&mut self, rng: &mut Rng) {
        if rng.one_in(PLACEMENT_ONE_IN) {
            self.shape.zones = pick(rng, &[2, 3, 3, 5]);
        }
        let mut kinds = vec![Kind::Replicate, Kind::RegionConstraint];
        kinds.retain(|_| rng.one_in(PLACEMENT_ONE_IN));
        if rng.one_in(PLACEMENT_ONE_IN) && !self.has(Kind::Merge) {
            // Only what was split is merged. That would never end if shards declined, or were split again for their size.
            self.shape =
                Shape { merge_cold: true, split_above: 0, merge_bytes: Shape::usual().merge_bytes, ..self.shape };
            kinds.push(Kind::Split);
        }
        for kind in kinds {
            // Splits come early: their merges are to meet faults, too.
            let within = (self.faulty - CALM) / if kind == Kind::Split { 3 } else { 1 };
            for _ in 0..rng.range(1, COMMANDS_MAX + 1) {
                let at = CALM + within.mul_f64(rng.unit());
                let node = NodeId(1 + rng.below(self.shape.nodes));
                self.faults.push(Fault::instant(at, kind, node, rng.next_u64()));
            }
        }
    }

    /// Clients that read at weak levels. Often their keys change shards meanwhile.
    fn draw_weak_reads(&mut self, rng: &mut Rng) {
        if !rng.one_in(WEAK_READS_ONE_IN) {
            return;
        }
        let protocol = if rng.one_in(WEAK_READS_ONE_IN) { Protocol::Etcd } else { Protocol::Redis };
        let kind = LoadKind::WeakReads(protocol);
        self.workloads.push(Load { kind, seed: rng.next_u64(), clients: rng.range(3, 7) });
        if protocol == Protocol::Redis && !self.shape.merge_cold && rng.one_in(2) {
            self.draw_series(&[Kind::Split, Kind::Merge], rng);
        }
    }

    /// Redis namespaces that come and go, and their clients.
    fn draw_namespaces(&mut self, rng: &mut Rng) {
        if rng.one_in(NAMESPACES_ONE_IN) {
            self.workloads.push(Load { kind: LoadKind::Namespaces, seed: rng.next_u64(), clients: rng.range(3, 6) });
            self.draw_series(&[Kind::Namespace], rng);
        }
    }

    /// Clients whose reads share a lock, or a confirmation by the leader.
    fn draw_read_runs(&mut self, rng: &mut Rng) {
        if rng.one_in(READ_RUNS_ONE_IN) {
            self.workloads.push(Load { kind: LoadKind::ReadRuns, seed: rng.next_u64(), clients: 4 });
        }
    }

    /// Clocks that are off by hours and years, and keys that expire meanwhile. Members and replication factors are fixed, so that a minority
    /// stays one. A node that starts under a wrong clock is part of the fault.
    fn draw_leaps(&mut self, rng: &mut Rng) {
        let changes_members = |work| matches!(work, Work::Join(_) | Work::Leave(_) | Work::Upgrade);
        if !rng.one_in(LEAPS_ONE_IN)
            || self.has(Kind::Replicate)
            || self.has(Kind::RegionConstraint)
            || self.upkeep.chores.iter().any(|chore| changes_members(chore.work))
        {
            return;
        }
        let minority = (self.shape.nodes - 1) / 2;
        let kind = if minority == 0 || rng.one_in(LEAPS_ONE_IN) { Kind::AllClocksLeap } else { Kind::ClockLeap };
        if kind == Kind::AllClocksLeap {
            // Join tokens would expire and backups have gaps, as they should. Audit records must stay.
            let chores = self.upkeep.chores.iter().copied().filter(|chore| chore.work == Work::Audit).collect();
            self.upkeep = Upkeep { chores, ..Upkeep::default() };
            self.faults.retain(|fault| fault.node.0 <= self.shape.nodes);
        }
        // The other clocks are right, which makes the checkers' bound tight.
        self.shape.skew_ms_max = 0;
        self.faults.retain(|fault| fault.kind != Kind::ClockStep);
        self.workloads.push(Load { kind: LoadKind::Expiry, seed: rng.next_u64(), clients: rng.range(2, 5) });
        let (first, mut at) = (rng.below(self.shape.nodes), CALM);
        while at < self.faulty {
            let node = NodeId(1 + (first + rng.below(minority.max(1))) % self.shape.nodes);
            let lasts = Duration::from_millis(rng.range(300, DOWN_MS_MAX));
            let leap = Fault { at, kind, node, peer: node, lasts, dice: rng.next_u64() };
            self.faults.push(leap);
            self.faults.extend(rng.one_in(4).then_some(Fault { kind: Kind::Kill, lasts: lasts / 4, ..leap }));
            at += Duration::from_millis(rng.range(500, DOWN_MS_MAX));
        }
    }

    /// Whether a fault of this kind is planned.
    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.faults.iter().any(|fault| fault.kind == kind)
    }

    /// Whether the namespace `default` has several shards.
    pub(crate) fn has_transactions(&self) -> bool {
        self.layer == Some(Layer::Transactions)
    }

    /// Whether the restorer loads the archivist's cuts of that namespace.
    pub(crate) fn restores_cuts(&self) -> bool {
        let has = |work| self.upkeep.chores.iter().any(|chore| chore.work == work);
        has(Work::Backup) && has(Work::Restore) && self.workloads.iter().any(|load| load.kind == LoadKind::Renames)
    }

    /// Disk faults that hit a majority.
    fn draw_disk_accidents(&mut self, rng: &mut Rng) {
        if rng.one_in(ACCIDENTS_ONE_IN) {
            let (at, node) = (CALM + (self.faulty - CALM).mul_f64(rng.unit() / 2.0), NodeId(1));
            self.faults.push(Fault::instant(at, Kind::FullCluster, node, rng.next_u64()));
        }
        // A full cluster truncates all logs, and with them the entries that the only intact replica may lack.
        if rng.one_in(ACCIDENTS_ONE_IN) && !self.has(Kind::FullCluster) {
            self.draw_series(&[Kind::DoubleDamage], rng);
        }
    }

    /// Schedules faults of these kinds throughout the faulty phase.
    pub(crate) fn draw_series(&mut self, kinds: &[Kind], rng: &mut Rng) {
        let mut at = CALM;
        while at < self.faulty {
            let (kind, node) = (pick(rng, kinds), NodeId(1 + rng.below(self.shape.nodes)));
            self.faults.push(Fault::instant(at, kind, node, rng.next_u64()));
            at += Duration::from_millis(rng.range(1, SERIES_PAUSE_MS_MAX));
        }
    }

    /// The replication factor at bootstrap.
    pub(crate) fn bootstrap_factor(&self) -> usize {
        self.shape.nodes.min(REPLICAS) as usize
    }

    /// The farthest that the cluster time may be from true time. The size of a minority's leaps does not count.
    #[must_use]
    pub fn clock_error(&self) -> Duration {
        self.healed_clock_error() + Duration::from_millis(if self.has(Kind::AllClocksLeap) { LEAP_MS_MAX } else { 0 })
    }

    /// The same once all leaps are over.
    pub(crate) fn healed_clock_error(&self) -> Duration {
        let steps = self.faults.iter().filter(|f| f.kind == Kind::ClockStep).count() as u64;
        // Without a majority, the time runs on the monotonic clock.
        let drift_ms = (self.shape.drift_ppm_max * HOLDOVER_S_MAX).div_ceil(1000);
        let sync_ms = if self.has(Kind::ClockLeap) || self.has(Kind::AllClocksLeap) { SYNC_ERROR_MS } else { 0 };
        // The cluster time of a node lags by the pauses that its clock has missed, until it hears a majority.
        let missed: Duration = self.faults.iter().filter(|f| f.kind == Kind::UncountedPause).map(|f| f.lasts).sum();
        Duration::from_millis(self.shape.skew_ms_max + steps * CLOCK_STEP_MS_MAX + drift_ms + sync_ms) + missed
    }

    /// Without faults: `nodes` nodes, two workers each, under a steady load of four clients for each of `workloads`, for
    /// measuring how fast the simulation is.
    #[must_use]
    pub fn steady(seed: u64, nodes: u64, workloads: u64, lasts: Duration) -> Plan {
        let mut plan = Plan::draw(seed);
        plan.shape = Shape { nodes, workers: 2, ..Shape::usual() };
        plan.rates = Rates::calm();
        plan.faults.clear();
        plan.upkeep = Upkeep::default();
        plan.faulty = lasts;
        plan.client_timeout = Duration::from_millis(CLIENT_TIMEOUTS_MS[0]);
        plan.workloads = (0..workloads)
            .map(|i| Load { kind: LoadKind::Linearizable, seed: seed.wrapping_add(i), clients: 4 })
            .collect();
        plan
    }
}

/// Draws a subset of the kinds, a frequency, and then the faults with their times.
fn schedule(shape: &Shape, faulty: Duration, rng: &mut Rng) -> Vec<Fault> {
    let most = rng.range(1, 9);
    let mut kinds: Vec<Kind> = (0..most).map(|_| pick(rng, &Kind::SCHEDULED)).collect();
    // Slots that leave a shard and return meet their old data.
    if kinds.contains(&Kind::Merge) {
        kinds.extend([Kind::Split, Kind::Merge]);
    }
    // Most seeds kill: many of the other faults show only in what a process finds when it starts again.
    if !rng.one_in(3) {
        kinds.push(Kind::Kill);
    }
    let every = rng.range(200, 3_000);
    let mut at = CALM;
    let mut faults = Vec::new();
    while faults.len() < FAULTS_MAX {
        at += Duration::from_millis(rng.below(2 * every) + 1);
        if at >= faulty {
            break;
        }
        let kind = pick(rng, &kinds);
        let node = NodeId(1 + rng.below(shape.nodes));
        let peer = NodeId(1 + (node.0 - 1 + 1 + rng.below(shape.nodes.saturating_sub(1).max(1))) % shape.nodes);
        let lasts = Duration::from_millis(match kind {
            Kind::Pause | Kind::StuckState | Kind::StuckConsensus => rng.range(10, 4_000),
            Kind::Congestion => rng.range(1_000, 6_000),
            Kind::Kill | Kind::KillAtEffect | Kind::KillInWrite | Kind::KillInRebuild => rng.range(50, DOWN_MS_MAX),
            Kind::Rot | Kind::Misdirected | Kind::DiskLost => rng.range(1_500, DOWN_MS_MAX),
            Kind::RollingRestart => rng.range(50, 1_000),
            Kind::HungDisk => rng.range(500, 6_000),
            _ => rng.range(100, DOWN_MS_MAX),
        });
        faults.push(Fault { at, kind, node, peer, lasts, dice: rng.next_u64() });
    }
    faults
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shape { nodes, workers, .. } = self.shape;
        let clients: u64 = self.workloads.iter().map(|l| l.clients).sum();
        writeln!(
            f,
            "{nodes} nodes with {workers} workers, {clients} clients, {} faults within {:.1} s",
            self.faults.len(),
            self.faulty.as_secs_f64()
        )?;
        writeln!(f, "{:?}", self.shape)?;
        writeln!(f, "{:?}", self.rates)?;
        writeln!(f, "clients wait {:?}", self.client_timeout)?;
        for fault in &self.faults {
            writeln!(f, "  {:>8.3} s  {fault}", fault.at.as_secs_f64())?;
        }
        write!(f, "{}", self.upkeep)
    }
}
