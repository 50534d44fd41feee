//! `polder backup pause` and `resume`.

use super::request;
use crate::admin::{self, Failure, Output, call};
use crate::cli::ScheduleArgs;
use api::{Client, StartBackup};
use serde_json::json;
use server::{ClusterMap, PausedSchedule};
use stdx::escape;

pub fn pause(client: &Client) -> Result<Output, Failure> {
    call(client, Client::pause_backups)?;
    Ok(Output::done("The schedule is paused. Its backups stay, and `polder backup resume` continues it.\n"))
}

/// The request that starts or changes a schedule. A paused one keeps every option that the flags leave out.
///
/// An inherited schedule cannot keep its subject keys. `resume` insists on new ones, and `schedule` warns.
pub fn schedule(map: &ClusterMap, args: &ScheduleArgs, is_resume: bool) -> Result<StartBackup, Failure> {
    if let Some(PausedSchedule { spec, inherited: true }) = &map.paused_schedule {
        let lacks_keys =
            spec.subject_keys.is_some() && map.backups.subject_keys.is_none() && args.job.subject_keys.is_none();
        if args.to.is_none() {
            let keys = if lacks_keys { ", and a new place for the subject keys with --subject-keys" } else { "" };
            return Err(Failure::usage(format!(
                "the paused schedule came with a restore, and {} belongs to the old cluster\n    \
                 name a new destination with --to{keys}",
                escape(&spec.destination)
            )));
        }
        if lacks_keys && is_resume {
            let why =
                "the paused schedule's subject keys belong to the old cluster; name a new place with --subject-keys";
            return Err(Failure::usage(why));
        }
        if lacks_keys {
            eprintln!("warning: the old cluster had --subject-keys; without them, erasures do not reach the backups");
        }
    }
    let mut resumed = map.clone();
    resumed.backups = map.backups.as_if_resumed(resumed.paused_schedule.take().as_ref());
    request::schedule(&resumed, args)
}

/// Adds to the output of `status` why no schedule runs: it is paused, or the cluster is a standby.
pub fn add_to_status(client: &Client, (mut output, is_well): (Output, bool)) -> Result<(Output, bool), Failure> {
    let Some(map) = admin::map_if_allowed(client)? else { return Ok((output, is_well)) };
    if map.standby().is_some() {
        let text = "The cluster is a standby, and takes no backups. `polder backup restore --list` shows its lag.\n";
        return Ok((Output { text: text.to_owned(), ..output }, is_well));
    }
    let Some(PausedSchedule { spec, inherited }) = map.paused_schedule else {
        return Ok((output, is_well));
    };
    let flags = match (inherited, &spec.subject_keys) {
        (true, Some(_)) => " --to NEW_URL --subject-keys NEW_KEYS_URL",
        (true, None) => " --to NEW_URL",
        (false, _) => "",
    };
    let to = escape(&spec.destination);
    let line = format!("The schedule to {to} is paused. Continue it with `polder backup resume{flags}`.\n");
    output.text = if output.json["jobs"] == json!([]) { line } else { format!("{}\n{line}", output.text) };
    output.json["paused"] = json!({ "destination": spec.destination, "inherited": inherited });
    Ok((output, is_well))
}
