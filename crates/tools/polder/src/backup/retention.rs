//! The preview of a schedule's `--keep`.

use crate::admin::{Failure, Output};
use crate::clock::now;
use crate::confirm::{Confirmation, Preview, in_words};
use api::{Client, StartBackup};
use serde_json::json;
use server::ClusterMap;
use stdx::show_time_ms;

/// Asks before `--skip-grace` deletes backups at once. Returns the output of a dry run.
pub fn confirm(
    client: &Client,
    map: &ClusterMap,
    request: &StartBackup,
    confirmation: Confirmation,
) -> Result<Option<Output>, Failure> {
    let settings = request.schedule.unwrap_or_default();
    let keep_ms = settings.applied_to(Default::default()).keep_ms;
    confirmation.accepted(!settings.skip_grace).check_with(client, "Delete the older backups?", |client| {
        // Other options, such as new credentials, may reach the same objects.
        let is_same = |url: &str| url.split('?').next() == request.destination.split('?').next();
        let jobs = client.backups()?.jobs.into_iter().filter(|job| is_same(&job.destination));
        let oldest_ms = jobs.filter_map(|job| job.restorable_from_ms).min();
        let from_ms = now().0.saturating_sub(keep_ms);
        let when = if settings.skip_grace { "at once" } else { "as they expire; a shorter --keep applies after a day" };
        let mut text = format!(
            "The schedule would keep {}. Backups that only restore times before {} are deleted {when}.\n",
            in_words(keep_ms / 1_000),
            show_time_ms(from_ms)
        );
        text.extend(oldest_ms.map(|ms| format!("The oldest restorable time is {}.\n", show_time_ms(ms))));
        // The retention of a destination without a running schedule is unknown.
        let running = map.backups.find_running(true).filter(|(_, spec)| is_same(&spec.destination));
        let kept_ms = running.and_then(|(id, spec)| Some(map.backups.keep_ms(id, spec.schedule?, now().0)));
        let fields = json!({ "keep_ms": keep_ms, "kept_from_ms": from_ms, "restorable_from_ms": oldest_ms });
        Ok(Preview::new(text, fields, kept_ms.is_none_or(|kept_ms| keep_ms < kept_ms)))
    })
}
