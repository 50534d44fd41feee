//! The fault atlas: which faults are allowed at the moment, so that every acknowledged write stays recoverable and
//! every violation is a bug.
//!
//! Faults that keep synced data (kills, torn writes, cuts, pauses, clocks, full and slow disks, failed reads, writes
//! and fsyncs) may hit any nodes at any time: Polder's guarantees cover them. Faults that destroy synced data hit one
//! node at a time, and only while every other node runs and is intact, and every other replica of the node's shards
//! durably holds all entries that are known to be committed. So until the node is rebuilt, each acknowledged entry is
//! on every other replica, or will be on a majority without it.
//!
//! Damage to a log at rest is restricted further, because a corrupt last write cannot be told from a torn one: the
//! replica may come back without entries (or a vote) that it had acknowledged, and not notice. So the node must have
//! been down for a while, and every other replica must have *applied* all that its log holds.
//!
//! Damage may go unnoticed, and an admin command may be delayed for long. So no command asks for fewer than three
//! replicas in a history with destructive faults.
//!
//! Two damaged replicas can be repaired only while their logs hold the entries that the third lacks. A history with
//! that fault therefore has logs of a realistic size, instead of a few kilobytes.

use crate::fault::Kind;
use crate::invariants::Invariants;
use crate::plan::Plan;
use crate::upkeep::{REPLICAS, Work};
use cluster::ClusterMap;
use std::ops::RangeInclusive;
use stdx::{NodeId, ShardId};

/// Below this a destroyed replica cannot be rebuilt from a majority.
const REPLICAS_MIN: usize = 3;
/// The highest replication factor that a command asks for.
const REPLICAS_MAX: usize = 5;
/// More log than any shard writes in a history.
const AMPLE_LOG_BYTES: u64 = 64 << 20;

/// A node as the atlas sees it.
pub struct NodeView {
    /// The node's ID.
    pub id: NodeId,
    /// It runs, is not paused, rebuilds no replica, and has no destructive fault.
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

/// The replication factors that a command may ask for. With operators, at most the bootstrap factor: they would wait
/// forever for nodes that do not exist.
pub fn factors(plan: &Plan) -> RangeInclusive<usize> {
    let destroys = plan.faults.iter().any(|fault| fault.kind.destroys() || fault.kind == Kind::KillInRebuild);
    let least = if destroys { REPLICAS_MIN } else { 1 };
    let most = if plan.upkeep.chores.is_empty() { REPLICAS_MAX } else { plan.bootstrap_factor() };
    least..=most
}

/// The least log that a shard must be allowed to retain, for the plan's faults to be survivable.
pub fn log_bytes_min(plan: &Plan) -> u64 {
    if plan.has(Kind::DoubleDamage) { AMPLE_LOG_BYTES } else { 0 }
}

/// Whether members are fixed and nothing forces a truncation: no size limit, full disk or purge.
pub fn logs_have_room(plan: &Plan) -> bool {
    let others = [Kind::FullDisk, Kind::FullCluster, Kind::Replicate, Kind::RegionConstraint];
    plan.shape.log_bytes_kept >= AMPLE_LOG_BYTES
        && plan.shape.nodes <= REPLICAS
        && plan.layer.is_none()
        && !others.into_iter().any(|kind| plan.has(kind))
        && !plan.upkeep.chores.iter().any(|chore| matches!(chore.work, Work::Join(_) | Work::Leave(_)))
}
