//! An etcd namespace on its shard: requests that wait for events, and leases that expire. The tests script the log, leadership and the clock.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, COORDINATION, bootstrapped_with, wall_at};
use bytes::Bytes;
use cluster::Request;
use cluster::Work;
use command::{Coordinate, Reply, SessionId};
use consensus::{Entry, EntryKind, Role};
use etcd::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveResponse, PutRequest,
    RangeRequest, RequestOp, StatusResponse, TxnRequest, WatchResponse, request_op,
};
use node::{ConsensusInput, Offload, ShardHandle, StateEvent, StateInput, StateOutput, StateSide, Task};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use storage::Store;

struct Bench {
    side: StateSide<&'static str>,
    handle: Arc<ShardHandle>,
    store: Store,
    term: u64,
    last: u64,
    now: Mono,
    /// What is proposed while the log stands still.
    stalled: Option<Vec<(u64, Bytes)>>,
    /// Proofs of leadership that were asked for.
    barriers: usize,
    /// The shard, while it is offloaded.
    offloaded: Option<Offload<&'static str>>,
    answers: Vec<(&'static str, Bytes)>,
    /// Requests that were given back.
    bounced: Vec<&'static str>,
}

impl Bench {
    fn new() -> Bench {
        let (side, handle, store) = bootstrapped_with(COORDINATION);
        let last = handle.applied();
        let (answers, bounced) = (Vec::new(), Vec::new());
        let mut bench = Bench {
            side,
            handle,
            store,
            term: 1,
            last,
            now: BEGIN,
            stalled: None,
            barriers: 0,
            offloaded: None,
            answers,
            bounced,
        };
        bench.lead();
        bench
    }

    /// Becomes leader of the next term, under a lease.
    fn lead(&mut self) {
        self.term += 1;
        self.handle.set_lease(Mono(u64::MAX));
        let event =
            StateEvent::Role { shard: COORDINATION, role: Role::Leader, term: self.term, leader: Some(NodeId(1)) };
        self.tell(StateInput::Event(event));
        self.commit(Bytes::new());
    }

    fn follow(&mut self) {
        let event = StateEvent::Role { shard: COORDINATION, role: Role::Follower, term: self.term, leader: None };
        self.tell(StateInput::Event(event));
    }

    fn commit(&mut self, data: Bytes) {
        self.last += 1;
        let entry = Entry { index: self.last, term: self.term, kind: EntryKind::Normal, data };
        self.tell(StateInput::Event(StateEvent::Committed(COORDINATION, vec![entry])));
    }

    fn place(&mut self, sequence: u64, data: Bytes) {
        let (term, index) = (self.term, self.last + 1);
        let placed = StateEvent::Proposed { shard: COORDINATION, sequence, count: 1, term, index };
        self.tell(StateInput::Event(placed));
        self.commit(data);
    }

    /// The log goes on.
    fn resume(&mut self) {
        for (sequence, data) in self.stalled.take().unwrap() {
            self.place(sequence, data);
        }
    }

    /// One input; what is proposed is committed at once, unless the log stands still.
    fn tell(&mut self, input: StateInput<&'static str>) {
        let mut out = Vec::new();
        self.side.handle(input, self.now, wall_at(self.now), &mut out);
        self.side.advance(self.now, wall_at(self.now), &mut out);
        for output in out {
            match output {
                StateOutput::Reply(to, outcome) => match outcome.unwrap() {
                    Reply::Bulk(answer) => self.answers.push((to, answer)),
                    other => panic!("{to}: {other:?}"),
                },
                StateOutput::Consensus(ConsensusInput::Propose { sequence, mut entries, .. }) => {
                    let data = entries.remove(0);
                    match &mut self.stalled {
                        Some(stalled) => stalled.push((sequence, data)),
                        None => self.place(sequence, data),
                    }
                }
                StateOutput::Consensus(ConsensusInput::Barrier { .. }) => self.barriers += 1,
                StateOutput::Consensus(_) | StateOutput::Failed(_) => {}
                StateOutput::Bounce(task, _) => self.bounced.push(task.to),
                StateOutput::Offload(offloaded) => self.offloaded = Some(offloaded),
                other => panic!("{other:?}"),
            }
        }
    }

    fn ask(&mut self, name: &'static str, work: Coordinate) {
        let (session, work) = (SessionId::default(), Work::Coordinate(work));
        let request = Request {
            shard: COORDINATION,
            session,
            db: 0,
            resp: 3,
            timeout_ms: 60_000,
            freshness: cluster::Freshness::Latest,
            principal: cluster::Principal::Client,
            forwarding: None,
            work,
        };
        self.tell(StateInput::Tasks(vec![Task::new(request, self.now, name)]));
    }

    fn put(&mut self, key: &'static str, lease: i64) {
        self.ask("put", Coordinate::Put(PutRequest { key: key.into(), lease, ..PutRequest::default() }));
        self.answer::<etcd::etcdserverpb::PutResponse>("put").unwrap();
    }

    fn answer<M: Message + Default>(&mut self, name: &str) -> Option<M> {
        let at = self.answers.iter().position(|(to, _)| *to == name)?;
        Some(M::decode(self.answers.remove(at).1).unwrap())
    }

    /// Asks for events after a revision.
    fn tail(&mut self, after: i64, wait_ms: u32) {
        self.ask("tail", Coordinate::Events { after, max_bytes: 1 << 20, wait_ms, inline_bytes: None });
    }

    /// The tail's reply: the revision reached, and the keys, with `-` in front where they were deleted.
    fn told(&mut self) -> Option<(i64, String)> {
        let answer: WatchResponse = self.answer("tail")?;
        let name = |event: &etcd::mvccpb::Event| {
            let key = String::from_utf8_lossy(&event.kv.as_ref().unwrap().key).into_owned();
            if event.r#type == 0 { key } else { format!("-{key}") }
        };
        let keys: Vec<String> = answer.events.iter().map(name).collect();
        Some((answer.header.unwrap().revision, keys.join(" ")))
    }

    /// Time passes, in steps as the server takes them.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.now = self.now + Duration::from_millis(50);
            self.tell(StateInput::Tick);
        }
    }

    /// Returns the shard, if it is offloaded, from a task of this duration.
    fn give_back(&mut self, ms: u64) -> bool {
        let Some(offloaded) = self.offloaded.take() else { return false };
        let began = self.now;
        self.pass(ms);
        let mut times = std::iter::once(began);
        let returned = offloaded.run(|| (times.next().unwrap_or(self.now), wall_at(self.now)));
        self.tell(StateInput::Returned(returned));
        true
    }

    fn renew(&mut self, id: i64) -> i64 {
        self.ask("renew", Coordinate::LeaseRenew(id));
        self.answer::<LeaseKeepAliveResponse>("renew").unwrap().ttl
    }
}

fn told(revision: i64, keys: &str) -> Option<(i64, String)> {
    Some((revision, keys.to_owned()))
}

#[test]
fn who_follows_events_waits_for_the_next_one_on_any_replica() {
    let mut bench = Bench::new();
    bench.put("a", 0);
    bench.tail(1, 1000);
    assert_eq!(bench.told(), told(2, "a"), "there was something");
    bench.tail(2, 1000);
    assert_eq!(bench.told(), None);
    bench.put("b", 0);
    assert_eq!(bench.told(), told(3, "b"));
    bench.tail(3, 1000);
    bench.pass(900);
    assert_eq!(bench.told(), None);
    bench.pass(150);
    assert_eq!(bench.told(), told(3, ""), "nothing, up to this revision");
    bench.follow();
    bench.tail(2, 1000);
    assert_eq!(bench.told(), told(3, "b"), "a follower knows as well");
    bench.tail(3, 1000);
    bench.tell(StateInput::Drain);
    assert_eq!(bench.told(), told(3, ""), "nobody waits for a node that ends");
}

#[test]
fn a_lease_never_ends_while_its_holder_could_not_renew_it() {
    let mut bench = Bench::new();
    bench.ask("grant", Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 10, id: 7 }));
    bench.put("a", 7);
    bench.pass(9_000);
    assert_eq!(bench.renew(7), 10);
    bench.pass(9_000);
    // The process was stopped for an hour.
    bench.now = bench.now + Duration::from_hours(1);
    bench.pass(50);
    assert_eq!(bench.renew(7), 10, "it did not end meanwhile");
    // Another leader gives it its whole time again.
    bench.pass(9_000);
    bench.follow();
    bench.lead();
    bench.pass(9_000);
    // While its leadership is unconfirmed it expires nothing, and requests a confirmation.
    bench.handle.set_lease(Mono(0));
    bench.pass(2_000);
    assert!(bench.barriers > 0);
    bench.tail(2, 60_000);
    assert_eq!(bench.told(), None);
    bench.handle.set_lease(Mono(u64::MAX));
    bench.pass(200);
    assert_eq!((bench.told(), bench.renew(7)), (told(3, "-a"), 0));
}

/// A lease holder may rely on the TTL that it was given, whenever the leader last checked leases.
#[test]
fn a_renewed_lease_has_its_whole_time() {
    let mut bench = Bench::new();
    bench.ask("grant", Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 10, id: 7 }));
    bench.follow();
    bench.pass(5_000);
    bench.lead();
    assert_eq!(bench.renew(7), 10);
    bench.pass(9_950);
    assert_eq!(bench.renew(7), 10);
}

/// Writers may keep the pipeline full for as long as they like: leases end all the same, but not those that are renewed.
#[test]
fn leases_end_while_the_pipeline_is_full() {
    let mut bench = Bench::new();
    for id in [7, 8] {
        bench.ask("grant", Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 10, id }));
    }
    bench.pass(100);
    bench.stalled = Some(Vec::new());
    while bench.stalled.as_ref().is_some_and(|proposed| proposed.len() < 4) {
        bench.ask("put", Coordinate::Put(PutRequest { key: "a".into(), ..PutRequest::default() }));
    }
    bench.pass(8_000);
    bench.ask("renew", Coordinate::LeaseRenew(8));
    bench.pass(3_000);
    bench.resume();
    assert_eq!(bench.answer::<LeaseKeepAliveResponse>("renew").unwrap().ttl, 10);
    assert_eq!([bench.renew(7), bench.renew(8)], [0, 10]);
}

#[test]
fn who_waits_at_a_replica_that_fails_is_sent_elsewhere() {
    let events = |wait_ms| Coordinate::Events { after: 1, max_bytes: 1, wait_ms, inline_bytes: None };
    let mut bench = Bench::new();
    bench.ask("one", events(1_000));
    bench.ask("two", events(1_000));
    bench.store.remove_replica(COORDINATION).unwrap();
    bench.tell(StateInput::Drain);
    assert_eq!(bench.bounced, ["one", "two"]);
    let mut bench = Bench::new();
    bench.store.remove_replica(COORDINATION).unwrap();
    bench.ask("at once", events(0));
    assert_eq!(bench.bounced, ["at once"]);
}

#[test]
fn what_names_a_range_of_keys_keeps_no_other_shard_waiting() {
    use request_op::Request::{RequestDeleteRange, RequestRange, RequestTxn};
    for (end, lent) in [("", false), ("z", true)] {
        let (key, range_end) = (Bytes::from("k"), Bytes::from(end));
        let range = RangeRequest { key: key.clone(), range_end: range_end.clone(), ..Default::default() };
        let delete = DeleteRangeRequest { key: key.clone(), range_end: range_end.clone(), prev_kv: false };
        let compares =
            TxnRequest { compare: vec![Compare { key, range_end, ..Default::default() }], ..Default::default() };
        let or_else = |op| TxnRequest { failure: vec![RequestOp { request: Some(op) }], ..Default::default() };
        for work in [
            Coordinate::Range { request: range.clone(), page_bytes: 0 },
            Coordinate::DeleteRange(delete.clone()),
            Coordinate::Txn(or_else(RequestRange(range))),
            Coordinate::Txn(or_else(RequestDeleteRange(delete))),
            Coordinate::Txn(or_else(RequestTxn(compares))),
        ] {
            let mut bench = Bench::new();
            bench.put("k", 0);
            bench.ask("walk", work.clone());
            assert_eq!((bench.give_back(0), bench.answers.len()), (lent, 1), "{work:?}");
        }
    }
}

#[test]
fn a_lease_does_not_end_while_its_renewal_stands_behind_walks() {
    let mut bench = Bench::new();
    bench.ask("grant", Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 2, id: 7 }));
    let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..Default::default() };
    for _ in 0..10 {
        bench.ask("walk", Coordinate::Range { request: all.clone(), page_bytes: 0 });
    }
    loop {
        bench.ask("renew", Coordinate::LeaseRenew(7));
        let was_lent = bench.give_back(400);
        assert_eq!(bench.answer::<LeaseKeepAliveResponse>("renew").map(|renewed| renewed.ttl), Some(2));
        if !was_lent {
            break;
        }
    }
    assert_eq!(bench.answers.iter().filter(|(to, _)| *to == "walk").count(), 10);
}

#[test]
fn a_linearizable_read_includes_commits_that_the_leader_has_not_applied() {
    let mut bench = Bench::new();
    let reads_directly = |bench: &Bench| {
        let work = Work::Coordinate(Coordinate::Status);
        let request = Request::new(COORDINATION, SessionId::default(), cluster::Principal::Client, work, 60_000);
        let read =
            node::read(&bench.handle, &request, &node::MemoryBudget::new(1 << 20), bench.now, wall_at(bench.now));
        matches!(read, node::Read::Done(..))
    };
    let revision = |bench: &mut Bench| Some(bench.answer::<StatusResponse>("status")?.header?.revision);
    bench.stalled = Some(Vec::new());
    bench.ask("put", Coordinate::Put(PutRequest { key: "a".into(), ..PutRequest::default() }));
    bench.ask("status", Coordinate::Status);
    assert_eq!((reads_directly(&bench), revision(&mut bench)), (true, Some(1)), "a proposal delays no read");

    bench.handle.set_committed(bench.last + 1);
    bench.ask("status", Coordinate::Status);
    assert_eq!((reads_directly(&bench), revision(&mut bench)), (true, None), "no follower knows of the commit");
    bench.handle.announce(bench.last + 1);
    assert!(!reads_directly(&bench));
    bench.resume();
    assert_eq!((reads_directly(&bench), revision(&mut bench)), (true, Some(2)));
}

#[test]
fn compaction_keeps_up_with_those_who_write() {
    let mut bench = Bench::new();
    let put = |n: u8| request_op::Request::RequestPut(PutRequest { key: vec![n].into(), ..PutRequest::default() });
    let txn = TxnRequest {
        success: (0..100).map(|n| RequestOp { request: Some(put(n)) }).collect(),
        ..TxnRequest::default()
    };
    let mut sizes = Vec::new();
    for round in 1..=4 {
        // 30,000 keys a second.
        (0..30).for_each(|_| bench.ask("txn", Coordinate::Txn(txn.clone())));
        bench.ask("compact", Coordinate::Compact(CompactionRequest { revision: 1 + 30 * round, physical: false }));
        bench.pass(100);
        bench.ask("status", Coordinate::Status);
        sizes.push(bench.answer::<StatusResponse>("status").unwrap().db_size);
    }
    assert!(sizes[3] < 2 * sizes[0], "{sizes:?}");
}
