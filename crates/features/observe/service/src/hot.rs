//! `GET /hot`: adds up the hot spots of all nodes, and leaves out the keys that the caller may not read.

use access::User;
use api::{Hot, HotKey, HotShard};
use cluster::{ClusterMap, Layout, NamespaceRecord};
use host::admin::Request;
use host::admin::audience::is_served;
use host::{Gathered, Json, Node, clock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::ShardId;

/// The shards, and the keys, of a report and of the answer.
const LISTED_MAX: usize = 100;

/// Asks a node for its [`report`].
pub static CALL: Json<(), Report> = Json::new("hot");

/// One node's requests per second.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    shards: Vec<(u32, f64)>,
    keys: Vec<(Key, f64)>,
}

/// See [`gateway::SampledKey`].
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Key {
    shard: u32,
    db: u16,
    name: Vec<u8>,
    is_cut: bool,
    is_private: bool,
}

/// This node's report.
pub fn report(node: &Node) -> Report {
    let rates = node.gateway.hot.rates(clock::now(), LISTED_MAX);
    let key = |gateway::SampledKey { shard, db, name, is_cut, is_private }| Key {
        shard: shard.0,
        db,
        name,
        is_cut,
        is_private,
    };
    Report {
        shards: rates.shards.into_iter().map(|(shard, rate)| (shard.0, rate)).collect(),
        keys: rates.keys.into_iter().map(|(sampled, rate)| (key(sampled), rate)).collect(),
    }
}

/// The hot spots of the cluster, as the caller may see them.
pub async fn list(node: &Arc<Node>, request: &Request) -> Hot {
    let (Request { caller, head, .. }, scope) = (request, request.scope());
    let Gathered { reports, missing } = node.gather(&CALL, &()).await;
    let (shards, keys): (Vec<_>, Vec<_>) = reports.into_values().map(|report| (report.shards, report.keys)).unzip();
    let map = node.shared.table().map.clone();
    let visible = |shard| namespace_of(&map, shard).filter(|namespace| scope.has(&namespace.name));
    let mut hot = Hot { shards: Vec::new(), keys: Vec::new(), keys_hidden: false, missing };
    for (shard, requests_per_second) in highest_sums(shards) {
        let Some(namespace) = visible(shard) else { continue };
        hot.shards.push(HotShard { shard, namespace: namespace.name.clone(), requests_per_second });
    }
    for (key, requests_per_second) in highest_sums(keys) {
        let Some(namespace) = visible(key.shard) else { continue };
        let is_readable = caller.user.as_ref().is_some_and(|user| may_read(user, namespace, &key));
        if !is_readable || !is_served(node, caller, head, namespace.layout) {
            hot.keys_hidden = true;
            continue;
        }
        let name = format!("{}{}", stdx::escape(&key.name), if key.is_cut { "…" } else { "" });
        let namespace = namespace.name.clone();
        hot.keys.push(HotKey { namespace, db: key.db, shard: key.shard, key: name, requests_per_second });
    }
    hot.shards.truncate(LISTED_MAX);
    hot.keys.truncate(LISTED_MAX);
    hot
}

fn namespace_of(map: &ClusterMap, shard: u32) -> Option<&NamespaceRecord> {
    map.namespaces.get(&map.namespace_of(ShardId(shard))?)
}

/// Adds up the rates of equal items, and sorts them from the highest.
fn highest_sums<T: Ord>(by_node: Vec<Vec<(T, f64)>>) -> Vec<(T, f64)> {
    let mut sums = BTreeMap::new();
    by_node.into_iter().flatten().for_each(|(item, rate)| *sums.entry(item).or_insert(0.0) += rate);
    let mut sorted: Vec<(T, f64)> = sums.into_iter().map(|(item, rate)| (item, (rate * 10.0).round() / 10.0)).collect();
    sorted.sort_by(|a, b| b.1.total_cmp(&a.1));
    sorted
}

/// Whether the user may run `GET` on the key, or read it over the etcd port.
fn may_read(user: &User, namespace: &NamespaceRecord, key: &Key) -> bool {
    // Only a literal prefix decides about a key whose end is unknown. The etcd port also ignores all other patterns.
    let needs_range = key.is_cut || namespace.layout == Layout::Coordination;
    let allows = |pattern: &[u8]| {
        let literal = pattern.strip_suffix(b"*").unwrap_or(pattern);
        let is_range = !literal.iter().any(|byte| b"*?[\\".contains(byte)) && (literal != pattern || !key.is_cut);
        (is_range || !needs_range) && command::glob::matches(pattern, &key.name)
    };
    !key.is_private && user.key_patterns(&namespace.name, "get", false).iter().any(|pattern| allows(pattern))
}
