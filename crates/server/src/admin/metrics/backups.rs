//! Backups: what the schedule can restore, and whether it is failing.

use crate::admin::backups;
use crate::node::Node;
use telemetry::Registry;

/// Adds the figures of the running schedule, if there is one.
pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    let schedule = backups::schedule(node);
    metrics.gauge("polder_backup_scheduled", "Whether a backup schedule runs.", schedule.is_some());
    let Some(job) = schedule else { return };
    metrics.gauge("polder_backup_failing", "Whether something holds the schedule up.", job.problem.is_some());
    metrics.gauge("polder_backup_stored_bytes", "The size of the current timeline in the store.", job.stored_bytes);
    let help = "The oldest and the newest time that the current timeline restores; 0 before its first full backup.";
    let mut window = metrics.gauges("polder_backup_restorable_timestamp_seconds", help);
    for (edge, time_ms) in [("oldest", job.restorable_from_ms), ("newest", job.restorable_until_ms)] {
        window.set(&[("edge", edge)], time_ms.unwrap_or(0) / 1000);
    }
}
