//! Leadership leaves a node that is worse off than the others, and comes back; watchers are served; the trace tells histories apart.

use super::*;
use etcd::etcdserverpb::WatchResponse;
use prost::Message;

/// When the fault begins, when leadership has left, when it ends, and when leadership is back.
const BEGINS: Duration = Duration::from_secs(8);
const LEFT: Duration = Duration::from_secs(18);
const ENDS: Duration = Duration::from_secs(20);
const BACK: Duration = Duration::from_secs(42);

/// Lets these faults of a quiet cluster under load begin and end. Returns how many shards each node leads before, meanwhile and afterwards.
fn leaderships(faults: &[(Kind, u64, u64, u64)]) -> [Vec<usize>; 3] {
    let mut plan = Plan::steady(11, 3, 1, BACK);
    let fault = |(kind, node, peer, dice): &(Kind, u64, u64, u64)| {
        let (node, peer, lasts) = (NodeId(*node), NodeId(*peer), ENDS - BEGINS);
        Fault { at: BEGINS, kind: *kind, node, peer, lasts, dice: *dice }
    };
    plan.faults = faults.iter().map(fault).collect();
    let mut world = World::new(plan);
    let led = [BEGINS, LEFT, BACK].map(|until| {
        world.run_for(until.saturating_sub(world.elapsed()));
        let led = |(id, slot): (&NodeId, &Slot)| {
            let table = slot.process.as_ref().expect("nobody is killed").table();
            table.shards.values().filter(|shard| shard.leader() == Some(*id)).count()
        };
        world.nodes.iter().map(led).collect()
    });
    assert_eq!(world.broken, None);
    led
}

/// Whether nodes lead something, or nothing.
fn lead(led: &[usize]) -> Vec<bool> {
    led.iter().map(|shards| *shards > 0).collect()
}

#[test]
fn leadership_leaves_a_slow_disk() {
    // 100 ms more for each sync.
    let [before, meanwhile, afterwards] = leaderships(&[(Kind::SlowDisk, 1, 1, 99)]);
    assert_eq!([lead(&before), lead(&meanwhile)], [[true; 3].to_vec(), vec![false, true, true]]);
    assert_eq!(afterwards, before);
}

#[test]
fn leadership_leaves_a_node_behind_slow_links() {
    // 60 ms more each way, to both others.
    let [before, meanwhile, afterwards] = leaderships(&[(Kind::SlowLink, 1, 2, 59), (Kind::SlowLink, 1, 3, 59)]);
    assert_eq!([lead(&before), lead(&meanwhile)], [[true; 3].to_vec(), vec![false, true, true]]);
    assert_eq!(afterwards, before);
}

#[test]
fn who_reaches_everybody_leads_while_two_nodes_are_cut_from_each_other() {
    let [before, meanwhile, afterwards] = leaderships(&[(Kind::PartialPartition, 1, 3, 0)]);
    assert_eq!(meanwhile, [0, before.iter().sum(), 0]);
    assert_eq!(afterwards, before);
}

/// A checker that is told nothing finds nothing wrong.
#[test]
fn watchers_are_told_events_and_progress_on_every_node() {
    // Loads with such a seed use the etcd namespace. Two of the nodes have no replica of it.
    let mut world = World::new(Plan::steady(8, 5, 1, Duration::ZERO));
    world.run_for(Duration::from_secs(3));
    for node in world.nodes.ids().into_iter().cycle().take(30) {
        world.break_connections(node);
        world.run_for(Duration::from_millis(100));
    }
    assert_eq!(world.broken, None);
    let (mut nodes, mut progress) = (std::collections::BTreeSet::new(), 0);
    for operation in &world.into_groups()[0].history {
        let workload::Outcome::Answered(replies) = &operation.outcome else { continue };
        let [Reply::Array(answers)] = &replies[..] else { continue };
        for answer in answers {
            let Reply::Bulk(bytes) = answer else { panic!("{answer:?} is no answer") };
            let answer = WatchResponse::decode(bytes.clone()).unwrap();
            nodes.extend(answer.events.first().map(|_| operation.node));
            progress += usize::from(answer.events.is_empty() && !answer.created);
        }
    }
    assert!(nodes.len() >= 4 && progress > 10, "events on {nodes:?}, {progress} times progress");
}

#[test]
fn the_trace_depends_on_what_clients_are_told() {
    let trace = |reply| {
        let mut world = World::new(Plan::draw(1));
        world.replies(1, vec![Reply::Integer(reply)]);
        world.trace
    };
    assert!(trace(1) == trace(1) && trace(1) != trace(2));
}
