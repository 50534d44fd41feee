//! The slow requests that a node keeps, and their log line.

use super::stages::{Stage, Trace};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use stdx::Mono;

/// Requests in the list. The newer half is never evicted. Of the older half the fastest is, so a flood leaves the worst in place.
const KEPT_MAX: usize = 128;
/// The shortest time between two log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The slow requests of a node's own clients.
#[derive(Default)]
pub struct SlowList(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// The oldest first.
    requests: VecDeque<api::SlowRequest>,
    log_at: Mono,
}

impl SlowList {
    /// Keeps the slow ones among `traces`, and logs the slowest unless a line was logged recently.
    pub fn add(&self, traces: &[Trace], now: Mono) {
        let slow = || traces.iter().filter(|trace| trace.request.is_slow);
        let Some(slowest) = slow().max_by_key(|trace| trace.request.nanos()) else { return };
        let mut kept = self.0.lock();
        slow().for_each(|trace| kept.push(describe(trace)));
        if now >= kept.log_at {
            kept.log_at = now + LOG_INTERVAL;
            drop(kept);
            log(slowest);
        }
    }

    pub fn requests(&self) -> Vec<api::SlowRequest> {
        self.0.lock().requests.iter().cloned().collect()
    }
}

impl Kept {
    fn push(&mut self, request: api::SlowRequest) {
        if self.requests.len() == KEPT_MAX {
            let older = self.requests.iter().take(KEPT_MAX / 2).map(|kept| kept.duration_seconds).enumerate();
            let fastest = older.min_by(|(_, a), (_, b)| a.total_cmp(b)).map_or(0, |(at, _)| at);
            self.requests.remove(fastest);
        }
        self.requests.push_back(request);
    }
}

fn describe(trace: &Trace) -> api::SlowRequest {
    let (request, details) = (&trace.request, &trace.request.details);
    let stage = |stage: &Stage| api::Stage {
        name: stage.name.to_owned(),
        node: stage.node.0,
        depth: stage.depth as u32,
        start_seconds: stage.start.since(request.start).as_secs_f64(),
        duration_seconds: stage.end.since(stage.start).as_secs_f64(),
    };
    api::SlowRequest {
        time_ms: trace.clock.to_unix(request.start) / 1_000_000,
        node: trace.node.0,
        protocol: details.operation.protocol().to_owned(),
        namespace: details.namespace.clone(),
        command: details.operation.name(),
        duration_seconds: request.end.since(request.start).as_secs_f64(),
        trace_id: format!("{:032x}", trace.id),
        error: details.error.map(str::to_owned),
        stages: trace.stages.iter().map(stage).collect(),
    }
}

fn log(trace: &Trace) {
    let request = describe(trace);
    let cause = request.longest_stage();
    let ms = |seconds: f64| (seconds * 1_000.0).round() as u64;
    tracing::warn!(
        trace_id = request.trace_id,
        protocol = request.protocol,
        namespace = request.namespace,
        command = request.command,
        duration_ms = ms(request.duration_seconds),
        error = request.error,
        stage = cause.map(|stage| stage.name.as_str()),
        stage_node = cause.map(|stage| stage.node),
        stage_ms = cause.map(|stage| ms(stage.duration_seconds)),
        "slow request"
    );
}
