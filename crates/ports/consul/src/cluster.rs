//! Describes the cluster from this node's map. It needs no leader, and creates no namespace.

use super::call::Call;
use ::consul::{Cluster, Response, Server};
use config::Address;
use stdx::{NodeId, ShardId};

pub fn describe(call: &Call<'_>) -> Response {
    let node = &call.port.node;
    let table = node.shared.table();
    // Until the namespace's first use, the system shard stands in for it.
    let own = table.map.namespace(call.permit.namespace()).and_then(|(id, _)| table.shards_of(id).next());
    let shard = own.or_else(|| table.shards.get(&ShardId::SYSTEM));
    let replicas = shard.and_then(|shard| table.map.shards.get(&shard.id.0)).map(|record| &record.replicas);
    let servers = table.map.nodes.iter().filter_map(|(id, record)| {
        let Address { host, port } = Address::parse(&record.peer).ok()?;
        Some(Server {
            id: *id,
            host: host?.to_string().trim_matches(['[', ']']).to_owned(),
            port: port?,
            is_alive: *id == node.id.0 || node.membership.alive(NodeId(*id)),
            is_replica: replicas.is_some_and(|replicas| replicas.contains(id)),
        })
    });
    let cluster = Cluster {
        datacenter: call.datacenter(),
        version: host::VERSION,
        api_version: &node.config.versions.consul,
        own_id: node.id.0,
        leader: shard.and_then(|shard| shard.leader()).map(|leader| leader.0),
        servers: servers.collect(),
    };
    cluster.render(call.route.endpoint, &call.query, &call.origin)
}
