//! Replies that rest on leadership wait for proof of it: one state side without its consensus side, whose lease and log the
//! test writes by hand.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, FLUSH_BYTES, SHARD, WALL, founded, read_locally};
use bytes::Bytes;
use command::{Fault, Reply};
use consensus::{Entry, EntryKind, Role};
use node::{ConsensusInput, ShardHandle, StateEvent, StateInput, StateOutput, StateSide, Task};
use std::sync::Arc;
use stdx::{Mono, NodeId};
use storage::Store;

/// Long before and long after anything here.
const NO_LEASE: Mono = Mono(0);
const LEASE: Mono = Mono(u64::MAX);

/// A replica that leads.
struct Bench {
    side: StateSide<&'static str>,
    handle: Arc<ShardHandle>,
    store: Store,
    term: u64,
    last: u64,
    /// What was proposed and is not committed.
    open: Vec<Entry>,
    barriers: usize,
    long_reads: Vec<node::SnapshotRead>,
    now: Mono,
}

impl Bench {
    /// It leads under a lease, and the first entry of its term is applied.
    fn new() -> Bench {
        let (side, handle, store) = founded();
        let last = handle.applied();
        let mut bench = Bench {
            side,
            handle,
            store,
            term: 2,
            last,
            open: Vec::new(),
            barriers: 0,
            long_reads: Vec::new(),
            now: BEGIN,
        };
        bench.handle.set_lease(LEASE);
        let role = StateEvent::Role { shard: SHARD, role: Role::Leader, term: 2, leader: Some(NodeId(1)) };
        assert_eq!(bench.tell(StateInput::Event(role)), "");
        bench.last += 1;
        bench.open.push(Entry { index: bench.last, term: 2, kind: EntryKind::Normal, data: Bytes::new() });
        assert_eq!(bench.commit(), "");
        bench
    }

    /// A request named by its words.
    fn ask(&mut self, line: &'static str) -> String {
        self.ask_for(line, line)
    }

    fn ask_for(&mut self, name: &'static str, line: &str) -> String {
        self.tell(StateInput::Tasks(vec![Task::new(crate::support::request(line), self.now, name)]))
    }

    /// The oldest open proposal becomes committed.
    fn commit(&mut self) -> String {
        let entries = vec![self.open.remove(0)];
        self.tell(StateInput::Event(StateEvent::Committed(SHARD, entries)))
    }

    /// Handles one input, and returns the replies by waiter.
    fn tell(&mut self, input: StateInput<&'static str>) -> String {
        let (mut out, mut answered) = (Vec::new(), Vec::new());
        self.side.handle(input, self.now, WALL, &mut out);
        self.side.advance(self.now, WALL, &mut out);
        for output in out {
            match output {
                StateOutput::Reply(to, Ok(Reply::Bulk(value))) => {
                    answered.push(format!("{to}={}", String::from_utf8_lossy(&value)));
                }
                StateOutput::Publish(told) | StateOutput::PublishHere(told) => {
                    let [channel, payload] = [&told.channel, &told.payload].map(|word| String::from_utf8_lossy(word));
                    answered.push(format!("{channel}<{payload}"));
                }
                StateOutput::Reply(to, outcome) => answered.push(format!("{to}={outcome:?}")),
                StateOutput::Consensus(ConsensusInput::Propose { sequence, entries, .. }) => {
                    let index = self.last + 1;
                    for data in entries {
                        self.last += 1;
                        self.open.push(Entry { index: self.last, term: self.term, kind: EntryKind::Normal, data });
                    }
                    let (count, term) = (self.last + 1 - index, self.term);
                    let placed = StateEvent::Proposed { shard: SHARD, sequence, count, term, index };
                    let more = self.tell(StateInput::Event(placed));
                    assert_eq!(more, "", "a place in the log answers nobody");
                }
                StateOutput::Read(to, read) => {
                    answered.push(format!("{to}=snapshot"));
                    self.long_reads.push(*read);
                }
                StateOutput::Consensus(ConsensusInput::Barrier { .. }) => self.barriers += 1,
                StateOutput::Consensus(ConsensusInput::Applied { .. }) => {}
                other => panic!("{other:?}"),
            }
        }
        answered.join(" ")
    }
}

#[test]
fn under_a_lease_a_read_of_an_open_write_leaves_with_that_write() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("set k 1"), "");
    assert_eq!(bench.ask("get k"), "");
    assert_eq!(bench.commit(), "set k 1=Ok(Simple(\"OK\")) get k=1");
}

/// Otherwise a failover would repeat only the first read, on a newer state than the second has seen.
#[test]
fn a_forwarded_read_leaves_with_the_open_read_before_it() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("set k 1"), "");
    for line in ["get k", "get other"] {
        let mut request = crate::support::request(line);
        request.session.node = NodeId(2);
        assert_eq!(bench.tell(StateInput::Tasks(vec![Task::new(request, bench.now, line)])), "");
    }
    assert_eq!(bench.commit(), "set k 1=Ok(Simple(\"OK\")) get k=1 get other=Ok(Null)");
}

/// The first request shares the outcome of the write's entry, and may yet be bounced. `tell` panics at any bounce.
#[test]
fn a_failed_barrier_bounces_no_request_before_an_earlier_one() {
    let mut bench = Bench::new();
    bench.handle.set_lease(NO_LEASE);
    for (client, line) in [(1, "del a"), (2, "set k 1"), (1, "del b")] {
        let mut request = crate::support::request(line);
        request.session.client = client;
        assert_eq!(bench.tell(StateInput::Tasks(vec![Task::new(request, bench.now, line)])), "");
    }
    assert_eq!(bench.barriers, 2);
    for token in 0..=2 {
        assert_eq!(bench.tell(StateInput::Event(StateEvent::BarrierFailed { shard: SHARD, token })), "");
    }
    assert_eq!(bench.ask("set k 2"), "");
    assert!(bench.commit().contains("del a=") && bench.commit().contains("del b="));
}

/// The write may be committed by a later leader, which has acknowledged others since: its commit proves nothing about when
/// the read was evaluated.
#[test]
fn without_a_lease_a_read_of_an_open_write_needs_an_entry_that_was_proposed_after_it() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("set k 1"), "");
    bench.handle.set_lease(NO_LEASE);
    assert_eq!(bench.ask("get k"), "");
    assert_eq!(bench.commit(), "set k 1=Ok(Simple(\"OK\"))", "the read waits");
    assert_eq!(bench.open.len(), 1, "an entry that does nothing but prove");
    assert_eq!(bench.commit(), "get k=1");
    assert_eq!(bench.barriers, 0);
}

/// Subscribers are notified of a change once it is committed and applied, before the writer's reply, and never of a refused change.
#[test]
fn events_of_keys_leave_with_the_entry_that_changed_them() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("config set notify-keyspace-events KEA"), "");
    assert_eq!(bench.commit(), "config set notify-keyspace-events KEA=Ok(Simple(\"OK\"))");
    assert_eq!(bench.ask("set k 1"), "");
    assert_eq!(bench.commit(), "__keyspace@0__:k<set __keyevent@0__:set<k set k 1=Ok(Simple(\"OK\"))");
    assert_eq!(bench.ask("del k"), "");
    bench.open.clear();
    let fault = Fault::DiskFull;
    let refused = StateEvent::Refused { shard: SHARD, sequence: 3, count: 1, fault: fault.clone() };
    assert_eq!(bench.tell(StateInput::Event(refused)), format!("del k=Err({fault:?})"));
}

#[test]
fn without_a_lease_a_read_of_applied_state_needs_a_barrier() {
    let mut bench = Bench::new();
    assert_eq!(bench.ask("set k 1"), "");
    assert_eq!(bench.commit(), "set k 1=Ok(Simple(\"OK\"))");
    bench.handle.set_lease(NO_LEASE);
    assert_eq!(bench.ask("get k"), "");
    assert_eq!(bench.barriers, 1);
}

/// A set too large to read under the replica's lock.
fn with_large_set() -> Bench {
    let mut bench = Bench::new();
    let members: Vec<String> = (0..12_000).map(|n| n.to_string()).collect();
    assert_eq!(bench.ask_for("fill", &format!("sadd s {}", members.join(" "))), "");
    assert_eq!(bench.commit(), "fill=Ok(Integer(12000))");
    bench
}

#[test]
fn a_long_read_runs_from_a_snapshot_at_its_place_in_the_order() {
    let mut bench = with_large_set();
    assert_eq!(read_locally(&bench.handle, "scard s", BEGIN), Some(Reply::Integer(12_000)));
    assert_eq!(read_locally(&bench.handle, "smembers s", BEGIN), None);
    assert_eq!([bench.ask("sadd s before"), bench.ask("smembers s"), bench.ask("sadd s after")], ["", "", ""]);
    assert_eq!(bench.commit(), "sadd s before=Ok(Integer(1)) smembers s=snapshot");
    assert_eq!(bench.commit(), "sadd s after=Ok(Integer(1))");
    let read = bench.long_reads.pop().unwrap();
    let Ok(Reply::Set(members)) = read.run(&|| true) else { panic!("no set") };
    assert_eq!(members.len(), 12_001);
    assert_eq!(read.run(&|| false), Err(Fault::Overloaded), "a read ends when its client has left");
}

#[test]
fn a_very_large_value_is_read_from_a_snapshot_until_it_is_small_again() {
    let mut bench = Bench::new();
    bench.store.allow_large_writes(16 << 20);
    bench.ask_for("large", &format!("hset k f {}", "v".repeat(6 << 20)));
    bench.commit();
    assert!(read_locally(&bench.handle, "hget k f", BEGIN).is_some(), "its size is not known before it is read");
    assert_eq!(read_locally(&bench.handle, "hget k f", BEGIN), None);
    bench.ask("hset k f small");
    bench.commit();
    assert_eq!(bench.ask("hget k f"), "hget k f=snapshot");
    assert_eq!(bench.long_reads[0].run(&|| true), Ok(Reply::bulk(b"small")));
    assert_eq!(bench.ask("hget k f"), "hget k f=small");
}

#[test]
fn the_zeros_of_a_sparse_string_make_a_read_long() {
    let mut bench = Bench::new();
    bench.ask("setbit k 80000000 1");
    bench.commit();
    assert_eq!(read_locally(&bench.handle, "getbit k 80000000", BEGIN), Some(Reply::Integer(1)));
    assert_eq!(read_locally(&bench.handle, "get k", BEGIN), None);
}

#[test]
fn without_a_lease_a_long_read_waits_for_a_barrier() {
    let mut bench = with_large_set();
    bench.handle.set_lease(Mono(0));
    assert_eq!((bench.ask("smembers s").as_str(), bench.barriers), ("", 1));
}

/// What is applied stays in memory until it is flushed: a leader whose engine falls behind lets writes wait.
#[test]
fn writes_wait_while_tables_are_far_above_their_limit() {
    let mut bench = Bench::new();
    let value = "v".repeat(FLUSH_BYTES as usize);
    for key in ["a", "b"] {
        assert_eq!(bench.ask_for("set", &format!("set {key} {value}")), "");
        assert_eq!(bench.commit(), "set=Ok(Simple(\"OK\"))");
    }
    assert_eq!(bench.ask("set c 1"), "");
    assert!(bench.open.is_empty(), "it waits for a flush");
    bench.store.replica(SHARD).unwrap().snapshot().unwrap();
    assert!(bench.store.needs_flush(), "also when a snapshot has frozen what waits for it");
    bench.store.flush().unwrap();
    assert_eq!(bench.tell(StateInput::Flushed), "");
    assert_eq!(bench.commit(), "set c 1=Ok(Simple(\"OK\"))");
}
