//! `POST /cost/advice/query`: gathers the evidence from the records and from all nodes. The rules are in crate `metering`.

use super::{Costs, failure, invalid};
use crate::cost::inventory::{self, Inventory};
use api::{ADVICE_SECONDS_MAX, AdviceList, AdviceQuery, Error, HISTORY_SECONDS_MAX, History, HistoryQuery};
use cluster::{ClusterMap, NamespaceId, NamespaceRecord};
use feature_observe::query_history;
use host::admin::Request;
use host::admin::audience::is_served;
use host::{Gathered, clock};
use metering::{Activity, Evidence, Month, NamespaceFacts, NodeFacts, Period, PrefixFacts};
use std::collections::{BTreeMap, BTreeSet};
use stdx::NodeId;

const WINDOW_SECONDS_DEFAULT: u32 = 7 * 86_400;
const BYTES_MIN_DEFAULT: u64 = 100 << 20;
/// The namespaces of layers, whose use is not all metered.
const LAYER_NAMESPACES: [&str; 3] = [metering::NAMESPACE, api::SESSIONS_NAMESPACE, layer::idempotency::NAMESPACE];

pub(super) async fn list(cx: &Costs, request: &Request, query: AdviceQuery) -> Result<AdviceList, Error> {
    let window_seconds = query.window_seconds.unwrap_or(WINDOW_SECONDS_DEFAULT);
    if !(1..=ADVICE_SECONDS_MAX).contains(&window_seconds) {
        return Err(invalid(format!("the window must be from a second to 31 days, not {window_seconds} s")));
    }
    let (store, now) = (cx.store().await?, clock::wall());
    let settings = store.settings().await.map_err(failure)?.unwrap_or_default();
    let mut activity = Activity::new(now.0, window_seconds);
    let hours_ms = activity.hours_ms();
    store.read(Period::Hour, hours_ms, |record| activity.add(record)).await.map_err(failure)?;
    let range_seconds = window_seconds.min(HISTORY_SECONDS_MAX);
    let history = query_history(&cx.node, HistoryQuery { range_seconds, until_ms: None }).await?;
    let Gathered { reports: inventories, missing } = cx.node.calls.gather(&inventory::CALL, &()).await;

    let map = cx.node.shared.table().map.clone();
    let visible = map.namespaces.iter().filter(|(_, record)| record.is_listed());
    let evidence = Evidence {
        activity,
        namespaces: visible.map(|(id, record)| namespace_facts(cx, request, *id, record, &inventories)).collect(),
        nodes: node_facts(&map, &history, &inventories, range_seconds),
        prices: settings.prices_in(Month::of(now)),
        bytes_min: query.min_bytes.unwrap_or(BYTES_MIN_DEFAULT),
    };
    Ok(AdviceList { currency: settings.currency.clone(), advice: metering::advise(&evidence), missing })
}

fn namespace_facts(
    cx: &Costs,
    request: &Request,
    id: NamespaceId,
    record: &NamespaceRecord,
    inventories: &BTreeMap<NodeId, Inventory>,
) -> NamespaceFacts {
    let samples =
        || inventories.values().flat_map(|inventory| &inventory.samples).filter(|sample| sample.namespace == id);
    let total = samples().map(|sample| sample.weight).sum::<f64>().max(1.0);
    let mut prefixes = BTreeMap::<&[u8], PrefixFacts>::new();
    for sample in samples() {
        let unsampled = || PrefixFacts { label: label(cx, request, record, &sample.prefix), ..PrefixFacts::default() };
        let facts = prefixes.entry(&sample.prefix).or_insert_with(unsampled);
        facts.share += sample.weight / total;
        facts.sampled += 1;
        facts.persistent += u64::from(!sample.expires);
    }
    let is_layer =
        LAYER_NAMESPACES.contains(&record.name.as_str()) || cx.node.config.registry.namespaces.contains(&record.name);
    NamespaceFacts {
        name: record.name.clone(),
        may_be_idle: !record.is_built_in() && !is_layer,
        stored_bytes: inventories.values().filter_map(|inventory| inventory.replica_bytes.get(&id)).sum(),
        prefixes: prefixes.into_values().collect(),
    }
}

/// A prefix is a part of keys, so it is shown only to a caller who may read all of them.
fn label(cx: &Costs, request: &Request, namespace: &NamespaceRecord, prefix: &[u8]) -> String {
    let covers = |pattern: &[u8]| {
        let literal = pattern.strip_suffix(b"*").filter(|literal| !literal.iter().any(|byte| b"*?[\\".contains(byte)));
        literal.is_some_and(|literal| prefix.starts_with(literal))
    };
    let user = request.caller.user.as_ref();
    let may_read = user.is_some_and(|user| user.key_patterns(&namespace.name, "get", false).iter().any(|p| covers(p)));
    if prefix.is_empty() {
        "Keys without a prefix".to_owned()
    } else if may_read && is_served(&cx.node, &request.caller, &request.head, namespace.layout) {
        format!("Keys under \"{}\"", stdx::escape(prefix))
    } else {
        "Keys under a prefix that you may not read".to_owned()
    }
}

/// `None` unless every data node has answered, with a history of at least half the range.
fn node_facts(
    map: &ClusterMap,
    history: &History,
    inventories: &BTreeMap<NodeId, Inventory>,
    range_seconds: u32,
) -> Option<NodeFacts> {
    let mut facts = NodeFacts {
        count: 0,
        count_min: nodes_min(map),
        cores: f64::MAX,
        peak_cores: 0.0,
        disk_bytes: u64::MAX,
        used_bytes: 0,
        observed_seconds: range_seconds.into(),
    };
    for id in map.data_nodes().filter(|id| !map.draining.contains(id)) {
        let series = &history.nodes.iter().find(|node| node.node == id)?.series;
        let points = |name: &str| series.get(name).into_iter().flatten().flatten().copied();
        let used = points("disk_used_bytes").reduce(f64::max)?;
        facts.count += 1;
        facts.cores = facts.cores.min(inventories.get(&NodeId(id))?.cores);
        facts.peak_cores += points("cpu_cores").reduce(f64::max)?;
        facts.disk_bytes = facts.disk_bytes.min((used + points("disk_free_bytes").reduce(f64::min)?) as u64);
        facts.used_bytes += used as u64;
        facts.observed_seconds =
            facts.observed_seconds.min(points("cpu_cores").count() as u64 * history.step_ms / 1000);
    }
    (2 * facts.observed_seconds >= u64::from(range_seconds)).then_some(facts)
}

/// Enough nodes for the largest replication factor in every region, for every site and zone, and for the scaling policy.
fn nodes_min(map: &ClusterMap) -> usize {
    let nodes = || map.data_nodes().filter_map(|id| map.nodes.get(&id));
    let regions: BTreeSet<&str> = nodes().map(|node| node.region.as_str()).collect();
    let zones: BTreeSet<_> = nodes().map(|node| (&node.region, &node.zone)).collect();
    let factor = map.namespaces.values().map(|namespace| usize::from(namespace.replication_factor)).max().unwrap_or(1);
    let of_sites =
        |it: &NamespaceRecord| Some(it.sites.as_ref()?.attached().count() * usize::from(it.replication_factor));
    let in_sites = map.namespaces.values().filter_map(of_sites).max().unwrap_or(0);
    (factor * regions.len()).max(in_sites).max(zones.len()).max(map.scaling.map_or(0, |policy| policy.nodes_min))
}
