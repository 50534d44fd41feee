//! `GET /slow-requests`.

use api::{SlowRequest, SlowRequests};
use host::admin::Scope;
use host::{Json, Node};
use std::cmp::Reverse;
use std::sync::Arc;

/// Asks a node for its list.
pub static SLOW: Json<(), Vec<SlowRequest>> = Json::new("slow-requests");

/// The newest requests of all nodes that one answer holds.
const REQUESTS_MAX: usize = 1_000;

pub async fn slow_requests(node: &Arc<Node>, scope: &Scope) -> SlowRequests {
    let gathered = node.calls.gather(&SLOW, &()).await;
    let mut requests: Vec<SlowRequest> = gathered.reports.into_values().flatten().collect();
    let map = node.shared.table().map.clone();
    requests.retain(|request| scope.has_record(&map, &request.namespace, stdx::WallMs(request.time_ms)));
    requests.sort_by_key(|request| Reverse(request.time_ms));
    requests.truncate(REQUESTS_MAX);
    let threshold_seconds = node.config.telemetry.slow_threshold.as_secs_f64();
    SlowRequests { threshold_seconds, requests, missing: gathered.missing }
}
