//! `GET /hot`: adds up the hot spots of all nodes, and leaves out the keys that the caller may not read.

use access::User;
use api::{ContendedKey, CrossShardRate, Hot, HotKey, HotShard};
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
    /// Of the shards that it leads: the requests in transactions, and the mean waiters of each key.
    #[serde(default)]
    cross_shard: Vec<(u32, f64)>,
    #[serde(default)]
    contended: Vec<(Key, f64)>,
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
    let (mut cross_shard, mut contended) = (Vec::new(), Vec::new());
    for handle in node.shared.table().serving().filter(|handle| handle.has_transactions()) {
        let (shard, recent) = (handle.id.0, handle.transactions.recent(clock::now()));
        cross_shard.push((shard, recent.requests_per_second));
        contended.extend(recent.contended_keys.into_iter().map(|(name, waiting)| {
            let is_cut = name.len() == node::CONTENDED_KEY_BYTES;
            (Key { shard, db: 0, name: name.into(), is_cut, is_private: false }, waiting)
        }));
    }
    contended.sort_by(|a, b| b.1.total_cmp(&a.1));
    contended.truncate(LISTED_MAX);
    Report {
        cross_shard,
        contended,
        shards: rates.shards.into_iter().map(|(shard, rate)| (shard.0, rate)).collect(),
        keys: rates.keys.into_iter().map(|(sampled, rate)| (key(sampled), rate)).collect(),
    }
}

/// The hot spots of the cluster, as the caller may see them.
pub async fn list(node: &Arc<Node>, request: &Request) -> Hot {
    let (Request { caller, head, .. }, scope) = (request, request.scope());
    let Gathered { reports, missing } = node.calls.gather(&CALL, &()).await;
    let (shards, keys, cross_shard, contended): (Vec<_>, Vec<_>, Vec<_>, Vec<_>) = reports
        .into_values()
        .map(|report| (report.shards, report.keys, report.cross_shard, report.contended))
        .collect();
    let map = node.shared.table().map.clone();
    let visible = |shard| namespace_of(&map, shard).filter(|namespace| scope.has(&namespace.name));
    let mut keys_hidden = false;
    let mut names = |key: &Key| {
        let namespace = visible(key.shard)?;
        let is_shown = caller.user.as_ref().is_some_and(|user| may_read(user, namespace, key))
            && is_served(node, caller, head, namespace.layout);
        keys_hidden |= !is_shown;
        let name = format!("{}{}", stdx::escape(&key.name), if key.is_cut { "…" } else { "" });
        is_shown.then(|| (namespace.name.clone(), name))
    };
    let keys = highest_sums(keys).into_iter().filter_map(|(key, requests_per_second)| {
        names(&key).map(|(namespace, name)| HotKey {
            namespace,
            db: key.db,
            shard: key.shard,
            key: name,
            requests_per_second,
        })
    });
    let keys = keys.take(LISTED_MAX).collect();
    let contended =
        highest_sums(contended).into_iter().filter(|(_, waiting)| *waiting > 0.0).filter_map(|(key, waiting)| {
            names(&key).map(|(namespace, name)| ContendedKey { namespace, shard: key.shard, key: name, waiting })
        });
    let contended_keys = contended.take(LISTED_MAX).collect();
    let mut shards = Vec::from_iter(highest_sums(shards).into_iter().filter_map(|(shard, requests_per_second)| {
        Some(HotShard { shard, namespace: visible(shard)?.name.clone(), requests_per_second })
    }));
    let by_namespace =
        cross_shard.into_iter().flatten().filter_map(|(shard, rate)| Some((&visible(shard)?.name, rate)));
    let cross_shard = highest_sums(vec![by_namespace.collect()]).into_iter().filter_map(|(name, rate)| {
        let all: f64 =
            shards.iter().filter(|shard| shard.namespace == *name).map(|shard| shard.requests_per_second).sum();
        (all > 0.0).then(|| CrossShardRate {
            namespace: name.clone(),
            requests_per_second: rate,
            share: (rate / all).min(1.0),
        })
    });
    let cross_shard = cross_shard.collect();
    shards.truncate(LISTED_MAX);
    Hot { shards, keys, keys_hidden, missing, cross_shard, contended_keys }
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
