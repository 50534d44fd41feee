//! Three agents on a virtual clock, with shards that take one write in each step.

use super::Master;
use crate::*;
use cluster::{AdminCommand, NodeRecord, bootstrap};
use cluster::{BackupChange, BackupKey, BackupSchedule, BackupSpec, ClusterMap, ClusterVersion, CutStep, Marked};
use command::Reply;
use encryption::{MasterKey, Salt};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::{Mono, NodeId, Rng, ShardId, WallMs};
use storage::{Batch, Op};

pub const STEP_MS: u64 = 50;

enum Event {
    Message(NodeId, Message),
    /// A question reaches its leader.
    Question(Question),
    Answer(Question, Reply),
}

pub struct Bench {
    pub store: Arc<MemStore>,
    /// What the nodes use in place of `store`.
    pub front: Option<Arc<dyn Store>>,
    pub warnings: Vec<String>,
    pub map: Arc<ClusterMap>,
    /// The one-way delay between node 1 and the region of nodes 2 and 3.
    pub delay_ms: u64,
    pub wall_ms: u64,
    /// The master key that the nodes have.
    pub master: u8,
    /// The size of each shard's ballast.
    pub shard_bytes: usize,
    pub longest_hold_ms: u64,
    now_ms: u64,
    agents: BTreeMap<NodeId, Agent>,
    /// By time and sequence number, with the node whose agent they are for.
    events: BTreeMap<(u64, u64), (NodeId, Event)>,
    sequence: u64,
    held_since: BTreeMap<ShardId, u64>,
}

fn leader(shard: ShardId) -> NodeId {
    NodeId(u64::from(shard.0) % 3 + 1)
}

impl Bench {
    pub fn new() -> Bench {
        let record =
            |region: &str| NodeRecord { region: region.into(), engine: 1, ..NodeRecord::at("n", [1, 2, 3, 4, 5]) };
        let mut map = bootstrap([(1, record("us")), (2, record("eu")), (3, record("eu"))].into(), 1);
        map.cluster_version = ClusterVersion::LATEST;
        let bench = Bench {
            store: Arc::default(),
            front: None,
            warnings: Vec::new(),
            map: Arc::new(map),
            delay_ms: 0,
            wall_ms: 1 << 40,
            master: 1,
            shard_bytes: 0,
            longest_hold_ms: 0,
            now_ms: 1_000,
            agents: (1..=3).map(|id| (NodeId(id), Agent::new(Rng::new(id), None))).collect(),
            events: BTreeMap::new(),
            sequence: 0,
            held_since: BTreeMap::new(),
        };
        bench.archive().claim(9).unwrap();
        bench
    }

    pub fn archive(&self) -> Archive {
        Archive::new(self.front.clone().unwrap_or_else(|| self.store.clone()), vec![Arc::new(Master(self.master))])
    }

    pub fn start(&mut self, schedule: Option<BackupSchedule>, namespaces: &[&str]) {
        let spec = BackupSpec {
            destination: "memory".into(),
            namespaces: namespaces.iter().map(|name| (*name).to_owned()).collect(),
            key: BackupKey::Node,
            compress: false,
            rate: None,
            schedule,
            subject_keys: None,
            region: None,
        };
        self.submit(&AdminCommand::Backup { change: BackupChange::Start(spec) });
    }

    pub fn submit(&mut self, order: &AdminCommand) {
        if let Some(map) = self.map.after_at(order, WallMs(self.wall_ms)).unwrap() {
            self.map = Arc::new(map);
        }
    }

    /// The latest job's report, as a node in the other region has it.
    pub fn progress(&self) -> Progress {
        self.agents[&NodeId(2)].report(self.map.backups.last_job).unwrap().0.clone()
    }

    pub fn restart_coordinator(&mut self) {
        self.agents.insert(NodeId(1), Agent::new(Rng::new(self.sequence), None));
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000 / STEP_MS {
            (self.now_ms, self.wall_ms) = (self.now_ms + STEP_MS, self.wall_ms + STEP_MS);
            (1..=3).for_each(|node| self.step(NodeId(node), Agent::tick));
            while let Some(due) = self.events.first_entry().filter(|event| event.key().0 <= self.now_ms) {
                match due.remove() {
                    (node, Event::Message(from, message)) => {
                        self.step(node, |agent, cx| agent.receive(cx, from, message))
                    }
                    (node, Event::Answer(asked, reply)) => {
                        self.step(node, |agent, cx| agent.answered(cx, asked, Some(&reply)))
                    }
                    (node, Event::Question(asked)) => {
                        let reply = self.answer(asked);
                        self.send(leader(asked.shard), node, Event::Answer(asked, reply));
                    }
                }
            }
        }
    }

    fn answer(&mut self, asked: Question) -> Reply {
        if matches!(asked.step, CutStep::Release { .. }) {
            self.longest_hold_ms = self.longest_hold_ms.max(self.now_ms - self.held_since[&asked.shard]);
            return Reply::Integer(1);
        }
        self.held_since.insert(asked.shard, self.now_ms);
        Marked { index: self.now_ms / STEP_MS, term: 1, slots: Some((0, 16_383)), requests: 0, bytes: Some(1) }
            .to_reply()
    }

    fn send(&mut self, peer: NodeId, node: NodeId, event: Event) {
        let delay_ms = if (peer.0 == 1) == (node.0 == 1) { 0 } else { self.delay_ms };
        self.sequence += 1;
        self.events.insert((self.now_ms + delay_ms, self.sequence), (node, event));
    }

    fn step(&mut self, node: NodeId, step: impl FnOnce(&mut Agent, &Surroundings<'_>) -> Vec<Output>) {
        let (now, wall) = (Mono(self.now_ms * 1_000_000), WallMs(self.wall_ms));
        let cx =
            Surroundings { node, now, wall, map: &self.map, leader: &|shard| Some(leader(shard)), alive: &|_| true };
        let outputs = step(self.agents.get_mut(&node).unwrap(), &cx);
        outputs.into_iter().for_each(|output| self.carry_out(node, output));
    }

    fn carry_out(&mut self, node: NodeId, output: Output) {
        match output {
            Output::Send(to, message) => {
                self.send(node, to, Event::Message(node, Message::decode(&message.encode()).unwrap()))
            }
            Output::Ask(question) => self.send(leader(question.shard), node, Event::Question(question)),
            Output::AdminCommand(order) => self.submit(&order),
            Output::Run(Assignment { ticket, task, .. }) => {
                self.sequence += 1;
                let (master, salt) = (Master(self.master), Salt(u128::from(self.sequence).to_le_bytes()));
                let writer =
                    Writer::new(self.archive(), (9, ticket.job), false, Some((&master as &dyn MasterKey, [3; 32])));
                let result = writer.map_err(Failure::from).and_then(|writer| writer.execute(task, &*self, salt));
                self.step(node, |agent, cx| agent.finished(cx, ticket, result));
            }
            Output::Warn(_, why) => self.warnings.push(why),
            Output::Archived(..) => {}
        }
    }
}

/// Each entry sets the key `index` to its index.
impl Source for Bench {
    fn records(
        &self,
        _: ShardId,
        _: &[u8],
        _: u64,
        _: usize,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<Scanned, Lack> {
        let index = self.now_ms / STEP_MS;
        visit(b"ballast", &vec![0; self.shard_bytes]);
        visit(b"index", index.to_string().as_bytes());
        Ok(Scanned { index, term: 1, next_key: None, left_bytes: 0 })
    }

    fn entries(
        &self,
        _: ShardId,
        after: Position,
        last: Position,
        _: usize,
        visit: &mut dyn FnMut(u64, u64, &Batch),
    ) -> Result<Position, Lack> {
        for index in after.index + 1..=last.index {
            visit(index, 0, &Batch { ops: vec![Op::Put("index".into(), index.to_string().into())] });
        }
        Ok(last)
    }

    fn span(&self, _: ShardId) -> Result<(Position, Position), Lack> {
        Ok((Position { index: 1, term: 1 }, Position { index: self.now_ms / STEP_MS, term: 1 }))
    }

    fn term(&self, _: ShardId, index: u64) -> Result<Option<u64>, Lack> {
        Ok((index <= self.now_ms / STEP_MS).then_some(1))
    }

    fn time_ms(&self, _: ShardId, index: u64) -> Option<u64> {
        Some(index * STEP_MS)
    }
}
