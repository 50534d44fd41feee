//! Metrics under the names that etcd's alerts use.
//!
//! The admin port shows them for the default namespace. `GET /metrics` on this port shows only these: its clients belong to one
//! namespace, and the node's other metrics name the streams of all.

use super::call::{Api, Head};
use super::consistency::Client;
use super::http::About;
use super::port::Port;
use super::status::of;
use super::{json, key_count};
use axum::http::{Extensions, HeaderMap, header};
use axum::response::{IntoResponse, Response};
use cluster::{Consistency, DEFAULT_KEYSPACE};
use command::Coordinate;
use etcd::etcdserverpb::StatusResponse;
use gateway::Protocol;
use host::admission::{Form, Need, Operation, Request};
use host::{Node, clock};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use telemetry::{Collecting, Collector, Registry};
use tonic::Status;

/// How long the admin port's page waits for the size of the namespace. It must answer while a worker is stalled.
const SIZE_TIMEOUT: Duration = Duration::from_millis(250);

/// `GET /metrics` on the etcd port.
pub async fn metrics(About(api): About, extensions: Extensions, headers: HeaderMap) -> Response {
    if api.node.config.auth.required
        && let Err(status) = admit(&api, &extensions, &headers).await
    {
        return json::refusal(&status);
    }
    let mut metrics = Registry::default();
    size(&api, &api.ask(Coordinate::Status, Consistency::Eventual).await.unwrap_or_default(), &mut metrics).await;
    keyspace(&api, &mut metrics);
    node(&api.node, &mut metrics);
    api.port.meter.collect(&mut metrics);
    ([(header::CONTENT_TYPE, telemetry::CONTENT_TYPE)], metrics.render()).into_response()
}

async fn admit(api: &Api, extensions: &Extensions, headers: &HeaderMap) -> Result<(), Status> {
    let operation = Operation::new(Protocol::Etcd, 0, "metrics", Form::Untraced).needing(Need::Login);
    let request = Request::begin(&api.node, operation, None);
    let call = Head::new(&api.port, &Client::of(extensions), headers)?.admit(&request).await?;
    let may_view = call.permit.caller().cluster_user().is_some_and(|user| user.may_view);
    if may_view { Ok(()) } else { Err(of(etcd::Error::PermissionDenied)) }
}

/// The etcd port's part of the admin port's page.
impl Collector for Port {
    fn collect(self: Arc<Port>, metrics: &mut Registry) -> Collecting<'_> {
        Box::pin(async move {
            if let Ok(api) = self.keyspace(DEFAULT_KEYSPACE) {
                if let Ok(Ok(status)) =
                    tokio::time::timeout(SIZE_TIMEOUT, api.ask(Coordinate::Status, Consistency::Eventual)).await
                {
                    size(&api, &status, metrics).await;
                }
                keyspace(&api, metrics);
            }
            node(&self.node, metrics);
            self.meter.collect(metrics);
        })
    }
}

async fn size(api: &Arc<Api>, status: &StatusResponse, metrics: &mut Registry) {
    let revision = status.header.as_ref().map_or(0, |header| header.revision);
    metrics.gauge(
        "etcd_debugging_mvcc_current_revision",
        "The revision of this node's replica.",
        revision.unsigned_abs(),
    );
    if let Some(keys) = key_count::recent(api, revision).await {
        metrics.gauge("etcd_debugging_mvcc_keys_total", "Keys, as they were last counted.", keys);
    }
    let [total, in_use] = [status.db_size, status.db_size_in_use].map(|bytes| u64::try_from(bytes).unwrap_or(0));
    metrics.gauge("etcd_mvcc_db_total_size_in_bytes", "Bytes of keys, values and history.", total);
    metrics.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of keys, values and history in use.", in_use);
}

fn keyspace(api: &Api, metrics: &mut Registry) {
    let (watchers, slow) = api.watching.count();
    let table = api.node.shared.table();
    let shard = api.shard(&table);
    let leader = shard.and_then(|s| s.leader());
    let (leaders, applied, committed) = shard.map_or((0, 0, 0), |s| (s.leaders_seen(), s.applied(), s.committed()));
    let failed = api.failed_writes.load(Relaxed);
    metrics.gauge("etcd_server_has_leader", "Whether a leader is known.", leader.is_some());
    metrics.gauge("etcd_server_is_leader", "Whether this node leads.", leader == Some(api.node.id));
    metrics.counter("etcd_server_leader_changes_seen_total", "Terms whose leader was known.", leaders);
    metrics.gauge("etcd_server_proposals_applied_total", "Entries applied.", applied);
    metrics.gauge("etcd_server_proposals_committed_total", "Entries committed.", committed);
    let pending = shard.map_or(0, |s| s.log_end().index.saturating_sub(committed));
    metrics.gauge("etcd_server_proposals_pending", "Entries in the log that are not committed.", pending);
    metrics.counter("etcd_server_proposals_failed_total", "Writes sent to this node that failed.", failed);
    metrics.counter("etcd_mvcc_put_total", "Keys that clients of this node have put.", api.puts.load(Relaxed));
    metrics.gauge("etcd_server_quota_backend_bytes", "The size at which writes are refused.", api.quota_bytes());
    metrics.gauge("etcd_debugging_mvcc_watcher_total", "Watchers.", watchers);
    metrics.gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are catching up.", slow);
}

/// Metrics that all etcd namespaces of the node share.
fn node(node: &Node, metrics: &mut Registry) {
    let (versions, id) = (&node.config.versions, format!("{:x}", node.id.0));
    metrics
        .gauges("etcd_server_version", "The reported release of etcd.")
        .set(&[("server_version", &versions.etcd)], true);
    metrics
        .gauges("etcd_cluster_version", "The reported cluster version of etcd.")
        .set(&[("cluster_version", versions.etcd_cluster())], true);
    metrics.gauges("etcd_server_id", "This node's member ID.").set(&[("server_id", &id)], true);
    metrics.gauge("process_resident_memory_bytes", "Resident memory.", node.gateway.usage().resident);
    metrics.histogram("etcd_disk_wal_fsync_duration_seconds", "Fsyncs of the logs.", &node.meters.sync_times);
    metrics.histogram("etcd_disk_backend_commit_duration_seconds", "Flushes to the engine.", &node.meters.flush_times);
    let help = "Long reads, which run from a snapshot.";
    metrics.histogram("polder_long_range_duration_seconds", help, &node.routing.long_reads.times);
    let peers = node.peers.outboxes();
    // etcd writes member IDs in hexadecimal.
    let member = |peer: u64| format!("{peer:x}");
    let mut trips = metrics.histograms("etcd_network_peer_round_trip_time_seconds", "Round trips to each peer.");
    for peer in peers.keys() {
        if let Some(times) = node.membership.health(*peer, clock::now()).all_round_trips {
            trips.set(&[("To", &member(peer.0))], &times);
        }
    }
    let help = "Messages dropped because the link was down or its queue full.";
    let mut failures = metrics.counters("etcd_network_peer_sent_failures_total", help);
    peers.iter().for_each(|(peer, outbox)| failures.set(&[("To", &member(peer.0))], outbox.dropped()));
    let mut sent = metrics.counters("etcd_network_peer_sent_bytes_total", "Bytes sent to each peer.");
    peers.iter().for_each(|(peer, outbox)| sent.set(&[("To", &member(peer.0))], outbox.sent_bytes.load(Relaxed)));
    let mut received = metrics.counters("etcd_network_peer_received_bytes_total", "Bytes received from each peer.");
    for (peer, outbox) in &peers {
        received.set(&[("From", &member(peer.0))], outbox.received_bytes.load(Relaxed));
    }
    let (sent, received) = (node.meters.etcd_sent_bytes.get(), node.meters.etcd_received_bytes.get());
    metrics.counter("etcd_network_client_grpc_sent_bytes_total", "Bytes written to etcd clients.", sent);
    metrics.counter("etcd_network_client_grpc_received_bytes_total", "Bytes read from etcd clients.", received);
}
