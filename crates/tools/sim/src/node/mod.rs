//! One simulated process: the server's state machines, joined by queues that the simulator steps at random times. It
//! carries out their outputs as crate `host` does (crates/host/src/process, peer/route.rs, worker/).

mod audit;
mod backups;
mod ballast;
mod clients;
mod control;
mod coordination;
mod disks;
mod etcd_client;
mod identity;
mod late_maps;
mod peers;
mod purging;
mod redis;
mod restore;
mod start;
mod watching;
mod worker;

pub use audit::StoredLog;
pub use ballast::{BALLAST_KEYS, BALLAST_SHARD, ballast_key};
pub use clients::{NoHandle, Sent};
pub use disks::Disks;
pub use etcd_client::etcd_shard;
pub use identity::Identity;
pub use start::{Start, gateway, record, records};
pub use watching::Wake;

use crate::invariants::{Broken, Seen};

use crate::plan::Focus;
use clients::Connection;
use cluster::{AdminCommand, ClusterMap, Eligibility, Feature, ForwardedReply, NodeRecord, PeerMessage, Request};
use command::{Fault, Reply};
use gateway::Gateway;
use node::{
    ConsensusInput, DispatchOutput, Dispatcher, Liveness, LivenessOutput, Read, RouteTable, Shared, StateInput, Task,
    worker_of,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId, WallMs};
use storage::Store;
use watching::{Ask, Watching};
use worker::Worker;

/// The interval between ticks, as in the server.
pub const TICK: Duration = Duration::from_millis(25);
/// The state side ticks every so many ticks.
const STATE_TICKS: u64 = 2;
/// Heartbeats are exchanged every so many ticks.
const LIVENESS_TICKS: u64 = 4;
/// The node's record in the cluster map is checked every so many ticks.
const RECORD_TICKS: u64 = 40;
/// Watchers that ask for progress notifications get one every so many ticks. The server sends one after ten minutes.
const PROGRESS_TICKS: u64 = 20;
/// The flusher looks for garbage every so many ticks.
const GARBAGE_TICKS: u64 = 16;
/// Keys removed in one step of garbage collection.
const GARBAGE_KEYS: usize = 64;

/// The receiver of a task's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// A connection, at this place of its pipeline, for a part of the request.
    Client { connection: u64, slot: u64, part: u32, shard: ShardId },
    /// A forwarded request, on behalf of a connection there.
    Peer { node: NodeId, id: u64, client: u64, shard: ShardId },
    /// An operator, by the number of its admin command.
    Operator(u64),
    /// The auditor, by the number of its request.
    Auditor(u64),
    /// The audit writer, by the number of its batch.
    AuditBatch(u64),
    /// The restorer, by the number of its request.
    Restorer(u64),
    /// The filler, by the number of its request.
    Filler(u64),
    /// The backup agent, by the number of its question.
    Cut(u64),
    /// The watchers of this node.
    Watching(Ask),
    /// A layer's task, by the number of its request.
    Layer(u64),
}

/// An output of a node, for the world to carry out.
#[derive(Debug)]
pub enum NodeEffect {
    /// Deliver a message.
    Send(NodeId, Box<PeerMessage>),
    /// Messages of transactions for a shard, which pass the disruptor.
    Transactions(ShardId, cluster::TransactionMessages),
    /// The same, once the node's published messages have arrived.
    AfterMessages(ShardId, cluster::TransactionMessages),
    /// Replies leave a connection.
    Replies(u64, Vec<Reply>),
    /// A message leaves for its subscribers.
    Published(Box<cluster::Publication>),
    /// A connection runs the commands behind one that waited.
    GoOn(u64),
    /// The consensus side of a worker has something to do.
    StepConsensus(usize),
    /// The state side of a worker has something to do.
    StepState(usize),
    /// The log thread of a worker has something to do.
    SyncLog(usize),
    /// Wake the watchers after at least this delay.
    Wake(Duration, Box<Wake>),
    /// An observation for the invariants.
    Seen(Seen),
    /// An invariant of a single machine is broken.
    Broken(Broken),
    /// The process cannot go on.
    Fatal(String),
    /// A replica is quarantined until it is rebuilt, and why.
    Quarantined(ShardId, String),
    /// A quarantined replica was rebuilt.
    Rebuilt(ShardId),
    /// The backup agent has a task for the store.
    BackupTask(Box<backup::Assignment>),
    /// The answer to its question with this number.
    CutAnswered(u64, Option<Reply>),
    /// The backup agent logs a warning.
    BackupWarning(String),
    /// A replica moved away, and is gone.
    Released(ShardId),
    /// A request waits for a read from the disk.
    Fetch,
    /// A replica installed a snapshot.
    SnapshotInstalled(ShardId),
    /// Replicas that were compared differ, and how.
    Differ(ShardId, String),
    /// The answer to the operator's admin command with this number.
    OperatorAnswered(u64, Result<Reply, Fault>),
    /// The answer to the restorer's request with this number.
    RestorerAnswered(u64, Result<Reply, Fault>),
    /// The answer to the filler's request with this number.
    FillerAnswered(u64, Result<Reply, Fault>),
    /// The answer to the auditor's request with this number.
    Audited(u64, Result<Reply, Fault>),
    /// The answer to a layer's request with this number.
    LayerAnswered(u64, Result<Reply, Fault>),
}

impl NodeEffect {
    fn send(to: NodeId, message: PeerMessage) -> NodeEffect {
        NodeEffect::Send(to, Box::new(message))
    }

    fn wake(after: Duration, wake: Wake) -> NodeEffect {
        NodeEffect::Wake(after, Box::new(wake))
    }
}

/// A running process.
pub struct SimNode {
    id: NodeId,
    /// The record that the cluster map should have of this node.
    record: NodeRecord,
    /// The cluster maps before and after the changes that the world has not taken yet.
    map_change: Option<(Arc<ClusterMap>, Arc<ClusterMap>)>,
    shared: Arc<Shared>,
    gateway: Arc<Gateway>,
    dispatcher: Dispatcher<Waiter>,
    liveness: Liveness,
    links: BTreeSet<NodeId>,
    workers: Vec<Worker>,
    store: Store,
    connections: BTreeMap<u64, Connection>,
    watching: Watching,
    audit: audit::AuditWriter,
    backups: backups::Backups,
    /// The number of forwarded requests in flight, by their node and connection.
    forwarded: BTreeMap<(NodeId, u64), u32>,
    quarantined: BTreeSet<ShardId>,
    /// The number of snapshots that it has installed, by shard.
    snapshots: BTreeMap<ShardId, u64>,
    condition: Eligibility,
    /// Whether ballast fills the disk up to its reserve.
    is_at_reserve: bool,
    /// See `Shape::proxies`.
    proxies: bool,
    /// See `Shape::late_maps`.
    late_maps: Option<late_maps::LateMaps>,
    /// See `Shape::disruptions`.
    disruptions: Option<Focus>,
    /// Whether its engine has files, whose format depends on the cluster version.
    has_tables: bool,
    keys: Arc<encryption::MemKeys>,
    /// See `Shape::key_rounds`.
    key_rounds: u64,
    flush_bytes: u64,
    flushed_at: Mono,
    purger: node::purge::Purger,
}

impl SimNode {
    /// A message arrives.
    pub fn receive(&mut self, from: NodeId, message: PeerMessage, now: Mono, wall: WallMs, out: &mut Vec<NodeEffect>) {
        match message {
            PeerMessage::Forward { id, .. } if self.workers.is_empty() => {
                let outcome = ForwardedReply::Failed(Fault::NotLeader { leader: None });
                out.push(NodeEffect::send(from, PeerMessage::ForwardReply { id, outcome }));
            }
            PeerMessage::Raft { shard, message } => {
                let worker = self.worker_of(shard);
                self.consensus_input(worker, ConsensusInput::Raft(shard, message), out);
            }
            PeerMessage::Hibernate { shards } => {
                for worker in 0..self.workers.len() {
                    let ours: Vec<_> = shards.iter().filter(|(s, ..)| self.worker_of(*s) == worker).copied().collect();
                    if !ours.is_empty() {
                        self.consensus_input(worker, ConsensusInput::Hibernate(from, ours), out);
                    }
                }
            }
            PeerMessage::Forward { id, request } => self.forward(from, id, *request, now, wall, out),
            PeerMessage::ForwardReply { id, outcome } => self.dispatch(out, |d, o| d.replied(id, outcome, now, o)),
            PeerMessage::Unblock { shard, session, number, how } => {
                let worker = self.worker_of(shard);
                self.state_input(worker, StateInput::Unblock { shard, session, number, how }, out);
            }
            PeerMessage::ScriptRunning { shard } => {
                if let Some(shard) = self.shared.table().shards.get(&shard) {
                    shard.note_running_script(now);
                }
            }
            PeerMessage::Publishing { shard } => {
                if let Some(shard) = self.shared.table().shards.get(&shard) {
                    shard.messages.note_announcement(now);
                }
            }
            PeerMessage::SessionClosed { session } => self.tell_state(|| StateInput::SessionClosed(session), out),
            PeerMessage::Publish(publication) => {
                self.gateway.publish(&publication, now);
            }
            PeerMessage::Backup(encoded) => {
                let message = backup::Message::decode(&encoded).expect("all nodes encode alike");
                self.with_agent(now, wall, out, |agent, cx| agent.receive(cx, from, message));
            }
            PeerMessage::TrackingOn
            | PeerMessage::TrackingOff
            | PeerMessage::Changed(_)
            | PeerMessage::Pause(_)
            | PeerMessage::Directory { .. }
            | PeerMessage::Clients(_)
            | PeerMessage::UnknownRequest { .. } => {}
            PeerMessage::SnapshotOffer { shard, .. }
            | PeerMessage::SnapshotFetch { shard, .. }
            | PeerMessage::SnapshotData { shard, .. }
            | PeerMessage::SnapshotGone { shard, .. }
            | PeerMessage::SnapshotDone { shard, .. } => {
                let worker = self.worker_of(shard);
                self.state_input(worker, StateInput::Snapshot(from, message.into()), out);
            }
            PeerMessage::Liveness { .. }
            | PeerMessage::MapWanted
            | PeerMessage::Map { .. }
            | PeerMessage::MapDeltaWanted { .. }
            | PeerMessage::MapDelta { .. }
            | PeerMessage::UsersWanted
            | PeerMessage::Users { .. } => {
                let mut live = Vec::new();
                self.liveness.heard(from, &message, now, &mut live);
                self.live(live, now, out);
            }
        }
    }

    /// A read is answered here if the replica qualifies, unless the same connection has earlier requests in flight.
    fn forward(&mut self, from: NodeId, id: u64, request: Request, now: Mono, wall: WallMs, out: &mut Vec<NodeEffect>) {
        let (client, shard, table) = (request.session.client, request.shard, self.table());
        let is_first = request.is_replica_read() || !self.forwarded.contains_key(&(from, client));
        let handle = table.shards.get(&shard);
        let leader = handle.and_then(|handle| handle.leader());
        let read = handle
            .filter(|_| is_first)
            .map_or(Read::Pass, |handle| node::read(handle, &request, &self.gateway.memory, now, wall));
        *self.forwarded.entry((from, client)).or_default() += 1;
        let to = Waiter::Peer { node: from, id, client, shard };
        match read {
            Read::Done(reply, index) => self.answer_at(to, Ok(reply), index, out),
            Read::Long(read) => self.answer_at(to, read.run(&|| true), read.index, out),
            Read::Pass if request.is_replica_read() && leader != Some(self.id) => {
                self.answer(to, Err(Fault::NotLeader { leader }), out)
            }
            Read::Miss(_) | Read::Pass => {
                self.state_input(self.worker_of(shard), StateInput::Tasks(vec![Task::new(request, now, to)]), out)
            }
        }
    }

    /// A link came up or went down.
    pub fn link(&mut self, peer: NodeId, up: bool, now: Mono, out: &mut Vec<NodeEffect>) {
        if up {
            self.links.insert(peer);
            self.tell_state(|| StateInput::PeerFound(peer), out);
            self.liveness.link_up(peer);
            self.dispatch(out, |d, o| d.link_up(peer, now, o));
        } else {
            self.links.remove(&peer);
            self.liveness.link_down(peer, now);
            self.tell_consensus(|| ConsensusInput::LinkDown(peer), out);
            self.tell_state(|| StateInput::PeerLost(peer), out);
            self.dispatch(out, |d, o| d.link_down(peer, now, o));
        }
    }

    /// Continues from the time that an earlier process knew.
    pub fn recall_time(&mut self, known: node::KnownTime) {
        self.liveness.recall_time(known);
    }

    /// Updates the cluster time.
    pub fn compare_clocks(&mut self, now: Mono, machine: stdx::WallOffset) {
        self.liveness.compare_clocks(now, machine);
    }

    /// The state of the cluster time.
    pub fn clock(&self) -> node::ClockStatus {
        self.liveness.clock()
    }

    /// The periodic work of all machines; `round` counts ticks.
    pub fn tick(&mut self, round: u64, now: Mono, machine: stdx::WallOffset, out: &mut Vec<NodeEffect>) {
        for worker in 0..self.workers.len() {
            self.watch_sync(worker, now, out);
            self.consensus_input(worker, ConsensusInput::Tick, out);
            if round.is_multiple_of(STATE_TICKS) {
                self.state_input(worker, StateInput::Tick, out);
            }
            if self.workers[worker].log_has_work() {
                out.push(NodeEffect::SyncLog(worker));
            }
        }
        self.publish_condition(now, out);
        if round.is_multiple_of(STATE_TICKS) {
            self.dispatch(out, |d, o| d.tick(now, o));
            self.write_audit_log(now, out);
        }
        if round.is_multiple_of(LIVENESS_TICKS) {
            let mut live = Vec::new();
            let times = self.log_times(now);
            if self.liveness.observe(times) {
                for (worker, w) in self.workers.iter_mut().enumerate() {
                    w.probe_log(now);
                    out.push(NodeEffect::SyncLog(worker));
                }
            }
            self.compare_clocks(now, machine);
            self.liveness.tick(now, &mut live);
            self.live(live, now, out);
        }
        let is_outdated = |known: &NodeRecord| *known != self.record;
        if round.is_multiple_of(RECORD_TICKS) && self.table().map.nodes.get(&self.id.0).is_some_and(is_outdated) {
            self.suggest(&AdminCommand::Admit { node: self.id.0, record: self.record.clone() }, now, out);
        }
        if round.is_multiple_of(PROGRESS_TICKS) {
            self.notify_progress(now, out);
        }
        self.flush(round, now, out);
    }

    /// Announces the node's leader eligibility, if it has changed.
    fn publish_condition(&mut self, now: Mono, out: &mut Vec<NodeEffect>) {
        let condition = if self.is_at_reserve || self.workers.iter().any(|w| w.full) {
            Eligibility::Full
        } else if self.workers.iter().any(|w| w.stalled_at.is_some()) {
            Eligibility::Stalled
        } else {
            Eligibility::Eligible
        };
        if condition != std::mem::replace(&mut self.condition, condition) {
            let mut live = Vec::new();
            self.liveness.set_condition(condition, now, &mut live);
            self.live(live, now, out);
        }
    }

    /// One tick of the server's flush thread.
    fn flush(&mut self, round: u64, now: Mono, out: &mut Vec<NodeEffect>) {
        const AGE_MAX: Duration = Duration::from_secs(10);
        let bytes = self.store.memory_bytes();
        if bytes >= self.flush_bytes || (bytes > 0 && now.since(self.flushed_at) > AGE_MAX) {
            self.flushed_at = now;
            // A flush that fails is tried again: it stays in memory, and the log still holds it.
            if self.store.flush().is_ok_and(|report| report.replicas > 0) {
                self.tell_state(|| StateInput::Flushed, out);
            }
        }
        if !self.has_tables || self.table().map.cluster_version.allows(Feature::DamageRepair) {
            out.extend(self.store.confine_damage().err().map(|error| NodeEffect::Broken(error.to_string())));
        }
        if round.is_multiple_of(GARBAGE_TICKS) {
            for worker in &self.workers {
                // Without free space there is nothing to prepare.
                let _ = worker.preparer.prepare();
            }
            // A later step retries what cannot be removed.
            let _ = node::hosting::remove_orphans(self.id, &self.table(), &self.store);
            let _ = self.store.collect_garbage(GARBAGE_KEYS);
        }
    }

    /// A replica in the engine that this process does not host.
    pub fn orphan(&self) -> Option<ShardId> {
        let table = self.table();
        let is_hosted = |shard: &ShardId| table.shards.get(shard).is_some_and(|handle| handle.local.is_some());
        self.store.replicas().iter().map(|replica| replica.shard()).find(|shard| !is_hosted(shard))
    }

    /// Whether no replica here is damaged.
    pub fn is_intact(&self) -> bool {
        self.quarantined.is_empty()
    }

    /// Panics if one of the machines that any step may drive has broken an invariant. A worker's are checked after their own steps.
    pub fn check_invariants(&self) {
        self.dispatcher.check_invariants();
        self.liveness.check_invariants();
    }

    /// A shard whose replica here is being rebuilt.
    pub fn first_quarantined(&self) -> Option<ShardId> {
        self.quarantined.first().copied()
    }

    /// Whether a replica here is being rebuilt.
    pub fn is_quarantined(&self, shard: ShardId) -> bool {
        self.quarantined.contains(&shard)
    }

    /// The route table of this process.
    pub fn table(&self) -> Arc<RouteTable> {
        self.shared.table()
    }

    /// Shards whose local replica stands at an index, with the checksum of the state.
    pub fn checksums(&self) -> Vec<(ShardId, u64, u64)> {
        let replicas = self.store.replicas();
        let sum = |r: &storage::Replica| r.snapshot().and_then(|s| Ok((s.applied().index, s.checksum()?)));
        replicas
            .iter()
            .filter(|r| !self.is_quarantined(r.shard()))
            .filter_map(|r| sum(r).ok().map(|(index, checksum)| (r.shard(), index, checksum)))
            .collect()
    }

    /// Lengths of queues and other amounts that must stay bounded.
    pub fn amounts(&self) -> [(&'static str, usize); 6] {
        let most = |f: fn(&Worker) -> usize| self.workers.iter().map(f).max().unwrap_or(0);
        [
            ("inputs of a consensus side", most(|w| w.to_consensus.len())),
            ("inputs of a state side", most(|w| w.to_state.len())),
            ("write sets waiting for the log", most(|w| w.to_log.len())),
            ("unanswered tasks of a worker", most(|w| w.state.unanswered())),
            ("requests waiting in the dispatcher", self.dispatcher.pending()),
            ("bytes of tables in memory", self.store.memory_bytes() as usize),
        ]
    }

    /// Gives an answer of a local worker.
    fn answer(&mut self, to: Waiter, outcome: Result<Reply, Fault>, out: &mut Vec<NodeEffect>) {
        let index = match to {
            Waiter::Cut(_) => 0,
            Waiter::Client { shard, .. } | Waiter::Peer { shard, .. } => self.table().reply_index(shard),
            Waiter::Restorer(_) | Waiter::Filler(_) | Waiter::Layer(_) => 0,
            Waiter::Operator(_) | Waiter::Auditor(_) | Waiter::AuditBatch(_) | Waiter::Watching(_) => 0,
        };
        self.answer_at(to, outcome, index, out);
    }

    /// Gives an answer that is no newer than the log index `index`.
    fn answer_at(&mut self, to: Waiter, outcome: Result<Reply, Fault>, index: u64, out: &mut Vec<NodeEffect>) {
        match to {
            Waiter::Client { connection, slot, part, .. } => {
                if let Some(opened) = self.connections.get_mut(&connection) {
                    opened.deliver((slot, part), outcome, index, &self.shared.table(), out);
                }
            }
            Waiter::Peer { node, id, client, .. } => {
                if let Some(count) = self.forwarded.get_mut(&(node, client)) {
                    *count -= 1;
                    if *count == 0 {
                        self.forwarded.remove(&(node, client));
                    }
                }
                let outcome = match outcome {
                    Ok(reply) => ForwardedReply::Done(reply, index),
                    Err(fault) => ForwardedReply::Failed(fault),
                };
                out.push(NodeEffect::send(node, PeerMessage::ForwardReply { id, outcome }));
            }
            Waiter::Restorer(number) => out.push(NodeEffect::RestorerAnswered(number, outcome)),
            Waiter::Filler(number) => out.push(NodeEffect::FillerAnswered(number, outcome)),
            Waiter::Layer(number) => out.push(NodeEffect::LayerAnswered(number, outcome)),
            Waiter::Operator(number) => out.push(NodeEffect::OperatorAnswered(number, outcome)),
            Waiter::Auditor(number) => out.push(NodeEffect::Audited(number, outcome)),
            Waiter::AuditBatch(number) => self.audit_batch_answered(number, &outcome),
            Waiter::Cut(number) => out.push(NodeEffect::CutAnswered(number, outcome.ok())),
            Waiter::Watching(ask) => out.push(NodeEffect::wake(Duration::ZERO, Wake::Answer(ask, outcome))),
        }
    }

    fn dispatch(
        &mut self,
        out: &mut Vec<NodeEffect>,
        f: impl FnOnce(&mut Dispatcher<Waiter>, &mut Vec<DispatchOutput<Waiter>>),
    ) {
        let mut effects = Vec::new();
        f(&mut self.dispatcher, &mut effects);
        for effect in effects {
            match effect {
                DispatchOutput::Local { worker, task } => self.state_input(worker, StateInput::Tasks(vec![task]), out),
                DispatchOutput::Send(to, message) => out.push(NodeEffect::send(to, message)),
                DispatchOutput::Reply(to, outcome, index) => self.answer_at(to, outcome, index, out),
            }
        }
    }

    fn live(&mut self, effects: Vec<LivenessOutput>, now: Mono, out: &mut Vec<NodeEffect>) {
        for effect in effects {
            match effect {
                LivenessOutput::Send(to, message) => out.push(NodeEffect::send(to, message)),
                LivenessOutput::Unreachable(node) => {
                    self.tell_consensus(|| ConsensusInput::Unreachable(node), out);
                    // The node's blocked clients must not take elements that cannot be delivered.
                    self.tell_state(|| StateInput::PeerLost(node), out);
                    self.dispatch(out, |d, o| d.link_down(node, now, o));
                    self.dispatch(out, |d, o| d.leaders_changed(now, o));
                }
                LivenessOutput::Reachable(node) => {
                    self.tell_consensus(|| ConsensusInput::LinkUp(node), out);
                    self.tell_state(|| StateInput::PeerFound(node), out);
                    if self.links.contains(&node) {
                        self.dispatch(out, |d, o| d.link_up(node, now, o));
                    }
                }
                LivenessOutput::Eligibility(node, eligibility) => self.tell_eligibility(node, eligibility, out),
                LivenessOutput::LeadersChanged => self.dispatch(out, |d, o| d.leaders_changed(now, o)),
                LivenessOutput::NewMap(map) => self.adopt(&map, now, out),
                LivenessOutput::NewUsers(users) => drop(self.gateway.adopt_users(&users)),
            }
        }
    }

    fn tell_eligibility(&mut self, node: NodeId, eligibility: Eligibility, out: &mut Vec<NodeEffect>) {
        self.tell_consensus(|| ConsensusInput::Eligibility(node, eligibility), out);
        self.tell_state(|| StateInput::Eligibility(node, eligibility), out);
    }

    fn worker_of(&self, shard: ShardId) -> usize {
        worker_of(shard, self.workers.len())
    }

    fn tell_state(&mut self, input: impl Fn() -> StateInput<Waiter>, out: &mut Vec<NodeEffect>) {
        for worker in 0..self.workers.len() {
            self.state_input(worker, input(), out);
        }
    }

    fn tell_consensus(&mut self, input: impl Fn() -> ConsensusInput, out: &mut Vec<NodeEffect>) {
        for worker in 0..self.workers.len() {
            self.consensus_input(worker, input(), out);
        }
    }

    /// An input that can wait is handled with the next one, a tick at the latest.
    fn consensus_input(&mut self, worker: usize, input: ConsensusInput, out: &mut Vec<NodeEffect>) {
        // A gateway has no workers.
        let Some(queues) = self.workers.get_mut(worker) else { return };
        if !input.can_wait() {
            out.push(NodeEffect::StepConsensus(worker));
        }
        queues.to_consensus.push_back(input);
    }

    fn state_input(&mut self, worker: usize, input: StateInput<Waiter>, out: &mut Vec<NodeEffect>) {
        let Some(queues) = self.workers.get_mut(worker) else { return };
        if !matches!(&input, StateInput::Event(event) if event.can_wait()) {
            out.push(NodeEffect::StepState(worker));
        }
        queues.to_state.push_back(input);
    }
}
