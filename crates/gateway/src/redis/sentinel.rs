//! Sentinel's client protocol. Every node is a Sentinel that names the leader of the connection's namespace as master.
//!
//! Any node serves any command, so a client that has an outdated address loses nothing while that node is up.

use crate::context::{Context, Gateway};
use crate::redis::cluster_view::node_name;
use crate::redis::commands::{error, text};
use crate::redis::namespaces::NamespaceView;
use bytes::Bytes;
use cluster::{ClusterMap, Layout, NamespaceId, Publication};
use command::{Command, Reply};
use node::{RouteTable, ShardHandle};
use stdx::{Mono, NodeId};

/// The master name of Sentinel's documentation, which stands for the connection's namespace.
const CUSTOMARY_NAME: &str = "mymaster";
const NO_SUCH_MASTER: Reply = Reply::error("ERR No such master with that name");

/// Where a node serves a namespace of one shard: at the namespace's own port if it has one, else at the plain port.
pub(crate) fn address(map: &ClusterMap, namespace: NamespaceId, node: NodeId) -> Option<(&str, u16)> {
    let plain = || {
        let (host, port) = map.nodes.get(&node.0)?.redis.rsplit_once(':')?;
        Some((host, port.parse().ok()?))
    };
    let (host, port) = map.namespace_port(map.parent_of(namespace), node.0).or_else(plain)?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// The nodes that hold a replica of a shard.
pub(crate) fn replica_nodes<'a>(shard: &ShardHandle, map: &'a ClusterMap) -> impl Iterator<Item = NodeId> + use<'a> {
    map.shards.get(&shard.id.0).into_iter().flat_map(|record| &record.replicas).map(|id| NodeId(*id))
}

fn master_names(namespace: &str) -> impl Iterator<Item = &str> {
    std::iter::once(namespace).chain((namespace != CUSTOMARY_NAME).then_some(CUSTOMARY_NAME))
}

impl Gateway {
    /// Publishes `+switch-master` to this node's subscribers in each namespace whose leader has changed.
    pub fn announce_masters(&self, table: &RouteTable, now: Mono) {
        let mut masters = self.masters.lock();
        masters.retain(|id, _| table.map.namespaces.contains_key(id));
        for (id, record) in table.map.namespaces.iter().filter(|(_, record)| record.layout == Layout::Colocated) {
            let Some(leader) = table.shards_of(*id).next().and_then(|shard| shard.leader()) else { continue };
            let Some(former) = masters.insert(*id, leader).filter(|former| *former != leader) else { continue };
            let [old, new] = [former, leader].map(|node| address(&table.map, *id, node).unwrap_or(("?", 0)));
            for name in master_names(&record.name) {
                let payload = format!("{name} {} {} {} {}", old.0, old.1, new.0, new.1).into();
                let channel = Bytes::from_static(b"+switch-master");
                let event = Publication { namespace: *id, sharded: false, channel, payload };
                // An application that subscribes to `*` does not expect Sentinel's events.
                self.hub.deliver(&event, self.process.sentinel_mode, self.settings.push_limits(), now);
            }
        }
    }
}

/// One namespace as Sentinel describes it.
struct Monitored<'a> {
    namespace: NamespaceId,
    shard: &'a ShardHandle,
    /// The leader, or during an election the latest one.
    master: NodeId,
    has_leader: bool,
    cx: Context<'a>,
}

/// `SENTINEL` and its subcommands.
pub(crate) fn sentinel(namespace: &NamespaceView, command: &Command, cx: Context<'_>) -> Reply {
    let Some(shard) = cx.table.shards_of(namespace.id).next().filter(|_| namespace.layout == Layout::Colocated) else {
        return Reply::error("ERR a sharded namespace has no Sentinel: use a Redis Cluster client");
    };
    let leader = shard.leader();
    let master = leader.or_else(|| cx.gateway.masters.lock().get(&namespace.id).copied()).unwrap_or(cx.gateway.node);
    let view = Monitored { namespace: namespace.id, shard, master, has_leader: leader.is_some(), cx };
    let names = || master_names(&namespace.state.name);
    let name = command.args.get(2).and_then(|asked| names().find(|name| name.as_bytes() == asked));
    match (command.spec.name.trim_start_matches("sentinel|"), name) {
        ("myid", _) => text(node_name(cx.gateway.node)),
        ("masters" | "primaries", _) => Reply::Array(names().map(|name| view.describe_master(name)).collect()),
        ("get-master-addr-by-name" | "get-primary-addr-by-name", name) => {
            // Without a leader this node may be cut off. A null reply sends the client to the next Sentinel.
            let found = name.and(leader).and_then(|leader| address(&cx.table.map, namespace.id, leader));
            found.map_or(Reply::NullArray, |(host, port)| Reply::Array(vec![text(host), text(port.to_string())]))
        }
        (_, None) => NO_SUCH_MASTER,
        ("master" | "primary", Some(name)) => view.describe_master(name),
        ("replicas" | "slaves", _) => Reply::Array(view.replicas().map(|node| view.describe_replica(node)).collect()),
        ("sentinels", _) => {
            let describe = |node| describe(view.describe_node(&node_name(node), node, "sentinel", true));
            Reply::Array(view.other_nodes().map(describe).collect())
        }
        _ => view.check_quorum(),
    }
}

type Fields = Vec<(&'static str, String)>;

fn describe(fields: Fields) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (text(name), text(value))).collect())
}

impl Monitored<'_> {
    fn other_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.cx.table.map.nodes.keys().map(|id| NodeId(*id)).filter(|node| *node != self.cx.gateway.node)
    }

    /// Clients check that a listed replica reports that role, which it does only in `sentinel_mode`.
    fn replicas(&self) -> impl Iterator<Item = NodeId> {
        let is_listed = |node: &NodeId| self.cx.gateway.process.sentinel_mode && *node != self.master;
        replica_nodes(self.shard, &self.cx.table.map).filter(is_listed)
    }

    fn address(&self, node: NodeId) -> (&str, u16) {
        address(&self.cx.table.map, self.namespace, node).unwrap_or(("?", 0))
    }

    fn quorum(&self) -> usize {
        replica_nodes(self.shard, &self.cx.table.map).count() / 2 + 1
    }

    fn describe_node(&self, name: &str, node: NodeId, role: &str, is_up: bool) -> Fields {
        let (host, port) = self.address(node);
        let down = if is_up && self.cx.gateway.alive(node) { "" } else { "s_down," };
        vec![
            ("name", name.to_owned()),
            ("ip", host.to_owned()),
            ("port", port.to_string()),
            ("runid", node_name(node)),
            ("flags", format!("{down}{role}")),
        ]
    }

    fn describe_master(&self, name: &str) -> Reply {
        let mut fields = self.describe_node(name, self.master, "master", self.has_leader);
        fields.extend([
            ("role-reported", "master".to_owned()),
            ("config-epoch", self.shard.term().to_string()),
            ("num-slaves", self.replicas().count().to_string()),
            ("num-other-sentinels", self.other_nodes().count().to_string()),
            ("quorum", self.quorum().to_string()),
        ]);
        describe(fields)
    }

    fn describe_replica(&self, node: NodeId) -> Reply {
        let ((host, port), (master_host, master_port)) = (self.address(node), self.address(self.master));
        let mut fields = self.describe_node(&format!("{host}:{port}"), node, "slave", true);
        let is_linked = self.has_leader && self.cx.gateway.alive(node);
        fields.extend([
            ("role-reported", "slave".to_owned()),
            ("master-link-status", if is_linked { "ok" } else { "err" }.to_owned()),
            ("master-host", master_host.to_owned()),
            ("master-port", master_port.to_string()),
        ]);
        describe(fields)
    }

    fn check_quorum(&self) -> Reply {
        let usable = replica_nodes(self.shard, &self.cx.table.map).filter(|node| self.cx.gateway.alive(*node)).count();
        if usable < self.quorum() {
            return error(format!("NOQUORUM {usable} usable Sentinels. A majority of the replicas is not reachable"));
        }
        Reply::Simple(format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached").into())
    }
}
