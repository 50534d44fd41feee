//! The metrics of the host and the core. Ports and features register their own.
//!
//! A collector is a function that reads current values into the [`Registry`]. A new metric is one line in a collector.

mod disk_reads;
mod groups;
mod health;
mod machine;
mod replication;
mod requests;
mod storage;
mod tls;
mod transactions;

pub(crate) use disk_reads::DiskReads;

use crate::Observer;
use crate::history::History;
use host::admin::unready_reasons;
use host::{Node, tasks};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use telemetry::{Collecting, Collector, Registry};

/// The collectors that do not wait.
const COLLECTORS: &[fn(&Node, &mut Registry)] = &[
    clients,
    cluster,
    requests::collect,
    replication::collect,
    storage::collect,
    health::collect,
    tls::collect,
    transactions::collect,
    |node, metrics| node.tracer.collect(metrics),
    |node, metrics| node.meters.probes.collect(metrics),
];

impl Collector for Observer {
    fn collect(self: Arc<Self>, metrics: &mut Registry) -> Collecting<'_> {
        Box::pin(async move {
            let node = &self.node;
            COLLECTORS.iter().for_each(|collect| collect(node, metrics));
            memory(node, &self.history, metrics);
            self.disk_reads.collect(node, metrics).await;
            machine::collect(node, metrics).await;
        })
    }
}

fn clients(node: &Node, metrics: &mut Registry) {
    let stats = &node.gateway.stats;
    let commands = stats.commands.load(Relaxed);
    metrics.gauge("polder_connected_clients", "Open Redis connections.", node.gateway.clients.len());
    metrics.gauge("polder_etcd_connected_clients", "Open etcd connections.", node.meters.etcd_clients.load(Relaxed));
    metrics.counter("polder_connections_total", "Redis connections accepted.", stats.connections.load(Relaxed));
    let help = "Connections refused at the limit of a Redis, etcd, Consul or HTTP port.";
    metrics.counter("polder_connections_refused_total", help, node.meters.refused_connections.load(Relaxed));
    metrics.counter("polder_commands_total", "Redis commands that ran, also in transactions.", commands);
    let help = "Redis reads served from the local replica.";
    metrics.counter("polder_local_reads_total", help, stats.local_reads.load(Relaxed));
    let help = "Refused logins on all ports.";
    metrics.counter("polder_logins_refused_total", help, node.admission.login_limits.refused.load(Relaxed));
    metrics.counter("polder_errors_total", "Redis error replies.", stats.errors.load(Relaxed));
    metrics.counter("polder_received_bytes_total", "Bytes read from Redis clients.", stats.bytes_in.load(Relaxed));
    metrics.counter("polder_sent_bytes_total", "Bytes written to Redis clients.", stats.bytes_out.load(Relaxed));
    metrics.gauge("polder_requests_pending", "Requests that wait for a leader, a peer or a worker.", node.pending());
}

fn memory(node: &Node, history: &History, metrics: &mut Registry) {
    let (memory, budget) = (&node.memory, &node.memory.budget);
    let help = "The setting limits.memory.total.";
    metrics.gauge("polder_memory_budget_bytes", help, node.config.limits.memory.total_bytes);
    metrics.gauge("polder_memory_requests_bytes", "Memory reserved for requests and replies.", budget.used());
    let help = "The reservations at which large requests wait.";
    metrics.gauge("polder_memory_requests_limit_bytes", help, budget.limit());
    let help = "Memory that the value and range caches hold.";
    metrics.gauge("polder_memory_cache_bytes", help, node.store.cache_bytes_used());
    let help = "The current capacity of the value and range caches.";
    metrics.gauge("polder_memory_cache_limit_bytes", help, memory.cache_capacity());
    let mut used = metrics.gauges("polder_memory_used_bytes", "Memory that counts against the budget, by consumer.");
    let store = node.store.memory();
    for (consumer, bytes) in [
        ("requests", budget.used() as u64),
        ("client_output", memory.backlogs.pushed_bytes() as u64),
        ("memtables", store.active + store.frozen),
        ("value_cache", store.cache),
        ("block_cache", node.store.engine().stats().map_or(0, |engine| engine.block_cache_bytes)),
        ("tls", node.transport.memory_bytes() as u64),
        ("history", history.memory_bytes() as u64),
    ] {
        used.set(&[("consumer", consumer)], bytes);
    }
    let help = "Connections that were closed to free memory, because their clients did not read.";
    metrics.counter("polder_slow_clients_closed_total", help, memory.backlogs.evictions.load(Relaxed));
    let help = "Long reads that run or wait for their turn.";
    metrics.gauge("polder_long_reads", help, node.routing.long_reads.under_way());
}

fn cluster(node: &Node, metrics: &mut Registry) {
    let table = node.shared.table();
    let (id, own) = (node.id.0.to_string(), &node.config.advertise);
    let labels = [
        ("cluster_name", node.config.cluster.as_str()),
        ("node", &id),
        ("role", own.role.name()),
        ("version", host::VERSION),
        ("zone", &own.zone),
    ];
    metrics.gauges("polder_node_info", "The identity and release of this node; always 1.").set(&labels, true);
    metrics.gauge("polder_ready", "Whether the node can serve, as /readyz says.", unready_reasons(node).is_empty());
    let help = "Tasks that have ended or restarted because of a bug.";
    metrics.counter("polder_task_panics_total", help, tasks::panics());
    let led = node.shared.table().shards.values().filter(|shard| shard.leader() == Some(node.id)).count();
    metrics.gauge("polder_shards_led", "Shards that this node leads.", led);
    let help = "Messages dropped because a link was down or its queue full.";
    metrics.counter("polder_peer_messages_dropped_total", help, node.peers.dropped());
    let help = "Forwarded requests that were resent because an answer was lost.";
    metrics.counter("polder_requests_resent_total", help, node.routing.resends());
    let (help, closes) =
        ("Redis connections closed because the cluster was unavailable.", &node.meters.unavailable_closes.count);
    metrics.counter("polder_unavailable_closes_total", help, closes.load(Relaxed));
    metrics.gauge("polder_replicas_fenced", "Quarantined replicas on this node.", node.replicas.quarantined().len());
    let help = "Whether this node has damaged data, or has found some in the last 15 minutes.";
    metrics.gauge("polder_data_damaged", help, usize::from(node.replicas.has_recent_damage()));
    metrics.gauge(
        "polder_shards_differing",
        "Shards that failed a consistency check.",
        node.replicas.differences().len(),
    );
    metrics.gauge("polder_level", "The cluster version, as known to this node.", table.map.cluster_version.0);
    let help = "The highest cluster version that this node supports.";
    metrics.gauge("polder_level_known", help, node.config.cluster_version_max.0);
}
