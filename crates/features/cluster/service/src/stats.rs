//! `GET /cluster/stats`: the size, keys and load of every shard. Replicas are read directly, so this counts as no client request.

use super::status::status;
use api::{ClusterStats, NodeStats, ReplicaStats, ShardStats};
use host::admin::Scope;
use host::{Gathered, Json, Node, clock};
use node::ShardHandle;
use serde::{Deserialize, Serialize};
use state::{DataStats, ExpiryCount};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::WallMs;

/// Asks a node for its part.
pub static CALL: Json<(), Report> = Json::new("stats");

/// One node's part of the answer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    node: NodeStats,
    /// The key counts of the Redis shards that it leads.
    keys: BTreeMap<u32, u64>,
    /// The requests per second of its clients, by shard.
    rates: BTreeMap<u32, f64>,
}

/// This node's report. Blocks on the disk.
pub fn measure(node: &Node) -> Report {
    let (table, status) = (node.shared.table(), status(node));
    let intact = || table.serving().filter(|shard| !shard.is_quarantined());
    let replicas = intact().filter_map(|shard| {
        let bytes = shard.local.as_ref()?.replica.measured_bytes();
        Some(ReplicaStats { shard: shard.id.0, bytes, applied: shard.applied() })
    });
    let replicas = replicas.collect();
    let led = intact().filter(|shard| shard.layout.is_redis() && shard.leader() == Some(node.id));
    let keys = led.filter_map(|shard| Some((shard.id.0, count_keys(shard)?))).collect();
    let rates = node.gateway.hot.rates(clock::now(), usize::MAX).shards;
    Report {
        node: NodeStats { node: status.node, version: status.version, unready: status.unready, replicas },
        keys,
        rates: rates.into_iter().map(|(shard, rate)| (shard.0, rate)).collect(),
    }
}

fn count_keys(shard: &ShardHandle) -> Option<u64> {
    let local = shard.local.as_ref()?;
    let view = local.replica.read();
    let stamp_ms = view.applied().stamp_ms;
    let env = shard.env(0, 2, WallMs(stamp_ms), stamp_ms);
    let stats = DataStats::read(&view, &local.directory, env, Some(&ExpiryCount::default())).ok()?;
    Some(stats.databases.iter().map(|database| database.keys).sum())
}

/// Combines the reports of all nodes.
pub async fn gather(node: &Arc<Node>, scope: &Scope) -> ClusterStats {
    let Gathered { reports, missing } = node.calls.gather(&CALL, &()).await;
    let mut replicas: Vec<_> = reports.values().flat_map(|report| &report.node.replicas).collect();
    replicas.sort_by_key(|replica| replica.applied);
    // The last entry of a shard wins, which is that of its most up-to-date replica.
    let mut sizes = BTreeMap::new();
    sizes.extend(replicas.into_iter().map(|replica| (replica.shard, replica.bytes)));
    let table = node.shared.table();
    let describe = |handle: &Arc<ShardHandle>| {
        let shard = handle.id.0;
        let rate = reports.values().filter_map(|report| report.rates.get(&shard)).fold(0.0_f64, |sum, rate| sum + rate);
        Some(ShardStats {
            shard,
            namespace: table.map.namespaces.get(&handle.namespace)?.name.clone(),
            is_copy: table.map.main_copy(handle.namespace) != handle.namespace,
            bytes: sizes.get(&shard).copied(),
            keys: reports.values().find_map(|report| report.keys.get(&shard)).copied(),
            requests_per_second: (rate * 10.0).round() / 10.0,
        })
    };
    let shards = table.serving().filter_map(describe).filter(|shard| scope.has(&shard.namespace)).collect();
    let nodes = reports.into_values().filter(|_| scope.is_cluster()).map(|report| report.node).collect();
    ClusterStats { shards, nodes, missing }
}
