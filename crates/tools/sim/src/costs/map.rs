//! The cluster map that a measurement starts from.
//!
//! A real cluster reaches a large, balanced map through hundreds of changes. Simulating them would take far longer than the
//! measurement, so the placement rules are applied to the map before any node starts.

use crate::node::records;
use cluster::placement::{Rules, plan};
use cluster::{AdminCommand, CLUSTER_NAMESPACE, ClusterMap, NamespaceRecord, SHARDS_MAX, ShardRecord, bootstrap};
use std::collections::BTreeMap;

/// Placement that has not come to rest after this many rounds never will.
const ROUNDS_MAX: usize = 10_000;

/// A balanced map with `shards` shards in sharded namespaces, besides the three built-in ones. Placement is paused.
///
/// Its version is above that of the map which the system shard stores first, so the first change builds on it.
///
/// # Errors
/// When placement refuses its own step, or does not come to rest.
pub fn balanced(nodes: u64, shards: u16) -> Result<ClusterMap, String> {
    let mut map = bootstrap(records(nodes, 0), shards);
    let mut missing = shards.saturating_sub(SHARDS_MAX);
    while missing > 0 {
        let count = missing.min(SHARDS_MAX);
        add_namespace(&mut map, count);
        missing -= count;
    }
    let rules = Rules { moves_max: usize::from(shards), ..Rules::default() };
    for _ in 0..ROUNDS_MAX {
        let steps = plan(&map, &BTreeMap::new(), &rules);
        if steps.is_empty() {
            return after(map, &AdminCommand::Pause);
        }
        for step in steps {
            map = after(map, &step.order)?;
        }
        map.shards.values_mut().for_each(|record| (record.moving, record.from) = (false, Vec::new()));
    }
    Err(format!("placement still moves replicas after {ROUNDS_MAX} rounds"))
}

fn after(map: ClusterMap, command: &AdminCommand) -> Result<ClusterMap, String> {
    let changed = map.after(command).map_err(|refusal| format!("{command:?} was refused: {refusal}"))?;
    Ok(changed.unwrap_or(map))
}

/// Adds a namespace like `cluster`. The admin command would stop at the cluster's limit of shards, which a scenario may exceed.
fn add_namespace(map: &mut ClusterMap, shards: u16) {
    let template = bootstrap(map.nodes.clone(), shards);
    let id = map.shards.len() as u32;
    let name = format!("cluster-{id}");
    let record = NamespaceRecord { name, initial_shards: shards, ..template.namespaces[&CLUSTER_NAMESPACE].clone() };
    map.namespaces.insert(id, record);
    for (number, (_, record)) in (id..).zip(template.shards_of(CLUSTER_NAMESPACE)) {
        map.shards.insert(number, ShardRecord { namespace: id, ..record.clone() });
    }
    map.next_shard = map.shards.len() as u32;
}

#[cfg(test)]
mod tests {
    #[test]
    fn shards_beyond_one_namespace_get_another() {
        let map = super::balanced(3, cluster::SHARDS_MAX + 2).unwrap();
        let counts: Vec<usize> = map.namespaces.keys().map(|id| map.shards_of(*id).count()).collect();
        assert_eq!(counts, [1, 1, usize::from(cluster::SHARDS_MAX), 1, 2]);
    }
}
