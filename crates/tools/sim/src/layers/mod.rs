//! The layers' own code in a simulated cluster: sessions, the service registry, idempotency keys and metering. The job of erasures
//! is `async` too, and runs here in the same way.
//!
//! ```text
//!   a scenario's clients ─▶ the layer ─▶ Keyspace ─▶ Host ─▶ gateway::etcd::route ─▶ the cluster
//!          └▶ checker        └──────── tasks of one process, on its Executor ────────┘
//! ```
//!
//! As in the server, a layer runs inside each node: it reads that node's clocks, pauses with it and dies with it. A scenario's
//! checker outlives the processes, and judges each answer when it arrives.
//!
//! Invariant: a checker assumes that an operation which failed with an unknown outcome, was cancelled, or died with its process
//! may take effect at any later time.

pub(crate) mod available;
mod erasures;
mod executor;
mod host;
mod idempotency;
mod imports;
mod metering;
pub(crate) mod pauses;
mod registry;
mod rollback;
mod sessions;
pub(crate) mod transactions;
mod tree;

pub(crate) use erasures::subjects_in;
pub(crate) use executor::Executor;
pub(crate) use host::{Answer, Clocks, Effect, Host, Phase, Surroundings};

use crate::fault::{Fault, Kind};
use crate::plan::Plan;
use crate::upkeep::Work;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;
use stdx::{NodeId, Rng};
use strum::IntoStaticStr;

/// Separates the random stream of a layer's plans from those of ordinary seeds.
const STREAM: u64 = 0x006c_6179_6572;
/// Cluster sizes: some nodes must be able to lag, and with more than three, some have no replica.
const NODES: RangeInclusive<u64> = 3..=5;
/// Each plan gets this many more faults that leave a replica behind.
const LAG_FAULTS: usize = 3;
const LAG_KINDS: [Kind; 3] = [Kind::Partition, Kind::StuckState, Kind::Pause];

/// How often each case that a checker depends on has occurred.
pub type Cases = BTreeMap<&'static str, u64>;

/// A feature that has plans of its own. Most are built on a coordination namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Layer {
    /// User sessions.
    Sessions,
    /// The service registry, with its KV store, locks and health checks.
    Registry,
    /// Idempotency keys.
    Idempotency,
    /// Usage records.
    Metering,
    /// The erasure of data subjects.
    Erasure,
    /// Revocations in a rollback.
    Rollback,
    /// Transactions across the shards of a `single` namespace.
    Transactions,
    /// Reads without leases, under pauses that monotonic clocks do not count.
    Pauses,
    /// The protocol between the sites of an available namespace, against an oracle. It has no cluster, and uses only its plan's seed.
    Sites,
    /// An available namespace in a cluster.
    Available,
    /// Nodes that start from empty, old and foreign data directories. Like `Sites`, it uses only its plan's seed.
    Directories,
    /// A cluster and its copy, which write to one archive. Like `Sites`, it uses only its plan's seed.
    Copies,
    /// Imports into an etcd namespace that keep their revisions.
    Imports,
    /// ZooKeeper's sessions, writes and watches.
    Zookeeper,
}

/// A layer's clients and their checker.
pub(crate) trait Scenario {
    /// The cases that it counts.
    fn cases(&self) -> Vec<&'static str>;

    /// Spawns the tasks of a process that has started.
    fn start(&self, host: &Host, executor: &mut Executor);

    /// Spawns the final checks. The cluster is healed, and all clients have finished.
    fn conclude(&self, host: &Host, executor: &mut Executor);
}

impl Layer {
    /// All of them.
    pub const ALL: [Layer; 14] = [
        Layer::Sessions,
        Layer::Registry,
        Layer::Idempotency,
        Layer::Metering,
        Layer::Erasure,
        Layer::Rollback,
        Layer::Transactions,
        Layer::Pauses,
        Layer::Sites,
        Layer::Available,
        Layer::Directories,
        Layer::Copies,
        Layer::Imports,
        Layer::Zookeeper,
    ];

    /// Its name in reports and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// What runs its seeds, if it has a world of its own instead of a plan.
    pub(crate) fn own_run(self) -> Option<fn(u64) -> crate::Outcome> {
        match self {
            Layer::Sites => Some(crate::sites::run),
            Layer::Copies => Some(crate::copies::run),
            Layer::Directories => Some(crate::directories::run),
            _ => None,
        }
    }

    /// The plan of a seed: an ordinary cluster and its faults, with this layer in place of the workloads.
    #[must_use]
    pub fn plan(self, seed: u64) -> Plan {
        let mut rng = Rng::new(seed ^ STREAM);
        let mut plan = Plan::draw_in_memory(rng.next_u64());
        let (nodes, faulty_max) = match self {
            _ if self.own_run().is_some() => return Plan { seed, layer: Some(self), ..plan },
            Layer::Pauses => return pauses::plan(seed),
            Layer::Available => (available::NODES, available::FAULTY_MAX),
            Layer::Transactions => (NODES, transactions::FAULTY_MAX),
            _ => (NODES, Duration::MAX),
        };
        while !nodes.contains(&plan.shape.nodes) || plan.faulty > faulty_max {
            plan = Plan::draw_in_memory(rng.next_u64());
        }
        plan.layer = Some(self);

        // Layers use no sharded namespace, need the current cluster version, and read pages that exceed the small frames.
        (plan.shape.shards, plan.shape.frame_bytes_max, plan.shape.merge_cold) = (1, 0, false);
        match self {
            Layer::Transactions => transactions::adapt(&mut plan, &mut rng),
            Layer::Available => available::adapt(&mut plan, &mut rng),
            _ => leave_to_scenario(&mut plan),
        }
        plan.draw_engine(seed);
        plan.follow_seed_range(seed);
        if self == Layer::Erasure {
            // Its checker searches the files.
            plan.shape.key_rounds = 0;
            plan.shape.tables.iter_mut().for_each(|tables| tables.compression = false);
        }
        plan.upkeep.fit(plan.shape.nodes);
        let lag_faults = if transactions::is_focused(&plan) { 0 } else { LAG_FAULTS };
        for _ in 0..lag_faults {
            plan.faults.push(lag_fault(&plan, &mut rng));
        }
        plan.faults.sort_by_key(|fault| fault.at);
        plan
    }

    pub(crate) fn scenario(self, plan: &Plan, rng: &mut Rng) -> Option<Box<dyn Scenario>> {
        Some(match self {
            Layer::Sessions => Box::new(sessions::SessionsScenario::new(plan, rng)),
            Layer::Registry => Box::new(registry::RegistryScenario::new(plan, rng)),
            Layer::Idempotency => Box::new(idempotency::IdempotencyScenario::default()),
            Layer::Metering => Box::new(metering::MeteringScenario::default()),
            Layer::Erasure => Box::new(erasures::ErasureScenario::default()),
            Layer::Imports => Box::new(imports::ImportScenario),
            Layer::Zookeeper => Box::new(tree::TreeScenario::default()),
            Layer::Rollback => Box::new(rollback::RollbackScenario),
            _ => return None,
        })
    }
}

fn leave_to_scenario(plan: &mut Plan) {
    plan.workloads.clear();
    plan.faults
        .retain(|fault| !matches!(fault.kind, Kind::Split | Kind::Merge | Kind::Namespace | Kind::AllClocksLeap));
    // The filler is a workload of its own, and some checkers read the engines.
    plan.faults.retain(|fault| !matches!(fault.kind, Kind::FullCluster | Kind::DoubleDamage));
    plan.upkeep.chores.retain(|chore| matches!(chore.work, Work::Join(_) | Work::Leave(_) | Work::Gateway));
}

fn lag_fault(plan: &Plan, rng: &mut Rng) -> Fault {
    let (nodes, node) = (plan.shape.nodes, 1 + rng.below(plan.shape.nodes));
    Fault {
        at: Duration::from_millis(rng.range(2_000, plan.faulty.as_millis() as u64)),
        kind: LAG_KINDS[rng.below(LAG_KINDS.len() as u64) as usize],
        node: NodeId(node),
        peer: NodeId(1 + node % nodes),
        lasts: Duration::from_millis(rng.range(200, 3_000)),
        dice: rng.next_u64(),
    }
}

impl FromStr for Layer {
    type Err = String;

    fn from_str(name: &str) -> Result<Layer, String> {
        let found = Layer::ALL.into_iter().find(|layer| layer.name() == name);
        found.ok_or_else(|| format!("the layers are {}", Layer::ALL.map(Layer::name).join(", ")))
    }
}
