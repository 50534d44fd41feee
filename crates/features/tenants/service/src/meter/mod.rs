//! Runs metering on a node: it writes this node's usage, and keeps the records while it leads their shard.
//!
//! Until `polder cost enable` has created the namespace, a node only looks for it in the cluster map, and discards what it counted.

mod recorder;
mod upkeep;

use ::metering::{NAMESPACE, Store};
use cluster::Feature;
use host::layers::{LayerNamespace, Layers};
use host::{Node, tasks};
use recorder::Recorder;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use telemetry::{Collecting, Collector, Registry};
use tokio::sync::Mutex;

/// The shortest pause between two flushes. A crash loses what the node counted since the last one.
const FLUSH_PAUSE: Duration = Duration::from_millis(250);
/// The pause grows by this much for each record written, so that a node writes at most a thousand records a second.
const FLUSH_PAUSE_PER_RECORD: Duration = Duration::from_millis(1);
const FLUSH_PAUSE_MAX: Duration = Duration::from_secs(30);
/// The pause while there is no namespace.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// How long a stopping node waits for a flush.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The budgets that have a metric: those that are spent most.
const BUDGET_SERIES_MAX: usize = 100;

/// This node's part in metering.
pub struct Meter {
    node: Arc<Node>,
    layers: Layers,
    /// Held during a flush.
    recorder: Mutex<Recorder>,
    /// The records that the last flush left unwritten.
    backlog: AtomicUsize,
    /// The spent share of each namespace's budget, while this node leads the metering shard.
    pub budget_shares: parking_lot::Mutex<Option<BTreeMap<String, f64>>>,
}

/// The namespace of the records, if it exists.
pub fn find_namespace(node: &Node, layers: &Layers) -> Option<LayerNamespace> {
    layers.find(NAMESPACE).filter(|_| node.shared.table().map.cluster_version.allows(Feature::Tenants))
}

impl Meter {
    pub(super) fn start(node: &Arc<Node>, layers: &Layers) -> Arc<Meter> {
        let (recorder, (backlog, budget_shares)) = (Mutex::new(Recorder::new(node)), Default::default());
        let meter = Arc::new(Meter { node: node.clone(), layers: layers.clone(), recorder, backlog, budget_shares });
        node.meters.collectors.lock().push(Arc::<Meter>::downgrade(&meter));
        tasks::spawn_job("metering", &meter, async |meter| {
            loop {
                tokio::time::sleep(meter.flush().await).await;
            }
        });
        tasks::spawn_job("usage-records", &meter, async |meter| {
            meter.layers.while_leader(NAMESPACE, |namespace| upkeep::run(&meter, namespace)).await;
        });
        meter
    }

    /// Writes what was counted, unless the namespace is unavailable for too long.
    pub async fn flush_before_stop(&self) {
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.flush()).await;
    }

    /// Returns the pause before the next flush.
    async fn flush(&self) -> Duration {
        let mut recorder = self.recorder.lock().await;
        // Usage is taken before the map is read, so what is discarded was counted before metering was enabled.
        recorder.take_requests(&self.node);
        recorder.take_site_traffic(&self.node);
        let Some(namespace) = find_namespace(&self.node, &self.layers) else {
            if self.node.shared.table().map.namespace(NAMESPACE).is_none() {
                *recorder = Recorder::new(&self.node);
            }
            return IDLE_PAUSE;
        };
        recorder.measure_storage(&self.node).await;
        let records = recorder.writer.backlog() as u32;
        if let Err(error) = recorder.writer.flush(&Store::new(namespace.keyspace())).await {
            log_failure(&error);
        }
        self.backlog.store(recorder.writer.backlog(), Relaxed);
        (FLUSH_PAUSE + FLUSH_PAUSE_PER_RECORD * records).min(FLUSH_PAUSE_MAX)
    }
}

fn log_failure(error: &layer::Error) {
    // A namespace with etcd users of its own belongs to somebody else.
    if matches!(error, layer::Error::Refused(_) | layer::Error::Malformed(_)) && !error.is_denial() {
        tracing::warn!(%error, "cannot keep the usage records");
    } else {
        tracing::debug!(%error, "a step of metering is postponed");
    }
}

impl Collector for Meter {
    fn collect(self: Arc<Self>, metrics: &mut Registry) -> Collecting<'_> {
        let help = "Usage records that this node could not write yet.";
        metrics.gauge("polder_metering_backlog_records", help, self.backlog.load(Relaxed));
        let mut shares = Vec::from_iter(self.budget_shares.lock().clone().unwrap_or_default());
        shares.sort_by(|a, b| b.1.total_cmp(&a.1));
        let mut gauges = metrics.gauges("polder_budget_spent_ratio", "The spent share of this month's budgets.");
        for (namespace, share) in shares.iter().take(BUDGET_SERIES_MAX) {
            gauges.set(&[("namespace", namespace)], *share);
        }
        Box::pin(std::future::ready(()))
    }
}
