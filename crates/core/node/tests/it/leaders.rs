//! From where a node with a replica learns the shard's leader.

use crate::support::{BEGIN, SHARD, founded};
use access::Users;
use cluster::ClusterMap;
use node::{KnownUsers, Liveness, LivenessOutput, RouteTable, ShardHandle, Shared};
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

const OWN: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);

fn liveness(node: NodeId, peer: NodeId, handle: &Arc<ShardHandle>) -> Liveness {
    let table = RouteTable::new(Arc::new(ClusterMap::default()), stdx::ShardMap::from_iter([(SHARD, handle.clone())]));
    let users = Arc::new(KnownUsers::new(Users::default()));
    let mut liveness = Liveness::new(Arc::new(Shared::new(node, table)), users, [peer], Duration::from_secs(1));
    liveness.link_up(peer);
    liveness
}

#[test]
fn heartbeats_name_the_leader_only_to_a_replica_that_misses_it() {
    let ((_side, own, _store), (_peer_side, peer, _peer_store)) = (founded::<u64>(), founded::<u64>());
    let (mut here, mut there, mut now) = (liveness(OWN, PEER, &own), liveness(PEER, OWN, &peer), BEGIN);
    let mut leader_after_heartbeats = |leader| {
        peer.set_leader(leader, 5, now);
        let mut out = Vec::new();
        // Only some heartbeats repeat an unchanged list of leaders.
        for _ in 0..20 {
            now = now + Duration::from_millis(100);
            there.tick(now, &mut out);
        }
        for output in out {
            let LivenessOutput::Send(OWN, message) = output else { continue };
            here.heard(PEER, &message, now, &mut Vec::new());
        }
        own.leader()
    };
    assert_eq!(leader_after_heartbeats(Some(PEER)), None);
    own.set_misses_leader(true);
    assert_eq!(leader_after_heartbeats(Some(PEER)), Some(PEER));
    assert_eq!(leader_after_heartbeats(None), None);
    assert_eq!(leader_after_heartbeats(Some(PEER)), Some(PEER));
    here.link_down(PEER, now);
    assert_eq!(own.leader(), None);
}
