//! Why a node cannot serve, for probes, the status and the doctor.

use crate::Node;
use cluster::ShardRecord;
use node::{RouteTable, ShardHandle};
use stdx::NodeId;

/// Why this node cannot serve; empty when it can.
pub fn unready_reasons(node: &Node) -> Vec<String> {
    let mut reasons = process_reasons(node);
    reasons.extend(
        node.replicas
            .quarantined()
            .into_iter()
            .map(|(shard, why)| format!("the replica of {shard} is quarantined: {why}")),
    );
    reasons.extend(node.replicas.engine_damage().map(|why| format!("the engine is damaged and to be rebuilt: {why}")));
    let table = node.shared.table();
    let leaderless =
        table.serving().filter(|s| (s.local.is_some() || node.config.is_gateway()) && s.leader().is_none());
    reasons.extend(leaderless.map(|s| format!("{} has no known leader", s.id)));
    if reasons.is_empty() {
        reasons = node.replicas.missed_while_down(&node.membership);
    }
    // A missing link does not make a node unready, but it is often the cause.
    if !reasons.is_empty() {
        let link_error = |id| Some(format!("cannot reach {id} at {}", node.peers.link_error(id)?));
        reasons.extend(node.membership.others().into_iter().filter_map(link_error));
    }
    reasons
}

/// Why the node serves no client, whatever the state of the shards.
pub fn process_reasons(node: &Node) -> Vec<String> {
    let is_member = node.shared.table().map.nodes.contains_key(&node.id.0);
    let conditions = [
        (node.lifecycle.draining(), "the node is shutting down"),
        (!is_member, "the cluster map with this node has not arrived yet"),
        (!node.users.are_known(), "the cluster's users are not known yet"),
    ];
    let reasons = conditions.into_iter().filter(|(holds, _)| *holds).map(|(_, reason)| reason.to_owned());
    reasons.chain(node.trials.failure()).collect()
}

/// Why a write through this node would fail. An idle leader does not notice the loss of its majority, so replicas are counted too.
#[must_use]
pub fn obstacle(node: &Node, table: &RouteTable, shard: &ShardHandle) -> Option<&'static str> {
    let record = table.map.shards.get(&shard.id.0);
    if !record.is_some_and(|record| has_majority(record, |id| reaches(node, NodeId(id)))) {
        return Some("has no reachable majority");
    }
    (!shard.leader().is_some_and(|id| reaches(node, id))).then_some("has no reachable leader")
}

/// Whether heartbeats come from a node, which may be this one.
#[must_use]
pub fn reaches(node: &Node, id: NodeId) -> bool {
    id == node.id || node.membership.alive(id)
}

/// During a move, a majority of the old or of the new replicas is enough.
pub fn has_majority(shard: &ShardRecord, counts: impl Fn(u64) -> bool) -> bool {
    let is_majority = |ids: &[u64]| 2 * ids.iter().filter(|id| counts(**id)).count() > ids.len();
    is_majority(&shard.replicas) || is_majority(&shard.from)
}
