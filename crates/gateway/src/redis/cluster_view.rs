//! The cluster topology as Redis Cluster clients see it.
//!
//! A node leads any number of shards, so one "master" may own several disjoint slot ranges, which the protocol allows.
//! A shard without a known leader is listed under its preferred leader: a request sent there waits for the election or
//! is redirected.

use crate::context::Context;
use crate::redis::commands::{number, text};
use crate::redis::namespaces::Port;
use ::cluster::{ClusterMap, NamespaceId, SLOT_COUNT, SlotRange};
use command::Reply;
use node::ShardHandle;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use stdx::{NodeId, Rng};

/// Redis's offset from the client port to the cluster bus port. There is no such port, but the format has a field for
/// it.
const BUS_OFFSET: u32 = 10_000;
/// The length of a Redis Cluster node ID.
const NAME_BYTES: usize = 20;

/// A node's Redis Cluster ID: 40 hexadecimal digits, derived from its number.
#[must_use]
pub(super) fn node_name(node: NodeId) -> String {
    name_from(Rng::new(node.0))
}

/// The ID under which a node is listed as a replica of another.
fn replica_name(node: NodeId, master: NodeId) -> String {
    name_from(Rng::new(Rng::new(node.0).next_u64() ^ master.0))
}

fn name_from(mut rng: Rng) -> String {
    let mut name = String::with_capacity(NAME_BYTES * 2);
    while name.len() < NAME_BYTES * 2 {
        // Writing to a String cannot fail.
        let _ = write!(name, "{:016x}", rng.next_u64());
    }
    name.truncate(NAME_BYTES * 2);
    name
}

/// A slot range and the nodes that serve it.
struct Range<'a> {
    slots: SlotRange,
    master: NodeId,
    replicas: Vec<NodeId>,
    handle: &'a ShardHandle,
}

fn ranges<'a>(namespace: NamespaceId, cx: Context<'a>) -> Vec<Range<'a>> {
    let mut out: Vec<Range<'a>> = cx
        .table
        .shards_of(namespace)
        .filter_map(|handle| {
            let record = cx.table.map.shards.get(&handle.id.0)?;
            let preferred = record.replicas.iter().map(|n| NodeId(*n)).find(|n| cx.gateway.alive(*n));
            let master = handle.leader().or(preferred).or_else(|| record.replicas.first().map(|n| NodeId(*n)))?;
            let replicas = record.replicas.iter().map(|n| NodeId(*n)).filter(|n| *n != master).collect();
            Some(Range { slots: record.slots, master, replicas, handle: handle.as_ref() })
        })
        .collect();
    // Clients treat a node as either a master or a replica, so a node that leads any shard is only listed as a master.
    let masters: Vec<NodeId> = out.iter().map(|r| r.master).collect();
    out.iter_mut().for_each(|r| r.replicas.retain(|n| !masters.contains(n)));
    out.sort_by_key(|r| r.slots.start);
    out
}

/// The address of `node` for a client of `port`: the namespace's own port, or else the node's Redis Cluster port. An
/// address that cannot be split is returned whole, with port 0.
pub(super) fn endpoint(map: &ClusterMap, port: Port, node: NodeId) -> Option<(&str, u16)> {
    let address = map.nodes.get(&node.0)?.redis_cluster.as_str();
    let own = if let Port::Namespace(namespace) = port { map.namespace_port(namespace, node.0) } else { None };
    let split = || address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    Some(own.or_else(split).unwrap_or((address, 0)))
}

/// Like `endpoint`, without the brackets of an IPv6 address.
fn bare_endpoint(map: &ClusterMap, port: Port, node: NodeId) -> Option<(&str, u16)> {
    endpoint(map, port, node).map(|(host, port)| (host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// CLUSTER SLOTS.
pub(super) fn slots(namespace: NamespaceId, entry: Port, cx: Context<'_>) -> Reply {
    let node = |id: NodeId| {
        let (host, port) = bare_endpoint(&cx.table.map, entry, id)?;
        Some(Reply::Array(vec![text(host), Reply::Integer(port.into()), text(node_name(id)), Reply::Array(Vec::new())]))
    };
    let entry = |range: Range<'_>| {
        let mut items = vec![Reply::Integer(range.slots.start.into()), Reply::Integer(range.slots.end.into())];
        items.extend(node(range.master));
        items.extend(range.replicas.into_iter().filter(|n| cx.gateway.alive(*n)).filter_map(node));
        Reply::Array(items)
    };
    Reply::Array(ranges(namespace, cx).into_iter().map(entry).collect())
}

/// CLUSTER SHARDS.
pub(super) fn shards(namespace: NamespaceId, entry: Port, cx: Context<'_>) -> Reply {
    let announces_tls = cx.gateway.settings.value("tls-port") != "0";
    let node = |id: NodeId, role: &'static str, applied: u64| {
        let (host, port) = bare_endpoint(&cx.table.map, entry, id)?;
        let health = if cx.gateway.alive(id) { "online" } else { "failed" };
        let mut fields = vec![
            (text("id"), text(node_name(id))),
            (text("port"), Reply::Integer(port.into())),
            (text("ip"), text(host)),
            (text("endpoint"), text(host)),
            (text("role"), text(role)),
            (text("replication-offset"), number(applied)),
            (text("health"), text(health)),
        ];
        if announces_tls {
            fields.insert(2, (text("tls-port"), Reply::Integer(port.into())));
        }
        Some(Reply::Map(fields))
    };
    let entry = |range: Range<'_>| {
        let applied = range.handle.applied();
        let mut nodes = Vec::from_iter(node(range.master, "master", applied));
        nodes.extend(range.replicas.into_iter().filter_map(|n| node(n, "replica", applied)));
        let slots = vec![Reply::Integer(range.slots.start.into()), Reply::Integer(range.slots.end.into())];
        Reply::Map(vec![(text("slots"), Reply::Array(slots)), (text("nodes"), Reply::Array(nodes))])
    };
    Reply::Array(ranges(namespace, cx).into_iter().map(entry).collect())
}

/// CLUSTER NODES: every node is a master, with the slots of the shards it leads. With `cluster_replicas`, it is also listed as a replica
/// of each node whose shards it follows.
pub(super) fn nodes(namespace: NamespaceId, entry: Port, cx: Context<'_>) -> Reply {
    let ranges = ranges(namespace, cx);
    let mut out = String::new();
    for id in cx.table.map.nodes.keys().map(|id| NodeId(*id)) {
        let Some((host, port)) = bare_endpoint(&cx.table.map, entry, id) else { continue };
        let alive = cx.gateway.alive(id);
        let flags = match (id == cx.gateway.node, alive) {
            (true, _) => "myself,master",
            (false, true) => "master",
            (false, false) => "master,fail?",
        };
        let link = if alive { "connected" } else { "disconnected" };
        let bus = u32::from(port) + BUS_OFFSET;
        let epoch = cx.table.map.version;
        let host = stdx::escape(host).with_separators(&[' ']);
        let _ = write!(out, "{} {host}:{port}@{bus} {flags} - 0 0 {epoch} {link}", node_name(id));
        for range in ranges.iter().filter(|r| r.master == id) {
            let _ = match (range.slots.start, range.slots.end) {
                (a, b) if a == b => write!(out, " {a}"),
                (a, b) => write!(out, " {a}-{b}"),
            };
        }
        out.push('\n');
        let follows = |range: &&Range<'_>| {
            cx.table.map.shards.get(&range.handle.id.0).is_some_and(|shard| shard.replicas.contains(&id.0))
        };
        let followed = ranges
            .iter()
            .filter(|range| cx.gateway.process.cluster_replicas && alive && range.master != id)
            .filter(follows);
        for master in followed.map(|range| range.master).collect::<BTreeSet<_>>() {
            let (name, master) = (replica_name(id, master), node_name(master));
            let _ = writeln!(out, "{name} {host}:{port}@{bus} slave {master} 0 0 {epoch} {link}");
        }
    }
    Reply::Verbatim(*b"txt", out.into())
}

/// CLUSTER INFO.
pub(super) fn info(namespace: NamespaceId, cx: Context<'_>) -> Reply {
    let width = |r: &Range<'_>| u32::from(r.slots.end - r.slots.start) + 1;
    let ranges = ranges(namespace, cx);
    let led: u32 = ranges.iter().filter(|r| r.handle.leader().is_some()).map(width).sum();
    let masters = cx.table.map.nodes.keys().filter(|n| ranges.iter().any(|r| r.master.0 == **n)).count();
    let all = u32::from(SLOT_COUNT);
    let state = if led == all { "ok" } else { "fail" };
    let epoch = cx.table.map.version;
    let nodes = cx.table.map.nodes.len();
    let lines = format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{all}\r\ncluster_slots_ok:{led}\r\n\
         cluster_slots_pfail:{}\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{nodes}\r\ncluster_size:{masters}\r\n\
         cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:0\r\n\
         cluster_stats_messages_received:0\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n",
        all - led,
    );
    Reply::Verbatim(*b"txt", lines.into())
}

/// CLUSTER LINKS: one connection to each other node and one from it.
pub(super) fn links(cx: Context<'_>) -> Reply {
    let mut out = Vec::new();
    for id in cx.table.map.nodes.keys().map(|n| NodeId(*n)).filter(|n| *n != cx.gateway.node && cx.gateway.alive(*n)) {
        for (direction, events) in [("to", "w"), ("from", "r")] {
            out.push(Reply::Map(vec![
                (text("direction"), text(direction)),
                (text("node"), text(node_name(id))),
                (text("create-time"), Reply::Integer(0)),
                (text("events"), text(events)),
                (text("send-buffer-allocated"), Reply::Integer(0)),
                (text("send-buffer-used"), Reply::Integer(0)),
            ]));
        }
    }
    Reply::Array(out)
}
