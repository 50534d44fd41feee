//! Checks the result of placement against the regions of the nodes, without the planner's code.

use cluster::{ClusterMap, Feature, Layout, ShardRecord, Survival};
use std::collections::BTreeMap;

/// A shard that the loss of a region would hurt more than it has to; `None` if there is none. All nodes must be up, and
/// placement done.
pub fn exposed(map: &ClusterMap) -> Option<String> {
    if map.placement_paused || !map.cluster_version.allows(Feature::RegionalPlacement) {
        return None;
    }
    map.shards.iter().find_map(|(id, shard)| Some(format!("shard {id} {}", fault(map, shard)?)))
}

fn fault(map: &ClusterMap, shard: &ShardRecord) -> Option<String> {
    let namespace = &map.namespaces[&shard.namespace];
    let mut nodes: BTreeMap<&String, usize> = BTreeMap::new();
    let regions = map.data_nodes().filter(|id| !map.draining.contains(id)).map(|id| &map.nodes[&id].region);
    for region in regions.filter(|region| namespace.regions.is_empty() || namespace.regions.contains(*region)) {
        *nodes.entry(region).or_default() += 1;
    }
    let held = |region: &String| shard.replicas.iter().filter(|id| map.nodes[*id].region == *region).count();
    let is_system = namespace.layout == Layout::System;
    if is_system && let Some(region) = nodes.keys().find(|region| held(region) == 0) {
        return Some(format!("has no replica in region {region}"));
    }
    let (replicas, minority) = (shard.replicas.len(), (shard.replicas.len() - 1) / 2);
    let can_survive = nodes.values().map(|count| minority.min(*count)).sum::<usize>() >= replicas;
    let must_survive = can_survive && (is_system || namespace.survival == Survival::Region);
    let crowded = nodes.keys().find(|region| must_survive && held(region) > minority)?;
    Some(format!("would lose its majority with region {crowded}"))
}
