//! `polder backup restore --follow` and `--promote`.

use super::{Screen, failure, open, options, render_details, supervise, warn_if_unencrypted};
use crate::admin::{Failure, Output};
use crate::cli::RestoreArgs;
use crate::clock::show_millis;
use ::restore::{Error, FollowEnd};
use api::{Client, Restore};
use serde_json::json;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use stdx::{show_span, show_time_ms};

pub fn follow(args: &RestoreArgs, url: &str, client: &Client) -> Result<Output, Failure> {
    let (options, archive) = (options(args)?, open(url, &args.keys)?);
    warn_if_unencrypted(client, &args.keys);
    let ended = supervise(client, Screen::for_standby(), move |client, control| {
        ::restore::follow(&archive, client, &options, control)
    })?;
    let end = ended.map_err(|error| failure(client, error, "the standby is not being followed"))?;
    let text = match end {
        FollowEnd::Stopped => "Stopped. The standby keeps its data, and the same command resumes.\n",
        FollowEnd::TakenOver => "Another follower or a promotion has taken over.\n",
        FollowEnd::Ended => "The standby was promoted or cancelled.\n",
    };
    Ok(Output { text: text.to_owned(), json: json!({ "end": end }) })
}

pub fn promote(args: &RestoreArgs, client: &Client) -> Result<Output, Failure> {
    let (options, archive) = (options(args)?, args.from.as_ref().map(|url| open(url, &args.keys)).transpose()?);
    let promoted = supervise(client, Screen::for_standby(), move |client, control| {
        ::restore::promote(archive.as_ref(), client, &options, control)
    })?;
    let report = promoted.map_err(|error| {
        let is_archive = matches!(&error, Error::Backup(cause) if may_be_lost(cause));
        let mut failure = failure(client, error, "the standby keeps its data, and the promotion can be repeated");
        if is_archive {
            failure.message += "\n    if the archive is lost, promote with --without-archive in place of --from";
        }
        failure
    })?;
    let mut json = json!(report);
    json["time"] = show_time_ms(report.time_ms).into();
    let (time, age) = (show_time_ms(report.time_ms), age(report.time_ms));
    let text = format!("Promoted. The cluster has the source's data up to {time}, {age} ago.\n");
    Ok(Output { text: text + &render_details(&report), json })
}

/// Whether the archive may be gone for good. Keys and credentials can be replaced, so they are no reason to give up its rest.
fn may_be_lost(error: &backup::Error) -> bool {
    use backup::Error::{Damaged, NoBackup, NotRestorable, Store};
    use backup::StoreError::{NotFound, Unavailable};
    matches!(error, Damaged { .. } | NoBackup | NotRestorable(_) | Store(NotFound(_) | Unavailable(_)))
}

/// How long ago a time was, by this machine's clock.
pub fn age(time_ms: u64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    show_span(now.saturating_sub(Duration::from_millis(time_ms)))
}

/// The line below the list of restores, if this one is a standby.
pub fn describe(restore: &Restore) -> Option<String> {
    let standby = restore.standby?;
    let state = match standby.lag_ms {
        _ if standby.promoting => "It is being promoted".to_owned(),
        Some(lag_ms) => format!("Its lag is {}", show_millis(lag_ms)),
        None => "Its first load is not complete".to_owned(),
    };
    let purge = if standby.purged_ms < standby.erased_ms { "being purged" } else { "purged" };
    let erasures = (standby.erased_ms > 0)
        .then(|| format!(" Erasures up to {} are applied and {purge}.", show_time_ms(standby.erased_ms)));
    Some(format!("Restore {} is a standby. {state}.{}", restore.id, erasures.unwrap_or_default()))
}
