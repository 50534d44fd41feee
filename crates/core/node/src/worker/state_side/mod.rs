//! The state side of a worker: evaluates commands on leaders, applies committed entries on all replicas, and replies.
//!
//! Invariants:
//! - A shard is in `shards` or offloaded, never both.
//! - Each replica keeps the invariants of `crate::replica`.

mod broadcasts;
mod cuts;
mod events;
mod loads;
mod offload;
mod presence;
mod restore_timeouts;
mod shortages;
mod snapshots;
mod system;
mod transfer;

pub use offload::{Offload, OffloadReason, Returned};
pub use transfer::{Copied, CopyTask, TransferConfig};

use crate::io::{StateEvent, StateInput, StateOutput, Task};
use crate::memory::MemoryBudget;
use crate::milestone::Stamper;
use crate::replica::{CheckConfig, Fetched, ReplicaMachine, Round, Route, SplitConfig, route};
use crate::shared::ShardHandle;
use crate::worker::shard_set::ShardSet;
use cluster::placement::Rules;
use cluster::{ClusterVersion, Feature, NamespaceId, NodeRecord, Work};
use command::Reply;
use offload::{Broadcast, Offloads};
use presence::Presence;
use state::coordination::Limits;
use state::{Budget, ScriptLimits, ScriptServer};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId, ShardMap, WallMs};
use storage::{EngineError, Replica};
use system::SystemShard;
use transfer::Transfers;

/// How the state side behaves.
#[derive(Clone, Debug)]
pub struct StateConfig {
    /// Snapshot transfer.
    pub transfer: TransferConfig,
    /// How often a leader looks for expired keys and garbage.
    pub sweep_interval: Duration,
    /// The nodes as this node's configuration lists them, for the system shard's records.
    pub nodes: BTreeMap<u64, NodeRecord>,
    /// The number of shards of the sharded namespace in a new cluster.
    pub shards: u16,
    /// The limits of one run of a script.
    pub scripts: ScriptLimits,
    /// Answers server commands from scripts. Without it they are refused.
    pub script_server: Option<Arc<dyn ScriptServer>>,
    /// Starts the threads on which scripts across shards are suspended.
    pub script_threads: Option<state::cross_shard::SpawnThread>,
    /// The setting `databases`.
    pub databases: u16,
    /// The limits of etcd namespaces.
    pub coordination: Limits,
    /// The budget of each namespace's shards, until CONFIG SET overrides it.
    pub budgets: BTreeMap<NamespaceId, Budget>,
    /// The placement rules, used while this node leads the system shard.
    pub placement: Rules,
    /// How replicas are compared.
    pub check: CheckConfig,
    /// How shards are split.
    pub split: SplitConfig,
    /// The cluster version, until `StateInput::ClusterVersion` changes it.
    pub cluster_version: ClusterVersion,
    /// The memory for replies.
    pub memory: Arc<MemoryBudget>,
}

/// The most spans that a worker begins within one checksum timeout. Each holds a snapshot from the commit of its entry.
const SPANS_PER_TIMEOUT: u32 = 10;

/// How often a leader looks for expired keys by default: as often as Redis does at `hz 10`.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// All shards of one worker.
pub struct StateSide<R> {
    config: StateConfig,
    /// The shards that are not offloaded.
    shards: ShardMap<Box<ReplicaMachine<R>>>,
    offloads: Offloads<R>,
    touched: ShardSet,
    transfers: Transfers,
    /// The events of shards that are installing a snapshot, in order. Their tasks wait in the shard's queue.
    held: BTreeMap<ShardId, Vec<StateEvent>>,
    holds: cuts::Holds,
    /// Marks that wait for their shard's transactions, each until a time.
    waiting_marks: Vec<(Mono, Task<R>)>,
    system: SystemShard,
    presence: Presence,
    node: NodeId,
    rng: Rng,
    draining: bool,
    /// The earliest time for the next span of a consistency check.
    span_at: Mono,
    /// A fatal error is ending the process, so all input is ignored.
    failed: bool,
    stamper: Stamper<R>,
}

impl<R: Clone> StateSide<R> {
    /// The state side of the replicas in `replicas`.
    #[must_use]
    pub fn new(
        node: NodeId,
        config: StateConfig,
        replicas: Vec<(Arc<ShardHandle>, Arc<Replica>)>,
        mut rng: Rng,
    ) -> StateSide<R> {
        let first_snapshot = rng.next_u64() >> 1;
        StateSide {
            transfers: Transfers::new(node, config.transfer, first_snapshot),
            system: SystemShard::new(node, &config),
            presence: Presence::default(),
            node,
            shards: replicas
                .into_iter()
                .map(|(handle, replica)| (handle.id, Box::new(ReplicaMachine::new(node, handle, replica, &config))))
                .collect(),
            config,
            offloads: Offloads::new(),
            touched: ShardSet::default(),
            held: BTreeMap::new(),
            holds: cuts::Holds::default(),
            waiting_marks: Vec::new(),
            rng,
            draining: false,
            span_at: Mono(0),
            failed: false,
            stamper: |_, _| {},
        }
    }

    /// Reports the progress of each task to its waiter.
    #[must_use]
    pub fn with_stamper(mut self, stamper: Stamper<R>) -> StateSide<R> {
        self.shards.values_mut().for_each(|shard| shard.set_stamper(stamper));
        StateSide { stamper, ..self }
    }

    /// Handles one input. Effects that are batched per round appear at the next `advance`.
    pub fn handle(&mut self, mut input: StateInput<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        if self.failed {
            return;
        }
        if !self.holds.is_empty() || !self.offloads.is_empty() {
            let passed = self.hold_for_cut(input, now, wall, out).and_then(|input| self.offloads.hold(input, out));
            let Some(passed) = passed else { return };
            input = passed;
        }
        match input {
            StateInput::Tasks(tasks) => self.tasks(tasks, now, wall, out),
            StateInput::Event(event) => self.event(event, now, wall, out),
            StateInput::Tick => self.tick(now, wall, out),
            StateInput::SessionClosed(session) => self.broadcast(Broadcast::SessionClosed(session), now, wall, out),
            StateInput::Flushed => self.touched.extend(self.shards.keys().copied()),
            StateInput::Snapshot(from, message) => self.snapshot(from, *message, now, wall, out),
            StateInput::Copied(copied) => self.copied(*copied, now, wall, out),
            StateInput::Returned(returned) => self.returned(returned, now, wall, out),
            StateInput::Fetched(Fetched { shard: id, session }) => {
                if let Some(shard) = self.shards.get_mut(&id) {
                    shard.fetched(session, &mut Round { now, wall, rng: &mut self.rng, out });
                    self.touched.insert(id);
                }
            }
            StateInput::Unblock { shard, session, number, how } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.unblock(session, number, how, out);
                }
            }
            StateInput::PeerLost(node) => {
                self.presence.lost(node, now);
                self.broadcast(Broadcast::PeerLost(node), now, wall, out);
            }
            StateInput::PeerFound(node) => self.presence.found(node),
            StateInput::Eligibility(node, eligibility) => self.presence.eligibility(node, eligibility),
            StateInput::ClusterVersion(version) => self.config.cluster_version = version,
            StateInput::Host(handle) => {
                if let Some(replica) = handle.local.as_ref().map(|local| local.replica.clone()) {
                    let mut shard = Box::new(ReplicaMachine::new(self.node, handle, replica, &self.config));
                    shard.set_stamper(self.stamper);
                    self.shards.insert(shard.handle().id, shard);
                }
            }
            StateInput::Drain => {
                self.draining = true;
                self.broadcast(Broadcast::Drain, now, wall, out);
            }
        }
    }

    /// Ends a round: settles, proposes, and reports progress of every shard that was touched.
    pub fn advance(&mut self, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        if self.failed {
            return;
        }
        let touched = self.touched.take();
        for &id in &touched {
            let Some(shard) = self.shards.get_mut(&id).filter(|_| !self.transfers.is_installing(id)) else { continue };
            let round = &mut Round { now, wall, rng: &mut self.rng, out };
            if let Err(error) = shard.advance(round) {
                self.failed |= fence(shard, &error, round);
                continue;
            }
            if let Some(progress) = shard.progress() {
                out.push(StateOutput::Consensus(progress));
            }
            if shard.wants_offload() {
                self.offload(id, now, out);
            }
        }
        self.touched.recycle(touched);
        if !self.waiting_marks.is_empty() {
            self.retry_marks(now, wall, out);
        }
    }

    /// The number of unanswered tasks and proposals. It visits every shard.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.shards.values().map(|shard| shard.unanswered()).sum::<usize>() + self.offloads.unanswered()
    }

    /// Checks the invariants of this side and of its shards that are not offloaded, for the simulator. It visits every
    /// shard, wait and pending proposal.
    ///
    /// # Panics
    /// When an invariant is violated.
    pub fn check_invariants(&self) {
        for (id, shard) in &self.shards {
            assert!(!self.offloads.contains(*id), "{id}: a shard is here or offloaded, never both");
            shard.check_invariants();
        }
        self.offloads.check_invariants();
        self.transfers.check_invariants();
        self.holds.values().for_each(cuts::Hold::check_invariants);
    }

    /// Hands tasks to their shards in order, a run at a time.
    fn tasks(&mut self, tasks: Vec<Task<R>>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let mut tasks = tasks.into_iter();
        while let Some(first) = tasks.as_slice().first() {
            let (id, left) = (first.request.shard, tasks.len());
            if first.short_command().is_some()
                && !self.transfers.is_installing(id)
                && let Some(shard) = self.shards.get_mut(&id)
            {
                self.touched.insert(id);
                let round = &mut Round { now, wall, rng: &mut self.rng, out };
                if let Err(error) = shard.run(&mut tasks, round) {
                    self.failed |= fence(shard, &error, round);
                }
            }
            if tasks.len() == left
                && let Some(task) = tasks.next()
            {
                self.task(task, now, wall, out);
            }
        }
    }

    fn task(&mut self, task: Task<R>, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let id = task.request.shard;
        let Some(shard) = self.shards.get_mut(&id) else {
            out.push(StateOutput::Bounce(task, None));
            return;
        };
        if self.transfers.is_installing(id) {
            return shard.wait(task, out);
        }
        if let Work::Control(control) = &task.request.work {
            match route(control, shard.handle().layout) {
                Route::Cut(step) => return self.cut_step(step, task, now, wall, out),
                Route::Planner(report) if shard.leads() => {
                    if let Some(reply) = self.system.report(report, &mut self.presence, now) {
                        return out.push(StateOutput::Reply(task.to, Ok(reply)));
                    }
                }
                // A new cluster has not stored its first map yet.
                Route::Admin(_) if !self.system.has_map() => return out.push(StateOutput::Bounce(task, None)),
                Route::Admin(command) if shard.leads() && self.system.collects(command) => {
                    return out.push(StateOutput::Reply(task.to, Ok(Reply::OK)));
                }
                _ => {}
            }
        }
        self.touched.insert(id);
        let round = &mut Round { now, wall, rng: &mut self.rng, out };
        if let Err(error) = shard.task(task, round) {
            self.failed |= fence(shard, &error, round);
        }
    }

    /// Advances consistency checks: one step of one shard per tick, to leave the worker time for requests.
    fn check(&mut self, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let config = self.config.check;
        let (mut is_busy, round) = (false, &mut Round { now, wall, rng: &mut self.rng, out });
        for shard in self.shards.values_mut() {
            match shard.step_checksum(&config, !is_busy, round) {
                Ok(has_more) => is_busy |= has_more,
                Err(error) => self.failed |= fence(shard, &error, round),
            }
            self.touched.extend(shard.has_deferred_checksum().then(|| shard.handle().id));
        }
        if is_busy || self.draining || now < self.span_at || !self.config.cluster_version.allows(Feature::Comparing) {
            return;
        }
        if self.shards.values_mut().any(|shard| shard.begin_span(&config, round)) {
            self.span_at = now + config.timeout / SPANS_PER_TIMEOUT;
        }
    }
}

/// Takes a failed replica out of service and bounces its waiting tasks. Only damaged data starts a repair or rebuild.
/// Any other error, such as the limit of open files, may be transient and may hit all nodes at once: if each discarded
/// its data, the shard would be lost. So the process ends, and the next one continues from the disk. Returns whether
/// the process must end.
fn fence<R: Clone>(shard: &mut ReplicaMachine<R>, error: &EngineError, round: &mut Round<'_, R>) -> bool {
    assert_ne!(*error, EngineError::Miss, "a miss is fetched, and never fails a replica");
    let id = shard.handle().id;
    if !matches!(error, EngineError::Damaged(_)) {
        shard.stop_serving(round);
        round
            .out
            .push(StateOutput::Failed(format!("the replica of {id} cannot go on, and nothing of it is lost: {error}")));
        return true;
    }
    shard.quarantine(error.to_string(), round);
    false
}
