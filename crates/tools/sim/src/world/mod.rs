//! The simulated world: nodes, network and clients, and the loop that runs their events.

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
mod gateway_node;
mod layers;
mod loads;
mod membership;
mod metered;
mod operators;
mod privacy;
mod quotas;
mod reshape;
mod restorer;
mod sites;
mod slot;
#[cfg(test)]
mod tests;
mod transactions;

pub use clients::Group;

use crate::costs::meter::Meter;
use crate::fault::{Counts, Fault, Kind};
use crate::invariants::{Broken, Invariants};
use crate::network::Network;
use crate::node::{NodeEffect, SimNode, TICK, Wake, records};
use crate::plan::Plan;
use agenda::Agenda;
use bytes::Bytes;
use clients::Clients;
use cluster::placement::{Rules, plan};
use cluster::{AdminCommand, ClusterMap, Feature, PeerMessage, bootstrap};
use command::Reply;
use gateway::Port;
use operators::Operators;
use protocol::resp;
use slot::Slot;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::crc::crc32c;
use stdx::{Mono, NodeId, Rng, ShardId};

/// An event in virtual time.
#[derive(Debug)]
enum Event {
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
    /// Operators advance their tasks.
    Operate,
    /// The auditor acts.
    Audit,
    /// A storage quota changes, as this number decides.
    Quota(u64),
    /// A privacy rule is added or removed, as this number decides.
    PrivacyRule(u64),
    /// The filler acts, unless it has sent a request since this one.
    Fill(u64),
    /// The restorer acts.
    Restore,
    /// The restorer of cuts acts.
    RestoreCut,
    /// A step of the disruptor, in an incarnation of a node.
    Disrupt(NodeId, u64, Box<disruptor::DisruptorStep>),
    /// The archivist acts.
    Archive,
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
    plan: Plan,
    /// The cluster map at bootstrap.
    bootstrap_map: Arc<ClusterMap>,
    /// The newest cluster map that any process has had, running or not.
    latest: Arc<ClusterMap>,
    /// Virtual time, which no node can read.
    pub now: Mono,
    agenda: Agenda,
    nodes: BTreeMap<NodeId, Slot>,
    network: Network,
    clients: Clients,
    operators: Operators,
    auditor: Option<auditor::Auditor>,
    invariants: Invariants,
    restorer: Option<restorer::Restorer>,
    cut_restorer: Option<cut_restorer::CutRestorer>,
    disruptor: disruptor::Disruptor,
    filler: Option<filler::Filler>,
    archivist: Option<archivist::Archivist>,
    layers: Option<layers::Layers>,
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
        let nodes = (1..=plan.shape.nodes).map(initial_member).collect();
        let backup = plan.upkeep.chores.iter().find(|chore| chore.work == crate::Work::Backup).copied();
        let network = Network::new(&plan, rng.fork());
        let mut world = World {
            clients: Clients::new(&plan, rng.fork()),
            operators: Operators::new(&plan),
            auditor: None,
            invariants: Invariants::new(members, &plan),
            restorer: None,
            cut_restorer: None,
            disruptor: disruptor::Disruptor::new(&plan),
            filler: None,
            latest: Arc::new(map.clone()),
            archivist: backup.map(|chore| archivist::Archivist::new(chore.dice)),
            layers: layers::Layers::new(&plan),
            meter: None,
            bootstrap_map: Arc::new(map),
            now: BEGIN,
            agenda: Agenda::default(),
            nodes,
            network,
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
        for id in world.ids() {
            world.after(Duration::ZERO, Event::Start(id));
        }
        for client in world.clients.numbers() {
            world.after(Duration::from_millis(500), Event::Client(client));
        }
        for (number, fault) in world.plan.faults.clone().into_iter().enumerate() {
            world.after(fault.at, Event::Fault(number));
        }
        world.after(CHECKPOINT, Event::Checkpoint);
        world.employ();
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
        reshape::count(&self.map(), &self.plan, &mut counts);
        counts
    }

    /// Splits, merges and etcd namespaces that were abandoned or deleted.
    pub fn given_up(&self) -> u64 {
        reshape::count(&self.map(), &self.plan, &mut Counts::default())
    }

    fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn living(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, s)| s.process.is_some()).map(|(id, _)| *id).collect()
    }

    /// The nodes whose process runs and is not paused.
    fn unpaused(&self) -> Vec<NodeId> {
        self.living().into_iter().filter(|id| !self.nodes[id].paused).collect()
    }

    fn process(&self, id: NodeId) -> Option<&SimNode> {
        self.nodes.get(&id)?.process.as_ref()
    }

    fn processes(&self) -> impl Iterator<Item = &SimNode> {
        self.nodes.values().filter_map(|slot| slot.process.as_ref())
    }

    /// A node's process, if it is still this incarnation.
    fn incarnation(&self, id: NodeId, incarnation: u64) -> Option<&SimNode> {
        self.nodes.get(&id)?.incarnation(incarnation)
    }

    /// Whether a node runs, and the cluster version that it knows allows a feature.
    fn allows(&self, id: NodeId, feature: Feature) -> bool {
        self.process(id).is_some_and(|process| process.table().map.cluster_version.allows(feature))
    }

    /// Submits an admin command through a node, and drops its answer.
    fn suggest_at(&mut self, id: NodeId, command: &AdminCommand) {
        self.with(id, None, |node, now, _, out| node.suggest(command, now, out));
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
            Event::Broken(connection) => self.connection_broke(connection),
            Event::Client(client) => self.client(client),
            Event::GiveUp(client, number) => self.give_up(client, number),
            Event::Start(id) => self.start(id),
            Event::Link(id, peer, up) => self.with(id, None, |node, now, _, out| node.link(peer, up, now, out)),
            Event::Meet(id, peer) => self.meet(id, peer),
            Event::Operate => self.operate(),
            Event::Audit => self.audit(),
            Event::Quota(dice) => self.change_quota(dice),
            Event::PrivacyRule(dice) => self.change_privacy_rule(dice),
            Event::Resume(id) => self.resume(id),
            Event::Fill(number) => self.fill(number),
            Event::Restore => self.restore(),
            Event::RestoreCut => self.restore_cut(),
            Event::Disrupt(id, incarnation, step) => self.disruptor_step(id, incarnation, *step),
            Event::Archive => self.archive(),
            Event::Backup(id, incarnation, step) => self.backup_step(id, incarnation, step),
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
        let Some(process) = self.incarnation(id, incarnation) else { return };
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
        if self.filler.is_some() {
            self.with(id, Some(incarnation), |node, _, _, out| node.weigh_ballast(round, out));
        }
        if self.archivist.is_some() {
            self.with(id, Some(incarnation), |node, now, wall, out| {
                node.with_agent(now, wall, out, backup::Agent::tick)
            });
        }
        if round.is_multiple_of(ATTEND_TICKS) {
            self.attend(id);
            self.check_time(id);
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
        for (id, slot) in &self.nodes {
            match &slot.process {
                None => return Some(format!("{id} is down")),
                Some(process) if !process.is_intact() => return Some(format!("{id} has replicas to be rebuilt")),
                Some(_) if slot.disks.is_corrupt() => return Some(format!("{id} still has a damaged table")),
                Some(_) => {}
            }
        }
        if let Some(filler) = &self.filler {
            return Some(filler.to_string());
        }
        self.clients.unanswered().map(|client| format!("client {client} was not answered since the cluster was healed"))
    }

    /// The newest cluster map that a process has, or had.
    pub fn map(&self) -> Arc<ClusterMap> {
        let newest = self.processes().map(|process| process.table().map.clone()).max_by_key(|map| map.version);
        newest.filter(|map| map.version > self.latest.version).unwrap_or_else(|| self.latest.clone())
    }

    /// Why placement has not finished; `None` once it has.
    pub fn misplaced(&self) -> Option<String> {
        let map = self.map();
        if let Some((id, _)) = map.shards.iter().find(|(_, record)| record.moving) {
            return Some(format!("shard {id} is moving"));
        }
        if let Some((id, _)) = map.shards.iter().find(|(_, record)| record.forming.is_some()) {
            return Some(format!("shard {id} is being formed"));
        }
        if let Some((id, _)) = map.shards.iter().find(|(_, record)| record.merging.is_some()) {
            return Some(format!("shard {id} is being merged"));
        }
        let unwanted = |(id, slot): (&NodeId, &Slot)| {
            let table = slot.process.as_ref()?.table();
            let left = table.shards.values().find(|handle| handle.local.is_some() && !map.hosts(*id, handle.id))?;
            Some(format!("{id} still has a replica of {}", left.id))
        };
        let rules = Rules::default();
        let next = || plan(&map, &BTreeMap::new(), &rules).into_iter().next().map(|step| step.reason);
        self.nodes.iter().find_map(unwanted).or_else(next)
    }

    /// The replicas of a shard that are not at the same applied index; `None` when there are none.
    pub fn lagging(&self) -> Option<String> {
        for (id, record) in &self.map().shards {
            let shard = ShardId(*id);
            let slots = record.replicas.iter().filter_map(|node| self.nodes.get(&NodeId(*node)));
            let mut all: Vec<u64> = slots.map(|slot| slot.applied(shard)).collect();
            all.dedup();
            if all.len() > 1 {
                return Some(format!("replicas of {shard} stand at {all:?}"));
            }
        }
        None
    }

    /// The watchers that lack the last events of the etcd namespace; `None` if there are none.
    pub fn lagging_watchers(&self) -> Option<String> {
        let processes = || self.nodes.iter().filter_map(|(id, slot)| Some((id, slot.process.as_ref()?)));
        let (reached, id) = processes().filter_map(|(id, process)| Some((process.watched_revision()?, id))).min()?;
        let present = processes().filter_map(|(_, process)| process.etcd_revision()).max()?;
        (reached < present).then(|| format!("the watchers of {id} stand at revision {reached} of {present}"))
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
