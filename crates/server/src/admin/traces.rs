//! `GET /slow-requests`, and traces of the admin API's own requests.

use crate::clock;
use crate::node::Node;
use crate::trace::{Details, Operation, Scope, TraceContext};
use api::{Error, SlowRequest, SlowRequests};
use std::cmp::Reverse;
use std::sync::Arc;

/// The topic of each node's list.
pub const SLOW_TOPIC: &str = "slow-requests";

/// The newest requests of all nodes that one answer holds.
const REQUESTS_MAX: usize = 1_000;

pub async fn slow_requests(node: &Arc<Node>) -> SlowRequests {
    let gathered = node.gather::<Vec<SlowRequest>>(SLOW_TOPIC, &()).await;
    let mut requests: Vec<SlowRequest> = gathered.reports.into_values().flatten().collect();
    requests.sort_by_key(|request| Reverse(request.time_ms));
    requests.truncate(REQUESTS_MAX);
    let threshold_seconds = node.config.telemetry.slow_threshold.as_secs_f64();
    SlowRequests { threshold_seconds, requests, missing: gathered.missing }
}

/// Runs an operation, and traces it if its caller asks. Many operations wait for other nodes by design, so none counts as slow.
pub async fn traced<T>(
    node: &Node,
    operation: api::Operation,
    parent: Option<TraceContext>,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let start = clock::now();
    node.trace_change(parent.map(|parent| u128::from_be_bytes(parent.trace_id)));
    let sampling = node.tracer.decide(parent, false, start);
    // Boxed, because each enclosing future would hold a copy of it.
    let work = Box::pin(work);
    let (result, scope) = Scope::run(async { (work.await, Scope::take()) }).await;
    let status = result.as_ref().map_or_else(|error| error.code.status(), |_| operation.success_status());
    node.tracer.finish(sampling, start, clock::now(), true, || Details {
        operation: Operation::Admin { operation, status },
        namespace: String::new(),
        // OpenTelemetry counts only a server's own failures as errors of its span.
        error: match status {
            ..500 => None,
            503 => Some("503"),
            504 => Some("504"),
            _ => Some("500"),
        },
        query_text: None,
        legs: scope.legs,
    });
    result
}
