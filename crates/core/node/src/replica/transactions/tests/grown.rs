//! The leaders of three shards, whose messages and entries take one tick each.

use super::super::*;
use crate::replica::testing::{Bench, NODE, TERM, command};
use crate::transaction_stats::TransactionReport;
use cluster::{ClusterMap, Control, Work};
use command::{SlotRange, slot_of};
use state::cross_shard::Key;
use std::collections::BTreeMap;

pub(super) const TICK_MS: u64 = 20;
const SHARDS: [ShardId; 3] = [ShardId(1), ShardId(4), ShardId(5)];
/// They hold the keys `b`, `c` and `a`.
const SLOTS: [(u16, u16); 3] = [(0, 5_000), (5_001, 10_000), (10_001, 16_383)];

pub(super) struct Leader {
    pub bench: Bench,
    pub transactions: Transactions<u64>,
    queue: Queue<u64>,
    is_dead: bool,
}

pub(super) struct Namespace {
    pub leaders: Vec<Leader>,
    replies: BTreeMap<u64, Reply>,
    clients: u64,
}

fn grow(map: &mut ClusterMap) {
    for (shard, (start, end)) in SHARDS.into_iter().zip(SLOTS) {
        let mut record = map.shards[&1].clone();
        record.slots = SlotRange { start, end };
        map.shards.insert(shard.0, record);
    }
}

impl Leader {
    fn new(shard: ShardId) -> Leader {
        let (mut bench, mut transactions) =
            (Bench::with_map(shard, grow), Transactions::new(shard, Outbox::default(), super::PAGE_BYTES));
        bench.table.shards.values().for_each(|handle| handle.set_leader(Some(NODE), TERM, bench.now));
        bench.run(|proposer, cx| transactions.load(proposer, cx)).unwrap();
        Leader { bench, transactions, queue: Queue::default(), is_dead: false }
    }

    fn tick(&mut self) {
        let Leader { bench, transactions, queue, .. } = self;
        bench.commit().into_iter().for_each(|sequence| transactions.applied(sequence));
        bench.run(|proposer, cx| {
            transactions.tick(true, queue, proposer, cx);
            loop {
                while let Some(task) = queue.pop_front() {
                    if transactions.holds_session_of(&task) {
                        transactions.hold_behind(task);
                    } else if let Some(task) = transactions.admit(task, proposer, cx) {
                        let order = proposer.next_order();
                        transactions.block_or_begin(order, task, proposer, cx);
                    }
                }
                while let Some((db, name, _)) =
                    transactions.subscriptions().next_to_serve(&mut proposer.blocked.awaited)
                {
                    let env = cx.env();
                    let found = proposer.build(cx, |builder, on| builder.content_of(on, env, &name)).unwrap();
                    proposer.drop_empty_entry();
                    transactions.wake_subscribers(&Key::new(db, &name), found, (0, None), proposer, cx);
                }
                let progress = transactions.step(true, false, |_, _| Ok(()), queue, proposer, cx).unwrap();
                transactions.check_invariants(&proposer.overlay.locks);
                if matches!(progress, Progress::Idle) {
                    break;
                }
            }
            transactions.flush(proposer, cx);
        });
    }

    pub fn has_records(&self) -> bool {
        has_prepare_records(&self.bench.state.handle)
    }

    pub fn report(&self) -> TransactionReport {
        self.bench.state.handle.transactions.report()
    }
}

impl Namespace {
    pub fn new() -> Namespace {
        for (key, (start, end)) in ["b", "c", "a"].into_iter().zip(SLOTS) {
            assert!(SlotRange { start, end }.contains(slot_of(key.as_bytes())));
        }
        Namespace { leaders: SHARDS.map(Leader::new).into(), replies: BTreeMap::new(), clients: 0 }
    }

    pub fn tick(&mut self) {
        let mut sent = Vec::new();
        for leader in self.leaders.iter_mut().filter(|leader| !leader.is_dead) {
            leader.bench.now = leader.bench.now + Duration::from_millis(TICK_MS);
            leader.bench.wall.0 += TICK_MS;
            leader.tick();
            sent.extend(leader.bench.sent());
            self.replies.extend(leader.bench.replies());
        }
        for (to, control) in sent {
            let Control::Transactions(messages) = control else { panic!("only transactions send") };
            let leader = self.leaders.iter_mut().find(|leader| leader.bench.state.handle.id == to).unwrap();
            if !leader.is_dead {
                leader.transactions.receive(&messages.0).unwrap();
            }
        }
    }

    pub fn pass(&mut self, ms: u64) {
        (0..ms / TICK_MS).for_each(|_| self.tick());
    }

    pub fn set_dead(&mut self, at: usize, is_dead: bool) {
        self.leaders[at].is_dead = is_dead;
        for Leader { bench, .. } in &self.leaders {
            bench.table.shards[&SHARDS[at]].set_leader((!is_dead).then_some(NODE), TERM, bench.now);
        }
    }

    /// Sends a command of a new client.
    pub fn send(&mut self, at: usize, line: &str) -> u64 {
        self.clients += 1;
        let (Leader { bench, queue, .. }, command) = (&mut self.leaders[at], command(line));
        let work = if command.may_wait() {
            Work::Blocking { command, number: 1, waited_ms: 0 }
        } else {
            Work::Single(command)
        };
        queue.push_back(bench.task(self.clients, work));
        self.clients
    }

    pub fn reply(&mut self, client: u64, within_ms: u64) -> Reply {
        for _ in 0..within_ms / TICK_MS {
            self.tick();
            if let Some(reply) = self.replies.remove(&client) {
                return reply;
            }
        }
        panic!("client {client} has no reply after {within_ms} ms");
    }

    pub fn call(&mut self, at: usize, line: &str, within_ms: u64) -> Reply {
        let client = self.send(at, line);
        self.reply(client, within_ms)
    }

    /// Gives the hash `c` a field that expires in each of the next milliseconds.
    fn expire_fields(&mut self) {
        let bench = &mut self.leaders[1].bench;
        for n in 1..=1_000 {
            bench.execute(&format!("HSET c {n} 1"));
            bench.execute(&format!("HPEXPIRE c {n} FIELDS 1 {n}"));
        }
    }

    /// Leaves a command prepared, and its coordinator, the last shard, dead.
    fn strand(&mut self, line: &str) {
        self.send(2, line);
        while !self.leaders[1].has_records() {
            self.tick();
        }
        self.set_dead(2, true);
    }
}

#[test]
fn expiring_fields_cost_a_write_no_retry_and_a_read_one() {
    let namespace = &mut Namespace::new();
    namespace.expire_fields();
    assert_eq!(namespace.call(0, "HSET c f 1", 400), Reply::Integer(1));
    assert_eq!(namespace.leaders[0].report().retries, 0);
    namespace.pass(60);
    assert_eq!(namespace.call(0, "EXISTS b c", 400), Reply::Integer(1));
    assert_eq!(namespace.leaders[0].report().retries, 1);
    namespace.pass(1_000);
    assert_eq!(namespace.call(1, "HLEN c", 400), Reply::Integer(1));
    namespace.pass(100);
    assert!(!namespace.leaders.iter().any(Leader::has_records));
}

#[test]
fn a_pin_holds_readers_back_until_the_next_leader_aborts_it() {
    let namespace = &mut Namespace::new();
    namespace.leaders[1].bench.execute("SET c v PX 100");
    namespace.send(0, "PERSIST c");
    namespace.pass(2 * TICK_MS);
    namespace.set_dead(0, true);
    namespace.tick();
    let Leader { bench, transactions, queue, .. } = &mut namespace.leaders[1];
    assert!(bench.state.handle.local.as_ref().unwrap().directory.prepared().blocks(&command("GET c")));
    bench.run(|proposer, cx| transactions.reset(queue, proposer, cx));
    bench.run(|proposer, cx| transactions.load(proposer, cx)).unwrap();
    assert_eq!(namespace.call(1, "GET c", 400), Reply::Null);
    namespace.tick();
    assert!(!namespace.leaders[1].has_records());
}

#[test]
fn requests_for_a_dead_shard_delay_no_other_and_fail_with_its_name() {
    let namespace = &mut Namespace::new();
    namespace.set_dead(2, true);
    let undeclared = "EVAL return(redis.call('GET','a')) 2 b c";
    let doomed = ["DBSIZE", "MSET b 0 a 0", undeclared].repeat(3).into_iter().map(|line| namespace.send(0, line));
    let doomed = Vec::from_iter(doomed);
    assert_eq!(namespace.call(0, "MSET b 1 c 1", 800), Reply::OK);
    (0..10).for_each(|_| assert_eq!(namespace.call(0, "MSET b 1 c 1", 200), Reply::OK));
    let down = Reply::from(Fault::ParticipantDown(SHARDS[2]));
    doomed.into_iter().for_each(|client| assert_eq!(namespace.reply(client, 4_000), down));
    assert_eq!(namespace.call(0, "DBSIZE", 60), down);
}

#[test]
fn the_grants_of_a_dead_coordinator_end() {
    let namespace = &mut Namespace::new();
    namespace.send(2, "MSET a 1 c 1");
    namespace.tick();
    namespace.set_dead(2, true);
    namespace.tick();
    assert!(!namespace.leaders[1].bench.proposer.overlay.locks.is_empty());
    assert_eq!(namespace.call(1, "GET c", 400), Reply::Null);
}

#[test]
fn a_parked_request_goes_on_after_an_election() {
    let namespace = &mut Namespace::new();
    namespace.set_dead(2, true);
    let client = namespace.send(0, "MSET b 1 a 1");
    namespace.pass(2_000);
    namespace.set_dead(2, false);
    assert_eq!(namespace.reply(client, 200), Reply::OK);
}

#[test]
fn requests_for_a_stuck_key_delay_no_other_and_fail_with_its_holder() {
    let namespace = &mut Namespace::new();
    namespace.strand("MSET a stranded c stranded");
    let doomed = [(0, "MGET b c"), (0, "MSET b 0 {c}2 0 c 0"), (1, "GET c"), (1, "SCAN 0")];
    let doomed = doomed.map(|(at, line)| namespace.send(at, line));
    (0..10).for_each(|_| assert_eq!(namespace.call(0, "MSET b 1 {c}2 1", 300), Reply::OK));
    let locked = Reply::from(Fault::Locked { shard: SHARDS[1], coordinator: SHARDS[2] });
    doomed.into_iter().for_each(|client| assert_eq!(namespace.reply(client, 4_000), locked));
    assert_eq!(namespace.call(1, "GET c", 60), locked);

    namespace.set_dead(2, false);
    namespace.pass(1_000);
    assert_eq!(namespace.call(0, "MGET c", 200), Reply::Array(vec![Reply::bulk(b"stranded")]));
}

#[test]
fn a_stuck_flush_fails_a_request_that_its_shard_only_coordinates() {
    let namespace = &mut Namespace::new();
    namespace.leaders[1].bench.execute("SET c v");
    namespace.strand("FLUSHALL");
    let locked = Fault::Locked { shard: SHARDS[0], coordinator: SHARDS[2] };
    assert_eq!(namespace.call(0, "SET c 1", 4_800), locked.into());
}

#[test]
fn evalsha_finds_a_script_without_the_dead_shard() {
    let namespace = &mut Namespace::new();
    let Reply::Bulk(sha) = namespace.leaders[0].bench.execute("SCRIPT LOAD return(7)") else { panic!("no digest") };
    namespace.set_dead(2, true);
    assert_eq!(namespace.call(1, &format!("EVALSHA {} 1 c", sha.escape_ascii()), 300), Reply::Integer(7));
    namespace.pass(5_000);
    let unknown = format!("EVALSHA {} 1 c", "0".repeat(40));
    assert_eq!(namespace.call(1, &unknown, 200), Reply::error(state::NO_SCRIPT));
}

#[test]
fn a_full_disk_refuses_only_the_requests_that_need_it() {
    let namespace = &mut Namespace::new();
    namespace.leaders[2].bench.conditions.required_claim = Some(crate::space::Claim::Upkeep);
    let clients = ["MSET b 1 a 1", "MSET b 2 c 2"].map(|line| namespace.send(0, line));
    assert_eq!(clients.map(|client| namespace.reply(client, 400)), [Fault::DiskFull.into(), Reply::OK]);
}

#[test]
fn a_script_that_loses_its_locks_fetches_in_bulk_again() {
    let namespace = &mut Namespace::new();
    (0..10).for_each(|n| drop(namespace.leaders[1].bench.execute(&format!("SET {{c}}:{n} {}", n + 1))));
    (1..=600).for_each(|n| drop(namespace.leaders[1].bench.execute(&format!("HSET c {n} {n:0100}"))));
    let bulk = "for n = 1, 600 do redis.call('HGET', 'c', n) end";
    let chain = "local at = 0 for _ = 1, 10 do at = redis.call('GET', '{c}:' .. at) end return at";
    let client = namespace.send(0, &format!("EVAL {} 1 b", [bulk, chain].join(" ").replace(' ', "\t")));
    while namespace.leaders[0].report().runs < 8 {
        namespace.tick();
    }
    let Leader { bench, transactions, .. } = &mut namespace.leaders[1];
    transactions.drop_grants(None, &mut bench.proposer);
    assert_eq!(namespace.reply(client, 3_000), Reply::bulk(b"10"));
}
