//! `polder backup list` and `verify`, which read the store and need no cluster.

use super::forks::Listing;
use super::gaps::{Gap, gaps};
use super::show_window;
use super::subject_keys::{self, SubjectKeys, Verdict};
use crate::admin::{Failure, Output};
use crate::progress::Progress;
use crate::table::{row, table_or};
use ::backup::{Error, Timeline};
use indicatif::HumanCount;
use serde_json::{Value, json};
use std::fmt::Write;
use stdx::Size;

fn failed(error: Error) -> Failure {
    Failure::failed(error.to_string())
}

/// The timelines and the gaps between them, and whether all could be read.
pub fn list(url: &str) -> Result<(Output, bool), Failure> {
    let (mut timelines, mut problems) = (Vec::new(), Vec::new());
    for timeline in remote::open_archive(url, &[]).and_then(|archive| archive.timelines()).map_err(failed)? {
        problems.extend(timeline.as_ref().map_or_else(|error| Some(error.clone()), |t| t.damage.clone()));
        timelines.extend(timeline);
    }
    let rewraps = remote::open_archive(url, &[]).and_then(|archive| archive.rewraps()).map_err(failed)?;
    problems.extend(rewraps.damage.iter().cloned());
    let needed: Vec<_> = timelines.iter().map(|timeline| rewraps.needed_keys(timeline)).collect();
    let oldest_key = ::backup::oldest_key(&needed.concat()).cloned();
    let mut rows = vec![row([&"timeline", &"restorable (UTC)", &"namespaces", &"full", &"size", &"master key"])];
    for (Timeline { name, summary, .. }, keys) in timelines.iter().zip(&needed) {
        let or = |names: Vec<&str>, none: &str| if names.is_empty() { none.to_owned() } else { names.join(", ") };
        let namespaces = or(summary.namespaces.iter().map(String::as_str).collect(), "all");
        let keys = or(keys.iter().map(String::as_str).collect(), "not encrypted");
        let nothing = if summary.losses.is_empty() { "nothing: incomplete" } else { "nothing: damaged" };
        let window = summary.intact_window().map_or_else(|| nothing.to_owned(), show_window);
        let fulls = summary.fulls.iter().filter(|full| full.from_ms.is_some()).count();
        rows.push(row([name, &window, &namespaces, &fulls, &Size(summary.stored_bytes()), &keys]));
    }
    let mut text = table_or(&rows, "There are no backups yet.");
    text.extend(oldest_key.iter().map(|key| format!("Oldest master key needed: {}\n", stdx::escape(key))));
    let histories = remote::open_archive(url, &[]).and_then(|archive| archive.histories()).map_err(failed)?;
    let of_history = |id| Vec::from_iter(timelines.iter().filter(|timeline| timeline.history() == id).cloned());
    let gaps: Vec<_> = histories.iter().flat_map(|history| gaps(&of_history(history.id))).collect();
    text.extend(gaps.iter().map(|gap| format!("{gap}\n")));
    let forks = Listing::of(&histories);
    text += &forks.text;
    problems.extend(forks.problem.map(Error::Forked));
    text.extend(problems.iter().map(|problem| format!("PROBLEM: {problem}\n")));
    let json = json!({
        "timelines": timelines.iter().zip(&needed).map(timeline_json).collect::<Vec<_>>(),
        "histories": forks.json,
        "oldest_master_key": oldest_key,
        "gaps": gaps.iter().map(|Gap { from, until, why }| json!({ "from_ms": from, "until_ms": until, "cause": why })).collect::<Vec<_>>(),
        "problems": problems.iter().map(Error::to_string).collect::<Vec<_>>(),
    });
    Ok((Output { text, json }, problems.is_empty()))
}

fn timeline_json((timeline, keys): (&Timeline, &Vec<String>)) -> Value {
    let Timeline { name, summary, .. } = timeline;
    let fulls = summary.fulls.iter().map(
        |full| json!({ "started_ms": full.started_ms, "restorable_from_ms": full.from_ms, "bytes": full.raw_bytes }),
    );
    json!({
        "name": name,
        "history": timeline.history().to_string(),
        "scheduled": summary.scheduled,
        "namespaces": summary.namespaces,
        "restorable_from_ms": summary.intact_window().map(|(from, _)| from),
        "restorable_until_ms": summary.intact_window().map(|(_, until)| until),
        "full_backups": fulls.collect::<Vec<_>>(),
        "stored_bytes": summary.stored_bytes(),
        "master_keys": ::backup::key_names(keys),
        "master_key_versions": keys,
        "subject_keys": summary.subject_keys,
    })
}

/// Checks every timeline. It passes if nothing is wrong and something is restorable.
pub fn verify(url: &str, keys: &[String], subject_keys: Option<&SubjectKeys>) -> Result<(Output, bool), Failure> {
    crate::vault_tokens::keep_renewed(keys.iter().map(String::as_str));
    let archive = remote::open_archive(url, keys).map_err(failed)?;
    let timelines = archive.timelines().map_err(failed)?;
    let of_keys = subject_keys::check(&archive, &Vec::from_iter(timelines.iter().flatten()), subject_keys)?;
    let verb = if matches!(of_keys, Verdict::NotNeeded | Verdict::Intact) { "restores" } else { "holds" };
    let total: u64 = timelines.iter().flatten().map(|timeline| timeline.summary.stored_bytes()).sum();
    let (mut progress, mut done) = (Progress::new("verifying"), 0);
    let (mut text, mut results, mut problems) = (String::new(), Vec::new(), Vec::new());
    for timeline in &timelines {
        let Ok(timeline) = timeline.as_ref().inspect_err(|error| problems.push(error.to_string())) else { continue };
        let verified = archive.verify(timeline, &mut |so_far| {
            let bytes = done + so_far.stored_bytes;
            progress.show(bytes as f64 / total.max(1) as f64, format!("{} read", Size(bytes)));
        });
        let ::backup::Verified { objects, stored_bytes, records, entries, problems: found } =
            verified.map_err(failed)?;
        done += stored_bytes;
        let window = timeline.summary.window().map(show_window);
        let encryption = if timeline.summary.keys().is_empty() { "not encrypted" } else { "encrypted" };
        let verdict = if found.is_empty() {
            window.map_or("intact, but incomplete".into(), |w| format!("{verb} {w}, {encryption}"))
        } else {
            "DAMAGED".into()
        };
        let counts = [objects, records, entries].map(HumanCount);
        let _ = writeln!(
            text,
            "{}: {verdict} ({} objects, {}, {} records, {} log entries)",
            timeline.name,
            counts[0],
            Size(stored_bytes),
            counts[1],
            counts[2]
        );
        results.push(json!({ "name": timeline.name, "intact": found.is_empty(), "objects": objects, "records": records, "entries": entries }));
        problems.extend(found.iter().map(Error::to_string));
    }
    if problems.is_empty() && timelines.iter().flatten().all(|timeline| timeline.summary.window().is_none()) {
        problems.push("there is no complete backup".to_owned());
    }
    match &of_keys {
        Verdict::NotNeeded => {}
        Verdict::Intact => text += "The subject keys are intact.\n",
        Verdict::Unchecked(line) => text += &format!("{line}\n"),
        Verdict::Unusable(why) => problems.push(why.clone()),
    }
    let forks = Listing::of(&archive.histories().map_err(failed)?);
    text += &forks.text;
    problems.extend(forks.problem);
    text.extend(problems.iter().map(|problem| format!("PROBLEM: {problem}\n")));
    let json = json!({ "ok": problems.is_empty(), "timelines": results, "subject_keys": of_keys.name(), "histories": forks.json, "problems": problems });
    Ok((Output { text, json }, problems.is_empty()))
}
