//! A worker whose data is not in memory. The engine is on a `MemDisk`, which has no page cache.

use crate::support::{BEGIN, SHARD, WALL, bootstrapped_intact, request, tell_at};
use bytes::Bytes;
use cluster::{Freshness, Request};
use command::{Reply, SessionId};
use consensus::{Entry, EntryKind, Role};
use encryption::MemKeys;
use node::{
    CheckConfig, ConsensusInput, Fetch, Offload, OffloadReason, ShardHandle, StateEvent, StateInput, StateOutput,
    StateSide, Task,
};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::{MemDisk, Store, TableEngine, TableOptions, counting_waits};

const TERM: u64 = 2;
/// Each key `kN` holds N, and has a block to itself.
const KEYS: u64 = 100;

struct Bench {
    side: StateSide<char>,
    handle: Arc<ShardHandle>,
    store: Store,
    last: u64,
    now: Mono,
    fetches: Vec<Fetch>,
    offloaded_shards: Vec<Offload<char>>,
    /// Whether the worker has waited for the disk.
    has_waited: bool,
}

impl Bench {
    fn new() -> Bench {
        let (check, keys) = (CheckConfig { interval: Duration::ZERO, ..CheckConfig::default() }, MemKeys::new(1));
        let opened =
            TableEngine::open_stepped(MemDisk::new(), "engine".as_ref(), TableOptions::default(), Arc::new(keys));
        let (side, table, store) = bootstrapped_intact(NodeId(1), check, opened.unwrap().0);
        let (handle, (fetches, offloaded_shards)) = (table.shards[&SHARD].clone(), Default::default());
        handle.set_lease(Mono(u64::MAX));
        let last = handle.applied();
        let mut bench = Bench { side, handle, store, last, now: BEGIN, fetches, offloaded_shards, has_waited: false };
        bench.role(Role::Leader, TERM);
        bench.commit(Bytes::new());
        for n in 0..KEYS {
            bench.ask('-', &format!("SET k{n} {n:04090}"));
        }
        bench.ask('-', &format!("HSET big {}", Vec::from_iter((0..600).map(|n| format!("f{n} {n:0100}"))).join(" ")));
        bench.finish();
        bench.store.flush().unwrap();
        bench.has_waited = false;
        bench
    }

    fn role(&mut self, role: Role, term: u64) -> String {
        let leader = (role == Role::Leader).then_some(NodeId(1));
        self.tell(StateInput::Event(StateEvent::Role { shard: SHARD, role, term, leader }))
    }

    fn commit(&mut self, data: Bytes) -> String {
        self.last += 1;
        let entry = Entry { index: self.last, term: TERM, kind: EntryKind::Normal, data };
        self.tell(StateInput::Event(StateEvent::Committed(SHARD, vec![entry])))
    }

    fn ask(&mut self, client: char, line: &str) -> String {
        self.ask_at(client, line, Freshness::Latest)
    }

    fn ask_at(&mut self, client: char, line: &str, freshness: Freshness) -> String {
        let session = SessionId { node: NodeId(1), client: client.into() };
        self.tell(StateInput::Tasks(vec![Task::new(Request { session, freshness, ..request(line) }, self.now, client)]))
    }

    /// Runs fetches and offloaded work until none is left.
    fn finish(&mut self) -> String {
        let mut told = String::new();
        loop {
            let input = if let Some(offloaded) = self.offloaded_shards.pop() {
                StateInput::Returned(offloaded.run(|| (self.now, WALL)))
            } else if let Some(fetch) = self.fetches.pop() {
                (0..fetch.count()).for_each(|index| fetch.run(index));
                StateInput::Fetched(fetch.fetched)
            } else {
                return told;
            };
            told += &self.tell(input);
        }
    }

    /// The replies that an input leads to. Proposals are committed at once.
    fn tell(&mut self, input: StateInput<char>) -> String {
        let (mut told, mut proposed) = (String::new(), Vec::new());
        let (outputs, has_waited) = counting_waits(|| tell_at(&mut self.side, input, self.now));
        self.has_waited |= has_waited;
        for output in outputs {
            match output {
                StateOutput::Reply(to, Ok(reply)) => told += &format!("{to}={} ", show(&reply)),
                StateOutput::Reply(to, Err(fault)) => told += &format!("{to}:{fault:?} "),
                StateOutput::Read(to, read) => told += &format!("{to}={} ", show(&read.run(&|| true).unwrap())),
                StateOutput::Bounce(task, _) => told += &format!("{} back ", task.to),
                StateOutput::Fetch(fetch) => self.fetches.push(fetch),
                StateOutput::Offload(offloaded) => self.offloaded_shards.push(offloaded),
                StateOutput::Consensus(ConsensusInput::Propose { shard: SHARD, sequence, mut entries, .. }) => {
                    proposed.push((sequence, entries.remove(0)));
                }
                _ => {}
            }
        }
        for (sequence, data) in proposed {
            let placed = StateEvent::Proposed { shard: SHARD, sequence, count: 1, term: TERM, index: self.last + 1 };
            told += &self.tell(StateInput::Event(placed));
            told += &self.commit(data);
        }
        told
    }

    fn misses(&self) -> usize {
        self.fetches.iter().map(Fetch::count).sum()
    }
}

fn show(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(value) => String::from_utf8_lossy(value).trim_start_matches('0').to_owned(),
        Reply::Integer(n) => n.to_string(),
        Reply::Array(items) => format!("[{}]", items.len()),
        other => {
            if *other == Reply::OK {
                "OK".to_owned()
            } else {
                format!("{other:?}")
            }
        }
    }
}

#[test]
fn a_miss_parks_its_session_and_no_other() {
    let mut bench = Bench::new();
    bench.ask('b', "GET k2");
    assert_eq!(bench.finish(), "b=2 ");
    assert_eq!(bench.ask('a', "GET k1") + &bench.ask('a', "SET k1 new") + &bench.ask('a', "GET k1"), "");
    assert_eq!(bench.ask('b', "GET k2"), "b=2 ");
    assert_eq!(bench.side.unanswered(), 3, "a drain waits for them");
    assert_eq!(bench.finish(), "a=1 a=OK a=new ");
}

#[test]
fn the_keys_of_a_command_and_of_a_pipeline_are_fetched_together() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask('a', &format!("MGET {}", Vec::from_iter((0..40).map(|n| format!("k{n}"))).join(" "))), "");
    (40..60).for_each(|n| assert_eq!(bench.ask('b', &format!("STRLEN k{n}")), ""));
    assert_eq!(bench.misses(), 60);
    assert_eq!(bench.finish(), "b=4090 ".repeat(20) + "a=[40] ");
    assert!(!bench.has_waited);
}

#[test]
fn detached_strings_are_fetched_with_their_keys_unless_only_the_key_is_needed() {
    let mut bench = Bench::new();
    (0..60).for_each(|n| drop(bench.ask('-', &format!("SET long{n} {n:09000}")) + &bench.finish()));
    bench.store.flush().unwrap();
    bench.has_waited = false;
    let mget = |keys: std::ops::Range<u64>| format!("MGET{}", String::from_iter(keys.map(|n| format!(" long{n}"))));
    let fetch_once = |bench: &mut Bench, line: &str| {
        assert_eq!(bench.ask('a', line), "");
        let fetch = bench.fetches.pop().unwrap();
        (0..fetch.count()).for_each(|index| fetch.run(index));
        bench.tell(StateInput::Fetched(fetch.fetched))
    };
    assert_eq!(fetch_once(&mut bench, &mget(0..30)), "a=[30] ");
    assert_eq!(bench.ask('a', &mget(30..60).replace("MGET", "EXISTS")) + &bench.finish(), "a=30 ");
    assert_eq!(fetch_once(&mut bench, &mget(30..60)), "a=[30] ");
    assert!(!bench.has_waited);
}

#[test]
fn a_pipeline_is_fetched_ahead_only_once() {
    let mut bench = Bench::new();
    (0..20).for_each(|n| assert_eq!(bench.ask('a', &format!("STRLEN k{n}")), ""));
    // The caches keep nothing of what was fetched.
    for fetch in std::mem::take(&mut bench.fetches) {
        bench.tell(StateInput::Fetched(fetch.fetched));
    }
    assert_eq!(bench.misses(), 1);
    assert_eq!(bench.finish(), "a=4090 ".repeat(20));
}

#[test]
fn writes_wait_for_the_disk_only_offloaded_and_run_once() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask('a', "APPEND k1 x"), "");
    assert_eq!(bench.finish(), "a=4091 ");
    assert_eq!(bench.ask('a', "HDEL big f1 f200 f400 f599 none"), "");
    assert_eq!(bench.offloaded_shards[0].reason(), OffloadReason::Disk);
    assert_eq!(bench.finish() + &bench.ask('a', "HLEN big") + &bench.finish(), "a=4 a=596 ");
    assert!(!bench.has_waited);
    bench.now = bench.now + Duration::from_secs(11);
    bench.tell(StateInput::Tick);
    bench.finish();
    assert_eq!(bench.ask('a', "APPEND k1 x"), "a=4092 ", "without misses, writes return to the worker");
}

#[test]
fn a_script_has_its_keys_fetched_before_it_runs() {
    let mut bench = Bench::new();
    bench.ask('a', "GET k0");
    bench.finish();
    assert_eq!(bench.ask('a', "EVAL return(redis.call('STRLEN',KEYS[3])) 3 k1 k2 k3"), "");
    let returned = bench.offloaded_shards.pop().unwrap().run(|| (BEGIN, WALL));
    assert_eq!((bench.tell(StateInput::Returned(returned)).as_str(), bench.misses()), ("", 3));
    assert_eq!(bench.finish(), "a=4090 ");
}

#[test]
fn a_read_that_keeps_missing_ends_on_a_snapshot() {
    let mut bench = Bench::new();
    let mut told = bench.ask('a', "HVALS big");
    let mut attempts = 0;
    // No fetch has any effect, as if the caches were far too small.
    while let Some(fetch) = bench.fetches.pop() {
        told += &bench.tell(StateInput::Fetched(fetch.fetched));
        attempts += 1;
    }
    assert_eq!((attempts, told + &bench.finish()), (8, "a=[600] ".to_owned()));
}

#[test]
fn a_deposed_leader_gives_parked_tasks_back_in_order_but_serves_a_weak_read() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask('a', "GET k1") + &bench.ask('a', "DEL k1") + &bench.ask_at('b', "GET k2", Freshness::Any), "");
    bench.handle.set_lease(Mono(0));
    assert_eq!(bench.role(Role::Follower, TERM + 1), "");
    assert_eq!(bench.finish(), "b=2 a back a back ");
    assert_eq!(bench.ask_at('b', "GET k3", Freshness::Any) + &bench.finish(), "b=3 ");
}

#[test]
fn a_parked_task_is_refused_at_its_deadline() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask('a', "APPEND k1 x"), "");
    bench.now = bench.now + Duration::from_secs(6);
    assert_eq!(bench.tell(StateInput::Tick) + &bench.finish(), "a:Overloaded ");
    assert_eq!(bench.ask('a', "STRLEN k1") + &bench.finish(), "a=4090 ");
}

#[test]
fn background_deletion_of_cold_records_is_offloaded() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask('a', "DEL big") + &bench.finish(), "a=1 ");
    let before = bench.last;
    for _ in 0..5 {
        bench.now = bench.now + Duration::from_millis(200);
        bench.tell(StateInput::Tick);
        assert!(bench.last > before || bench.offloaded_shards.iter().any(|offloaded| offloaded.shard() == SHARD));
        bench.finish();
    }
    assert!(bench.last > before, "the fields were deleted");
    assert_eq!(bench.ask('a', "DBSIZE") + &bench.finish(), format!("a={KEYS} "));
}
