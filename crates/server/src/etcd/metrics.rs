//! `GET /metrics`: under the names that etcd's own alerts use, in the text format of Prometheus.

use super::call::{Api, By};
use super::http::About;
use crate::clock;
use crate::node::Node;
use axum::response::{IntoResponse, Response};
use command::Coordinate;
use etcd::etcdserverpb::StatusResponse;
use std::fmt::{Display, Write as _};
use std::sync::atomic::Ordering::Relaxed;
use telemetry::Histogram;

/// Times below so many nanoseconds are not told apart.
const BUCKET_NANOS_MIN: u64 = 100_000;

/// What is written so far.
#[derive(Default)]
pub struct Page(String);

/// A metric whose series are being written.
pub struct Metric<'p> {
    out: &'p mut String,
    name: &'static str,
}

impl Page {
    /// Begins a metric.
    pub fn metric(&mut self, name: &'static str, kind: &str, help: &str) -> Metric<'_> {
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        Metric { out: &mut self.0, name }
    }
}

impl Metric<'_> {
    /// A series of a counter or a gauge. Labels are written as `name="value"`, with commas between them.
    pub fn value(&mut self, labels: &str, value: u64) {
        self.line("", labels, value);
    }

    /// A series of a histogram, in seconds.
    pub fn times(&mut self, labels: &str, times: &Histogram) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut buckets: Vec<_> = times.cumulative().filter(|(nanos, _)| *nanos >= BUCKET_NANOS_MIN).collect();
        let all = buckets.pop().map_or(0, |(_, count)| count);
        for (nanos, count) in buckets {
            self.line("_bucket", &format!("{labels}{comma}le=\"{}\"", nanos as f64 / 1e9), count);
        }
        self.line("_bucket", &format!("{labels}{comma}le=\"+Inf\""), all);
        self.line("_sum", labels, times.seconds());
        self.line("_count", labels, all);
    }

    fn line(&mut self, suffix: &str, labels: &str, value: impl Display) {
        let (open, close) = if labels.is_empty() { ("", "") } else { ("{", "}") };
        let _ = writeln!(self.out, "{}{suffix}{open}{labels}{close} {value}", self.name);
    }
}

pub async fn metrics(About(api): About) -> Response {
    let size = api.ask::<StatusResponse>(Coordinate::Status, By::Here).await.unwrap_or_default();
    let mut page = Page::default();
    of_keyspace(&api, &size, &mut page);
    of_node(&api.node, &mut page);
    api.port.meter.write(&mut page);
    ([("content-type", "text/plain; version=0.0.4")], page.0).into_response()
}

fn of_keyspace(api: &Api, size: &StatusResponse, page: &mut Page) {
    let (watchers, slow) = api.watching.count();
    let table = api.node.shared.table();
    let shard = api.shard(&table);
    let leader = shard.and_then(|s| s.leader());
    let (leaders, failed) = (shard.map_or(0, |s| s.leaders_seen()), api.failed_writes.load(Relaxed));
    let mut line = |name, kind: &str, help: &str, value| page.metric(name, kind, help).value("", value);
    let bytes = |n: i64| u64::try_from(n).unwrap_or(0);
    line("etcd_server_has_leader", "gauge", "Whether a leader is known.", u64::from(leader.is_some()));
    line("etcd_server_is_leader", "gauge", "Whether this node leads.", u64::from(leader == Some(api.node.id)));
    line("etcd_server_leader_changes_seen_total", "counter", "Terms whose leader was known.", leaders);
    line("etcd_server_proposals_applied_total", "gauge", "Entries applied.", shard.map_or(0, |s| s.applied()));
    line("etcd_server_proposals_committed_total", "gauge", "Entries committed.", shard.map_or(0, |s| s.committed()));
    line("etcd_server_proposals_failed_total", "counter", "Writes asked here that the cluster failed.", failed);
    line("etcd_mvcc_db_total_size_in_bytes", "gauge", "Bytes of keys, values and history.", bytes(size.db_size));
    line("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", "The same.", bytes(size.db_size_in_use));
    line("etcd_server_quota_backend_bytes", "gauge", "Bytes at which writes are refused.", api.quota_bytes());
    line("etcd_debugging_mvcc_watcher_total", "gauge", "Watchers.", watchers as u64);
    line("etcd_debugging_mvcc_slow_watcher_total", "gauge", "Watchers behind.", slow as u64);
}

/// What all shards of the node share.
fn of_node(node: &Node, page: &mut Page) {
    page.metric("process_resident_memory_bytes", "gauge", "Resident memory.").value("", node.gateway.usage().resident);
    for (name, help, times) in [
        ("etcd_disk_wal_fsync_duration_seconds", "Syncs of the logs.", &node.sync_times),
        ("etcd_disk_backend_commit_duration_seconds", "Writes of applied state to the engine.", &node.flush_times),
        ("polder_long_range_duration_seconds", "Ranges that were read from a snapshot.", &node.long_ranges.times),
    ] {
        page.metric(name, "histogram", help).times("", times);
    }
    let peers = node.peers.outboxes();
    // etcd writes the numbers of members in hexadecimal.
    let to = |peer: u64| format!("To=\"{peer:x}\"");
    let mut trips = page.metric("etcd_network_peer_round_trip_time_seconds", "histogram", "Round trips to each peer.");
    for peer in peers.keys() {
        if let Some(times) = node.health(*peer, clock::now()).all_round_trips {
            trips.times(&to(peer.0), &times);
        }
    }
    let help = "Messages for which there was no link, or no room.";
    let mut failures = page.metric("etcd_network_peer_sent_failures_total", "counter", help);
    peers.iter().for_each(|(peer, outbox)| failures.value(&to(peer.0), outbox.dropped()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn buckets_hold_all_that_took_no_longer() {
        let (times, mut page) = (Histogram::default(), Page::default());
        [1, 3, 100_000].into_iter().for_each(|ms| times.add(Duration::from_millis(ms)));
        page.metric("t", "histogram", "Times.").times("a=\"b\"", &times);
        for (bound, count) in [("0.000524288", 0), ("0.001048576", 1), ("34.359738368", 2), ("+Inf", 3)] {
            assert!(page.0.contains(&format!("\nt_bucket{{a=\"b\",le=\"{bound}\"}} {count}\n")), "{}", page.0);
        }
        assert!(page.0.ends_with("\nt_count{a=\"b\"} 3\n"), "{}", page.0);
    }
}
