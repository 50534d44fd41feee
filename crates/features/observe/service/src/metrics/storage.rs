//! The engine and its caches.

use super::requests::largest;
use cluster::NamespaceId;
use host::Node;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use telemetry::Registry;

pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    if node.config.is_gateway() {
        return;
    }
    let engine = node.store.engine().stats();
    let block_cache = engine.map(|engine| ("block", engine.block_lookups));
    for (cache, lookups) in block_cache.into_iter().chain([("value", node.store.cache_lookups())]) {
        let labels = [("cache", cache)];
        metrics
            .counters("polder_cache_hits_total", "Lookups that the value or the block cache answered.")
            .set(&labels, lookups.hits);
        metrics
            .counters("polder_cache_misses_total", "Lookups that a cache did not answer.")
            .set(&labels, lookups.misses);
    }
    let help = "Keys and ranges that were fetched in the background because a request had to wait for the disk.";
    metrics.counter("polder_disk_fetches_total", help, node.meters.fetches.load(Relaxed));
    let help = "Table reads that a worker waited for, which delayed its other shards.";
    metrics.counter("polder_worker_disk_waits_total", help, node.meters.worker_disk_waits.load(Relaxed));
    metrics.histogram("polder_flush_duration_seconds", "Flushes of memtables to the engine.", &node.meters.flush_times);
    if let Some(engine) = engine {
        metrics.gauge("polder_engine_bytes", "Size of the engine's tables.", engine.table_bytes);
        metrics.gauge("polder_engine_runs", "Sorted runs, each of which a read may have to probe.", engine.runs);
        let help = "Bytes that compaction has to move before every level is within its target.";
        metrics.gauge("polder_compaction_debt_bytes", help, engine.compaction_debt_bytes);
    }
}

/// Namespaces share table files, so measuring them may read the tables' indexes from the disk.
pub(super) fn namespace_sizes(node: &Node, sizes: BTreeMap<NamespaceId, u64>, metrics: &mut Registry) {
    let map = node.shared.table().map.clone();
    let sizes = sizes.into_iter().filter_map(|(id, bytes)| Some((map.namespaces.get(&id)?.name.as_str(), bytes)));
    let help = "Approximate size of this node's replicas of the largest namespaces.";
    let mut family = metrics.gauges("polder_namespace_size_bytes", help);
    largest(sizes.collect()).into_iter().for_each(|(namespace, bytes)| family.set(&[("namespace", namespace)], bytes));
}
