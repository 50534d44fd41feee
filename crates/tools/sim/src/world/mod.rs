//! The simulated world: nodes, network and clients, and the loop that runs their events.
//!
//! The world moves messages, runs processes and injects the planned faults. Everything else is one of the `actors`, or a check that
//! reads the `machines`.

mod actions;
mod actors;
mod agenda;
mod archivist;
mod auditor;
mod clients;
mod clocks;
mod cut_restorer;
mod disruptor;
mod double_damage;
mod effects;
mod engines;
mod erasures;
mod faults;
mod filler;
mod follower;
mod gateway_node;
mod lags;
mod layers;
mod loads;
mod machines;
mod membership;
mod metered;
mod operators;
mod privacy;
mod quotas;
mod region_loss;
mod reshape;
mod restorer;
mod sites;
mod slot;
mod survival;
#[cfg(test)]
mod tests;
mod transactions;

pub use clients::Group;
pub use clocks::untimely;
pub use region_loss::lose_regions;
pub use sites::diverged;
pub use transactions::unresolved;

use crate::costs::meter::Meter;
use crate::fault::{Counts, Fault, Kind};
use crate::invariants::{Broken, Invariants};
use crate::layers::Cases;
use crate::network::Network;
use crate::node::{NodeEffect, TICK, Wake, records};
use crate::plan::Plan;
use actors::Actors;
use agenda::Agenda;
use bytes::Bytes;
use clients::Clients;
use cluster::{AdminCommand, ClusterMap, PeerMessage, Publication, TransactionMessages, bootstrap};
use command::Reply;
use gateway::Port;
use lags::Lags;
use machines::Machines;
use protocol::resp;
use slot::Slot;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::crc::crc32c;
use stdx::{Mono, NodeId, Rng, ShardId};

/// An event in virtual time.
#[derive(Debug)]
pub enum Event {
    /// A message arrives at an incarnation of a node, on a connection between nodes.
    Deliver { from: NodeId, to: NodeId, incarnation: u64, generation: u64, message: Box<PeerMessage> },
    /// A consensus side has something to do.
    StepConsensus(NodeId, u64, usize),
    /// A state side has something to do.
    StepState(NodeId, u64, usize),
    /// A stuck step of a consensus side ends, with its effects.
    EndConsensus(NodeId, u64, usize, Vec<NodeEffect>),
    /// A stuck step of a state side ends, with its effects.
    EndState(NodeId, u64, usize, Vec<NodeEffect>),
    /// A log has something to do.
    SyncLog(NodeId, u64, usize),
    /// A tick of a process, with its number.
    Tick(NodeId, u64, u64),
    /// The watchers of a process go on.
    Wake(NodeId, u64, Box<Wake>),
    /// A client's commands arrive; on a connection that begins with them, if there is a port.
    Commands { node: NodeId, connection: u64, port: Option<Port>, commands: Vec<Vec<Bytes>> },
    /// A client's connection ended.
    Disconnect(NodeId, u64),
    /// Replies arrive at a client.
    Replies(u64, Vec<Reply>),
    /// A published message arrives at the subscriber.
    Message(Box<Publication>),
    /// An incarnation of a node learns that its published messages have arrived, and sends these to a shard.
    Flushed(NodeId, u64, ShardId, TransactionMessages),
    /// A client sees that its connection broke.
    Broken(u64),
    /// A client does something.
    Client(u64),
    /// A client's request with this number times out.
    GiveUp(u64, u64),
    /// A process starts.
    Start(NodeId),
    /// A node notices that its link to a peer is up or down.
    Link(NodeId, NodeId, bool),
    /// A node tries to connect to a new member.
    Meet(NodeId, NodeId),
    /// An actor takes its next step.
    Timer(actors::Timer),
    /// A step of the disruptor, in an incarnation of a node.
    Disrupt(NodeId, u64, Box<disruptor::DisruptorStep>),
    /// A step of a backup, in an incarnation of a node.
    Backup(NodeId, u64, archivist::BackupStep),
    /// A step of a layer's tasks, in an incarnation of a node.
    Layer(NodeId, u64, Box<layers::LayerStep>),
    /// A pause ends.
    Resume(NodeId),
    /// A fault of the plan begins.
    Fault(usize),
    /// The second half of a congestion begins.
    Silence(usize),
    /// A fault of the plan ends.
    End(usize),
    /// A process is killed for a rolling restart.
    Roll(NodeId, Duration),
    /// Logs and replicas are compared.
    Checkpoint,
}

/// A line of the story.
#[derive(Clone, Debug)]
pub struct Note {
    /// Its time.
    pub at: Mono,
    /// Its text.
    pub text: String,
}

/// Most lines kept for the story.
const NOTES_MAX: usize = 100_000;
/// Logs and replicas are compared so often.
const CHECKPOINT: Duration = Duration::from_secs(5);
/// A node's rare periodic work runs every so many ticks.
const ATTEND_TICKS: u64 = 40;
/// Virtual time begins here.
const BEGIN: Mono = Mono(1_000_000_000);

/// A cluster and its clients.
pub struct World {
    /// The plan of the history.
    pub plan: Plan,
    /// The cluster map at bootstrap.
    bootstrap_map: Arc<ClusterMap>,
    /// Virtual time, which no node can read.
    pub now: Mono,
    agenda: Agenda,
    /// The machines of the nodes.
    pub nodes: Machines,
    network: Network,
    lags: Option<Lags>,
    clients: Clients,
    /// The actors besides the clients.
    pub actors: Actors,
    invariants: Invariants,
    meter: Option<Meter>,
    /// The first rule that was broken.
    pub broken: Option<Broken>,
    counts: Counts,
    /// Spare buffers for the effects of nodes.
    spare: Vec<Vec<NodeEffect>>,
    /// Replies of stuck steps, by connection. They leave when the step ends, or ahead of a later reply of their connection.
    held_replies: BTreeMap<u64, Vec<Reply>>,
    /// Snapshots installed, replicas rebuilt.
    pub transfers: (u64, u64),
    /// The nodes' events, for the story.
    pub notes: Vec<Note>,
    /// When the healed cluster was intact and all clients were answered, from the start.
    pub settled: Duration,
    healed: bool,
    steps: Rng,
    disks: Rng,
    /// A running hash of the history: nodes, times, and the bytes of all replies and committed entries.
    pub trace: u64,
    /// A buffer for the bytes of replies.
    encoded: Vec<u8>,
}

impl World {
    /// A cluster about to start.
    pub fn new(plan: Plan) -> World {
        let map = bootstrap(records(plan.shape.nodes, plan.shape.zones), plan.shape.shards);
        World::with_map(plan, map)
    }

    fn with_map(plan: Plan, mut map: ClusterMap) -> World {
        let mut rng = Rng::new(plan.seed ^ 0x706f_6c64_6572);
        map.cluster_version = plan.upkeep.begins;
        let members =
            map.shards.iter().map(|(id, s)| (ShardId(*id), s.replicas.iter().map(|n| NodeId(*n)).collect())).collect();
        let mut counts = Counts::default();
        counts.add(Kind::Zones, u64::from(plan.shape.zones > 0));
        counts.add(Kind::Tables, u64::from(plan.shape.tables.is_some()));
        let mut clocks = rng.fork();
        let initial_member = |i| (NodeId(i), Slot::draw(&plan.shape, map.cluster_version, &mut clocks, &mut counts));
        let nodes = Machines::new((1..=plan.shape.nodes).map(initial_member).collect(), Arc::new(map.clone()));
        let network = Network::new(&plan, rng.fork());
        let mut world = World {
            clients: Clients::new(&plan, rng.fork()),
            actors: Actors::new(&plan),
            invariants: Invariants::new(members, &plan),
            meter: None,
            bootstrap_map: Arc::new(map),
            now: BEGIN,
            agenda: Agenda::default(),
            nodes,
            network,
            lags: Lags::of(&plan),
            broken: None,
            counts,
            spare: Vec::new(),
            held_replies: BTreeMap::new(),
            transfers: (0, 0),
            notes: Vec::new(),
            settled: Duration::ZERO,
            healed: false,
            steps: rng.fork(),
            disks: rng.fork(),
            trace: 0,
            encoded: Vec::new(),
            plan,
        };
        for id in world.nodes.ids() {
            world.after(Duration::ZERO, Event::Start(id));
        }
        for client in world.clients.numbers() {
            world.after(Duration::from_millis(500), Event::Client(client));
        }
        for (number, fault) in world.plan.faults.clone().into_iter().enumerate() {
            world.after(fault.at, Event::Fault(number));
        }
        world.after(CHECKPOINT, Event::Checkpoint);
        world.act(|actors, _, out| actors.operators.start(out));
        world
    }

    /// Time since the start.
    pub fn elapsed(&self) -> Duration {
        self.now.since(BEGIN)
    }

    /// Runs for a while, or until a rule is broken.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.broken.is_none()
            && let Some((at, event)) = self.agenda.next(end)
        {
            self.now = self.now.max(at);
            self.happen(event);
        }
        if self.broken.is_none() {
            self.now = end;
        }
    }

    /// The counts of faults and covered cases.
    pub fn counts(&self) -> Counts {
        let mut counts = self.counts.clone();
        counts.merge(&self.network.counts);
        reshape::count(&self.nodes.map(), &self.plan, &mut counts);
        counts
    }

    /// Splits, merges and etcd namespaces that were abandoned or deleted.
    pub fn given_up(&self) -> u64 {
        reshape::count(&self.nodes.map(), &self.plan, &mut Counts::default())
    }

    /// Submits an admin command through a node, and drops its answer.
    fn suggest_at(&mut self, id: NodeId, command: &AdminCommand) {
        self.with(id, None, |node, now, _, out| node.suggest(command, now, out));
    }

    /// How often each case of the plan's layer has occurred.
    pub fn cases(&self) -> Cases {
        let Actors { layers, disruptor, cut_restorer, follower, .. } = &self.actors;
        let mut cases = layers.as_ref().map(|layers| layers.cases.clone()).unwrap_or_default();
        cases.extend(transactions::cases(&self.nodes, &self.plan, disruptor, cut_restorer.as_ref()));
        cases.extend(follower.iter().flat_map(follower::Follower::cases));
        cases.extend(sites::cases(&self.nodes.map(), &self.plan, &self.counts));
        cases
    }

    fn after(&mut self, time: Duration, event: Event) {
        self.at(self.now + time, event);
    }

    fn at(&mut self, at: Mono, event: Event) {
        self.agenda.add(at, event);
    }

    /// Mixes something that happened into the trace.
    fn mix(&mut self, what: u64) {
        let mut x = self.trace ^ what.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ self.now.0;
        x = (x ^ (x >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        self.trace = x ^ (x >> 29);
    }

    /// Mixes a client's replies into the trace.
    fn mix_replies(&mut self, replies: &[Reply]) {
        self.encoded.clear();
        replies.iter().for_each(|reply| resp::encode(reply, resp::Version::V3, &mut self.encoded));
        self.mix(u64::from(crc32c(&self.encoded)));
    }

    fn note(&mut self, text: String) {
        if self.notes.len() < NOTES_MAX {
            self.notes.push(Note { at: self.now, text });
        }
    }

    fn break_rule(&mut self, why: Broken) {
        self.broken.get_or_insert(why);
    }

    /// Fails the history if a checker has found a violation.
    fn require(&mut self, checked: Result<(), Broken>) {
        self.broken = self.broken.take().or(checked.err());
    }

    fn happen(&mut self, event: Event) {
        // The events of a paused process wait until it resumes.
        if let Some(slot) = event.process().and_then(|id| self.nodes.get_mut(&id))
            && slot.paused
        {
            slot.deferred.push(event);
            return;
        }
        match event {
            Event::Deliver { from, to, incarnation, generation, message } => {
                if self.network.stands(from, to, generation) {
                    self.mix(from.0 << 8 | to.0);
                    self.with(to, Some(incarnation), |node, now, wall, out| {
                        node.receive(from, *message, now, wall, out)
                    });
                }
            }
            Event::StepConsensus(id, incarnation, worker) => self.step_consensus(id, incarnation, worker),
            Event::StepState(id, incarnation, worker) => self.step_state(id, incarnation, worker),
            Event::EndConsensus(id, incarnation, worker, effects) => {
                self.due(id, incarnation, worker, |due| due.consensus = false);
                self.carry_out(id, incarnation, effects);
                self.with(id, Some(incarnation), |_, _, _, out| out.push(NodeEffect::StepConsensus(worker)));
            }
            Event::EndState(id, incarnation, worker, effects) => {
                self.due(id, incarnation, worker, |due| due.state = false);
                self.carry_out(id, incarnation, effects);
                self.with(id, Some(incarnation), |_, _, _, out| out.push(NodeEffect::StepState(worker)));
            }
            Event::SyncLog(id, incarnation, worker) => self.sync_log(id, incarnation, worker),
            Event::Tick(id, incarnation, round) => self.tick(id, incarnation, round),
            Event::Wake(id, incarnation, wake) => {
                self.with(id, Some(incarnation), |node, now, _, out| node.wake(*wake, now, out))
            }
            Event::Commands { node, connection, port, commands } => {
                self.mix(connection << 16 | node.0);
                self.with(node, None, |n, now, wall, out| {
                    if let Some(port) = port {
                        n.connect(connection, port, now);
                    }
                    n.commands(connection, commands, now, wall, out);
                });
            }
            Event::Disconnect(node, connection) => {
                self.with(node, None, |n, _, _, out| n.disconnect(connection, out));
            }
            Event::Replies(connection, replies) => self.replies(connection, replies),
            Event::Message(message) => self.receive_message(&message),
            Event::Flushed(id, incarnation, to, encoded) => {
                self.with(id, Some(incarnation), |node, now, _, out| node.send_transactions(to, encoded, now, out))
            }
            Event::Broken(connection) => self.connection_broke(connection),
            Event::Client(client) => self.client(client),
            Event::GiveUp(client, number) => self.give_up(client, number),
            Event::Start(id) => self.start(id),
            // The peer was destroyed during the dial, and no later event would take the link down.
            Event::Link(_, peer, true) if !self.nodes.contains_key(&peer) => {}
            Event::Link(id, peer, up) => self.with(id, None, |node, now, _, out| node.link(peer, up, now, out)),
            Event::Meet(id, peer) => self.meet(id, peer),
            Event::Resume(id) => self.resume(id),
            Event::Timer(timer) => self.act(|actors, scene, out| actors.wake(timer, scene, out)),
            Event::Disrupt(id, incarnation, step) => {
                self.act(|actors, scene, out| actors.disruptor.run(id, incarnation, *step, scene, out))
            }
            Event::Backup(id, incarnation, step) => self.act(|actors, scene, out| {
                if let Some(archivist) = &mut actors.archivist {
                    archivist.run(id, incarnation, step, scene, out);
                }
            }),
            Event::Layer(id, incarnation, step) => self.layer_step(id, incarnation, *step),
            Event::Fault(number) => self.fault(number),
            Event::Silence(number) => self.silence(number),
            Event::End(number) => self.end_fault(number),
            Event::Roll(id, down) => self.kill(id, down),
            Event::Checkpoint => {
                self.checkpoint();
                self.after(CHECKPOINT, Event::Checkpoint);
            }
        }
    }

    fn tick(&mut self, id: NodeId, incarnation: u64, round: u64) {
        let Some(process) = self.nodes.incarnation(id, incarnation) else { return };
        // The bounds are sized for the shards of a seed, and a measurement may have thousands.
        if self.meter.is_none()
            && let Err(why) = self.invariants.amounts(id, &process.amounts(), self.now)
        {
            self.break_rule(why);
        }
        self.after(TICK, Event::Tick(id, incarnation, round + 1));
        let machine = self.nodes[&id].machine_clock(self.now);
        self.with(id, Some(incarnation), |node, now, _, out| node.tick(round, now, machine, out));
        self.compact(id, round);
        if self.actors.filler.is_some() {
            self.with(id, Some(incarnation), |node, _, _, out| node.weigh_ballast(round, out));
        }
        if self.actors.archivist.is_some() {
            self.with(id, Some(incarnation), |node, now, wall, out| {
                node.with_agent(now, wall, out, backup::Agent::tick)
            });
        }
        if round.is_multiple_of(ATTEND_TICKS) {
            self.attend(id);
            self.require(clocks::check_time(&self.nodes, &self.plan, self.now, id));
        }
    }

    /// Compares logs and replicas.
    pub fn checkpoint(&mut self) {
        self.compare_engines();
        let nodes = self.nodes.iter().filter_map(|(id, s)| Some((*id, s.process.as_ref()?.checksums())));
        let checked = self.invariants.checkpoint(nodes.collect::<Vec<_>>());
        self.require(checked);
    }

    /// Why the healed cluster has not settled; `None` once it has.
    pub fn unsettled(&self) -> Option<String> {
        for (id, slot) in self.nodes.iter() {
            match &slot.process {
                None => return Some(format!("{id} is down")),
                Some(process) if let Some(shard) = process.first_quarantined() => {
                    let logs = self.invariants.describe_logs(shard);
                    return Some(format!("{id} has replicas to be rebuilt: {shard}, whose logs are {logs}"));
                }
                Some(_) if slot.disks.is_corrupt() => return Some(format!("{id} still has a damaged table")),
                Some(_) => {}
            }
        }
        if let Some(filler) = &self.actors.filler {
            return Some(filler.to_string());
        }
        self.clients.unanswered().map(|client| format!("client {client} was not answered since the cluster was healed"))
    }

    /// Compares the data of an available namespace's sites, which are equal, with what their clients were told.
    pub fn check_sites(&mut self) {
        let history = self.clients.groups.first().map_or(&[][..], |group| &group.history);
        self.require(sites::check(&self.nodes, &self.plan, history));
    }

    /// Checks the audit log, the counted sizes, the subject indexes and a Redis replica. All replicas must have caught up.
    pub fn check_stored_state(&mut self) {
        self.act(|actors, scene, out| {
            actors.auditor.iter().for_each(|auditor| out.require(auditor.check_log(scene.nodes)));
            actors.follower.iter_mut().for_each(|follower| out.require(follower.check(scene.nodes)));
            quotas::check_sizes(scene.nodes, out);
            privacy::check_subject_indexes(scene.nodes, out);
        });
    }

    /// All groups of clients with their histories.
    pub fn into_groups(self) -> Vec<Group> {
        self.clients.into_groups(self.now)
    }
}

impl Event {
    /// The process in which it happens.
    fn process(&self) -> Option<NodeId> {
        match self {
            Event::Deliver { to: id, .. }
            | Event::StepConsensus(id, ..)
            | Event::StepState(id, ..)
            | Event::EndConsensus(id, ..)
            | Event::EndState(id, ..)
            | Event::SyncLog(id, ..)
            | Event::Tick(id, ..)
            | Event::Wake(id, ..)
            | Event::Backup(id, ..)
            | Event::Layer(id, ..)
            | Event::Disrupt(id, ..)
            | Event::Flushed(id, ..)
            | Event::Commands { node: id, .. }
            | Event::Disconnect(id, _)
            | Event::Link(id, ..) => Some(*id),
            _ => None,
        }
    }
}

/// A fault of the plan as the story tells it.
fn describe(fault: &Fault) -> String {
    if fault.kind == Kind::ClockStep {
        format!("fault: wall clock step of node {}", fault.node.0)
    } else {
        format!("fault: {fault}")
    }
}
