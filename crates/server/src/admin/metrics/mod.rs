//! `GET /metrics`.

mod groups;
mod health;
mod machine;

use super::reasons;
use crate::node::Node;
use crate::redundancy;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub(super) async fn page(State(node): State<Arc<Node>>) -> Response {
    let stats = &node.gateway.stats;
    let usage = node.gateway.usage();
    let data = node.config.data_dir.clone();
    let machine = tokio::task::spawn_blocking(move || machine::look(&data)).await.unwrap_or_default();
    let mut out = String::new();
    let mut line = |name: &str, kind: &str, help: &str, value: u64| {
        // Writing to a String cannot fail.
        let _ = writeln!(out, "# HELP polder_{name} {help}\n# TYPE polder_{name} {kind}\npolder_{name} {value}");
    };
    line("connected_clients", "gauge", "Client connections.", node.gateway.clients.len() as u64);
    line("connections_total", "counter", "Connections accepted.", stats.connections.load(Relaxed));
    line("commands_total", "counter", "Commands processed.", stats.commands.load(Relaxed));
    line("local_reads_total", "counter", "Reads served under a lease.", stats.local_reads.load(Relaxed));
    line("errors_total", "counter", "Error replies.", stats.errors.load(Relaxed));
    line("received_bytes_total", "counter", "Bytes read from clients.", stats.bytes_in.load(Relaxed));
    line("sent_bytes_total", "counter", "Bytes written to clients.", stats.bytes_out.load(Relaxed));
    line("resident_bytes", "gauge", "Resident memory.", usage.resident);
    line("memory_bytes", "gauge", "Main memory of the machine.", machine.memory);
    line("cpu_microseconds_total", "counter", "Processor time used.", machine.cpu_us);
    line("cores", "gauge", "Processors that the node may use.", machine.cores);
    line("disk_used_bytes", "gauge", "What the data directory takes.", machine.disk_used);
    line("disk_free_bytes", "gauge", "What is free on its disk.", machine.disk_free);
    line("shards_led", "gauge", "Shards this node leads.", node.leading() as u64);
    line("requests_pending", "gauge", "Requests under way.", node.pending() as u64);
    line("peer_messages_dropped_total", "counter", "Messages to peers thrown away.", node.peers.dropped());
    line("replicas_fenced", "gauge", "Replicas here that are being rebuilt.", node.fenced().len() as u64);
    let differing = node.differences().len() as u64;
    line("shards_differing", "gauge", "Shards whose replicas differed when they were last compared.", differing);
    let short = redundancy::under_replicated(&node.shared.table().map).len() as u64;
    let help = "Shards with fewer than 3 replicas although 3 nodes exist. Remedy: polder cluster replicas 3.";
    line("shards_under_replicated", "gauge", help, short);
    let level = node.shared.table().map.level;
    line("level", "gauge", "Level of the cluster, as this node has it.", level.0.into());
    line("level_known", "gauge", "Highest level that this node knows.", node.config.knows.0.into());
    line("ready", "gauge", "Whether the node can serve.", u64::from(reasons(&node).is_empty()));
    health::write(&node, &mut out);
    groups::write(&node, &mut out);
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], out).into_response()
}
