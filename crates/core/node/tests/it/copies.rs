//! A client-side cache entry does not outlive a change: one leader, one tracking client, and arbitrarily delayed messages between them.
//! When all have arrived, the client's cache matches the shard.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, SHARD, WALL, founded};
use access::Users;
use bytes::Bytes;
use cluster::Work;
use cluster::{Changes, Request, Unblock};
use command::{Command, Reply, SessionId};
use consensus::{Entry, EntryKind, Role};
use gateway::pubsub::PushLimits;
use gateway::tracking::TrackingOptions;
use gateway::{
    Answer, ConnectionHandle, ConnectionState, Finish, Gateway, Pipeline, Port, ProcessInfo, Profile, Settings,
};
use node::{ConsensusInput, ShardHandle, StateEvent, StateInput, StateOutput, StateSide, Task};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use stdx::{Mono, NodeId, Rng};

const NODE: NodeId = NodeId(1);
/// The client that changes keys. Its replies are dropped.
const WRITER: u64 = u64::MAX;
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

#[derive(Clone, Default)]
struct Mailbox(Arc<Mutex<VecDeque<Arc<Reply>>>>);

impl ConnectionHandle for Mailbox {
    fn close(&self) {}

    fn drain(&self) {}

    fn resume(&self) {}

    fn close_after_replies(&self) {}

    fn unblock(&self, _number: u64, _how: Unblock) {}

    fn push(&self, message: &Arc<Reply>, _limits: PushLimits, _now: Mono) {
        self.0.lock().push_back(message.clone());
    }
}

struct World {
    side: StateSide<u64>,
    handle: Arc<ShardHandle>,
    gateway: Gateway,
    table: node::RouteTable,
    client: u64,
    last: u64,
    /// What was proposed and is not committed.
    open: VecDeque<Entry>,
    /// On their way from the leader.
    answers: VecDeque<(u64, Answer)>,
    changes: VecDeque<Changes>,
    /// The client's connection.
    mailbox: Mailbox,
    session: ConnectionState,
    pipeline: Pipeline<Bytes>,
    copies: BTreeMap<Bytes, Reply>,
    forgotten: usize,
}

impl World {
    fn new() -> World {
        let (side, handle, _) = founded();
        handle.set_lease(Mono(u64::MAX));
        let settings = Settings::new(10, 1 << 20, "", 1);
        let gateway = Gateway::new(NODE, ProcessInfo::default(), settings, Users::default(), BEGIN, 1000, 1000);
        let mailbox = Mailbox::default();
        let client = gateway.clients.connect(String::new(), String::new(), BEGIN, Box::new(mailbox.clone())).unwrap();
        client.publish(&Profile { resp: 3, ..Profile::default() });
        let session = ConnectionState::new(SessionId { node: NODE, client: client.id }, Port::Plain);
        let mut world = World {
            side,
            last: handle.applied(),
            table: node::RouteTable::new(Arc::default(), BTreeMap::from([(SHARD, handle.clone())])),
            handle,
            gateway,
            client: client.id,
            open: VecDeque::new(),
            answers: VecDeque::new(),
            changes: VecDeque::new(),
            mailbox,
            session,
            pipeline: Pipeline::default(),
            copies: BTreeMap::new(),
            forgotten: 0,
        };
        let role = StateEvent::Role { shard: SHARD, role: Role::Leader, term: 2, leader: Some(NODE) };
        world.tell(StateInput::Event(role));
        world.last += 1;
        world.open.push_back(Entry { index: world.last, term: 2, kind: EntryKind::Normal, data: Bytes::new() });
        world.commit();
        world
    }

    fn tell(&mut self, input: StateInput<u64>) {
        let mut out = Vec::new();
        self.side.handle(input, BEGIN, WALL, &mut out);
        self.side.advance(BEGIN, WALL, &mut out);
        for output in out {
            match output {
                StateOutput::Reply(WRITER, _) | StateOutput::Released(_) => {}
                StateOutput::Consensus(ConsensusInput::Applied { .. }) => {}
                StateOutput::Reply(to, answer) => self.answers.push_back((to, answer)),
                StateOutput::Changed(changes) => self.changes.push_back(changes),
                StateOutput::Consensus(ConsensusInput::Propose { sequence, entries, term, .. }) => {
                    let index = self.last + 1;
                    for data in entries {
                        self.last += 1;
                        self.open.push_back(Entry { index: self.last, term, kind: EntryKind::Normal, data });
                    }
                    let count = self.last + 1 - index;
                    self.tell(StateInput::Event(StateEvent::Proposed { shard: SHARD, sequence, count, term, index }));
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn ask(&mut self, words: &[&str], to: u64) {
        let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        let work = Work::Single(Command::parse(words).unwrap());
        let session = SessionId { node: NODE, client: if to == WRITER { 77 } else { self.client } };
        let request = Request {
            shard: SHARD,
            session,
            db: 0,
            resp: 3,
            timeout_ms: 5000,
            freshness: cluster::Freshness::Latest,
            principal: cluster::Principal::Client,
            forwarding: None,
            work,
        };
        self.tell(StateInput::Tasks(vec![Task::new(request, BEGIN, to)]));
    }

    fn commit(&mut self) {
        if let Some(entry) = self.open.pop_front() {
            self.tell(StateInput::Event(StateEvent::Committed(SHARD, vec![entry])));
        }
    }

    /// The client turns tracking on while the leader has writes in flight.
    fn track(&mut self) {
        let client = self.gateway.clients.get(self.client).unwrap();
        self.gateway.tracker.start(&client, self.handle.namespace, TrackingOptions::default());
        self.handle.set_tracked(true);
    }

    fn read(&mut self, key: &str) {
        let name = Bytes::copy_from_slice(key.as_bytes());
        self.gateway.tracker.track_keys(self.client, [&name].into_iter(), 3, self.gateway.push_context(BEGIN));
        let work =
            Work::Single(Command::parse([Bytes::from_static(b"get"), name.clone()].into_iter().collect()).unwrap());
        let request = Request::new(SHARD, SessionId::default(), cluster::Principal::Client, work, 5000);
        let (_, slot) = self.pipeline.send_one(&request, Finish::Plain, name, &mut self.session, &self.table);
        self.ask(&["get", key], slot);
    }

    fn hear(&mut self, message: &Reply) {
        let Reply::Push(items) = message else { panic!("{message:?}") };
        self.forgotten += 1;
        match &items[1] {
            Reply::Array(keys) => keys.iter().for_each(|key| {
                let Reply::Bulk(key) = key else { panic!("{key:?}") };
                self.copies.remove(key);
            }),
            _ => self.copies.clear(),
        }
    }

    /// One thing happens; false when that would be nothing.
    fn step(&mut self, what: u64) -> bool {
        match what {
            0 if !self.open.is_empty() => self.commit(),
            1 => match self.changes.pop_front() {
                Some(changes) => self.gateway.tracker.changed(&changes, self.gateway.push_context(BEGIN)),
                None => return false,
            },
            2 => match self.answers.pop_front() {
                Some((slot, answer)) => {
                    self.pipeline.deliver((slot, 0), answer, 0, &mut self.session, &self.table);
                }
                None => return false,
            },
            3 => match self.pipeline.pop() {
                Some((value, _, key)) => {
                    self.copies.insert(key, value);
                    while let Some(message) = self.pipeline.next_push() {
                        self.hear(&message);
                    }
                }
                None => return false,
            },
            4 => {
                let Some(message) = self.mailbox.0.lock().pop_front() else { return false };
                if let Some(message) = self.pipeline.queue_push(message) {
                    self.hear(&message);
                }
            }
            _ => return false,
        }
        true
    }
}

#[test]
fn what_a_client_keeps_is_what_the_shard_holds() {
    let (mut kept, mut forgotten) = (0, 0);
    for seed in 0..600 {
        let (mut rng, mut world) = (Rng::new(seed), World::new());
        let begins = rng.below(10);
        for n in 0..60 {
            let key = KEYS[rng.below(4) as usize];
            if n == begins {
                world.track();
            }
            match rng.below(10) {
                0 => world.ask(&["set", key, &n.to_string()], WRITER),
                1..5 if n > begins => world.read(key),
                _ => drop(world.step(rng.below(5))),
            }
        }
        while (0..5).any(|what| world.step(what)) {}
        for (key, value) in std::mem::take(&mut world.copies) {
            world.ask(&["get", std::str::from_utf8(&key).unwrap()], 0);
            let (_, held) = world.answers.pop_front().unwrap();
            assert_eq!(held, Ok(value), "seed {seed}: the client keeps an old value of {key:?}");
            kept += 1;
        }
        forgotten += world.forgotten;
    }
    assert!(kept > 100 && forgotten > 1_000, "{kept} copies are kept, {forgotten} messages were heard");
}

#[test]
fn copies_do_not_outlast_the_replica_that_they_are_from() {
    let mut world = World::new();
    world.track();
    world.read("a");
    while (0..5).any(|what| world.step(what)) {}
    assert_eq!(world.copies.len(), 1);
    world.tell(StateInput::Event(StateEvent::Released(SHARD)));
    while (0..5).any(|what| world.step(what)) {}
    assert_eq!(world.copies, BTreeMap::new());
}
