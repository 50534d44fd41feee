//! What the ports share about a request's way to its shard.

use cluster::ClusterMap;
use command::{Fault, Reply};
use node::RouteTable;
use stdx::{NodeId, ShardId};

/// The result of a request to a shard.
pub type Answer = Result<Reply, Fault>;

/// How a request reaches its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestPath {
    /// Directly to the local worker with this index.
    Local(usize),
    /// Through the dispatcher.
    Dispatched,
}

/// Whether two nodes are in different zones.
#[must_use]
pub fn crosses_zones(map: &ClusterMap, from: NodeId, to: NodeId) -> bool {
    let zone = |node: NodeId| map.nodes.get(&node.0).map(|record| (&record.region, &record.zone));
    from != to && zone(from) != zone(to)
}

/// How many times a request from `here` crosses between zones: on its way to the leader, and to the followers of each site if it writes.
/// What the sites send each other is measured on the links instead.
#[must_use]
pub fn zone_crossings(table: &RouteTable, here: NodeId, shard: ShardId, is_write: bool) -> u64 {
    let Some(leader) = table.shards.get(&shard).and_then(|handle| handle.leader()) else { return 0 };
    let followers = table.map.shards.get(&shard.0).filter(|_| is_write).map_or(&[][..], |record| &record.replicas);
    let others = followers.iter().map(|node| NodeId(*node)).chain([here]);
    let within = others.filter(|node| crosses_zones(&table.map, leader, *node)).count() as u64;
    let own = table.map.namespace_of(shard).filter(|_| is_write);
    let sites = own.and_then(|own| table.map.sites(own)).into_iter().flat_map(cluster::Sites::attached);
    // Any shard of another site stands for the one that merges the write.
    let merging = sites.filter(|(site, _)| Some(*site) != own).filter_map(|(site, _)| table.shards_of(site).next());
    let replicas = merging.filter_map(|shard| table.map.shards.get(&shard.id.0)).map(|record| &record.replicas);
    let crossings = |nodes: &Vec<u64>| {
        nodes.iter().filter(|node| crosses_zones(&table.map, NodeId(nodes[0]), NodeId(**node))).count()
    };
    within + replicas.map(crossings).sum::<usize>() as u64
}
