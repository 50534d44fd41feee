//! The dispatcher keeps the order of one session's requests to one shard while leadership moves.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

mod pipelines;
mod postponed;

use crate::support::{BEGIN, SHARD, records};
use bytes::Bytes;
use cluster::Work;
use cluster::{
    AdminCommand, ClusterMap, ClusterVersion, ForwardedReply, Layout, PeerMessage, Request, Unblock, bootstrap,
};
use command::{Command, Fault, Forwarding, Reply, SessionId};
use node::{DispatchOutput, Dispatcher, RouteTable, ShardHandle, Shared, Task};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

const MOVED: Fault = Fault::NotLeader { leader: None };
/// The shard that has the slot of `a`, and the one that it gives it to.
const OLD: ShardId = ShardId(17);
const NEW: ShardId = ShardId(19);

/// A dispatcher on node 1, which is linked to nodes 2 and 3.
struct Bench {
    dispatcher: Dispatcher<&'static str>,
    shared: Arc<Shared>,
    now: Mono,
    out: Vec<DispatchOutput<&'static str>>,
    sent: BTreeMap<&'static str, u64>,
}

impl Bench {
    /// Below `Feature::ExactlyOnce`.
    fn new() -> Bench {
        Bench::at(ClusterVersion(cluster::Feature::ExactlyOnce as u32 - 1))
    }

    fn at(level: ClusterVersion) -> Bench {
        let now = BEGIN;
        let mut map = bootstrap(records(), 16);
        map.cluster_version = level;
        let map = Arc::new(map);
        let handle = |(id, shard): (&u32, &cluster::ShardRecord)| {
            let layout = map.namespaces.get(&shard.namespace).map_or(cluster::Layout::System, |n| n.layout);
            let handle = ShardHandle::new(ShardId(*id), shard.namespace, layout, 0, None, now);
            (ShardId(*id), Arc::new(handle))
        };
        let handles: stdx::ShardMap<_> = map.shards.iter().map(handle).collect();
        let shared = Arc::new(Shared::new(NodeId(1), RouteTable::new(map.clone(), handles)));
        let mut dispatcher = Dispatcher::new(shared.clone(), Duration::from_secs(2), 100);
        let mut out = Vec::new();
        dispatcher.link_up(NodeId(2), now, &mut out);
        dispatcher.link_up(NodeId(3), now, &mut out);
        let mut bench = Bench { dispatcher, shared, now, out, sent: BTreeMap::new() };
        bench.leader(2, 5);
        bench
    }

    fn leader(&mut self, node: u64, term: u64) {
        self.shared.table().shards[&SHARD].set_leader(Some(NodeId(node)), term, self.now);
        self.dispatcher.leaders_changed(self.now, &mut self.out);
    }

    fn submit(&mut self, name: &'static str, client: u64) {
        let task = task(name, client, self.now);
        self.dispatcher.submit(task, self.now, &mut self.out);
    }

    /// A request to the shard that has the slot of `a`.
    fn submit_in_slot(&mut self, name: &'static str) {
        let mut task = task(name, 1, self.now);
        task.request.shard = OLD;
        self.dispatcher.submit(task, self.now, &mut self.out);
    }

    /// Node 2 leads the old shard, and node 3 the new one.
    fn split(&mut self) {
        let table = self.shared.table();
        let orders = [AdminCommand::Split { shard: OLD.0, at: Some(15_400) }, AdminCommand::Formed { shard: NEW.0 }];
        let after = |map: Arc<ClusterMap>, order| Arc::new(map.after(order).unwrap().unwrap());
        let map = orders.iter().fold(table.map.clone(), after);
        let handle = ShardHandle::new(NEW, 2, Layout::Sharded, 0, None, self.now);
        handle.set_leader(Some(NodeId(3)), 1, self.now);
        let mut shards = table.shards.clone();
        shards.insert(NEW, Arc::new(handle));
        self.shared.replace(RouteTable::new(map, shards));
    }

    fn submit_wait(&mut self, name: &'static str, client: u64) {
        self.dispatcher.submit(wait(name, client, self.now), self.now, &mut self.out);
    }

    /// Milliseconds that the request sent last had waited.
    fn waited_ms(&self) -> u64 {
        let sent = self.out.iter().rev().find_map(|output| match output {
            DispatchOutput::Send(_, PeerMessage::Forward { request, .. }) => Some(&request.work),
            _ => None,
        });
        let Some(Work::Blocking { waited_ms, .. }) = sent else { panic!("{:?}", self.out) };
        *waited_ms
    }

    fn unblock(&mut self, client: u64, number: u64, how: Unblock) {
        let session = SessionId { node: NodeId(1), client };
        self.dispatcher.unblock(SHARD, session, number, how, &mut self.out);
    }

    fn replied(&mut self, name: &'static str, outcome: ForwardedReply) {
        self.dispatcher.replied(self.sent[name], outcome, self.now, &mut self.out);
    }

    /// What the latest attempt carried.
    fn forwarding(&self) -> Forwarding {
        let Some(DispatchOutput::Send(_, PeerMessage::Forward { request, .. })) = self.out.last() else {
            panic!("{:?}", self.out)
        };
        *request.forwarding.clone().unwrap()
    }

    fn lose_link(&mut self, node: u64) {
        self.shared.table().shards[&SHARD].clear_leader(NodeId(node), self.now);
        self.dispatcher.link_down(NodeId(node), self.now, &mut self.out);
    }

    /// What happened since the last call, one word for each. `!` marks a resend.
    fn seen(&mut self) -> String {
        let mut words = Vec::new();
        for output in std::mem::take(&mut self.out) {
            words.push(match output {
                DispatchOutput::Send(to, PeerMessage::Forward { id, request }) => {
                    let name = name_of(&request);
                    self.sent.insert(name, id);
                    format!("{name}{}>{}", if request.is_resend() { "!" } else { "" }, to.0)
                }
                DispatchOutput::Send(to, PeerMessage::Unblock { session, number, how, .. }) => {
                    format!("client {} wait {number} {how:?}>{}", session.client, to.0)
                }
                DispatchOutput::Send(to, message) => panic!("{to}: {message:?}"),
                DispatchOutput::Local { task, .. } => format!("{}>here", task.to),
                DispatchOutput::Reply(to, Ok(_), _) => format!("{to}:done"),
                DispatchOutput::Reply(to, Err(fault), _) => {
                    format!("{to}:{}", fault.to_string().split(' ').next().unwrap_or_default())
                }
            });
        }
        words.join(" ")
    }

    fn wait(&mut self, ms: u64) {
        self.now = self.now + Duration::from_millis(ms);
        self.dispatcher.tick(self.now, &mut self.out);
    }
}

const NAMES: [&str; 5] = ["a", "{a}", "b", "c", "x"];

fn name_of(request: &Request) -> &'static str {
    let (Work::Single(command) | Work::Blocking { command, .. }) = &request.work else { panic!("{request:?}") };
    let key = command.args[1].clone();
    NAMES.into_iter().find(|name| key == name.as_bytes()).unwrap()
}

fn task(name: &'static str, client: u64, now: Mono) -> Task<&'static str> {
    task_of(Work::Single(command(&["incr", name])), name, client, now)
}

/// Wait 1 of a client.
fn wait(name: &'static str, client: u64, now: Mono) -> Task<&'static str> {
    let work = Work::Blocking { command: command(&["blpop", name, "0"]), number: 1, waited_ms: 0 };
    task_of(work, name, client, now)
}

fn command(words: &[&str]) -> Command {
    Command::parse(words.iter().map(|w| Bytes::copy_from_slice(w.as_bytes())).collect()).unwrap()
}

fn task_of(work: Work, name: &'static str, client: u64, now: Mono) -> Task<&'static str> {
    let request = Request {
        shard: SHARD,
        session: SessionId { node: NodeId(1), client },
        db: 0,
        resp: 2,
        timeout_ms: 5000,
        freshness: cluster::Freshness::Latest,
        principal: cluster::Principal::Client,
        forwarding: None,
        work,
    };
    Task::new(request, now, name)
}

#[test]
fn what_came_back_is_sent_again_after_its_successors_came_back() {
    let mut bench = Bench::new();
    ["a", "b", "c"].iter().for_each(|name| bench.submit(name, 1));
    assert_eq!(bench.seen(), "a>2 b>2 c>2");
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.leader(3, 6);
    bench.wait(100);
    assert_eq!(bench.seen(), "", "b may be carried out by node 2, which may lead again");
    bench.replied("c", ForwardedReply::Failed(Fault::ShuttingDown));
    bench.replied("b", ForwardedReply::Failed(MOVED));
    bench.wait(100);
    assert_eq!(bench.seen(), "a>3 b>3 c>3");
}

#[test]
fn what_came_back_fails_when_a_successor_was_carried_out() {
    let mut bench = Bench::new();
    ["a", "b", "c"].iter().for_each(|name| bench.submit(name, 1));
    bench.submit("x", 2);
    bench.seen();
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.replied("x", ForwardedReply::Failed(MOVED));
    bench.replied("b", ForwardedReply::Done(Reply::OK, 0));
    assert_eq!(bench.seen(), "a:TRYAGAIN b:done");
    bench.replied("c", ForwardedReply::Failed(MOVED));
    bench.wait(100);
    assert_eq!(bench.seen(), "c>2 x>2", "in the order in which they first came");
}

#[test]
fn what_came_back_fails_when_the_fate_of_a_successor_is_unknown() {
    let mut bench = Bench::new();
    ["a", "b"].iter().for_each(|name| bench.submit(name, 1));
    bench.seen();
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.dispatcher.link_down(NodeId(2), bench.now, &mut bench.out);
    assert_eq!(bench.seen(), "a:TRYAGAIN b:UNKNOWNOUTCOME");
}

/// The old leader gives back what it did not carry out, and the next leader is faster.
#[test]
fn nothing_overtakes_requests_that_are_at_the_old_leader() {
    for (next, place) in [(1, "here"), (3, "3")] {
        let mut bench = Bench::new();
        bench.submit("a", 1);
        assert_eq!(bench.seen(), "a>2");
        bench.leader(next, 6);
        bench.submit("b", 1);
        bench.submit("x", 2);
        bench.wait(100);
        assert_eq!(bench.seen(), format!("x>{place}"), "b comes behind a, x behind nothing");
        bench.replied("a", ForwardedReply::Failed(MOVED));
        bench.wait(100);
        assert_eq!(bench.seen(), format!("a>{place} b>{place}"));
    }
}

#[test]
fn what_follows_its_slot_to_another_shard_leaves_no_successor_behind() {
    for (outcome, at_once, later) in [
        (ForwardedReply::Done(Reply::OK, 0), "a:TRYAGAIN {a}:done", ""),
        (ForwardedReply::Failed(MOVED), "", "a>3 {a}>3"),
    ] {
        let mut bench = Bench::new();
        bench.shared.table().shards[&OLD].set_leader(Some(NodeId(2)), 5, bench.now);
        ["a", "{a}"].iter().for_each(|name| bench.submit_in_slot(name));
        assert_eq!(bench.seen(), "a>2 {a}>2");
        bench.replied("a", ForwardedReply::Failed(MOVED));
        bench.split();
        bench.wait(100);
        assert_eq!(bench.seen(), "", "the old shard may have carried out the second one");
        bench.replied("{a}", outcome);
        assert_eq!(bench.seen(), at_once);
        bench.wait(100);
        assert_eq!(bench.seen(), later);
    }
}

#[test]
fn requests_stay_together_when_a_split_is_merged_back_at_once() {
    let mut bench = Bench::new();
    bench.shared.table().shards[&OLD].set_leader(Some(NodeId(2)), 5, bench.now);
    ["a", "{a}"].iter().for_each(|name| bench.submit_in_slot(name));
    assert_eq!(bench.seen(), "a>2 {a}>2");
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.split();
    bench.replied("{a}", ForwardedReply::Failed(MOVED));
    let table = bench.shared.table();
    let merging = table.map.after(&AdminCommand::Merge { shard: NEW.0 }).unwrap().unwrap();
    bench.shared.replace(RouteTable::new(Arc::new(merging), table.shards.clone()));
    bench.wait(100);
    assert_eq!(bench.seen(), "a>2 {a}>2");
}

#[test]
fn what_waited_behind_others_for_too_long_is_not_sent() {
    let mut bench = Bench::new();
    bench.submit("a", 1);
    bench.leader(3, 6);
    bench.submit("b", 1);
    bench.wait(5_000);
    assert_eq!(bench.seen(), "a>2 b:CLUSTERDOWN a:UNKNOWNOUTCOME");
    bench.wait(100);
    assert_eq!(bench.seen(), "");
}

#[test]
fn what_a_worker_gave_back_stays_in_order() {
    let mut bench = Bench::new();
    for name in ["a", "b", "c"] {
        bench.dispatcher.bounced(task(name, 1, bench.now), bench.now, &mut bench.out);
    }
    bench.submit("x", 1);
    bench.wait(100);
    assert_eq!(bench.seen(), "a>2 b>2 c>2 x>2");
}

#[test]
fn a_bounced_request_for_a_slot_keeps_its_order_when_it_returns_again() {
    let mut bench = Bench::at(ClusterVersion(cluster::Feature::ExactlyOnce as u32));
    bench.shared.table().shards[&OLD].set_leader(Some(NodeId(1)), 1, bench.now);
    let bounce = |bench: &mut Bench, name| {
        let mut task = task(name, 1, bench.now);
        task.request.shard = OLD;
        bench.dispatcher.bounced(task, bench.now, &mut bench.out);
    };
    bounce(&mut bench, "a");
    bench.wait(100);
    assert_eq!(bench.seen(), "a>1", "the worker may still hold a later request");
    bounce(&mut bench, "{a}");
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.wait(100);
    assert_eq!(bench.seen(), "a>1 {a}>1");
}

#[test]
fn no_deadline_counts_while_a_request_waits_at_its_leader() {
    let mut bench = Bench::new();
    bench.submit_wait("a", 1);
    bench.submit_wait("b", 2);
    assert_eq!(bench.seen(), "a>2 b>2");
    bench.replied("a", ForwardedReply::Waits(None));
    bench.wait(5_000);
    assert_eq!(bench.seen(), "client 2 wait 1 Gone>2 b:UNKNOWNOUTCOME", "nothing was heard of b");
    bench.wait(100_000);
    bench.replied("a", ForwardedReply::Done(Reply::OK, 0));
    assert_eq!(bench.seen(), "a:done");
}

#[test]
fn a_wait_goes_on_at_the_next_leader() {
    let mut bench = Bench::new();
    bench.submit_wait("a", 1);
    assert_eq!(bench.waited_ms(), 0);
    assert_eq!(bench.seen(), "a>2");
    bench.replied("a", ForwardedReply::Waits(Some(command(&["blpop", "x", "0"]))));
    bench.wait(60_000);
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.leader(3, 6);
    bench.wait(100);
    assert_eq!(bench.waited_ms(), 60_100);
    assert_eq!(bench.seen(), "x>3", "as the command that it became");
}

#[test]
fn a_wait_is_ended_where_it_is() {
    let mut bench = Bench::new();
    bench.submit_wait("a", 1);
    assert_eq!(bench.seen(), "a>2");
    bench.unblock(1, 2, Unblock::Timeout);
    assert_eq!(bench.seen(), "", "another wait of the session");
    bench.unblock(1, 1, Unblock::Timeout);
    assert_eq!(bench.seen(), "client 1 wait 1 Timeout>2");
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.unblock(1, 1, Unblock::Error);
    assert_eq!(bench.seen(), "a:done", "it had come back");
}

/// Its connection ended it while it was on its way back here.
#[test]
fn a_wait_that_was_ended_is_not_dispatched_again() {
    let mut bench = Bench::new();
    let task = wait("a", 1, bench.now);
    task.blocking.as_ref().unwrap().ended.set(Unblock::Gone);
    bench.dispatcher.bounced(task, bench.now, &mut bench.out);
    assert_eq!(bench.seen(), "a:UNBLOCKED");
}

#[test]
fn a_wait_behind_a_broken_link_is_ended_when_there_is_one() {
    let mut bench = Bench::new();
    bench.submit_wait("a", 1);
    assert_eq!(bench.seen(), "a>2");
    bench.replied("a", ForwardedReply::Waits(None));
    bench.dispatcher.link_down(NodeId(2), bench.now, &mut bench.out);
    assert_eq!(bench.seen(), "a:UNKNOWNOUTCOME", "it may have been served");
    bench.dispatcher.link_up(NodeId(2), bench.now, &mut bench.out);
    assert_eq!(bench.seen(), "client 1 wait 1 Gone>2");
}

fn done() -> ForwardedReply {
    ForwardedReply::Done(Reply::OK, 0)
}

#[test]
fn writes_whose_answers_were_lost_are_resent_in_order_even_to_this_node() {
    for next in [1, 3] {
        let mut bench = Bench::at(ClusterVersion::LATEST);
        ["a", "b", "c"].iter().for_each(|name| bench.submit(name, 1));
        let first = bench.forwarding();
        assert_eq!(bench.seen(), "a>2 b>2 c>2");
        bench.replied("a", ForwardedReply::Failed(MOVED));
        bench.lose_link(2);
        bench.wait(3_000);
        assert_eq!(bench.seen(), "", "a resend waits for longer than other requests");
        bench.leader(next, 6);
        let second = bench.forwarding();
        assert_eq!((second.sequence, second.epoch, second.acknowledged), (first.sequence, first.epoch + 1, 1));
        assert_eq!(bench.seen(), format!("a!>{next} b!>{next} c!>{next}"));
        bench.replied("a", done());
        bench.replied("b", ForwardedReply::Done(Fault::OutcomeUnknown.into(), 0));
        bench.submit("x", 1);
        assert_eq!(bench.forwarding().acknowledged, first.sequence);
        assert_eq!(bench.seen(), format!("a:done b:UNKNOWNOUTCOME x>{next}"));
    }
}

#[test]
fn a_write_in_doubt_is_never_reported_as_not_written() {
    let mut bench = Bench::at(ClusterVersion::LATEST);
    bench.submit("a", 1);
    bench.lose_link(2);
    bench.wait(50);
    bench.leader(3, 6);
    assert_eq!(bench.seen(), "a>2 a!>3");
    bench.replied("a", ForwardedReply::Failed(Fault::Overloaded));
    bench.wait(50);
    assert_eq!(bench.seen(), "a!>3");
    bench.replied("a", ForwardedReply::Failed(MOVED));
    bench.wait(5_000);
    assert_eq!(bench.seen(), "a:UNKNOWNOUTCOME");
}

#[test]
fn requests_leave_a_deposed_leader_that_does_not_answer() {
    let mut bench = Bench::at(ClusterVersion::LATEST);
    bench.submit("a", 1);
    bench.leader(3, 6);
    bench.wait(400);
    assert_eq!(bench.seen(), "a>2");
    [100, 50].into_iter().for_each(|ms| bench.wait(ms));
    assert_eq!(bench.seen(), "a!>3");
}

#[test]
fn a_long_wait_is_resent_unless_this_process_was_paused() {
    for (step_ms, expected) in [(1_000, "a!>3"), (100_000, "a:UNKNOWNOUTCOME")] {
        let mut bench = Bench::at(ClusterVersion::LATEST);
        bench.submit_wait("a", 1);
        bench.seen();
        bench.replied("a", ForwardedReply::Waits(None));
        (0..100_000 / step_ms).for_each(|_| bench.wait(step_ms));
        bench.submit("b", 2);
        assert_eq!(bench.forwarding().acknowledged, 2, "a wait holds back no acknowledgement");
        bench.seen();
        bench.replied("b", done());
        bench.seen();
        bench.lose_link(2);
        bench.leader(3, 6);
        bench.wait(50);
        assert_eq!(bench.seen(), expected);
    }
}

#[test]
fn a_postponed_read_outlasts_its_deadline_and_is_never_overtaken() {
    let (mut bench, budget) = (Bench::new(), Arc::new(node::MemoryBudget::default()));
    for (name, client) in [("a", 1), ("b", 2)] {
        let read = task_of(Work::Single(command(&["get", name])), name, client, bench.now);
        bench.dispatcher.submit(read, bench.now, &mut bench.out);
    }
    assert_eq!(bench.seen(), "a>2 b>2");
    let [a, b] = ["a", "b"].map(|name| bench.dispatcher.postpone(bench.sent[name]).unwrap());
    bench.wait(10_000);
    bench.submit("c", 2);
    assert_eq!(bench.seen(), "");
    bench.dispatcher.resume(b, None, bench.now, &mut bench.out);
    assert_eq!(bench.seen(), "b:BUSY c>2");
    bench.dispatcher.resume(a, Some(budget.reserve(1 << 20)), bench.now, &mut bench.out);
    assert_eq!((bench.seen().as_str(), budget.used()), ("a>2", 1 << 20));
    bench.replied("a", ForwardedReply::Done(Reply::Integer(1), 0));
    assert_eq!((bench.seen().as_str(), budget.used()), ("a:done", 0));
}

#[test]
fn a_forwarded_write_waits_for_as_long_as_its_leader_announces_a_script() {
    let mut bench = Bench::new();
    bench.submit("a", 1);
    bench.submit("b", 2);
    assert_eq!(bench.seen(), "a>2 b>2");
    for _ in 0..20 {
        bench.shared.table().shards[&SHARD].note_running_script(bench.now);
        bench.wait(1_000);
    }
    bench.replied("a", ForwardedReply::Done(command::Reply::OK, 0));
    assert_eq!(bench.seen(), "a:done");
    bench.wait(4_000);
    assert_eq!(bench.seen(), "b:UNKNOWNOUTCOME");
}

#[test]
fn pipelined_reads_are_numbered_only_if_a_write_follows() {
    for (last, expected) in [("get", false), ("incr", true)] {
        let mut bench = Bench::at(ClusterVersion::LATEST);
        let request = |(name, key)| task_of(Work::Single(command(&[name, key])), key, 1, BEGIN);
        let mut pipeline = [("get", "a"), ("get", "b"), (last, "c")].map(request).to_vec();
        bench.dispatcher.submit_pipeline(&mut pipeline, BEGIN, &mut bench.out);
        let numbered = bench.out.iter().map(|output| match output {
            DispatchOutput::Send(_, PeerMessage::Forward { request, .. }) => request.forwarding.is_some(),
            other => panic!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(numbered), [expected; 3]);
    }
}

#[test]
fn a_retry_at_this_node_holds_back_its_parked_successors_through_a_split() {
    let mut b = Bench::at(ClusterVersion(cluster::Feature::ExactlyOnce as u32));
    b.shared.table().shards[&OLD].set_leader(Some(NodeId(2)), 1, b.now);
    for name in ["a", "{a}"] {
        b.submit_in_slot(name);
    }
    assert_eq!(b.seen(), "a>2 {a}>2");
    b.shared.table().shards[&OLD].set_leader(Some(NodeId(1)), 2, b.now);
    for name in ["a", "{a}"] {
        b.replied(name, ForwardedReply::Failed(MOVED));
        b.wait(10);
    }
    assert_eq!(b.seen(), "a>1", "only the first retry delay has passed");
    b.split();
    b.wait(5);
    b.replied("a", ForwardedReply::Failed(MOVED));
    b.wait(10);
    assert_eq!(b.seen(), "");
    b.wait(10);
    assert_eq!(b.seen(), "a>3 {a}>3");
}
