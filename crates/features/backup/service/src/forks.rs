//! The other histories at the cluster's destinations, in the admin API.

use api::{BackupFork, Error};
use cluster::{ClusterMap, HistoryChange};
use host::Node;
use host::control::commands;
use host::control::namespaces::{await_map, catch_up};

/// The forks that no admin has dismissed.
pub fn open(map: &ClusterMap) -> Vec<BackupFork> {
    let forks = map.backups.histories.open_forks().map(|(history, other)| BackupFork {
        history: history.to_string(),
        destination: map.backups.jobs.get(&other.job).map(|job| job.spec.destination.clone()),
        found_ms: other.found_ms,
    });
    forks.collect()
}

/// Does nothing if there is no open fork.
pub async fn dismiss(node: &Node) -> Result<(), Error> {
    let before = catch_up(node).await.backups.histories.clone();
    if before.open_forks().next().is_none() {
        return Ok(());
    }
    commands::run(node, &HistoryChange::Dismiss.into()).await?;
    await_map(node, "the backup jobs", &|map| map.backups.histories.others != before.others).await
}
