//! The sites of available namespaces, as their shards' leaders report them. This needs no majority, so it works in a partition.

use crate::{Json, Node, clock};
use api::{Site, SitePeer};
use cluster::{ClusterMap, NamespaceId, SiteState};
use futures_util::future::join_all;
use node::ShardHandle;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

/// Asks a node about the shards of sites that it leads.
pub static CALL: Json<(), Reports> = Json::new("sites");
/// Above a round trip between any two regions. A status waits this long for a node that has just been cut off.
const CALL_TIMEOUT: Duration = Duration::from_millis(800);

/// By shard.
pub type Reports = BTreeMap<u32, Report>;

/// A leader's view of its shard.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// Its Raft term.
    pub term: u64,
    /// How far it is behind each other site.
    pub lag_ms: BTreeMap<NamespaceId, u64>,
    /// The number of its tombstones.
    pub tombstones: u64,
    /// Their size.
    pub tombstone_bytes: u64,
    /// Why its backfill is stuck.
    pub obstacle: Option<String>,
}

/// The shards of one site that this node leads, taken together.
#[derive(Debug, Default)]
pub struct LedPart {
    /// The highest lag behind each other site, by that site's name.
    pub lag_ms: BTreeMap<String, u64>,
    /// The number of their tombstones.
    pub tombstones: u64,
    /// The size of those.
    pub tombstone_bytes: u64,
}

/// The shards of sites that this node leads.
pub fn led_shards(node: &Node) -> Vec<Arc<ShardHandle>> {
    let table = node.shared.table();
    let led = table.serving().filter(|shard| shard.leader() == Some(node.id) && !shard.is_quarantined());
    led.filter(|shard| table.map.site(shard.namespace).is_some()).cloned().collect()
}

/// This node's answer to [`CALL`].
pub fn reports(node: &Node) -> Reports {
    let reports = led_shards(node).into_iter().filter_map(|shard| {
        let status = shard.site_status.lock().clone()?;
        let (tombstones, tombstone_bytes) = node.meters.tombstones.lock().get(&shard.id.0).copied().unwrap_or_default();
        let lag_ms = status.peers(clock::wall().0).map(|peer| (peer.site, peer.lag_ms)).collect();
        let obstacle = status.obstacle.map(|why| why.trim_start_matches("NOMERGE ").to_owned());
        Some((shard.id.0, Report { term: shard.term(), lag_ms, tombstones, tombstone_bytes, obstacle }))
    });
    reports.collect()
}

/// This node's parts of the attached sites, by the names of namespace and site.
pub fn led_parts(node: &Node) -> BTreeMap<(String, String), LedPart> {
    let (map, mut parts) = (node.shared.table().map.clone(), BTreeMap::<_, LedPart>::new());
    let site_name = |id| map.site(id).filter(|site| site.state != SiteState::Detached).map(|site| site.name.clone());
    let names = |id| Some((map.namespaces.get(&id)?.name.clone(), site_name(id)?));
    for (shard, report) in reports(node) {
        let Some(names) = map.shards.get(&shard).and_then(|shard| names(shard.namespace)) else { continue };
        let part = parts.entry(names).or_default();
        part.tombstones += report.tombstones;
        part.tombstone_bytes += report.tombstone_bytes;
        for (peer, lag_ms) in report.lag_ms.into_iter().filter_map(|(id, lag_ms)| Some((site_name(id)?, lag_ms))) {
            part.lag_ms.entry(peer).and_modify(|highest| *highest = lag_ms.max(*highest)).or_insert(lag_ms);
        }
    }
    parts
}

/// The detached sites, as a login names them: `NAMESPACE@ID`.
pub fn detached(map: &ClusterMap) -> Vec<String> {
    let is_detached = |id| map.site(id).is_some_and(|site| site.state == SiteState::Detached);
    map.namespaces.iter().filter(|(id, _)| is_detached(**id)).map(|(id, it)| format!("{}@{id}", it.name)).collect()
}

/// The full copies of a namespace: its sites, or else itself.
pub fn copies(map: &ClusterMap, id: NamespaceId) -> Vec<NamespaceId> {
    map.sites(id).map_or_else(|| vec![id], |sites| sites.members.keys().copied().collect())
}

/// The sites of the available namespaces whose names are wanted. Without any, no node is asked.
pub async fn gather(node: &Node, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, Vec<Site>> {
    let map = node.shared.table().map.clone();
    let available = map.namespaces.iter().filter(|(_, it)| it.sites.is_some() && it.is_listed() && is_wanted(&it.name));
    let names = BTreeMap::from_iter(available.map(|(id, record)| (*id, record.name.clone())));
    let shards = map.shards.values().filter(|shard| names.contains_key(&map.parent_of(shard.namespace)));
    let mut holders =
        BTreeSet::from_iter(shards.flat_map(|it| it.replicas.iter().chain(&it.from)).copied().map(NodeId));
    holders.retain(|holder| node.membership.alive(*holder));
    let answers =
        join_all(holders.into_iter().map(|holder| node.calls.call_node(holder, &CALL, &(), CALL_TIMEOUT))).await;
    let mut answers = Vec::from_iter(answers.into_iter().flatten().flatten());
    // Of two nodes that claim to lead a shard, the later one wins.
    answers.sort_by_key(|(_, report)| report.term);
    let mut reports = Reports::new();
    reports.extend(answers);
    names.into_iter().map(|(id, name)| (name, describe(&map, id, &reports))).collect()
}

/// The sites of a namespace; none for a strong one.
pub(super) fn describe(map: &ClusterMap, namespace: NamespaceId, reports: &Reports) -> Vec<Site> {
    let Some(sites) = map.sites(namespace) else { return Vec::new() };
    let described = sites.members.iter().map(|(id, site)| {
        let shards = Vec::from_iter(map.shards_of(*id).map(|(shard, _)| reports.get(&shard.0)));
        let others = sites.attached().filter(|(other, _)| other != id && site.state != SiteState::Detached);
        let peers = Vec::from_iter(others.map(|(other, peer)| SitePeer {
            site: peer.name.clone(),
            lag_ms: shards.iter().try_fold(0, |lag, report| Some(lag.max(*(*report)?.lag_ms.get(&other)?))),
        }));
        let is_known = shards.iter().all(Option::is_some) && site.state != SiteState::Detached;
        Site {
            id: *id,
            name: site.name.clone(),
            state: site.state.into(),
            lag_ms: is_known.then(|| peers.iter().filter_map(|peer| peer.lag_ms).max().unwrap_or(0)),
            tombstones: shards.iter().map(|report| report.map(|report| report.tombstones)).sum(),
            tombstone_bytes: shards.iter().map(|report| report.map(|report| report.tombstone_bytes)).sum(),
            peers,
            obstacle: shards.iter().flatten().find_map(|report| report.obstacle.clone()),
            shards_done: site.done.len() as u32,
        }
    });
    described.collect()
}
