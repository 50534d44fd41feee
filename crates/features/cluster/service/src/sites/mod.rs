//! What this node reports about the sites of available namespaces.

use host::control::sites::{self, CALL, Report, Reports};
use host::{Node, clock, tasks};
use node::ShardHandle;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Counting a shard's tombstones stops here.
const TOMBSTONES_MAX: u64 = 1_000_000;
/// The shortest pause between two counts.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// A pause is this many times as long as the count before it, so counting takes at most 2 % of a core.
const PAUSE_FACTOR: u32 = 50;

/// The number and size of tombstones, by shard.
type Counts = BTreeMap<u32, (u64, u64)>;

/// Counts tombstones in the background, so that a report never waits for the disk.
pub struct Monitor {
    pub node: Arc<Node>,
    counts: watch::Sender<Counts>,
}

impl Monitor {
    pub fn start(node: &Arc<Node>) -> Arc<Monitor> {
        let monitor = Arc::new(Monitor { node: node.clone(), counts: watch::Sender::default() });
        node.serve_call(&monitor, &CALL, async |monitor, _, ()| monitor.reports());
        tasks::spawn("site-monitor", keep_counting(Arc::downgrade(&monitor)));
        monitor
    }

    /// The shards of sites that this node leads.
    fn reports(&self) -> Reports {
        let (counts, now_ms) = (self.counts.borrow(), clock::wall().0);
        let reports = self.led().into_iter().filter_map(|shard| {
            let status = shard.site_status.lock().clone()?;
            let (tombstones, tombstone_bytes) = counts.get(&shard.id.0).copied().unwrap_or_default();
            let lag_ms = status.peers(now_ms).map(|peer| (peer.site, peer.lag_ms)).collect();
            let obstacle = status.obstacle.map(str::to_owned);
            Some((shard.id.0, Report { term: shard.term(), lag_ms, tombstones, tombstone_bytes, obstacle }))
        });
        reports.collect()
    }

    fn led(&self) -> Vec<Arc<ShardHandle>> {
        let table = self.node.shared.table();
        let led = table.serving().filter(|shard| shard.leader() == Some(self.node.id) && !shard.is_quarantined());
        led.filter(|shard| table.map.site(shard.namespace).is_some()).cloned().collect()
    }

    /// Adds the figures of their sites to namespaces.
    pub async fn measure(&self, namespaces: &mut [api::Namespace]) {
        let mut measured = sites::gather(&self.node, |name| namespaces.iter().any(|it| it.name == name)).await;
        for namespace in namespaces {
            namespace.sites = measured.remove(&namespace.name).unwrap_or_default();
        }
    }
}

async fn keep_counting(monitor: Weak<Monitor>) {
    while let Some(monitor) = monitor.upgrade() {
        let (started, led) = (Instant::now(), monitor.led());
        let counts = if led.is_empty() { Counts::new() } else { tasks::blocking(move || count(&led)).await };
        monitor.counts.send_replace(counts);
        drop(monitor);
        sleep(COUNT_INTERVAL.max(started.elapsed() * PAUSE_FACTOR)).await;
    }
}

fn count(shards: &[Arc<ShardHandle>]) -> Counts {
    let counts = shards.iter().filter_map(|shard| {
        let view = shard.local.as_ref()?.replica.long_read_view();
        Some((shard.id.0, state::sites::count_tombstones(&view, TOMBSTONES_MAX).ok()?))
    });
    counts.collect()
}
