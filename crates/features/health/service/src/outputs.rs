//! The trials in metrics and in `polder doctor`.

use crate::Health;
use api::{Finding, Severity};
use diagnosis::{Cause, Problem};
use host::logging;
use std::sync::Arc;
use telemetry::Registry;

pub fn collect(health: &Health, metrics: &mut Registry) {
    let report = health.report();
    let mut faults = metrics.gauges("polder_node_fault", "1 for each fault that this node's trials have found in it.");
    for cause in [Cause::NoInodes, Cause::DiskError, Cause::SlowDisk, Cause::Canary, Cause::LogStalled] {
        faults.set(&[("cause", cause.name())], report.symptoms.iter().any(|symptom| symptom.cause == cause));
    }
    let mut links = metrics.gauges("polder_node_link_state", "1 for the state of this node's link to each other node.");
    for (node, link) in &report.links {
        links.set(&[("node", &node.to_string()), ("state", link.state.name())], true);
    }
    let help = "Log lines that were dropped because standard error did not take them.";
    metrics.counter("polder_node_log_lines_dropped_total", help, logging::output::dropped_lines());
}

/// Other checks report a node that is simply unreachable.
pub async fn findings(health: Arc<Health>) -> Vec<Finding> {
    let describe = |Problem { cause, summary, .. }| {
        let severity = if cause == Cause::LogStalled { Severity::Warning } else { Severity::Critical };
        Finding::of_cluster(
            severity,
            "node-degraded",
            summary.trim_end_matches('.'),
            cause.remedy().trim_end_matches('.'),
        )
    };
    let problems = health.diagnose().await.problems;
    problems.into_iter().filter(|problem| problem.cause != Cause::Unreachable).map(describe).collect()
}
