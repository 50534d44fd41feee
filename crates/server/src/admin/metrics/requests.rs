//! Durations and errors of requests, and the measuring of the admin port's own.

use crate::admin::access::operation_of;
use crate::clock;
use crate::node::Node;
use api::Operation;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use gateway::{ErrorKind, Protocol, RequestLabels, RequestScope, UNKNOWN_COMMAND};
use std::cmp::Reverse;
use std::sync::Arc;
use telemetry::Registry;

/// The namespaces that a metric with only the label `namespace` shows.
const NAMESPACES_MAX: usize = 200;

/// Adds the series of the requests that have occurred.
pub(super) fn collect(node: &Node, metrics: &mut Registry) {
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

/// Counts every request of the admin port under its operation.
pub fn measure_requests(app: Router, node: &Node) -> Router {
    match node.gateway.requests.scope(Protocol::Admin, "", Operation::COUNT + 1) {
        Some(scope) => app.layer(middleware::from_fn_with_state(Arc::new(scope), measure)),
        None => app,
    }
}

async fn measure(State(scope): State<Arc<RequestScope>>, request: Request, next: Next) -> Response {
    let (began, path) = (clock::now(), request.uri().path());
    let routed = || Some(Operation::route(request.method().as_str(), path).ok()?.0);
    let operation = operation_of(path).or_else(routed);
    let response = next.run(request).await;
    let name = || operation.map_or_else(|| UNKNOWN_COMMAND.to_owned(), Operation::action);
    let command = (operation.map_or(Operation::COUNT, |operation| operation as usize), name);
    scope.record(command, clock::now().since(began).as_nanos() as u64, 1);
    if response.status().is_server_error() {
        scope.record_error(command, ErrorKind::Server);
    } else if response.status().is_client_error() {
        scope.record_error(command, ErrorKind::Client);
    }
    response
}
