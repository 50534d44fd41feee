//! The warning about shards that have fewer than three replicas although the cluster has the nodes for three.
//!
//! A cluster keeps the replication factor that it was bootstrapped with. One that began as a single node and grew to three therefore
//! has one copy of its data until an operator asks for more.

use crate::Node;
use cluster::{AdminCommand, ClusterMap, NamespaceRecord, NamespaceSettings};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use stdx::{NodeId, ShardId};

/// The fewest replicas with which a shard survives the loss of a node.
const REPLICAS_SAFE: usize = 3;
/// How often the cluster map is checked for the log.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often an unchanged warning is repeated in the log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

/// Shards with fewer than three replicas. None while fewer than three nodes may hold replicas.
pub fn under_replicated(map: &ClusterMap) -> Vec<u32> {
    if usable_nodes(map) < REPLICAS_SAFE {
        return Vec::new();
    }
    let short = map.shards.iter().filter(|(_, shard)| shard.forming.is_none() && shard.replicas.len() < REPLICAS_SAFE);
    // A site of few replicas is a choice: the other sites hold its data too.
    let is_chosen = |id| {
        map.sites(id).is_some_and(|sites| sites.attached().count() > 1)
            && usize::from(map.namespaces[&id].replication_factor) < REPLICAS_SAFE
    };
    short.filter(|(_, shard)| !is_chosen(shard.namespace)).map(|(id, _)| *id).collect()
}

/// What an operator has to know about the under-replicated shards, if there are any.
pub fn warning(map: &ClusterMap) -> Option<String> {
    let shards = match under_replicated(map).len() {
        0 => return None,
        1 => "1 shard has".to_owned(),
        count => format!("{count} shards have"),
    };
    let (nodes, remedy) = (usable_nodes(map), remedy(map)?);
    Some(format!(
        "{shards} fewer than {REPLICAS_SAFE} replicas although the cluster has {nodes} nodes, so losing one node can lose data. {remedy}"
    ))
}

/// Whether this node reaches a majority of the system shard, without which no remedy is accepted.
pub fn has_majority(node: &Node) -> bool {
    node.shared.table().map.shards.get(&ShardId::SYSTEM.0).is_some_and(|system| {
        2 * system.replicas.iter().filter(|id| node.membership.alive(NodeId(**id))).count() > system.replicas.len()
    })
}

/// The namespaces that an operator has given fewer replicas than `default` has, if they account for all under-replicated shards.
pub fn deliberate(map: &ClusterMap) -> Option<BTreeSet<&str>> {
    let is_safe = |namespace: &NamespaceRecord| usize::from(namespace.replication_factor) >= REPLICAS_SAFE;
    map.namespace("default").filter(|(_, namespace)| is_safe(namespace))?;
    let chosen = |shard: u32| {
        let namespace = map.namespaces.get(&map.shards.get(&shard)?.namespace)?;
        (!is_safe(namespace) && namespace.sites.is_none() && namespace.parent.is_none())
            .then_some(namespace.name.as_str())
    };
    under_replicated(map).into_iter().map(chosen).collect::<Option<BTreeSet<_>>>().filter(|names| !names.is_empty())
}

/// Logs the warning when it begins to apply, when its remedy changes, and now and then while it lasts.
pub async fn log_warnings(node: Arc<Node>) {
    let mut logged: Option<(String, Instant)> = None;
    loop {
        let map = node.shared.table().map.clone();
        if let Some((warning, remedy)) = warning(&map).zip(remedy(&map)) {
            if logged.as_ref().is_none_or(|(last, at)| *last != remedy || at.elapsed() >= REPEAT_INTERVAL) {
                tracing::warn!("{warning}");
                logged = Some((remedy, Instant::now()));
            }
        } else if logged.take().is_some() && usable_nodes(&map) >= REPLICAS_SAFE {
            tracing::info!("every shard has at least {REPLICAS_SAFE} replicas");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn usable_nodes(map: &ClusterMap) -> usize {
    map.data_nodes().filter(|node| !map.draining.contains(node)).count()
}

/// What brings the under-replicated shards to three replicas, if there are any.
pub fn remedy(map: &ClusterMap) -> Option<String> {
    if let Some(names) = deliberate(map) {
        let names = Vec::from_iter(names).join(", ");
        return Some(format!(
            "That is the setting of {names}; `polder cluster replicas {REPLICAS_SAFE} --namespace NAME` would change it."
        ));
    }
    let shards = under_replicated(map);
    let namespaces = shards.iter().filter_map(|id| map.namespaces.get(&map.shards.get(id)?.namespace));
    let too_low = namespaces.filter(|namespace| usize::from(namespace.replication_factor) < REPLICAS_SAFE);
    let too_low: BTreeSet<&str> = too_low.map(|namespace| namespace.name.as_str()).collect();
    let command = format!("polder cluster replicas {REPLICAS_SAFE}");
    let has_sites = |name: &&str| map.namespace(name).is_some_and(|(_, record)| record.sites.is_some());
    let (cramped, too_low): (Vec<&str>, Vec<&str>) =
        too_low.into_iter().partition(|name| has_sites(name) && !fits_safe_replicas(map, name));
    let mut commands: Vec<String> = if map.topology().largest_factor() > REPLICAS_SAFE || too_low.iter().any(has_sites)
    {
        // Without a namespace the command would take replicas from those that have more, and skip those with sites.
        too_low.iter().map(|name| format!("`{command} --namespace {name}`")).collect()
    } else {
        too_low.first().map(|_| format!("`{command}`")).into_iter().collect()
    };
    commands.extend(cramped.iter().map(|name| format!("`polder namespace site add {name} SITE`")));
    commands.extend(map.placement_paused.then(|| "`polder cluster resume`".to_owned()));
    (!shards.is_empty()).then(|| match commands.as_slice() {
        [] => "Placement is adding replicas; `polder cluster plan` shows its progress.".to_owned(),
        commands => format!("Run {}.", commands.join(" and ")),
    })
}

/// A site's replicas stay in its region or zone, which may have too few nodes.
fn fits_safe_replicas(map: &ClusterMap, name: &str) -> bool {
    let settings = NamespaceSettings { replicas: Some(REPLICAS_SAFE as u8), ..NamespaceSettings::default() };
    map.after(&AdminCommand::SetNamespace { name: name.to_owned(), settings }).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::{NodeRecord, Role, bootstrap};

    /// A cluster of four shards that was bootstrapped with `initial` nodes and has `nodes`.
    fn grown(initial: u64, nodes: u64) -> ClusterMap {
        let records = |count| (1..=count).map(|id| (id, NodeRecord::at(&format!("n{id}"), [1, 2, 3, 4, 5]))).collect();
        let mut map = bootstrap(records(initial), 1);
        map.nodes = records(nodes);
        map
    }

    #[test]
    fn only_a_cluster_with_nodes_for_three_replicas_is_warned() {
        for (initial, nodes, shards) in [(1, 1, 0), (1, 2, 0), (2, 2, 0), (1, 3, 4), (2, 5, 4), (3, 3, 0)] {
            let map = grown(initial, nodes);
            assert_eq!((under_replicated(&map).len(), warning(&map).is_some()), (shards, shards > 0));
        }
        let mut map = grown(1, 3);
        map.draining.insert(3);
        assert_eq!(warning(&map), None, "the remedy would be refused");
        for role in [Role::Gateway, Role::Control] {
            let mut map = grown(1, 3);
            map.nodes.entry(3).and_modify(|node| node.role = role);
            assert_eq!(warning(&map), None, "a {role} node holds no data");
        }
    }

    #[test]
    fn a_namespace_that_was_given_one_replica_is_named_and_not_ordered_to_grow() {
        let mut map = grown(3, 3);
        map.namespaces.get_mut(&2).unwrap().replication_factor = 1;
        map.shards.get_mut(&2).unwrap().replicas.truncate(1);
        assert!(remedy(&map).unwrap().starts_with("That is the setting of cluster;"));
        assert_eq!(deliberate(&grown(1, 3)), None);
    }

    #[test]
    fn the_remedy_is_what_the_cluster_waits_for() {
        let mut map = grown(1, 5);
        let expected = "4 shards have fewer than 3 replicas although the cluster has 5 nodes, so losing one node can lose data. \
                        Run `polder cluster replicas 3`.";
        assert_eq!(warning(&map).unwrap(), expected);
        map.namespaces.values_mut().for_each(|n| n.replication_factor = if n.name == "default" { 1 } else { 5 });
        assert_eq!(remedy(&map).unwrap(), "Run `polder cluster replicas 3 --namespace default`.");
        map.namespaces.values_mut().for_each(|n| n.replication_factor = 3);
        assert!(remedy(&map).unwrap().starts_with("Placement is adding replicas"));
        map.placement_paused = true;
        assert_eq!(remedy(&map).unwrap(), "Run `polder cluster resume`.");
    }
}
