//! A shard that gives slots to a new one: the state side of a node that leads both, whose logs and leadership the tests write by hand.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, WALL, bootstrapped_intact, read_locally};
use bytes::Bytes;
use cluster::Work;
use cluster::{AdminCommand, Control, Principal, Request, Slot, SlotRange, slot_of};
use command::{Command, Fault, Forwarding, Reply, SessionId};
use consensus::{Entry, EntryKind, Role};
use gateway::{Action, ConnectionState, Context, Finish, Gateway, Pipeline, Port, ProcessInfo, Settings};
use node::hosting::{Host, adopt};
use node::{CheckConfig, ConsensusInput, RouteTable, StateEvent, StateInput, StateOutput, StateSide, Task};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng, ShardId};
use storage::{MemEngine, Store};

const SYSTEM: ShardId = ShardId(0);
const OLD: ShardId = ShardId(2);
const NEW: ShardId = ShardId(4);
const AT: u16 = 6_000;
const TICK: Duration = Duration::from_millis(20);

struct Bench {
    side: StateSide<u64>,
    table: RouteTable,
    store: Store,
    /// The term and the last index of each log.
    logs: BTreeMap<ShardId, (u64, u64)>,
    now: Mono,
    /// Answers by request; `None` for what was given back.
    answers: BTreeMap<u64, Option<Result<Reply, Fault>>>,
    asked: u64,
    /// What the shards tell each other, on its way.
    mail: VecDeque<(ShardId, Control)>,
    /// Whether it is lost.
    deaf: bool,
    /// The messages to the system shard's leader.
    orders: Vec<AdminCommand>,
}

impl Bench {
    fn new() -> Bench {
        let (side, table, store) = bootstrapped_intact(NodeId(1), CheckConfig::default(), MemEngine::new());
        let mut bench = Bench {
            side,
            table,
            store,
            logs: BTreeMap::new(),
            now: BEGIN,
            answers: BTreeMap::new(),
            asked: 0,
            mail: VecDeque::new(),
            deaf: false,
            orders: Vec::new(),
        };
        bench.lead(OLD);
        bench
    }

    /// Makes this node the shard's leader in the next term.
    fn lead(&mut self, shard: ShardId) {
        let handle = &self.table.shards[&shard];
        handle.set_lease(Mono(u64::MAX));
        let applied = self.store.replica(shard).unwrap().applied().index;
        let (term, _) = self.logs.get(&shard).copied().unwrap_or((1, 0));
        self.logs.insert(shard, (term + 1, applied));
        for (role, term) in [(Role::Follower, term), (Role::Leader, term + 1)] {
            self.tell(vec![StateInput::Event(StateEvent::Role { shard, role, term, leader: None })]);
        }
        let first = self.committed(shard, vec![Bytes::new()]);
        self.tell(vec![first]);
    }

    fn committed(&mut self, shard: ShardId, data: Vec<Bytes>) -> StateInput<u64> {
        let (term, last) = self.logs.get_mut(&shard).unwrap();
        let entries = data.into_iter().map(|data| {
            *last += 1;
            Entry { index: *last, term: *term, kind: EntryKind::Normal, data }
        });
        StateInput::Event(StateEvent::Committed(shard, entries.collect()))
    }

    /// Inputs, and everything that follows from them.
    fn tell(&mut self, inputs: Vec<StateInput<u64>>) {
        let mut queue = VecDeque::from(inputs);
        while let Some(input) = queue.pop_front() {
            let mut out = Vec::new();
            self.side.handle(input, self.now, WALL, &mut out);
            self.side.advance(self.now, WALL, &mut out);
            for output in out {
                match output {
                    StateOutput::Consensus(ConsensusInput::Propose { shard, sequence, entries, .. }) => {
                        let (term, last) = self.logs[&shard];
                        let (count, index) = (entries.len() as u64, last + 1);
                        queue.push_back(StateInput::Event(StateEvent::Proposed {
                            shard,
                            sequence,
                            count,
                            term,
                            index,
                        }));
                        queue.push_back(self.committed(shard, entries));
                    }
                    StateOutput::SendControl(SYSTEM, Control::Admin(order)) => {
                        self.orders.push(AdminCommand::clone(&order))
                    }
                    StateOutput::SendControl(shard, order) => self.mail.push_back((shard, order)),
                    StateOutput::Reply(to, answer) => drop(self.answers.insert(to, Some(answer))),
                    StateOutput::Bounce(task, _) => drop(self.answers.insert(task.to, None)),
                    _ => {}
                }
            }
        }
    }

    fn task(&mut self, shard: ShardId, work: Work) -> StateInput<u64> {
        self.asked += 1;
        let session = SessionId { node: NodeId(1), client: 1 };
        let request = Request {
            shard,
            session,
            db: 0,
            resp: 2,
            timeout_ms: 5000,
            freshness: cluster::Freshness::Latest,
            principal: cluster::Principal::Client,
            forwarding: None,
            work,
        };
        StateInput::Tasks(vec![Task::new(request, self.now, self.asked)])
    }

    /// `INCR {a}` as request 1 of node 2, in an epoch.
    fn forward(&mut self, shard: ShardId, epoch: u64) -> Option<Reply> {
        let StateInput::Tasks(mut tasks) = self.task(shard, Work::Single(parse("INCR {a}"))) else { unreachable!() };
        let forwarding = Forwarding { sequence: 1, epoch, is_resend: epoch > 1, ..Forwarding::default() };
        (tasks[0].request.session.node, tasks[0].request.forwarding) = (NodeId(2), Some(Box::new(forwarding)));
        let number = self.asked;
        self.tell(vec![StateInput::Tasks(tasks)]);
        self.answers[&number].clone().map(Result::unwrap)
    }

    /// Asks a shard; the number of the request.
    fn begin(&mut self, shard: ShardId, work: Work) -> u64 {
        let task = self.task(shard, work);
        let number = self.asked;
        self.tell(vec![task]);
        number
    }

    /// Asks a shard. `None`: it gave the request back.
    fn ask(&mut self, shard: ShardId, work: Work) -> Option<Reply> {
        let told = format!("{shard}: {work:?}");
        let number = self.begin(shard, work);
        while !self.answers.contains_key(&number) {
            self.pass(TICK);
        }
        self.answers[&number].clone().map(|answer| answer.unwrap_or_else(|fault| panic!("{told}: {fault:?}")))
    }

    /// So much of what the shards tell each other arrives.
    fn deliver(&mut self, most: usize) {
        for _ in 0..most {
            let Some((shard, order)) = self.mail.pop_front() else { return };
            if !self.deaf {
                let task = self.task(shard, Work::Control(order));
                self.tell(vec![task]);
            }
        }
    }

    fn run(&mut self, shard: ShardId, line: &str) -> Option<Reply> {
        self.ask(shard, Work::Single(parse(line)))
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + TICK;
            if self.store.needs_flush() {
                self.store.flush().unwrap();
            }
            self.tell(vec![StateInput::Tick]);
            self.deliver(usize::MAX);
        }
    }

    /// The map changes, and this node adopts it.
    fn order(&mut self, order: &AdminCommand) {
        let map = Arc::new(self.table.map.after(order).unwrap().unwrap());
        let host = Host { node: NodeId(1), engine: 1, workers: 1 };
        let adoption = adopt(host, &self.table, map, &self.store, self.now).unwrap();
        self.table = adoption.table;
        for boot in adoption.hosted {
            assert!(!boot.handle.is_quarantined(), "it founds the new shard");
            self.tell(vec![StateInput::Host(boot.handle)]);
            self.lead(NEW);
        }
    }

    fn split(&mut self) {
        self.order(&AdminCommand::Split { shard: OLD.0, at: Some(AT) });
    }

    /// Lets the map follow, once the new shard's leader says that it has its slots.
    fn form(&mut self) {
        let formed = AdminCommand::Formed { shard: NEW.0 };
        assert!(self.orders.contains(&formed), "{:?}", self.orders);
        self.order(&formed);
        self.pass(Duration::from_secs(1));
        self.orders.clear();
        self.pass(Duration::from_secs(1));
        assert!(self.orders.is_empty(), "there is nothing left to say: {:?}", self.orders);
    }
}

fn parse(line: &str) -> Command {
    Command::parse(line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()).unwrap()
}

fn holder(key: &str) -> ShardId {
    if slot_of(key.as_bytes()) < Slot(AT) { OLD } else { NEW }
}

fn ok() -> Option<Reply> {
    Some(Reply::OK)
}

#[test]
fn every_write_is_in_the_shard_that_has_its_slot() {
    let mut bench = Bench::new();
    let mut rng = Rng::new(1);
    let mut written = BTreeMap::new();
    (0..2_000).for_each(|i| assert_eq!(bench.run(OLD, &format!("SET k{i} {}", "x".repeat(340))), ok()));
    bench.split();
    for number in 0.. {
        let key = format!("k{}", rng.below(2_500));
        let line = format!("SET {key} {number}");
        let is_given = bench.run(OLD, &line) != ok();
        if is_given {
            bench.pass(TICK);
            assert_eq!((holder(&key), bench.run(NEW, &line)), (NEW, ok()), "{line}");
        }
        written.insert(key, number.to_string());
        if is_given {
            break;
        }
        bench.deliver(1);
    }
    assert!(written.len() > 30, "it was used while it was copied");
    bench.form();
    for (key, value) in &written {
        let other = if holder(key) == OLD { NEW } else { OLD };
        let get = format!("GET {key}");
        assert_eq!((bench.run(holder(key), &get), bench.run(other, &get)), (Some(Reply::bulk(value.as_bytes())), None));
    }
    let mut count = |shard, slots| bench.ask(shard, Work::Everywhere { command: parse("DBSIZE"), slots });
    let (low, high) = (SlotRange { start: 0, end: AT - 1 }, SlotRange { start: AT, ..SlotRange::ALL });
    let (Some(Reply::Integer(old)), Some(Reply::Integer(new))) = (count(OLD, low), count(NEW, high)) else {
        panic!("they were not counted")
    };
    assert!(old > 0 && new > 0 && (2_000..=2_500).contains(&(old + new)), "{old} and {new}");
    assert_eq!(count(OLD, SlotRange::ALL), None, "whoever asks so leaves the new shard out");
}

/// A bench at the moment when nothing is evaluated, and a request that waits: the second one that increments a key.
fn paused() -> (Bench, u64) {
    let mut bench = Bench::new();
    assert_eq!((holder("{b}"), holder("{a}")), (OLD, NEW));
    bench.split();
    assert_eq!(bench.run(OLD, "INCR {a}"), Some(Reply::Integer(1)), "its slot is copied");
    while bench.run(OLD, "INCR {b}").is_some() {
        bench.deliver(1);
        let waiting = bench.begin(OLD, Work::Single(parse("INCR {a}")));
        if !bench.answers.contains_key(&waiting) {
            return (bench, waiting);
        }
        bench.run(OLD, "SET {a} 1");
    }
    panic!("nothing waits")
}

#[test]
fn what_comes_while_slots_are_given_goes_where_they_are() {
    let (mut bench, waiting) = paused();
    bench.pass(TICK * 4);
    assert_eq!(bench.answers.get(&waiting), Some(&None), "it was given back");
    assert_eq!(bench.run(NEW, "INCR {a}"), Some(Reply::Integer(2)));
    bench.form();
}

#[test]
fn requests_do_not_wait_for_a_shard_that_does_not_answer() {
    let (mut bench, waiting) = paused();
    bench.deaf = true;
    bench.pass(Duration::from_millis(140));
    assert_eq!(bench.answers.get(&waiting), Some(&Some(Ok(Reply::Integer(2)))));
    bench.deaf = false;
    bench.pass(Duration::from_secs(10));
    assert_eq!(bench.run(NEW, "INCR {a}"), Some(Reply::Integer(3)));
    bench.form();
}

#[test]
fn the_next_leader_makes_another_copy() {
    let mut bench = Bench::new();
    (0..1_000).for_each(|i| assert_eq!(bench.run(OLD, &format!("SET k{i} {}", "x".repeat(300))), ok()));
    bench.split();
    assert_eq!(bench.run(OLD, "SET {b} 1"), ok());
    bench.deliver(9);
    // What is deleted now was copied, in part, and the new leader knows nothing of it.
    (0..1_000).for_each(|i| assert_eq!(bench.run(OLD, &format!("DEL k{i}")), Some(Reply::Integer(1))));
    assert_eq!(bench.run(OLD, "SET {a} 1"), ok());
    bench.lead(OLD);
    bench.pass(Duration::from_secs(10));
    assert_eq!(bench.run(NEW, "GET {a}"), Some(Reply::bulk(b"1")));
    let slots = SlotRange { start: AT, ..SlotRange::ALL };
    assert_eq!(bench.ask(NEW, Work::Everywhere { command: parse("DBSIZE"), slots }), Some(Reply::Integer(1)));
    bench.form();
}

#[test]
fn a_shard_that_takes_nothing_is_given_up_for_good() {
    let mut bench = Bench::new();
    assert_eq!(bench.run(OLD, "SET {a} 1"), ok());
    bench.split();
    bench.deaf = true;
    bench.pass(Duration::from_secs(50));
    assert_eq!(bench.run(OLD, "GET {a}"), Some(Reply::bulk(b"1")));
    assert!(bench.orders.is_empty());
    bench.pass(Duration::from_secs(20));
    assert_eq!(bench.orders.first(), Some(&AdminCommand::Abandon { shard: NEW.0 }));
    // It recovers before the map reflects that.
    bench.deaf = false;
    bench.lead(OLD);
    bench.pass(Duration::from_secs(20));
    assert_eq!(bench.run(OLD, "GET {a}"), Some(Reply::bulk(b"1")));
    assert!(bench.orders.iter().all(|order| *order == AdminCommand::Abandon { shard: NEW.0 }));
}

#[test]
fn a_shard_is_halved_by_what_it_holds() {
    let mut bench = Bench::new();
    let mut middle = || match bench.ask(OLD, Work::Control(cluster::Handoff::Middle.into())) {
        Some(Reply::Integer(middle)) => middle,
        answer => panic!("{answer:?}"),
    };
    assert!((8_000..8_400).contains(&middle()), "it holds nothing, and half of the slots");
    let low: Vec<String> =
        (0..).map(|i| format!("k{i}")).filter(|key| slot_of(key.as_bytes()) < Slot(100)).take(40).collect();
    low.iter().for_each(|key| assert_eq!(bench.run(OLD, &format!("SET {key} 1")), ok()));
    let Some(Reply::Integer(middle)) = bench.ask(OLD, Work::Control(cluster::Handoff::Middle.into())) else {
        panic!("no middle")
    };
    let before = low.iter().filter(|key| i64::from(slot_of(key.as_bytes()).0) < middle).count();
    assert!((18..=24).contains(&before), "{before} of 40 keys are before {middle}");
}

/// A client of the cluster port. This node leads both shards.
struct Client {
    gateway: Gateway,
    session: ConnectionState,
}

impl Client {
    fn new() -> Client {
        let settings = Settings::new(12, 1 << 20, "127.0.0.1", 6379);
        let gateway = Gateway::new(NodeId(1), ProcessInfo::default(), settings, Default::default(), BEGIN, 5000, 1000);
        Client { gateway, session: ConnectionState::new(SessionId { node: NodeId(1), client: 1 }, Port::Cluster) }
    }

    /// Leaves a request in flight to a shard.
    fn sends(&mut self, bench: &Bench, shard: ShardId) {
        let request = Request::new(shard, SessionId::default(), Principal::Client, Work::Unwatch, 1_000);
        Pipeline::default().send_one(&request, Finish::Plain, (), &mut self.session, &bench.table);
    }

    /// The shards that are asked for a command.
    fn asks(&mut self, bench: &Bench, line: &str) -> Vec<ShardId> {
        let table = Arc::new(RouteTable::new(bench.table.map.clone(), bench.table.shards.clone()));
        table.shards.values().for_each(|shard| shard.set_leader(Some(NodeId(1)), 9, bench.now));
        let cx = Context { gateway: &self.gateway, table: &table, now: bench.now, wall: WALL };
        match self.session.command(parse(line).args, cx).action {
            Action::Dispatch(request, _) => vec![request.shard],
            Action::FanOut(requests, _) => requests.iter().map(|request| request.shard).collect(),
            other => panic!("{line}: {other:?}"),
        }
    }
}

#[test]
fn clients_are_sent_to_the_new_shard_before_the_map_says_so() {
    let (mut bench, mut client) = (Bench::new(), Client::new());
    bench.split();
    assert_eq!(client.asks(&bench, "SET {a} 1"), [OLD]);
    bench.pass(Duration::from_secs(10));
    assert_eq!([client.asks(&bench, "SET {a} 1"), client.asks(&bench, "SET {b} 1")], [[NEW], [OLD]]);
    client.sends(&bench, OLD);
    assert_eq!(client.asks(&bench, "SET {a} 1"), [OLD], "behind what is under way there");
    client.sends(&bench, NEW);
    assert_eq!(client.asks(&bench, "SET {a} 1"), [NEW], "what is under way there came later");
}

#[test]
fn a_watch_is_forgotten_wherever_it_went() {
    let (mut bench, mut client) = (Bench::new(), Client::new());
    assert_eq!(client.asks(&bench, "WATCH {a}"), [OLD]);
    assert_eq!(client.session.watched_shards(&bench.table), [OLD]);
    bench.split();
    bench.pass(Duration::from_secs(10));
    bench.form();
    assert_eq!(client.asks(&bench, "UNWATCH"), [OLD, NEW]);
    assert_eq!(client.session.watched_shards(&bench.table), [OLD, NEW]);
}

#[test]
fn who_does_not_know_of_the_split_does_not_read_half_of_the_keys() {
    let mut bench = Bench::new();
    let reads = |bench: &Bench, line| read_locally(&bench.table.shards[&OLD], line, bench.now);
    assert_eq!(reads(&bench, "DBSIZE"), Some(Reply::Integer(0)));
    bench.split();
    bench.pass(Duration::from_secs(10));
    assert_eq!([reads(&bench, "DBSIZE"), reads(&bench, "GET {b}")], [None, Some(Reply::Null)]);
}

/// A bench on which the new shard, with one key, is to go back into the old one. That is merge 5.
fn merging() -> Bench {
    let mut bench = Bench::new();
    bench.split();
    bench.pass(Duration::from_secs(10));
    bench.form();
    assert_eq!(bench.run(NEW, "SET {a} 1"), ok());
    bench.order(&AdminCommand::Merge { shard: NEW.0 });
    bench
}

#[test]
fn a_merge_goes_on_under_other_leaders_and_nothing_is_taken_twice() {
    let mut bench = merging();
    while bench.run(NEW, "GET {a}").is_some() {
        bench.pass(TICK);
    }
    assert_eq!(bench.run(OLD, "GET {a}"), None, "nobody serves it for a moment");
    bench.lead(NEW);
    bench.lead(OLD);
    bench.now = bench.now + Duration::from_secs(1);
    bench.tell(vec![StateInput::Tick]);
    bench.deliver(1);
    let merge_payload = bench.mail.back().cloned().unwrap();
    bench.pass(Duration::from_secs(1));
    assert_eq!(bench.run(OLD, "INCR {a}"), Some(Reply::Integer(2)));
    bench.mail.push_back(merge_payload);
    bench.pass(Duration::from_secs(100));
    assert_eq!(bench.run(OLD, "INCR {a}"), Some(Reply::Integer(3)));
    bench.orders.dedup();
    assert_eq!(bench.orders, [AdminCommand::EndMerge { shard: NEW.0, number: 5, merged: true }]);
}

#[test]
fn a_merged_shard_has_no_middle() {
    let mut bench = merging();
    bench.pass(Duration::from_secs(100));
    assert_eq!(bench.orders.last(), Some(&AdminCommand::EndMerge { shard: NEW.0, number: 5, merged: true }));
    let answer = bench.ask(NEW, Work::Control(cluster::Handoff::Middle.into()));
    assert!(matches!(answer, Some(Reply::Error(_))), "{answer:?}");
}

#[test]
fn a_merge_for_which_the_neighbour_is_not_ready_is_declined_for_good() {
    let mut bench = merging();
    bench.deaf = true;
    bench.pass(Duration::from_secs(70));
    bench.deaf = false;
    bench.lead(NEW);
    bench.pass(Duration::from_secs(5));
    assert_eq!((bench.run(NEW, "GET {a}"), bench.run(OLD, "GET {a}")), (Some(Reply::bulk(b"1")), None));
    bench.orders.dedup();
    assert_eq!(bench.orders, [AdminCommand::EndMerge { shard: NEW.0, number: 5, merged: false }]);
}

#[test]
fn what_is_sent_to_the_neighbour_overtakes_nothing() {
    let (mut bench, mut client) = (merging(), Client::new());
    bench.pass(Duration::from_secs(2));
    assert_eq!(client.asks(&bench, "SET {a} 1"), [OLD]);
    client.sends(&bench, OLD);
    client.sends(&bench, NEW);
    assert_eq!(client.asks(&bench, "SET {a} 1"), [NEW], "behind what is under way there");
}

#[test]
fn a_survivor_that_missed_a_split_holds_what_the_map_says() {
    let mut bench = Bench::new();
    assert_eq!((bench.run(OLD, "SET {a} 1"), bench.run(OLD, "SET {b} 1")), (ok(), ok()));
    // Neither log records it.
    bench.deaf = true;
    bench.split();
    bench.order(&AdminCommand::Formed { shard: NEW.0 });
    assert_eq!(bench.run(NEW, "GET {a}"), None);
    bench.order(&AdminCommand::Lose { nodes: [].into(), inherited: [OLD.0, NEW.0].into(), emptied: [].into() });
    bench.pass(Duration::from_secs(2));
    assert_eq!((bench.run(OLD, "GET {a}"), bench.run(NEW, "GET {a}")), (None, Some(Reply::Null)));
    bench.deaf = false;
    bench.order(&AdminCommand::Merge { shard: NEW.0 });
    bench.pass(Duration::from_secs(2));
    assert_eq!((bench.run(OLD, "GET {a}"), bench.run(OLD, "GET {b}")), (Some(Reply::Null), Some(Reply::bulk(b"1"))));
}

#[test]
fn a_survivor_that_missed_nothing_takes_slots_again() {
    let mut bench = Bench::new();
    assert_eq!(bench.run(OLD, "SET {a} 1"), ok());
    bench.split();
    bench.pass(Duration::from_secs(2));
    bench.order(&AdminCommand::Formed { shard: NEW.0 });
    bench.pass(Duration::from_secs(2));
    bench.order(&AdminCommand::Lose { nodes: [].into(), inherited: [OLD.0].into(), emptied: [].into() });
    bench.pass(Duration::from_secs(2));
    bench.order(&AdminCommand::Merge { shard: NEW.0 });
    bench.pass(Duration::from_secs(2));
    assert_eq!(bench.run(OLD, "GET {a}"), Some(Reply::bulk(b"1")));
}

#[test]
fn stored_replies_and_fences_follow_their_slots() {
    let (mut bench, one) = (Bench::new(), Some(Reply::Integer(1)));
    assert_eq!(bench.forward(OLD, 1), one);
    bench.split();
    bench.pass(Duration::from_secs(10));
    bench.form();
    assert_eq!((bench.forward(OLD, 2), bench.forward(NEW, 2)), (None, one.clone()));
    bench.order(&AdminCommand::Merge { shard: NEW.0 });
    bench.pass(Duration::from_secs(5));
    assert_eq!(bench.forward(OLD, 1), None, "the first attempt is fenced by the resend that the other shard saw");
    assert_eq!(bench.forward(OLD, 3), one);
    assert_eq!(bench.run(OLD, "GET {a}"), Some(Reply::bulk(b"1")));
}
