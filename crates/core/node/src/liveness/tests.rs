use super::*;
use crate::routes::RouteTable;
use crate::shared::ShardHandle;
use cluster::health::Measured;
use cluster::{Layout, NodeRecord, Role};
use std::collections::VecDeque;

const HEARTBEAT: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(1);

fn liveness(node: u64, others: impl IntoIterator<Item = NodeId>) -> Liveness {
    let table = RouteTable::new(Arc::new(ClusterMap::default()), BTreeMap::new());
    let (shared, users) = (Arc::new(Shared::new(NodeId(node), table)), Arc::new(KnownUsers::new(Users::default())));
    Liveness::new(shared, users, others, TIMEOUT)
}

#[test]
fn a_paused_node_reads_heartbeats_before_it_suspects_peers() {
    let mut liveness = liveness(1, [NodeId(2)]);
    let silent = |liveness: &mut Liveness, ms: u64| {
        let mut out = Vec::new();
        liveness.tick(Mono::default() + Duration::from_millis(ms), &mut out);
        out.iter().any(|o| matches!(o, LivenessOutput::Unreachable(_)))
    };
    assert!(!silent(&mut liveness, 100));
    liveness.heard(NodeId(2), &PeerMessage::MapWanted, Mono::default(), &mut Vec::new());
    assert!(!silent(&mut liveness, 60_000), "a minute in which nothing was read");
    assert!(!silent(&mut liveness, 60_100));
    assert!((2..=8).any(|n| silent(&mut liveness, 60_000 + 100 * n)), "half a second later it is silence");
}

#[test]
fn a_node_that_was_never_heard_is_silent_for_as_long_as_it_is_watched() {
    let (mut liveness, begun) = (liveness(1, [NodeId(2)]), Mono(1_000_000_000));
    (0..=400).for_each(|tick| liveness.tick(begun + HEARTBEAT * tick, &mut Vec::new()));
    assert_eq!(liveness.unreachable_for(NodeId(2), begun + HEARTBEAT * 400), Some(Duration::from_secs(40)));
}

/// Nodes that exchange heartbeats over links with any delay.
#[test]
fn a_leader_of_an_earlier_term_is_accepted_only_while_none_is_known() {
    let (shard, now) = (ShardId(1), Mono(1));
    let handle = Arc::new(ShardHandle::new(shard, 1, Layout::Colocated, 0, None, now));
    let table = RouteTable::new(Arc::default(), BTreeMap::from([(shard, handle.clone())]));
    let users = Arc::new(KnownUsers::new(Users::default()));
    let liveness = Liveness::new(Arc::new(Shared::new(NodeId(1), table)), users, [NodeId(2), NodeId(3)], TIMEOUT);
    let hear = |from, term| {
        let mut out = Vec::new();
        liveness.learn_leaders(NodeId(from), &[(shard, term)], now, &mut out);
        (handle.leader().map(|leader| leader.0), handle.term(), out.len())
    };
    // The replica on this node campaigned, and was removed.
    handle.set_leader(None, 8, now);
    assert_eq!(hear(2, 7), (Some(2), 7, 1));
    assert_eq!(hear(3, 6), (Some(2), 7, 0));
    assert_eq!(hear(2, 8), (Some(2), 8, 0));
    assert_eq!(hear(3, 9), (Some(3), 9, 1));
}

struct Cluster {
    nodes: Vec<Liveness>,
    now: Mono,
    /// Arrival time, sender and receiver.
    under_way: VecDeque<(Mono, NodeId, NodeId, PeerMessage)>,
    /// How long a message takes from one node to another; nothing arrives where it is `None`.
    way: fn(u64, u64) -> Option<Duration>,
    /// How long syncs take, by node.
    syncs: Vec<Duration>,
    eligibility: Vec<Eligibility>,
}

impl Cluster {
    fn new(nodes: u64) -> Cluster {
        let ids = || (1..=nodes).map(NodeId);
        let node = |id: NodeId| {
            let mut node = liveness(id.0, ids().filter(|other| *other != id));
            ids().for_each(|other| node.link_up(other));
            node
        };
        Cluster {
            nodes: ids().map(node).collect(),
            now: Mono(1_000_000_000),
            under_way: VecDeque::new(),
            way: |_, _| Some(Duration::from_millis(1)),
            syncs: vec![Duration::from_millis(1); nodes as usize],
            eligibility: vec![Eligibility::Eligible; nodes as usize],
        }
    }

    /// Lets seconds pass. Returns the nodes that then report themselves as impaired.
    fn run(&mut self, seconds: u32) -> Vec<u64> {
        for _ in 0..seconds * 10 {
            for at in 0..self.nodes.len() {
                let mut out = Vec::new();
                let logs = LogTimes { synced: Some(self.syncs[at]), ..LogTimes::default() };
                self.nodes[at].observe(logs);
                self.nodes[at].tick(self.now, &mut out);
                self.carry_out(at, out);
            }
            let end = self.now + HEARTBEAT;
            while let Some(next) = (0..self.under_way.len()).min_by_key(|i| self.under_way[*i].0)
                && self.under_way[next].0 < end
                && let Some((at, from, to, message)) = self.under_way.remove(next)
            {
                let (mut out, to) = (Vec::new(), to.0 as usize - 1);
                self.nodes[to].heard(from, &message, at, &mut out);
                self.now = at;
                self.carry_out(to, out);
            }
            self.now = end;
        }
        let impaired =
            self.eligibility.iter().zip(1..).filter(|(eligibility, _)| **eligibility == Eligibility::Impaired);
        impaired.map(|(_, id)| id).collect()
    }

    fn carry_out(&mut self, at: usize, out: Vec<LivenessOutput>) {
        let from = NodeId(at as u64 + 1);
        for output in out {
            match output {
                LivenessOutput::Send(to, message) => {
                    let way = (self.way)(from.0, to.0);
                    self.under_way.extend(way.map(|way| (self.now + way, from, to, message)));
                }
                LivenessOutput::Eligibility(node, eligibility) if node == from => self.eligibility[at] = eligibility,
                _ => {}
            }
        }
    }
}

const NOBODY: [u64; 0] = [];

#[test]
fn a_slow_disk_is_seen_by_everybody_and_ends() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(5), NOBODY);
    cluster.syncs[0] = Duration::from_millis(100);
    assert_eq!(cluster.run(2), NOBODY);
    assert_eq!(cluster.run(3), [1]);
    for node in &cluster.nodes {
        let health = node.health(NodeId(1), cluster.now);
        assert_eq!(health.eligibility.0, Eligibility::Impaired);
        let [(trouble, since)] = &health.troubles[..] else { panic!("{:?}", health.troubles) };
        assert_eq!(trouble.measured, Some(Measured { us: 100_000, bound_us: 50_000 }));
        assert!((4..6).contains(&cluster.now.since(*since).as_secs()), "{:?}", cluster.now.since(*since));
    }
    cluster.syncs[0] = Duration::from_millis(1);
    assert_eq!(cluster.run(9), [1]);
    assert_eq!(cluster.run(3), NOBODY);
}

#[test]
fn a_node_behind_slow_links_is_slow_and_those_before_it_are_not() {
    let mut cluster = Cluster::new(3);
    cluster.way = |from, to| Some(Duration::from_millis(if from == 2 || to == 2 { 40 } else { 1 }));
    assert_eq!(cluster.run(5), [2]);
    let seen = cluster.nodes[0].health(NodeId(2), cluster.now);
    assert_eq!(seen.round_trip, Some(Duration::from_millis(80)), "without the time for which the other node kept it");
    assert_eq!(seen.troubles[0].0.by, [NodeId(1), NodeId(3)]);
    cluster.way = |_, _| Some(Duration::from_millis(40));
    assert_eq!(cluster.run(12), NOBODY, "all are");
}

#[test]
fn a_fully_connected_node_leads_rather_than_two_partitioned_nodes() {
    let mut cluster = Cluster::new(3);
    cluster.run(2);
    cluster.way = |from, to| (from + to != 4).then_some(Duration::from_millis(1));
    assert_eq!(cluster.run(6), [1, 3]);
    let seen = cluster.nodes[0].health(NodeId(3), cluster.now);
    assert!(seen.silent.is_some());
    assert_eq!(seen.reached_by, [NodeId(2)]);
    // In one direction only: the receiving node gets no echo.
    cluster.way = |from, to| ((from, to) != (1, 3)).then_some(Duration::from_millis(1));
    assert_eq!(cluster.run(15), [1, 3]);
    cluster.way = |_, _| Some(Duration::from_millis(1));
    assert_eq!(cluster.run(12), NOBODY);
}

#[test]
fn a_node_that_dies_leaves_nobody_impaired() {
    let mut cluster = Cluster::new(5);
    cluster.run(2);
    cluster.way = |from, to| (from != 5 && to != 5).then_some(Duration::from_millis(1));
    (0..20).for_each(|_| assert_eq!(cluster.run(1), NOBODY));
}

/// Nodes 1 to 3 hold data, and the others have this role.
fn with_role(nodes: u64, role: Role) -> Cluster {
    let record = |id| NodeRecord { role: if id > 3 { role } else { Role::Storage }, ..NodeRecord::at("", [0; 5]) };
    let mut map = ClusterMap::default();
    map.nodes = (1..=nodes).map(|id| (id, record(id))).collect();
    let (cluster, map) = (Cluster::new(nodes), Arc::new(map));
    cluster.nodes.iter().for_each(|node| node.shared.replace(RouteTable::new(map.clone(), BTreeMap::new())));
    cluster
}

#[test]
fn a_node_that_is_cut_from_a_gateway_keeps_leading() {
    for (role, impaired) in [(Role::All, vec![1, 4]), (Role::Gateway, vec![])] {
        let mut cluster = with_role(4, role);
        cluster.run(2);
        cluster.way = |from, to| (![(1, 4), (4, 1)].contains(&(from, to))).then_some(Duration::from_millis(1));
        assert_eq!(cluster.run(6), impaired, "{role}");
    }
}

#[test]
fn disks_of_data_nodes_are_compared_with_each_other() {
    for role in [Role::Control, Role::Gateway] {
        let mut cluster = with_role(6, role);
        cluster.syncs[..3].fill(Duration::from_millis(100));
        assert_eq!(cluster.run(5), NOBODY, "beside idle {role} nodes");
        cluster.syncs[0] = Duration::from_millis(900);
        assert_eq!(cluster.run(6), [1]);
    }
}

/// Ticks a node, and returns the peers whose heartbeat lists the round trips.
fn listed_for(node: &mut Liveness, now: Mono) -> Vec<u64> {
    let mut out = Vec::new();
    node.tick(now, &mut out);
    let lists = |output| match output {
        LivenessOutput::Send(to, PeerMessage::Liveness { omits_round_trips: false, .. }) => Some(to.0),
        _ => None,
    };
    out.into_iter().filter_map(lists).collect()
}

#[test]
fn round_trips_go_to_two_peers_in_turn_and_to_all_when_they_change() {
    let mut cluster = Cluster::new(9);
    cluster.run(2);
    let (node, now) = (&mut cluster.nodes[0], cluster.now);
    assert_eq!([(); 4].map(|()| listed_for(node, now)), [[5, 9], [4, 8], [3, 7], [2, 6]]);
    node.link_up(NodeId(2));
    assert_eq!(listed_for(node, now), [2, 5, 9], "a new link may lead to a new process");
    node.link_down(NodeId(2), now);
    assert_eq!(listed_for(node, now).len(), 8);
}

#[test]
fn a_larger_cluster_finds_slow_links_and_cuts_as_quickly() {
    let mut cluster = Cluster::new(15);
    assert_eq!(cluster.run(2), NOBODY);
    cluster.way = |from, to| Some(Duration::from_millis(if from == 2 || to == 2 { 40 } else { 1 }));
    assert_eq!(cluster.run(5), [2]);
    cluster.way = |from, to| ((from, to) != (1, 3)).then_some(Duration::from_millis(1));
    assert_eq!(cluster.run(5), [1, 2, 3]);
    cluster.way = |_, _| Some(Duration::from_millis(1));
    assert_eq!(cluster.run(12), NOBODY);
}
