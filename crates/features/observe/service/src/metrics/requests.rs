//! Counts, durations and errors of requests.

use gateway::RequestLabels;
use host::Node;
use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;
use telemetry::Registry;

/// The namespaces that a metric with only the label `namespace` shows.
const NAMESPACES_MAX: usize = 200;

/// Adds the series of the requests that have occurred.
pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    let help = "Redis commands that ran, and the other protocols' finished requests. Admin operations are left out.";
    let mut finished = metrics.counters("polder_requests_total", help);
    finished.set(&[("protocol", "redis")], node.gateway.stats.commands.load(Relaxed));
    node.admission
        .namespaces
        .finished()
        .for_each(|(protocol, count)| finished.set(&[("protocol", protocol.name())], count));
    let series = node.gateway.requests.series();
    let mut durations = metrics.durations("polder_request_duration_seconds", "Durations of finished requests.");
    series.iter().for_each(|(of, counts)| durations.set(&labels(of), &counts.durations));
    let help =
        "Failed requests. The kind is server if the cluster could not serve a valid request, and otherwise client.";
    let mut errors = metrics.counters("polder_request_errors_total", help);
    for (of, counts) in &series {
        let [command, namespace, protocol] = labels(of);
        errors.set(&[command, ("kind", "client"), namespace, protocol], counts.client_errors);
        errors.set(&[command, ("kind", "server"), namespace, protocol], counts.server_errors);
    }
    let mut requests =
        metrics.counters("polder_namespace_requests_total", "Finished requests of the busiest namespaces.");
    for (namespace, count) in largest(node.gateway.requests.by_namespace()) {
        requests.set(&[("namespace", &namespace)], count);
    }
}

fn labels(of: &RequestLabels) -> [(&'static str, &str); 3] {
    [("command", &of.command), ("namespace", &of.namespace), ("protocol", of.protocol.name())]
}

/// The namespaces with the highest values.
pub(super) fn largest<N>(mut by_namespace: Vec<(N, u64)>) -> Vec<(N, u64)> {
    by_namespace.sort_by_key(|(_, value)| Reverse(*value));
    by_namespace.truncate(NAMESPACES_MAX);
    by_namespace
}
