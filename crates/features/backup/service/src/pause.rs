//! Pauses the backup schedule. Starting a schedule ends the pause.

use api::Error;
use cluster::AdminCommand;
use host::Node;
use host::control::commands;
use host::control::namespaces::{await_map, catch_up};

pub async fn pause(node: &Node) -> Result<(), Error> {
    let last_job = catch_up(node).await.backups.last_job;
    commands::run(node, &AdminCommand::PauseBackups).await?;
    await_map(node, "the backup jobs", &|map| map.paused_schedule.is_some() || map.backups.last_job > last_job).await
}
