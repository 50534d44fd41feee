//! `polder backup rewrap`, which works on the store and needs no cluster.

use crate::admin::{Failure, Output};
use crate::clock::now;
use crate::progress::Progress;
use ::backup::{Archive, Error, Rewrapped, Timeline};
use serde_json::json;
use std::time::{Duration, Instant};
use stdx::{Size, escape};

/// A schedule that writes no round for this long is taken to have stopped.
const ROUND_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the report, and whether the backups need no other key afterwards.
pub fn run(url: &str, master_key: &str, previous_keys: &[String]) -> Result<(Output, bool), Failure> {
    let failed = |error: Error| Failure::failed(error.to_string());
    let open = |url: &str| remote::master_key::open(url).map_err(|error| Failure::usage(error.to_string()));
    let (new, old) = (open(master_key)?, previous_keys.iter().map(|url| open(url)).collect::<Result<Vec<_>, _>>()?);
    crate::vault_tokens::keep_renewed(previous_keys.iter().map(String::as_str).chain([master_key]));
    let archive = remote::open_archive(url, &[]).map_err(failed)?;
    let timelines: Vec<Timeline> = archive.timelines().map_err(failed)?.into_iter().flatten().collect();
    let running = wait_for_uploads(&archive, &timelines).map_err(failed)?;
    let total: u64 = timelines.iter().map(|timeline| timeline.summary.stored_bytes()).sum();
    let (mut progress, mut read) = (Progress::new("rewrapping"), 0);
    let rewrapped = archive.rewrap(&new, &old, &mut |bytes| {
        read += bytes;
        progress.show(read.min(total) as f64 / total.max(1) as f64, format!("{} read", Size(read)));
    });
    Ok(report(rewrapped.map_err(failed)?, running))
}

/// Uploads that began before a rotation are listed in a schedule's next two rounds. Returns the timeline that is being written.
fn wait_for_uploads<'a>(archive: &Archive, timelines: &'a [Timeline]) -> Result<Option<&'a str>, Error> {
    let age = |timeline: &Timeline| Duration::from_millis(now().0.saturating_sub(timeline.summary.latest_ms));
    let newest = timelines.iter().rfind(|timeline| timeline.summary.scheduled);
    let Some(before) = newest.filter(|timeline| age(timeline) < 2 * ROUND_TIMEOUT) else { return Ok(None) };
    let (mut head, mut advanced_at) = (before.head, Instant::now());
    while head < before.head + 2 && advanced_at.elapsed() < ROUND_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
        if let Some(later) = archive.timelines()?.iter().flatten().find(|t| t.name == before.name && t.head > head) {
            (head, advanced_at) = (later.head, Instant::now());
        }
    }
    Ok((head > before.head).then_some(before.name.as_str()))
}

fn report(rewrapped: Rewrapped, running: Option<&str>) -> (Output, bool) {
    let Rewrapped { master_key, timelines, data_keys, mut problems } = rewrapped;
    let hint = if problems.is_empty() { "" } else { "Name each earlier master key with --previous-key.\n" };
    if timelines.is_empty() && problems.is_empty() {
        problems.push("there is no encrypted backup".to_owned());
    }
    let in_use = running.and_then(|name| timelines.get(name)?.as_ref()).filter(|label| **label != master_key);
    problems.extend(in_use.map(|label| {
        format!("the schedule still writes with {label}; run `polder encryption rotate --master`, then rewrap again")
    }));
    let mut text: String =
        timelines.keys().map(|name| format!("{name}: opens with {}\n", escape(&master_key))).collect();
    text.extend(problems.iter().map(|problem| format!("PROBLEM: {}\n", escape(problem))));
    let json = json!({
        "ok": problems.is_empty(),
        "master_key": master_key,
        "timelines": Vec::from_iter(timelines.keys()),
        "data_keys": data_keys,
        "problems": problems,
    });
    (Output { text: text + hint, json }, problems.is_empty())
}
