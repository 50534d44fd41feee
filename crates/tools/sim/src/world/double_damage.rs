//! Corrupts the applied state of two replicas of a shard at once.
//!
//! Healing does not undo it. The cluster settles only if both are repaired, for which three replicas need the vote of a damaged one.
//! The workloads and the comparison of replicas show that the repair has lost nothing.

use super::machines::Machines;
use crate::engine::EngineDisk;
use crate::invariants::Invariants;
use cluster::Feature;
use stdx::{NodeId, Rng, ShardId};

/// Returns whether the atlas has allowed it. With `dice` 0, engines in memory have no space for a second copy.
/// `notes` gets a line for each damaged replica.
pub fn damage_two_replicas(nodes: &mut Machines, invariants: &Invariants, dice: u64, notes: &mut Vec<String>) -> bool {
    let (map, rng) = (nodes.map(), &mut Rng::new(dice));
    let mut choices = Vec::new();
    for (id, record) in map.shards.iter().filter(|(_, record)| record.forming.is_none()) {
        let first = rng.below(record.replicas.len() as u64) as usize;
        let victims = [first, first + 1].map(|at| NodeId(record.replicas[at % record.replicas.len()]));
        let keys = victims.map(|node| Some((node, nodes.get(&node)?.disks.key_of(ShardId(*id), rng)?)));
        if let [Some(one), Some(other)] = keys {
            choices.push((ShardId(*id), [one, other]));
        }
    }
    let Some((shard, victims)) = choices.get(rng.below(choices.len().max(1) as u64) as usize) else { return false };
    if !victims
        .iter()
        .all(|(node, _)| nodes.allows(*node, Feature::DamageRepair) && nodes.may_destroy(*node, false, invariants))
    {
        return false;
    }
    for (node, key) in victims {
        match nodes.get_mut(node).map(|slot| &mut slot.disks.engine) {
            Some(EngineDisk::Memory(engine)) => {
                engine.corrupt(key);
                if dice == 0 {
                    engine.crowd();
                }
                notes.push(format!("a key of {shard} is corrupted on {node}"));
            }
            Some(EngineDisk::Tables(tables)) => {
                if !tables.rot(true, rng) {
                    return false;
                }
                notes.push(format!("a table is corrupted on {node}, which has a replica of {shard}"));
            }
            None => return false,
        }
    }
    true
}
