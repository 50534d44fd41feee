//! The steps that follow from failure domains: regions and zones.
//!
//! The system shard, and the shards of a namespace that is to survive a region, are spread evenly over regions, and then over zones.
//! Any other shard is spread over zones only. A move between regions can make its writes slower, so spreading and balancing make
//! one only where the zones' names alone call for it or allow it ([`Crowding::zone_name`]).
//!
//! This converges: spreading lowers a replica's crowding, and no optional move raises it.

use super::{Planner, Seen, Step, others, swapped, usable};
use crate::admin_command::REPLICAS_MAX;
use crate::crowding::Crowding;
use crate::map::{ClusterMap, ShardRecord};
use crate::namespace::NamespaceId;
use crate::survival::{RegionShortage, unplaced};
use std::collections::BTreeSet;

/// The namespaces that are to survive a region, and have too few usable nodes for that.
#[must_use]
pub fn survival_shortages<'a>(map: &ClusterMap, seen: impl Into<Seen<'a>>) -> Vec<RegionShortage> {
    let usable = usable(map, seen.into());
    map.namespaces.keys().filter_map(|id| map.topology().region_shortage(*id, |node| usable.contains(&node))).collect()
}

impl Planner<'_> {
    /// How many replicas the system shard should have at least. Every repair needs it, so it gets more where they tolerate more
    /// failures: five need five zones, and must not give one of three regions a majority. It also gets one for each region.
    pub(super) fn system_replicas(&self, system: NamespaceId) -> usize {
        let topology = self.map.topology();
        let living = || topology.holders(system).filter(|node| !self.is_dead(*node));
        let small = if topology.holders(system).count() >= 3 { 3 } else { 1 };
        if !topology.spans_regions(system) {
            // A leader of an earlier release counts names, and would undo any other choice.
            let names: BTreeSet<_> =
                living().map(|node| topology.zone(node)).map(|(_, name, alone)| (name, alone)).collect();
            return if names.len() >= 5 { 5 } else { small };
        }
        let zones: BTreeSet<_> = living().map(|node| topology.zone(node)).collect();
        let regions = topology.count_by_region(living());
        let fits_five = zones.len() >= 5 && (regions.len() < 3 || unplaced(5, regions.values()) == 0);
        let next_odd = regions.len() | 1;
        next_odd.min(living().count()).min(REPLICAS_MAX.into()).max(if fits_five { 5 } else { small })
    }

    /// Moves a replica from the region with most to one with at least two fewer.
    pub(super) fn spread_regions(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        let topology = self.map.topology();
        if !topology.spans_regions(shard.namespace) {
            return None;
        }
        // Among equals this is the last, so the preferred leader stays.
        let from = shard.replicas.iter().copied().max_by_key(|node| self.crowding_in(shard, *node))?;
        let beside = self.crowding_in(shard, from).region;
        let to = self.best_move(shard, from, |_, crowding| crowding.region < beside)?;
        let (count, region) = (beside + 1, topology.region(from));
        let reason = format!("{count} replicas are in region {region:?}; that of node {from} moves to node {to}");
        Some(self.step(id, shard, swapped(shard, from, to), reason))
    }

    /// Moves one of two replicas in a zone to a zone without any.
    pub(super) fn spread_zones(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        let topology = self.map.topology();
        let mut crowded = shard.replicas.iter().copied().rev().filter(|node| self.crowding_in(shard, *node).zone > 0);
        let (from, to) = crowded.find_map(|from| {
            let is_unused = |to: u64, crowding: Crowding| {
                crowding.zone == 0 && (crowding.zone_name == 0 || topology.region(to) == topology.region(from))
            };
            Some((from, self.best_move(shard, from, is_unused)?))
        })?;
        let zone = &self.map.nodes[&from].zone;
        let reason = format!("two replicas are in zone {zone:?}; that of node {from} moves to node {to}");
        Some(self.step(id, shard, swapped(shard, from, to), reason))
    }

    /// The best target of an optional move among those that `suits` accepts. It may be `from` itself.
    pub(super) fn best_move(
        &self,
        shard: &ShardRecord,
        from: u64,
        suits: impl Fn(u64, Crowding) -> bool,
    ) -> Option<u64> {
        let others = others(shard, from);
        let fits =
            |to: &u64| suits(*to, self.crowding(shard.namespace, *to, &others)) && self.keeps_spread(shard, from, *to);
        self.best_of(self.usable.iter().copied().filter(fits), shard.namespace, &others)
    }

    /// Whether an optional move leaves a shard as well spread as it is.
    pub(super) fn keeps_spread(&self, shard: &ShardRecord, from: u64, to: u64) -> bool {
        let (topology, others) = (self.map.topology(), others(shard, from));
        let [before, after] = [from, to].map(|node| self.crowding(shard.namespace, node, &others));
        after <= before && (after.zone_name <= before.zone_name || topology.region(to) == topology.region(from))
    }

    /// The crowding of one of a shard's replicas.
    pub(super) fn crowding_in(&self, shard: &ShardRecord, node: u64) -> Crowding {
        self.crowding(shard.namespace, node, &shard.replicas)
    }

    /// The crowding of a replica on `node` by those on the other `nodes`.
    pub(super) fn crowding(&self, namespace: NamespaceId, node: u64, nodes: &[u64]) -> Crowding {
        let others = nodes.iter().filter(|other| **other != node).filter_map(|other| self.map.nodes.get(other));
        let spans_regions = self.map.topology().spans_regions(namespace);
        self.map.nodes.get(&node).map(|own| Crowding::of(own, others, spans_regions)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
