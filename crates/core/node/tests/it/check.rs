//! Replicas that are compared: three state sides without their consensus sides, whose log and leadership the tests write
//! by hand.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, SHARD, founded_as, wall_at};
use bytes::Bytes;
use cluster::Work;
use cluster::{ClusterVersion, Request};
use command::{Command, SessionId};
use consensus::{Entry, EntryKind, Role};
use node::{
    CheckConfig, CheckResult, ConsensusInput, ShardHandle, StateEvent, StateInput, StateOutput, StateSide, Task,
};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::{Batch, Fault, MemEngine, Op, Store};

const TICK: Duration = Duration::from_millis(20);
const TERM: u64 = 2;
/// Long enough for a check of all spans.
const CHECKED: Duration = Duration::from_secs(15);

struct Bench {
    replicas: Vec<(StateSide<()>, Store, MemEngine)>,
    handles: Vec<Arc<ShardHandle>>,
    leader: usize,
    term: u64,
    last: u64,
    now: Mono,
    /// What each replica found.
    found: Vec<Vec<Option<String>>>,
    /// The replicas that are to be rebuilt.
    damaged: Vec<usize>,
}

impl Bench {
    /// The first replica leads under a lease, and there are some keys, in several spans.
    fn new(interval: Duration) -> Bench {
        let check = CheckConfig { interval, timeout: Duration::from_secs(1), span_bytes: 400 };
        let replica = |id| {
            let engine = MemEngine::new();
            let (side, handle, store) = founded_as(NodeId(id), check, engine.clone(), SHARD);
            handle.set_lease(Mono(u64::MAX));
            ((side, store, engine), handle)
        };
        let (replicas, handles): (Vec<_>, Vec<_>) = (1..=3).map(replica).unzip();
        let last = replicas[0].1.replica(SHARD).unwrap().applied().index;
        let found = vec![Vec::new(); 3];
        let mut bench =
            Bench { replicas, handles, leader: 0, term: TERM, last, now: BEGIN, found, damaged: Vec::new() };
        bench.elect(0, TERM);
        for i in 0..30 {
            let words = ["SET".to_owned(), format!("key{i}"), "x".repeat(40)].map(Bytes::from);
            bench.ask(Work::Single(Command::parse(words.into_iter().collect()).unwrap()));
        }
        bench
    }

    /// Makes one replica the leader, and commits the first entry of its term.
    fn elect(&mut self, leader: usize, term: u64) {
        (self.leader, self.term) = (leader, term);
        for at in 0..3 {
            let role = if at == leader { Role::Leader } else { Role::Follower };
            let event = StateEvent::Role { shard: SHARD, role, term, leader: Some(NodeId(leader as u64 + 1)) };
            self.tell(vec![(at, StateInput::Event(event))]);
        }
        let first = self.committed(vec![Bytes::new()]);
        self.tell(first);
    }

    /// Entries become committed, and every replica hears of it.
    fn committed(&mut self, data: Vec<Bytes>) -> Vec<(usize, StateInput<()>)> {
        let mut entries = Vec::new();
        for data in data {
            self.last += 1;
            entries.push(Entry { index: self.last, term: self.term, kind: EntryKind::Normal, data });
        }
        let event = |at| (at, StateInput::Event(StateEvent::Committed(SHARD, entries.clone())));
        (0..self.replicas.len()).map(event).collect()
    }

    /// Inputs of replicas, and everything that follows from them.
    fn tell(&mut self, inputs: Vec<(usize, StateInput<()>)>) {
        let mut queue = VecDeque::from(inputs);
        while let Some((at, input)) = queue.pop_front() {
            let mut out = Vec::new();
            let side = &mut self.replicas[at].0;
            side.handle(input, self.now, wall_at(self.now), &mut out);
            side.advance(self.now, wall_at(self.now), &mut out);
            for output in out {
                match output {
                    StateOutput::Consensus(ConsensusInput::Propose { shard, sequence, entries, .. }) => {
                        assert_eq!(shard, SHARD, "no other shard is led");
                        let (count, index) = (entries.len() as u64, self.last + 1);
                        let placed = StateEvent::Proposed { shard, sequence, count, term: self.term, index };
                        queue.push_back((at, StateInput::Event(placed)));
                        queue.extend(self.committed(entries));
                    }
                    StateOutput::Consensus(ConsensusInput::Rebuild(shard, _)) => {
                        assert_eq!(shard, SHARD);
                        self.damaged.push(at);
                    }
                    StateOutput::SendControl(shard, order) => {
                        assert_eq!(shard, SHARD);
                        queue.push_back((self.leader, self.task(Work::Control(order))));
                    }
                    StateOutput::Compared(shard, how) => {
                        assert_eq!(shard, SHARD);
                        self.found[at].push(how);
                    }
                    _ => {}
                }
            }
        }
    }

    fn task(&self, work: Work) -> StateInput<()> {
        let session = SessionId { node: NodeId(1), client: 1 };
        let request = Request {
            shard: SHARD,
            session,
            db: 0,
            resp: 2,
            timeout_ms: 5000,
            freshness: cluster::Freshness::Latest,
            principal: cluster::Principal::Client,
            forwarding: None,
            work,
        };
        StateInput::Tasks(vec![Task::new(request, self.now, ())])
    }

    fn ask(&mut self, work: Work) {
        let task = self.task(work);
        self.tell(vec![(self.leader, task)]);
    }

    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + TICK;
            self.tell((0..3).map(|at| (at, StateInput::Tick)).collect());
        }
    }

    /// Silently corrupts a value on one replica.
    fn change(&self, at: usize, value: &'static [u8]) {
        let replica = self.replicas[at].1.replica(SHARD).unwrap();
        // Behind all that the shard holds: in its last span.
        let op = Op::Put(Bytes::from_static(b"\xff"), Bytes::from_static(value));
        replica.apply(&[Batch { ops: vec![op] }], replica.applied()).unwrap();
    }

    fn check(&mut self) {
        self.ask(Work::Control(cluster::Control::Check(cluster::Check::Begin)));
        self.pass(CHECKED);
    }

    fn checksum(&self, at: usize) -> u64 {
        self.replicas[at].1.replica(SHARD).unwrap().snapshot().unwrap().checksum().unwrap()
    }

    /// Each replica's result of the requested check.
    fn results(&self) -> [Option<CheckResult>; 3] {
        [0, 1, 2].map(|at| self.handles[at].requested_check.lock().unwrap().result)
    }

    /// What a replica found at last.
    fn told(&self, at: usize) -> &str {
        self.found[at].last().unwrap().as_deref().unwrap_or("equal")
    }
}

#[test]
fn equal_replicas_are_found_equal_and_stay_as_they_are() {
    let mut bench = Bench::new(Duration::ZERO);
    bench.pass(CHECKED);
    let (last, before) = (bench.last, bench.checksum(0));
    assert!(bench.found.iter().all(Vec::is_empty), "nobody asked");
    bench.check();
    assert_eq!(bench.found, vec![vec![None]; 3]);
    assert!(bench.last - last >= 3 * 4, "several spans, each with an entry and one for each replica");
    assert_eq!([0, 1, 2].map(|at| bench.checksum(at)), [before; 3]);
    assert_eq!(bench.results(), [Some(CheckResult::Equal); 3]);
    bench.ask(Work::Control(cluster::Control::Check(cluster::Check::Begin)));
    assert_eq!(bench.results(), [None; 3], "a new request has no result yet");
}

#[test]
fn the_odd_one_is_rebuilt_whoever_leads() {
    for odd in 0..3 {
        let mut bench = Bench::new(Duration::ZERO);
        bench.change(odd, b"rotten");
        bench.check();
        assert_eq!(bench.damaged, [odd]);
        assert_eq!(bench.results(), [Some(CheckResult::Differed); 3]);
        for at in 0..3 {
            let expected = format!("n{} differed from the majority behind entry", odd + 1);
            assert!(bench.told(at).starts_with(&expected), "{:?}", bench.found);
        }
    }
}

#[test]
fn a_requested_check_survives_a_change_of_leader() {
    let mut bench = Bench::new(Duration::ZERO);
    bench.change(2, b"rotten");
    bench.ask(Work::Control(cluster::Control::Check(cluster::Check::Begin)));
    bench.elect(1, TERM + 1);
    bench.pass(CHECKED);
    assert_eq!(bench.damaged, [2]);
}

#[test]
fn without_a_majority_nothing_is_rebuilt_and_all_say_so() {
    let mut bench = Bench::new(Duration::ZERO);
    bench.change(0, b"one");
    bench.change(1, b"two");
    bench.check();
    assert!(bench.damaged.is_empty());
    assert!((0..3).all(|at| bench.told(at).contains("no majority agreed")), "{:?}", bench.found);
    assert_eq!(bench.results(), [Some(CheckResult::Differed); 3]);
    // As good as equal again.
    (0..3).for_each(|at| bench.change(at, b"three"));
    bench.check();
    assert!((0..3).all(|at| bench.told(at) == "equal"), "{:?}", bench.found);
}

/// All replicas read the same span at the same time. If each discarded its data after a failed read, no copy might remain.
#[test]
fn replicas_that_cannot_be_read_forget_nothing() {
    let mut bench = Bench::new(Duration::ZERO);
    (0..3).for_each(|at| bench.change(at, b"whole"));
    // The key that was changed, as the engine has it: shard, incarnation, key.
    let key = [&SHARD.0.to_be_bytes()[..], &[0, 0, 0, 1], b"\xff"].concat();
    let end = [&key[..], &[0]].concat();
    for (_, store, engine) in &bench.replicas {
        store.flush().unwrap();
        engine.inject(Fault::Damage(key.clone().into(), end.clone().into()));
        assert!(store.replica(SHARD).unwrap().snapshot().unwrap().checksum().is_err());
    }
    bench.check();
    assert!(bench.damaged.is_empty());
    assert!(bench.found.iter().all(Vec::is_empty), "nothing was compared to the end: {:?}", bench.found);
    assert_eq!(bench.results(), [Some(CheckResult::Incomplete); 3]);
}

/// Nodes of another version might sum them up in another way.
#[test]
fn replicas_are_compared_when_all_nodes_know_how() {
    let mut bench = Bench::new(Duration::ZERO);
    let level = |level| (0..3).map(|at| (at, StateInput::ClusterVersion(level))).collect();
    bench.tell(level(ClusterVersion::FIRST));
    bench.pass(CHECKED);
    let last = bench.last;
    bench.check();
    assert_eq!((bench.last, &bench.found), (last + 1, &vec![Vec::new(); 3]), "only the request is logged");
    bench.tell(level(ClusterVersion::LATEST));
    bench.pass(CHECKED);
    assert_eq!(bench.found, vec![vec![None]; 3], "what was asked for is done then");
}

#[test]
fn replicas_are_compared_now_and_then() {
    let interval = Duration::from_secs(60);
    let mut bench = Bench::new(interval);
    for checks in 1..4 {
        bench.pass(interval + CHECKED);
        assert!(bench.found[0].len() >= checks, "{:?}", bench.found);
    }
}
