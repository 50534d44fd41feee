//! `GET /slow-requests`.

use crate::node::Node;
use api::{SlowRequest, SlowRequests};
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
