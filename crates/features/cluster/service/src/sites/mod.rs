//! Measures the sites of available namespaces.

pub mod comparison;
pub mod conversion;
mod digests;

use host::control::sites;
use host::{Node, tasks};
use node::ShardHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use telemetry::Registry;
use tokio::time::{Instant, sleep};

/// Counting a shard's tombstones stops here.
const TOMBSTONES_MAX: u64 = 1_000_000;
/// The shortest pause between two counts.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// A pause is this many times as long as the count before it, so counting takes at most 2 % of a core.
const PAUSE_FACTOR: u32 = 50;

pub fn start(node: &Arc<Node>) {
    node.calls.serve_call(node, &sites::CALL, async |node, _, ()| sites::reports(&node));
    node.calls.serve_call(node, &conversion::CALL, |node, _, shard| {
        tasks::blocking(move || conversion::inspect(&node, shard))
    });
    tasks::spawn_job("tombstone-counts", node, keep_counting);
}

/// Adds the figures of their sites to namespaces.
pub async fn measure(node: &Node, namespaces: &mut [api::Namespace]) {
    let mut measured = sites::gather(node, |name| namespaces.iter().any(|it| it.name == name)).await;
    for namespace in namespaces {
        namespace.sites = measured.remove(&namespace.name).unwrap_or_default();
    }
}

/// Counts tombstones in the background, so that a report never waits for the disk.
async fn keep_counting(node: Arc<Node>) {
    loop {
        let (started, led) = (Instant::now(), sites::led_shards(&node));
        let counts = if led.is_empty() { BTreeMap::new() } else { tasks::blocking(move || count(&led)).await };
        *node.meters.tombstones.lock() = counts;
        sleep(COUNT_INTERVAL.max(started.elapsed() * PAUSE_FACTOR)).await;
    }
}

/// The view is no snapshot, and lets writes through.
fn count(shards: &[Arc<ShardHandle>]) -> BTreeMap<u32, (u64, u64)> {
    let counts = shards.iter().filter_map(|shard| {
        let view = shard.local.as_ref()?.replica.long_read_view();
        Some((shard.id.0, state::sites::count_tombstones(&view, TOMBSTONES_MAX).ok()?))
    });
    counts.collect()
}

/// Adds the metrics, in a cluster that has an available namespace.
pub fn collect(node: &Node, metrics: &mut Registry) {
    let (map, parts) = (node.shared.table().map.clone(), sites::led_parts(node));
    if map.namespaces.values().all(|record| record.sites.is_none()) {
        return;
    }
    let help = "Sites that have lost committed state, and wait to be removed.";
    metrics.gauge("polder_sites_detached", help, sites::detached(&map).len() as u64);
    let help = "How far a site is behind a peer site, in the shards that this node leads.";
    let mut lags = metrics.gauges("polder_site_lag_seconds", help);
    for ((namespace, site), part) in &parts {
        for (peer, lag_ms) in &part.lag_ms {
            lags.set(&[("namespace", namespace), ("peer", peer), ("site", site)], *lag_ms as f64 / 1000.0);
        }
    }
    let help = "Deletions that a site keeps until all sites have them, in the shards that this node leads.";
    let mut counts = metrics.gauges("polder_site_tombstones", help);
    for ((namespace, site), part) in &parts {
        counts.set(&[("namespace", namespace), ("site", site)], part.tombstones);
    }
    let help = "Estimated size of a site's tombstones, in the shards that this node leads.";
    let mut sizes = metrics.gauges("polder_site_tombstone_bytes", help);
    for ((namespace, site), part) in &parts {
        sizes.set(&[("namespace", namespace), ("site", site)], part.tombstone_bytes);
    }
}
