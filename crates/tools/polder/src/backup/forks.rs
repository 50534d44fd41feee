//! Forks of an archive in `polder backup status`, `list` and `verify`, and `polder backup dismiss-fork`.

use crate::admin::{Failure, Output, call};
use ::backup::History;
use api::{BackupFork, Client};
use serde_json::{Value, json};
use stdx::{escape, show_time_ms};

const REMEDY: &str = "A copy of this cluster writes there, or this cluster was reverted. Restores into this cluster take its own history.\n\
                      Run `polder backup pause` on the copy, if there is one, and then `polder backup dismiss-fork` here.\n";

/// The lines of `status` about open forks.
pub fn describe(forks: &[BackupFork]) -> String {
    let line = |fork: &BackupFork| {
        let (place, found) =
            (fork.destination.as_deref().unwrap_or("an earlier destination"), show_time_ms(fork.found_ms));
        format!(
            "FORK: {} also holds history {}, which is not this cluster's (found at {found}).\n",
            escape(place),
            fork.history
        )
    };
    if forks.is_empty() { String::new() } else { format!("\n{}{REMEDY}", forks.iter().map(line).collect::<String>()) }
}

pub fn dismiss(client: &Client) -> Result<Output, Failure> {
    let forks = call(client, Client::backups)?.forks;
    call(client, Client::dismiss_backup_forks)?;
    let names = Vec::from_iter(forks.iter().map(|fork| fork.history.as_str()));
    let text = if names.is_empty() {
        "There is no fork to dismiss.\n".to_owned()
    } else {
        format!(
            "Dismissed history {}. Its backups stay, and the alert returns if it is written again.\n",
            names.join(", ")
        )
    };
    Ok(Output { text, json: json!({ "dismissed": names }) })
}

/// What `list` and `verify` say about the histories of a destination.
pub struct Listing {
    /// One line for each history, if there are several.
    pub text: String,
    pub json: Vec<Value>,
    /// Set until the fork is dismissed.
    pub problem: Option<String>,
}

impl Listing {
    pub fn of(histories: &[History]) -> Listing {
        let lines = histories.iter().filter(|_| histories.len() > 1).map(|history| format!("FORK: {history}\n"));
        let describe = |History { id, origin, written_ms, .. }: &History| {
            json!({
                "id": id.to_string(),
                "written_ms": written_ms,
                "parent": origin.as_ref().map(|origin| origin.parent.to_string()),
                "forked_ms": origin.as_ref().map(|origin| origin.found_ms),
                "shared_until_ms": origin.as_ref().and_then(|origin| origin.shared_until_ms),
            })
        };
        let problem =
            "a cluster was copied or reverted, so the backups have several histories; see `polder backup status`";
        Listing {
            text: lines.collect(),
            json: histories.iter().map(describe).collect(),
            problem: ::backup::has_open_fork(histories).then(|| problem.to_owned()),
        }
    }
}
