//! Three machines in lockstep, with a client. A node's own work takes no time, and a message takes one step.

use super::machine::{Answer, Machine, Refusal, State, maps, testimonies};
use super::volume::{Volume, key};
use super::{Case, Checked, NODES};
use crate::layers::Cases;
use crate::node::{NodeEffect, SimNode, TICK, records};
use crate::plan::{Plan, Shape};
use crate::run::{Failure, Outcome};
use crate::world::Note;
use bytes::Bytes;
use cluster::directories::{Meeting, Outdated, Return, Shards, Verdict, is_vote};
use cluster::{AdminCommand, ClusterMap, PeerMessage, bootstrap};
use command::Reply;
use gateway::Port;
use node::Origin;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, WallMs, WallOffset};

const BEGIN: Mono = Mono(1_000_000_000);
/// Wall clocks start here, in microseconds since 1970.
const EPOCH_US: u64 = 1_700_000_000_000_000;
/// Steps in a tick.
const STEPS: u32 = 2;
/// Ledgers are saved every so many ticks, as often as in the server.
const SAVE_TICKS: u64 = 20;
/// The client writes, and missing links are dialled, every so many ticks.
const WRITE_TICKS: u64 = 8;
/// A process answers handshakes for so long before it asks, so nodes that start together see each other.
const ASK_AFTER: Duration = Duration::from_millis(100);
/// The one shard of the sharded namespace.
const SHARDED: u32 = 2;
/// The limit for a move, and for the final reads.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// Whether a key is written to the sharded namespace.
pub fn is_sharded(key: &str) -> bool {
    !key.ends_with(['0', '2', '4', '6', '8'])
}

pub struct Cluster {
    shape: Shape,
    first_map: Arc<ClusterMap>,
    machines: BTreeMap<NodeId, Machine>,
    in_flight: Vec<(NodeId, NodeId, PeerMessage)>,
    rng: Rng,
    now: Mono,
    ticks: u64,
    /// The key of each open request, by its connection.
    requests: BTreeMap<u64, String>,
    connections: u64,
    /// The final reads' results.
    exists: BTreeMap<String, bool>,
    outcome: Outcome,
    /// The keys of the acknowledged writes.
    pub acknowledged: BTreeSet<String>,
    pub is_writing: bool,
    /// A node that reaches no other.
    pub cut_off: Option<NodeId>,
}

impl Cluster {
    /// Stopped machines with empty directories.
    pub fn new(mut rng: Rng, cases: Cases) -> Cluster {
        let drawn = Plan::draw_in_memory(rng.next_u64()).shape;
        let shape = Shape {
            nodes: 3,
            shards: 1,
            zones: 0,
            key_rounds: 0,
            split_above: 0,
            merge_cold: false,
            proxies: true,
            ..drawn
        };
        let map = bootstrap(records(shape.nodes, shape.zones), shape.shards);
        let machine = |id| {
            let volume = Volume::empty(rng.next_u64(), shape.workers);
            (id, Machine { id, volume, state: State::Stopped, rebuilt: BTreeSet::new(), accepts_rollback: false })
        };
        Cluster {
            machines: NODES.map(machine).into(),
            shape,
            first_map: Arc::new(map),
            in_flight: Vec::new(),
            // Keys differ between clusters.
            connections: rng.below(1 << 32),
            rng,
            now: BEGIN,
            ticks: 0,
            requests: BTreeMap::new(),
            exists: BTreeMap::new(),
            outcome: Outcome { cases, ..Outcome::default() },
            acknowledged: BTreeSet::new(),
            is_writing: true,
            cut_off: None,
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.now.since(BEGIN)
    }

    pub fn into_outcome(self) -> Outcome {
        Outcome { simulated: self.elapsed(), ..self.outcome }
    }

    pub fn note(&mut self, text: String) {
        self.outcome.notes.push(Note { at: self.now, text });
    }

    pub fn hit(&mut self, case: Case) {
        *self.outcome.cases.entry(case.into()).or_default() += 1;
    }

    pub fn state(&self, id: NodeId) -> &State {
        &self.machines[&id].state
    }

    pub fn volume(&self, id: NodeId) -> &Volume {
        &self.machines[&id].volume
    }

    pub fn empty_volume(&mut self) -> Volume {
        Volume::empty(self.rng.next_u64(), self.shape.workers)
    }

    /// Gives a stopped machine another directory, and returns its previous one.
    pub fn mount(&mut self, id: NodeId, volume: Volume) -> Volume {
        assert!(self.machines[&id].process().is_none(), "only a stopped node gets another directory");
        self.note(format!("{id} gets the directory {:x}", volume.status.directory));
        std::mem::replace(&mut self.machine(id).volume, volume)
    }

    /// Starts a process after a delay, unless one runs.
    pub fn start(&mut self, id: NodeId, delay: Duration) {
        let at = self.now + delay;
        let machine = self.machine(id);
        machine.state = match (&machine.state, &machine.volume.saved) {
            (State::Running(_) | State::Starting(_), _) => return,
            (_, Some((owner, _))) if *owner != id => State::Refused(Refusal::OtherNode),
            _ => State::Starting(at),
        };
    }

    /// Kills a process. Its ledger loses what was not saved.
    pub fn stop(&mut self, id: NodeId) {
        let machine = self.machines.get_mut(&id).expect("there are three machines");
        if let State::Running(_) = std::mem::replace(&mut machine.state, State::Stopped) {
            machine.volume.disks.crash(&mut self.rng);
            self.note(format!("{id} stops"));
        }
        self.in_flight.retain(|(from, to, _)| *from != id && *to != id);
    }

    /// Starts all nodes, and lets them run.
    pub fn bring_up(&mut self, time: Duration) -> Checked {
        NODES.into_iter().for_each(|id| self.start(id, Duration::ZERO));
        self.run_for(time)
    }

    /// Leaves one node with the only replica of the sharded namespace.
    pub fn confine(&mut self, sole: NodeId) -> Checked {
        let end = self.now + WAIT_MAX;
        while let Some(map) =
            self.machines[&sole].process().filter(|_| self.now < end).map(|p| p.node.table().map.clone())
        {
            let (record, replicas) = (&map.shards[&SHARDED], vec![sole.0]);
            if record.replicas == replicas && !record.moving {
                return Ok(());
            }
            let place = (record.replicas != replicas).then_some(AdminCommand::Place {
                shard: SHARDED,
                replicas,
                epoch: record.epoch,
            });
            for command in [AdminCommand::Pause].into_iter().chain(place) {
                self.with(sole, |node, now, _, out| node.suggest(&command, now, out))?;
            }
            self.run_for(Duration::from_secs(1))?;
        }
        Err(Failure::NotLive(format!("the sharded namespace does not move to {sole}")))
    }

    /// Has a running node suggest a command until its map shows the effect.
    pub fn change_map(&mut self, id: NodeId, command: &AdminCommand, is_done: impl Fn(&ClusterMap) -> bool) -> Checked {
        let end = self.now + WAIT_MAX;
        while !self.machines[&id].process().is_some_and(|process| is_done(&process.node.table().map)) {
            if self.now >= end {
                return Err(Failure::NotLive(format!("{command:?} has no effect on {id}")));
            }
            self.with(id, |node, now, _, out| node.suggest(command, now, out))?;
            self.run_for(Duration::from_secs(1))?;
        }
        Ok(())
    }

    pub fn run_for(&mut self, time: Duration) -> Checked {
        (0..time.as_millis() / TICK.as_millis()).try_for_each(|_| self.tick())
    }

    pub fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.machines.get_mut(&id).expect("there are three machines")
    }

    fn clock(&self) -> WallOffset {
        WallOffset::between(self.now, EPOCH_US + self.now.0 / 1000)
    }

    fn tick(&mut self) -> Checked {
        self.ticks += 1;
        let (round, clock) = (self.ticks, self.clock());
        for id in NODES {
            self.close_broken_links(id)?;
        }
        for id in NODES {
            if matches!(self.state(id), State::Starting(since) if *since + ASK_AFTER <= self.now) {
                self.ask_peers(id)?;
            }
            self.with(id, |node, now, _, out| node.tick(round, now, clock, out))?;
            if (round + id.0 * 7).is_multiple_of(SAVE_TICKS) {
                self.save_ledger(id);
            }
            if round.is_multiple_of(WRITE_TICKS) {
                NODES.into_iter().try_for_each(|peer| self.dial(id, peer))?;
            }
        }
        if self.is_writing && round.is_multiple_of(WRITE_TICKS) {
            let node = NODES[self.rng.below(3) as usize];
            self.request(node, "SET", key(self.connections + 1))?;
        }
        for _ in 0..STEPS {
            self.now = self.now + TICK / STEPS;
            std::mem::take(&mut self.in_flight)
                .into_iter()
                .try_for_each(|(from, to, message)| self.deliver(from, to, message))?;
        }
        Ok(())
    }

    fn reaches(&self, id: NodeId, peer: NodeId) -> bool {
        id != peer && self.cut_off != Some(id) && self.cut_off != Some(peer)
    }

    fn answer(&self, id: NodeId, peer: NodeId) -> Option<Answer> {
        let answer = self.machines[&peer].answer(id, self.now).filter(|_| self.reaches(id, peer))?;
        (!answer.status.is_foreign_to(&self.volume(id).status)).then_some(answer)
    }

    /// One round of a starting node's queries.
    fn ask_peers(&mut self, id: NodeId) -> Checked {
        let answers: Vec<Answer> = NODES.into_iter().filter_map(|peer| self.answer(id, peer)).collect();
        let first_map = self.first_map.clone();
        let Some((_, ledger)) = &self.volume(id).saved else {
            if answers.len() == 2 && answers.iter().all(|answer| !answer.status.bootstrapped) {
                let members: BTreeMap<_, _> = NODES.map(|node| (node.0, self.volume(node).status.directory)).into();
                return NODES.into_iter().try_for_each(|node| {
                    self.machine(node).bootstrap(members.clone(), first_map.clone());
                    self.boot(node, Origin::Bootstrap, None)
                });
            }
            return if self.machine(id).join(&answers, &first_map) {
                self.boot(id, Origin::Existing, None)
            } else {
                Ok(())
            };
        };
        let rollback = self.machines[&id].accepts_rollback.then(|| maps(&answers));
        match ledger.judge(&testimonies(&answers), self.volume(id).map.as_deref(), rollback.as_ref()) {
            Verdict::Start => self.boot(id, Origin::Existing, None),
            Verdict::Return(decided) => {
                self.hit(if decided.kept == Shards::All { Case::WholeReturn } else { Case::PartialReturn });
                self.boot(id, Origin::Existing, Some(decided))
            }
            Verdict::Wait(_) => Ok(()),
            Verdict::Refuse(outdated) => self.refuse(id, outdated),
        }
    }

    fn refuse(&mut self, id: NodeId, outdated: Outdated) -> Checked {
        self.note(format!("{id} is refused: {outdated:?}"));
        let machine = &self.machines[&id];
        let was_replaced = machine.rebuilt.iter().any(|directory| *directory != machine.volume.status.directory);
        self.hit(match outdated {
            Outdated::Copy { .. } | Outdated::RolledBack { .. } | Outdated::LaterMap { .. } => Case::CopyRefused,
            Outdated::Fork { .. } => Case::ForkRefused,
            Outdated::Replaced { .. } if was_replaced => Case::ReplacedRefused,
            Outdated::Replaced { .. } => {
                return Err(Failure::Invariant(format!(
                    "directories: a directory that never voted has replaced that of {id}"
                )));
            }
        });
        self.machine(id).state = State::Refused(Refusal::Outdated(outdated));
        Ok(())
    }

    fn boot(&mut self, id: NodeId, origin: Origin, returning: Option<Return>) -> Checked {
        self.note(format!(
            "{id} starts{}",
            returning.as_ref().map_or(String::new(), |r| format!(", and keeps {:?}", r.kept))
        ));
        let (machine, clock) =
            (self.machines.get_mut(&id), WallOffset::between(self.now, EPOCH_US + self.now.0 / 1000));
        let booted =
            machine.expect("there are three machines").boot(&self.shape, origin, returning, self.now, &mut self.rng);
        booted.map_err(|why| Failure::Invariant(format!("directories: {id} does not start: {why}")))?;
        self.with(id, |node, now, _, _| node.compare_clocks(now, clock))?;
        NODES.into_iter().try_for_each(|peer| self.dial(id, peer).and_then(|()| self.dial(peer, id)))
    }

    /// Opens a missing link, as crates/host/src/peer/dial.rs does.
    fn dial(&mut self, id: NodeId, peer: NodeId) -> Checked {
        let Some(process) = self.machines[&id].process().filter(|process| !process.links.contains(&peer)) else {
            return Ok(());
        };
        let Some(Answer { testimony: Some(testimony), map, .. }) = self.answer(id, peer) else { return Ok(()) };
        // A starting node that may change sides shows its ledger only to other starting nodes.
        if map.is_none() && self.machines[&peer].accepts_rollback {
            return Ok(());
        }
        match process.ledger.meet(&testimony) {
            Meeting::Agreed if map.is_some() => {
                self.machine(id).process_mut().map(|process| process.links.insert(peer));
                self.announce(id, peer);
                self.with(id, |node, now, _, out| node.link(peer, true, now, out))
            }
            Meeting::Outdated => {
                self.hit(Case::RunningCopyStopped);
                self.stop(id);
                self.start(id, Duration::ZERO);
                NODES.into_iter().try_for_each(|other| self.close_broken_links(other))
            }
            Meeting::Agreed | Meeting::PeerOutdated | Meeting::Forked => Ok(()),
        }
    }

    fn close_broken_links(&mut self, id: NodeId) -> Checked {
        for peer in NODES {
            let is_broken = !self.reaches(id, peer) || self.machines[&peer].process().is_none();
            if is_broken && self.machine(id).process_mut().is_some_and(|process| process.links.remove(&peer)) {
                self.with(id, |node, now, _, out| node.link(peer, false, now, out))?;
            }
        }
        Ok(())
    }

    fn announce(&mut self, id: NodeId, peer: NodeId) {
        let own = self.machines[&id]
            .process()
            .filter(|process| process.links.contains(&peer))
            .map(|process| process.ledger.own().clone());
        if let Some((own, theirs)) = own.zip(self.machine(peer).process_mut()) {
            theirs.ledger.witness(id, own);
        }
    }

    /// As crates/host/src/peer/witness.rs does.
    fn save_ledger(&mut self, id: NodeId) {
        let wall = self.clock().wall(self.now);
        let Machine { state: State::Running(process), volume, .. } = self.machine(id) else { return };
        let table = process.node.table();
        volume.map = Some(table.map.clone());
        process.ledger.review(&table.map, |shard| table.has_intact_replica(shard));
        let Some(next) = process.ledger.advanced(wall) else { return };
        process.ledger.confirm(&next);
        volume.saved = Some((id, next));
        NODES.into_iter().for_each(|peer| self.announce(id, peer));
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, message: PeerMessage) -> Checked {
        if let (PeerMessage::Raft { shard, message }, Some(process)) = (&message, self.machine(to).process_mut())
            && is_vote(message)
        {
            process.ledger.note_vote(Some(from), *shard, &process.node.table().map);
        }
        self.with(to, |node, now, wall, out| node.receive(from, message, now, wall, out))
    }

    /// Sends `SET` or `EXISTS` on a new connection. Every other key is in the sharded namespace.
    fn request(&mut self, id: NodeId, name: &'static str, key: String) -> Checked {
        self.connections += 1;
        let connection = self.connections;
        let port = if is_sharded(&key) { Port::Cluster } else { Port::Plain };
        let words =
            [Bytes::from(name), Bytes::from(key.clone())].into_iter().chain((name == "SET").then(|| Bytes::from("1")));
        self.requests.insert(connection, key);
        self.with(id, |node, now, wall, out| {
            node.connect(connection, port, now);
            node.commands(connection, vec![words.collect()], now, wall, out);
        })
    }

    /// Runs a step of a node, if it runs, and all the work that follows from it.
    fn with(&mut self, id: NodeId, step: impl FnOnce(&mut SimNode, Mono, WallMs, &mut Vec<NodeEffect>)) -> Checked {
        let (now, wall) = (self.now, self.clock().wall(self.now));
        let Some(Machine { state: State::Running(process), volume, rebuilt, .. }) = self.machines.get_mut(&id) else {
            return Ok(());
        };
        let (node, mut effects, mut out) = (&mut process.node, VecDeque::new(), Vec::new());
        step(node, now, wall, &mut out);
        effects.extend(out.drain(..));
        while let Some(effect) = effects.pop_front() {
            match effect {
                NodeEffect::StepConsensus(worker) => node.step_consensus(worker, now, &mut out),
                NodeEffect::StepState(worker) => node.step_state(worker, now, wall, &mut out),
                NodeEffect::SyncLog(worker) => node.sync_log(worker, now, &mut out),
                NodeEffect::GoOn(connection) => node.commands(connection, Vec::new(), now, wall, &mut out),
                NodeEffect::Send(to, message) if to == id || process.links.contains(&to) => {
                    self.in_flight.push((id, to, *message))
                }
                NodeEffect::SnapshotInstalled(_) => _ = rebuilt.insert(volume.status.directory),
                NodeEffect::Replies(connection, replies) => {
                    node.disconnect(connection, &mut out);
                    self.outcome.answered += 1;
                    self.outcome.trace = self.outcome.trace.rotate_left(7) ^ connection ^ now.0;
                    match (self.requests.remove(&connection), replies.first()) {
                        (Some(key), Some(reply)) if *reply == Reply::OK => _ = self.acknowledged.insert(key),
                        (Some(key), Some(Reply::Integer(count))) => _ = self.exists.insert(key, *count == 1),
                        _ => {}
                    }
                }
                NodeEffect::Broken(why) | NodeEffect::Fatal(why) | NodeEffect::Differ(_, why) => {
                    return Err(Failure::Invariant(format!("directories: on {id}, {why}")));
                }
                _ => {}
            }
            effects.extend(out.drain(..));
        }
        Ok(())
    }

    /// Why the cluster is not whole; `None` once it is.
    pub fn unsettled(&self) -> Option<String> {
        let unsettled = |machine: &Machine| match (machine.id, &machine.state) {
            (id, State::Running(process)) if process.links.len() < 2 => Some(format!("{id} lacks a link")),
            (id, State::Running(process)) if !process.node.is_intact() => {
                Some(format!("{id} has replicas to be rebuilt"))
            }
            (_, State::Running(_)) => None,
            (id, State::Refused(refusal)) => Some(format!("{id} is refused: {refusal:?}")),
            (id, _) => Some(format!("{id} is down")),
        };
        self.machines.values().find_map(unsettled)
    }

    /// Reads these keys, and returns those that do not exist.
    pub fn missing(&mut self, keys: &BTreeSet<String>) -> Result<Vec<String>, Failure> {
        let end = self.now + WAIT_MAX;
        while self.now < end {
            let unread: Vec<String> = keys.iter().filter(|key| !self.exists.contains_key(*key)).cloned().collect();
            if unread.is_empty() {
                return Ok(keys.iter().filter(|key| !self.exists[*key]).cloned().collect());
            }
            unread.into_iter().try_for_each(|key| self.request(NODES[0], "EXISTS", key))?;
            self.run_for(Duration::from_secs(2))?;
        }
        Err(Failure::NotLive("the final reads are not answered".into()))
    }

    /// Replicas at the same index have the same state.
    pub fn check_replicas_are_equal(&self) -> Checked {
        let mut sums = BTreeMap::new();
        for (shard, index, sum) in
            self.machines.values().filter_map(Machine::process).flat_map(|process| process.node.checksums())
        {
            if *sums.entry((shard, index)).or_insert(sum) != sum {
                return Err(Failure::Invariant(format!(
                    "directories: the replicas of {shard} differ at index {index}"
                )));
            }
        }
        Ok(())
    }
}
