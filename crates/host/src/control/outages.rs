//! The sites that do not serve, as this node sees them. The status, the plan, the doctor and the metrics share this judgement.

use crate::Node;
use api::SiteOutage;
use cluster::{NamespaceId, SiteState};
use node::{RouteTable, ShardHandle};
use std::collections::BTreeSet;
use stdx::NodeId;

/// The outages in all available namespaces. No other node is asked.
pub fn of_sites(node: &Node) -> Vec<SiteOutage> {
    let table = node.shared.table();
    table.map.namespaces.keys().filter_map(|id| of_site(node, &table, *id)).collect()
}

/// The unavailable shards whose namespace another site serves.
pub fn served_elsewhere(outages: &[SiteOutage]) -> BTreeSet<u32> {
    outages.iter().filter(|outage| outage.served_elsewhere).flat_map(|outage| &outage.shards).copied().collect()
}

fn of_site(node: &Node, table: &RouteTable, id: NamespaceId) -> Option<SiteOutage> {
    let (site, namespace) = (table.map.site(id)?, &table.map.namespaces.get(&id)?.name);
    let down = |site| {
        let shards = table.serving().filter(|shard| shard.namespace == site && is_down(node, table, shard));
        Vec::from_iter(shards.map(|shard| shard.id.0))
    };
    let shards = Some(down(id)).filter(|shards| !shards.is_empty())?;
    let serving = table.map.sites(id)?.serving().filter(|(other, _)| down(*other).is_empty());
    let serving = Vec::from_iter(serving.map(|(_, other)| other.name.as_str()));
    let name = if site.state == SiteState::Detached { id.to_string() } else { site.name.clone() };
    let others = match serving[..] {
        [] => "no other site serves".to_owned(),
        [one] => format!("{one} still serves"),
        _ => format!("{} still serve", serving.join(", ")),
    };
    let remove = format!("`polder namespace site remove {namespace} {name} --force`");
    let remedy = match site.state {
        _ if serving.is_empty() => {
            "start its nodes or repair the network; only if all sites are lost for good, see `polder cluster recover`"
                .to_owned()
        }
        SiteState::Leaving | SiteState::Detached => {
            format!("wait for its nodes, or give up its unsent writes with {remove}")
        }
        _ => format!("it catches up when its nodes are back; if their disks are lost, run {remove} and add it again"),
    };
    let summary = format!("site {name} of {namespace} is unreachable, and {others}");
    Some(SiteOutage { shards, served_elsewhere: !serving.is_empty(), summary, remedy })
}

/// An idle leader keeps its role without a majority, and a node may not know the leader of a shard that it does not host.
fn is_down(node: &Node, table: &RouteTable, shard: &ShardHandle) -> bool {
    let is_up = |id: &&u64| **id == node.id.0 || node.membership.alive(NodeId(**id));
    let has_majority = |nodes: &[u64]| 2 * nodes.iter().filter(is_up).count() > nodes.len();
    (shard.local.is_some() && shard.leader().is_none())
        || table.map.shards.get(&shard.id.0).is_some_and(|it| !has_majority(&it.replicas) && !has_majority(&it.from))
}
