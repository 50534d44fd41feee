//! The fault atlas: which faults may happen now, so that whatever was acknowledged stays recoverable and every violation is a
//! bug.
//!
//! Faults that keep what was synced (kills, torn writes, cuts, pauses, clocks, full and slow disks, failed reads,
//! writes and fsyncs) may happen to any nodes at any time: the promise covers them. Faults that destroy what was synced
//! happen to one node at a time, and only while each other node runs and is whole, and each other replica of the node's
//! shards holds durably whatever is known to be committed. So until the node is rebuilt, each entry that was
//! acknowledged is on every other replica, or will be on a majority without it.
//!
//! Damage to a log at rest is judged more strictly, because a rotten last round cannot be told from one that was torn:
//! the replica may come back without entries (or a vote) that it had promised, and be none the wiser. So the node must
//! have been down for a while, and every other replica must have *applied* all that its log holds.
//!
//! Damage may lie unnoticed, and an order may be long on its way. So no namespace is ordered to have fewer than three replicas
//! in a history in which anything may be destroyed.

use crate::fault::Kind;
use crate::invariants::Invariants;
use crate::plan::Plan;
use cluster::ClusterMap;
use std::ops::RangeInclusive;
use stdx::{NodeId, ShardId};

/// Below this a destroyed replica cannot be rebuilt from a majority.
const REPLICAS_MIN: usize = 3;
/// Most replicas that are ordered.
const REPLICAS_MAX: usize = 5;

/// A node as the atlas sees it.
pub struct NodeView {
    /// Which.
    pub id: NodeId,
    /// It runs, is not paused, no replica is being rebuilt and nothing that destroys is going on.
    pub well: bool,
    /// How far its replica of a shard has applied.
    pub applied: Box<dyn Fn(ShardId) -> u64>,
}

/// Whether data of `victim` may be destroyed. `at_rest`: while its process is down.
pub fn may_destroy(
    victim: NodeId,
    at_rest: bool,
    map: &ClusterMap,
    nodes: &[NodeView],
    invariants: &Invariants,
) -> bool {
    // While a shard moves, its members are not those of the map.
    if nodes.iter().any(|n| n.id != victim && !n.well) || map.shards.values().any(|record| record.moving) {
        return false;
    }
    map.shards.iter().filter(|(_, record)| record.replicas.contains(&victim.0)).all(|(id, record)| {
        let shard = ShardId(*id);
        let covered = |n: &NodeView| {
            if at_rest {
                (n.applied)(shard) >= invariants.last(victim, shard)
            } else {
                invariants.last(n.id, shard) >= invariants.committed(shard)
            }
        };
        let mut others = nodes.iter().filter(|n| n.id != victim && record.replicas.contains(&n.id.0));
        record.replicas.len() >= REPLICAS_MIN && others.all(covered)
    })
}

/// How many replicas a namespace may be ordered to have. Where there are operators, no more than the cluster was founded with: they would
/// wait for ever for nodes that are not there.
pub fn factors(plan: &Plan) -> RangeInclusive<usize> {
    let destroys = plan.faults.iter().any(|fault| fault.kind.destroys() || fault.kind == Kind::KillInRebuild);
    let least = if destroys { REPLICAS_MIN } else { 1 };
    let most = if plan.upkeep.chores.is_empty() { REPLICAS_MAX } else { plan.founding_factor() };
    least..=most
}
