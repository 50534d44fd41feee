//! Slow requests and their stages.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The slow requests that the nodes have kept. They hold no keys or values.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SlowRequests {
    /// The answering node's `telemetry.slow_threshold`; 0 if it keeps none.
    pub threshold_seconds: f64,
    /// The requests, newest first.
    pub requests: Vec<SlowRequest>,
    /// The nodes that did not answer.
    pub missing: Vec<u64>,
}

/// A request that took at least the threshold.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SlowRequest {
    /// When it arrived, in milliseconds since the epoch.
    pub time_ms: u64,
    /// The node that its client was connected to.
    pub node: u64,
    /// `redis` or `etcd`.
    pub protocol: String,
    /// Its namespace.
    pub namespace: String,
    /// The Redis command, such as `SET`, or the etcd method, such as `Put`.
    pub command: String,
    /// The time from its arrival until its reply was available.
    pub duration_seconds: f64,
    /// The ID of its trace: 32 hexadecimal digits.
    pub trace_id: String,
    /// The code of its error, if it failed.
    pub error: Option<String>,
    /// Its stages. Each is followed by those that it contains.
    pub stages: Vec<Stage>,
}

/// A part of a request's work on one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Stage {
    /// `gateway`, `forward`, `execute`, `queue`, `evaluate`, `wait`, `batch`, `replicate`, `fsync` or `apply`.
    pub name: String,
    /// The node that did the work.
    pub node: u64,
    /// The number of stages that contain it.
    pub depth: u32,
    /// Its start, counted from the request's arrival.
    pub start_seconds: f64,
    /// Its duration. A follower's stages may end after the request.
    pub duration_seconds: f64,
}

impl SlowRequest {
    /// The stage that explains most of the duration: the longest at each depth, as long as it takes half of the stage that contains it.
    /// A replica's sync or apply that ended after the reply did not delay it, and is left out.
    #[must_use]
    pub fn longest_stage(&self) -> Option<&Stage> {
        let (mut longest, mut within): (Option<&Stage>, _) = (None, &self.stages[..]);
        let is_in_time = |stage: &Stage| {
            let is_late = stage.start_seconds + stage.duration_seconds > self.duration_seconds + 1e-6;
            !(is_late && matches!(stage.name.as_str(), "fsync" | "apply"))
        };
        loop {
            let depth = longest.map_or(0, |outer| outer.depth + 1);
            let children = within.iter().enumerate().filter(|(_, stage)| stage.depth == depth && is_in_time(stage));
            let child = children.max_by(|(_, a), (_, b)| a.duration_seconds.total_cmp(&b.duration_seconds));
            let half = longest.map_or(0.0, |outer| outer.duration_seconds / 2.0);
            let Some((at, child)) = child.filter(|(_, child)| child.duration_seconds >= half) else { return longest };
            let rest = &within[at + 1..];
            (longest, within) = (Some(child), &rest[..rest.iter().take_while(|stage| stage.depth > depth).count()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn longest(stages: &[(&str, u32, f64)]) -> Option<String> {
        let stage = |&(name, depth, duration_seconds): &(&str, u32, f64)| Stage {
            name: name.to_owned(),
            node: 1,
            depth,
            start_seconds: 0.0,
            duration_seconds,
        };
        let request = SlowRequest {
            time_ms: 0,
            node: 1,
            protocol: String::new(),
            namespace: String::new(),
            command: String::new(),
            duration_seconds: 10.0,
            trace_id: String::new(),
            error: None,
            stages: stages.iter().map(stage).collect(),
        };
        request.longest_stage().map(|stage| stage.name.clone())
    }

    #[test]
    fn the_longest_stage_is_the_innermost_that_explains_the_time() {
        let write = [("gateway", 0, 1.0), ("replicate", 0, 9.0), ("fsync", 1, 8.0), ("apply", 1, 30.0)];
        assert_eq!(longest(&write).as_deref(), Some("fsync"));
        assert_eq!(longest(&[("forward", 0, 9.0), ("execute", 1, 1.0)]).as_deref(), Some("forward"));
        let timed_out = [("forward", 0, 10.0), ("execute", 1, 10.1), ("replicate", 2, 10.1)];
        assert_eq!(longest(&timed_out).as_deref(), Some("replicate"));
        assert_eq!(longest(&[]), None);
    }
}
