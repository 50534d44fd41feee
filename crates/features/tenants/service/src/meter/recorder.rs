//! Turns this node's request counters and the sizes of its replicas into usage records.

use ::metering::{Account, NAMESPACE, Usage, Writer};
use cluster::{ClusterMap, Layout};
use host::{Node, clock, tasks};
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

/// How often replicas are measured.
const STORAGE_INTERVAL: Duration = Duration::from_secs(5);
/// With many namespaces it is longer: 51 s with the most that a cluster can have.
const STORAGE_INTERVAL_PER_NAMESPACE: Duration = Duration::from_millis(25);
/// Less traffic to a site's shard is recorded later, so that idle sites do not cause a write with every flush.
const SITE_BYTES_MIN: u64 = 16 << 10;

/// The usage that this node has not written yet.
pub(super) struct Recorder {
    pub writer: Writer,
    /// The cluster map when requests were last taken. It names the namespaces that were deleted since.
    previous_map: Arc<ClusterMap>,
    storage_measured: Mono,
}

impl Recorder {
    pub fn new(node: &Node) -> Recorder {
        let previous_map = node.shared.table().map.clone();
        Recorder { writer: Writer::default(), previous_map, storage_measured: clock::now() }
    }

    /// Takes what the ports have counted.
    pub fn take_requests(&mut self, node: &Node) {
        let (counted, map, now) = (node.gateway.tenants.take_usage(), node.shared.table().map.clone(), clock::wall());
        for (tenant, counts) in counted {
            let record = map.namespaces.get(&tenant.namespace).or(self.previous_map.namespaces.get(&tenant.namespace));
            let Some(namespace) = record else { continue };
            let usage = Usage {
                requests: counts.requests,
                refused: counts.refused,
                cpu_ns: counts.cpu_ns,
                bytes_in: counts.bytes_in,
                bytes_out: counts.bytes_out,
                bytes_between_zones: counts.bytes_between_zones,
                storage_kib_seconds: 0,
            };
            self.writer.record(now, Account::new(&namespace.name, &tenant.user), usage);
        }
        self.previous_map = map;
    }

    /// Takes what this node's sites have sent to other zones. A page holds the writes of many users, so the namespace is charged.
    pub fn take_site_traffic(&mut self, node: &Node) {
        let (map, now) = (node.shared.table().map.clone(), clock::wall());
        let zone = |id: u64| map.nodes.get(&id).map(|record| (&record.region, &record.zone));
        for (peer, outbox) in node.peers.outboxes() {
            let crosses_zones = zone(peer.0) != zone(node.id.0);
            outbox.site_bytes.lock().retain(|shard, bytes| {
                let namespace = map.namespace_of(*shard).and_then(|id| map.namespaces.get(&id));
                let Some(namespace) = namespace.filter(|_| crosses_zones) else { return false };
                if *bytes < SITE_BYTES_MIN {
                    return true;
                }
                let usage = Usage { bytes_between_zones: *bytes, ..Usage::default() };
                self.writer.record(now, Account::new(&namespace.name, ""), usage);
                false
            });
        }
    }

    /// Charges each namespace for its replicas on this node since the last measurement, if the next one is due.
    pub async fn measure_storage(&mut self, node: &Arc<Node>) {
        let (table, now) = (node.shared.table(), clock::now());
        let elapsed = now.since(self.storage_measured);
        if elapsed < STORAGE_INTERVAL.max(STORAGE_INTERVAL_PER_NAMESPACE * table.map.namespaces.len() as u32) {
            return;
        }
        let (node, records) = (node.clone(), node.gateway.tenants.record_sizes());
        let mut sizes = tasks::blocking(move || node.replicas.bytes_by_namespace()).await;
        // Each replica of the idempotency records is charged to the namespaces of their requests.
        if table.map.namespace(layer::idempotency::NAMESPACE).and_then(|(id, _)| sizes.remove(&id)).is_some() {
            records.into_iter().for_each(|(owner, bytes)| *sizes.entry(owner).or_default() += bytes);
        }
        self.storage_measured = now;
        for (id, bytes) in sizes {
            // The cluster's own data is overhead, which a divided bill spreads over the tenants.
            let record = table.map.namespaces.get(&id);
            let Some(namespace) = record.filter(|it| !it.hidden && it.layout != Layout::System && it.name != NAMESPACE)
            else {
                continue;
            };
            // Never zero: advice takes an hour without a record for one that was not metered.
            let storage_kib_seconds = bytes.div_ceil(1024).max(1).saturating_mul(elapsed.as_millis() as u64) / 1000;
            let usage = Usage { storage_kib_seconds, ..Usage::default() };
            self.writer.record(clock::wall(), Account::new(&namespace.name, ""), usage);
        }
    }
}
