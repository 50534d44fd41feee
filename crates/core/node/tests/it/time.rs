//! A shard's time after a wall clock was wrong: two replicas, whose log, leadership and clocks the tests write by hand.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, SHARD, WALL, founded};
use bytes::Bytes;
use command::Reply;
use consensus::{Entry, EntryKind, Role};
use node::{ConsensusInput, ShardHandle, StateEvent, StateInput, StateOutput, StateSide, Task};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, WallMs};

const TICK_MS: u64 = 20;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

struct Bench {
    replicas: Vec<(StateSide<()>, Arc<ShardHandle>)>,
    leader: usize,
    term: u64,
    last: u64,
    now: Mono,
    /// How far wall clocks are ahead.
    ahead_ms: u64,
    answers: Vec<Reply>,
}

impl Bench {
    /// The first replica leads under a lease.
    fn new() -> Bench {
        let replica = || {
            let (side, handle, _) = founded();
            handle.set_lease(Mono(u64::MAX));
            (side, handle)
        };
        let replicas = vec![replica(), replica()];
        let last = replicas[0].1.applied();
        let mut bench = Bench { replicas, leader: 0, term: 1, last, now: BEGIN, ahead_ms: 0, answers: Vec::new() };
        bench.lead(0);
        bench
    }

    /// A replica becomes leader of the next term.
    fn lead(&mut self, leader: usize) {
        (self.leader, self.term) = (leader, self.term + 1);
        let role = |at| if at == leader { Role::Leader } else { Role::Follower };
        for at in 0..self.replicas.len() {
            let event = StateEvent::Role { shard: SHARD, role: role(at), term: self.term, leader: Some(NodeId(1)) };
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
        let wall = self.wall();
        let mut queue = VecDeque::from(inputs);
        while let Some((at, input)) = queue.pop_front() {
            let mut out = Vec::new();
            let side = &mut self.replicas[at].0;
            side.handle(input, self.now, wall, &mut out);
            side.advance(self.now, wall, &mut out);
            for output in out {
                match output {
                    StateOutput::Reply((), answer) => self.answers.push(answer.unwrap()),
                    StateOutput::Consensus(ConsensusInput::Propose { sequence, entries, .. }) => {
                        let (count, term, index) = (entries.len() as u64, self.term, self.last + 1);
                        let placed = StateEvent::Proposed { shard: SHARD, sequence, count, term, index };
                        queue.push_back((at, StateInput::Event(placed)));
                        queue.extend(self.committed(entries));
                    }
                    _ => {}
                }
            }
        }
    }

    fn ask(&mut self, line: &str) -> Reply {
        let task = Task::new(crate::support::request(line), self.now, ());
        self.tell(vec![(self.leader, StateInput::Tasks(vec![task]))]);
        self.answers.pop().unwrap()
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.now = self.now + Duration::from_millis(TICK_MS);
            let ticks = (0..self.replicas.len()).map(|at| (at, StateInput::Tick)).collect();
            self.tell(ticks);
        }
    }

    fn wall(&self) -> WallMs {
        WallMs(WALL.0 + self.now.since(BEGIN).as_millis() as u64 + self.ahead_ms)
    }

    /// The shard's time, as a read at the leader sees it.
    fn time_ms(&self) -> u64 {
        self.replicas[self.leader].1.time.read_ms(self.wall(), 0)
    }
}

#[test]
fn locks_are_released_though_a_wall_clock_was_a_year_ahead() {
    let mut bench = Bench::new();
    bench.ahead_ms = YEAR_MS;
    assert_eq!(bench.ask("set lock a nx px 1000"), Reply::OK);
    bench.ahead_ms = 0;
    bench.pass(900);
    assert_eq!(bench.ask("set lock b nx px 1000"), Reply::Null, "not early");
    bench.pass(600);
    assert_eq!(bench.ask("set lock b nx px 1000"), Reply::OK);
    bench.lead(1);
    assert_eq!(bench.time_ms(), bench.wall().0, "every replica is rewound");
    bench.pass(900);
    assert_eq!(bench.ask("set lock c nx px 1000"), Reply::Null, "not early");
    bench.pass(600);
    assert_eq!(bench.ask("set lock c nx px 1000"), Reply::OK);
}

#[test]
fn a_small_lead_is_slewed_away() {
    let mut bench = Bench::new();
    bench.ahead_ms = 4_000;
    bench.ask("set k v");
    let ahead_ms = bench.time_ms();
    bench.ahead_ms = 0;
    assert_eq!(bench.time_ms(), ahead_ms, "it never goes back");
    bench.pass(16_000);
    assert!(bench.time_ms() > bench.wall().0);
    bench.pass(24_000);
    for _ in 0..100 {
        bench.pass(TICK_MS);
        assert_eq!(bench.time_ms(), bench.wall().0);
    }
}

#[test]
fn a_rewind_revives_nothing_and_new_deadlines_hold_at_once() {
    let mut bench = Bench::new();
    // More than one step of the rewind deletes.
    for key in 0..2_500 {
        bench.ask(&format!("set {key} v ex 60"));
    }
    bench.ask("hset h short v kept v");
    bench.ask("hexpire h 60 fields 1 short");
    bench.ask(&format!("set long v px {}", 2 * YEAR_MS));
    bench.ahead_ms = YEAR_MS;
    assert_eq!(bench.ask("get 999"), Reply::Null);
    bench.ask("set renewed v px 100");

    bench.ahead_ms = 0;
    bench.pass(TICK_MS);
    assert_eq!(bench.ask("pttl long"), Reply::Integer((2 * YEAR_MS - TICK_MS) as i64));
    bench.ask(&format!("set new v pxat {}", WALL.0 + 10_000));
    bench.ask("pexpire renewed 10000");
    bench.pass(1_000);
    bench.lead(1);
    let counts = ["exists new renewed long h", "dbsize", "hlen h"].map(|line| bench.ask(line));
    assert_eq!(counts, [4, 4, 1].map(Reply::Integer));
}
