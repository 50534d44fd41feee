//! Corrupts the applied state of two replicas of a shard at once.
//!
//! Healing does not undo it. The cluster settles only if both are repaired, for which three replicas need the vote of a damaged one.
//! The workloads and the comparison of replicas show that the repair has lost nothing.

use super::World;
use crate::engine::EngineDisk;
use crate::fault::Kind;
use cluster::Feature;
use stdx::{NodeId, Rng, ShardId};

impl World {
    /// Called when a replica is quarantined. Damage can stay unnoticed while the intact replica falls behind the logs of both
    /// damaged ones. Some committed writes are then in damaged engines only, which is more than Polder promises to survive.
    pub(super) fn check_repairable(&mut self, shard: ShardId) {
        let map = self.map();
        let replicas = map.shards.get(&shard.0).into_iter().flat_map(|record| &record.replicas).map(|id| NodeId(*id));
        let process = |id: &NodeId| self.nodes.get(id)?.process.as_ref();
        let (damaged, intact): (Vec<_>, Vec<_>) =
            replicas.partition(|id| process(id).is_some_and(|process| process.is_quarantined(shard)));
        let (&[one, other], &[intact]) = (&damaged[..], &intact[..]) else { return };
        let start = self.invariants.log_start(one, shard).min(self.invariants.log_start(other, shard));
        let last = self.invariants.last(intact, shard);
        self.note(format!(
            "the log of {shard} ends at {last} on {intact}, and its damaged peers have those after {start}"
        ));
        if last < start && self.plan.has(Kind::DoubleDamage) {
            self.unrepairable.push((intact, shard, start));
        }
    }

    /// Whether an intact replica still lacks entries that its damaged peers had truncated before their quarantine.
    pub fn is_beyond_repair(&self) -> bool {
        self.unrepairable.iter().any(|(intact, shard, start)| self.invariants.last(*intact, *shard) < *start)
    }

    /// Returns whether the atlas has allowed it. With `dice` 0, engines in memory have no space for a second copy.
    pub(super) fn damage_two_replicas(&mut self, dice: u64) -> bool {
        let (map, rng) = (self.map(), &mut Rng::new(dice));
        let mut choices = Vec::new();
        for (id, record) in map.shards.iter().filter(|(_, record)| record.forming.is_none()) {
            let first = rng.below(record.replicas.len() as u64) as usize;
            let victims = [first, first + 1].map(|at| NodeId(record.replicas[at % record.replicas.len()]));
            let keys = victims.map(|node| Some((node, self.nodes.get(&node)?.disks.key_of(ShardId(*id), rng)?)));
            if let [Some(one), Some(other)] = keys {
                choices.push((ShardId(*id), [one, other]));
            }
        }
        let Some((shard, victims)) = choices.get(rng.below(choices.len().max(1) as u64) as usize) else { return false };
        if !victims.iter().all(|(node, _)| self.allows(*node, Feature::Resilience) && self.may_destroy(*node, false)) {
            return false;
        }
        for (node, key) in victims {
            match self.nodes.get_mut(node).map(|slot| &mut slot.disks.engine) {
                Some(EngineDisk::Memory(engine)) => {
                    engine.corrupt(key);
                    if dice == 0 {
                        engine.crowd();
                    }
                    self.note(format!("a key of {shard} is corrupted on {node}"));
                }
                Some(EngineDisk::Tables(tables)) => {
                    if !tables.rot(true, rng) {
                        return false;
                    }
                    self.note(format!("a table is corrupted on {node}, which has a replica of {shard}"));
                }
                None => return false,
            }
        }
        true
    }
}
