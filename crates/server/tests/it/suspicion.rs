//! The failure detector's verdicts take effect in their order, whichever threads carry them out.

use crate::harness::{Cluster, eventually};
use cluster::Eligibility;
use host::mailbox::Wakes;
use host::{Node, clock};
use node::LivenessOutput;
use stdx::NodeId;

/// Carrying out so many outputs takes longer than the pause between heartbeats.
const DELAYING_OUTPUTS: usize = 50_000;

/// Suspects all peers, on a thread that is slow to act on it. Returns `false`, having done nothing, until all
/// peers are alive: only a live peer can become a suspect.
fn suspect_late(node: &Node) -> bool {
    let (mut wakes, now, timeout) = (Wakes::default(), clock::now(), node.config.raft.election_timeout);
    let mut all_alive = false;
    node.liveness(&mut wakes, |liveness, out| {
        all_alive = (1..=3).all(|n| liveness.alive(NodeId(n)));
        if !all_alive {
            return;
        }
        let mut ticks = Vec::new();
        (1..=3).for_each(|n| liveness.tick(now + n * timeout, &mut ticks));
        ticks.retain(|output| matches!(output, LivenessOutput::Unreachable(_)));
        assert_eq!(ticks.len(), 2);
        out.extend((0..DELAYING_OUTPUTS).map(|_| LivenessOutput::Eligibility(NodeId(99), Eligibility::Eligible)));
        out.extend(ticks);
    });
    wakes.finish(&node.peers);
    all_alive
}

#[test]
fn a_peer_that_is_heard_again_gets_requests_again() {
    let cluster = Cluster::start(3, &[]);
    // At least one of the two forwards its write.
    for index in 0..2 {
        eventually("all peers are alive", || suspect_late(cluster.nodes[index].as_ref().unwrap().node()));
        assert_eq!(cluster.client(index).insist("SET key value"), "+OK");
    }
}
