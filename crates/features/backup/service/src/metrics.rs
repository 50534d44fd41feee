//! Backups: what the schedule can restore, and whether it is failing.

use crate::agent::Backups;
use crate::routes;
use telemetry::Registry;

/// Adds the figures of the running schedule, if there is one.
pub(super) fn collect(backups: &Backups, metrics: &mut Registry) {
    let schedule = routes::schedule(backups);
    metrics.gauge("polder_backup_scheduled", "Whether a backup schedule runs.", schedule.is_some());
    let forks = backups.node.shared.table().map.backups.histories.open_forks().count() as u64;
    metrics.gauge(
        "polder_backup_forks",
        "Histories of other writers at the backup destinations, until dismissed.",
        forks,
    );
    let Some(job) = schedule else { return };
    metrics.gauge("polder_backup_failing", "Whether something holds the schedule up.", job.problem.is_some());
    metrics.gauge("polder_backup_stored_bytes", "The size of the current timeline in the store.", job.stored_bytes);
    if let Some(proof) = &job.proof {
        let seconds = |time_ms: Option<u64>| time_ms.unwrap_or(0) / 1000;
        let help = "When a restore was last proven; 0 before the first proof.";
        metrics.gauge("polder_backup_proven_timestamp_seconds", help, seconds(proof.proven_ms));
        let help = "When the next proof is due; 0 before the first full backup.";
        metrics.gauge("polder_backup_proof_due_timestamp_seconds", help, seconds(proof.due_ms));
        metrics.gauge("polder_backup_proof_failing", "Whether the latest proof failed.", proof.problem.is_some());
        let help = "When missing or damaged objects were last found; 0 if none are known.";
        let found_ms = proof.damage.iter().map(|damage| damage.found_ms).max();
        metrics.gauge("polder_backup_damage_timestamp_seconds", help, seconds(found_ms));
    }
    let help = "The oldest and the newest time that the current timeline restores; 0 before its first full backup.";
    let mut window = metrics.gauges("polder_backup_restorable_timestamp_seconds", help);
    for (edge, time_ms) in [("oldest", job.restorable_from_ms), ("newest", job.restorable_until_ms)] {
        window.set(&[("edge", edge)], time_ms.unwrap_or(0) / 1000);
    }
}
