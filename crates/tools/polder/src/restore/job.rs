//! `polder backup restore --backup JOB`: a node reads one of the cluster's own backups, so the caller needs no access to the store.

use crate::admin::{Failure, call};
use crate::cli::RestoreArgs;
use api::{Client, RestoreEffect, RestoreJobState, RestoreSelection, StartRestoreJob};
use restore::{Report, Selection};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub fn restore(args: &RestoreArgs, client: &Client, dry_run: bool) -> Result<Report, Failure> {
    let select = |Selection { source, target }| RestoreSelection { source, target };
    let request = StartRestoreJob {
        backup: args.backup.unwrap_or_default(),
        at_ms: args.at.and_then(|at| at.0),
        namespaces: args.namespaces.0.iter().cloned().map(select).collect(),
        replace: args.replace,
    };
    let effect =
        if dry_run { call(client, |client| client.preview_restore_job(&request))? } else { run(client, &request)? };
    let RestoreEffect { time_ms, bytes, namespaces, notes } = effect;
    Ok(Report { dry_run, time_ms, bytes, namespaces, access: None, notes })
}

fn run(client: &Client, request: &StartRestoreJob) -> Result<RestoreEffect, Failure> {
    let id = call(client, |client| client.start_restore_job(request))?.id;
    eprintln!("The node has begun the restore. It continues if you press Ctrl-C.");
    loop {
        let job = call(client, Client::restore_jobs)?.jobs.into_iter().find(|job| job.id == id);
        let job = job.ok_or_else(|| Failure::failed("the node has restarted, and no longer knows the restore"))?;
        let why = stdx::escape(job.problem.as_deref().unwrap_or("it was cancelled"));
        match job.state {
            RestoreJobState::Running => std::thread::sleep(POLL_INTERVAL),
            RestoreJobState::Done => return Ok(job.effect),
            RestoreJobState::Unknown => return Err(Failure::failed(why.to_string())),
            RestoreJobState::Failed | RestoreJobState::Cancelled => {
                return Err(Failure::failed(format!("{why}; nothing was restored")));
            }
        }
    }
}
