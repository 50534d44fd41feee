//! The part of a history that shows a violation.

use super::seconds;
use bytes::Bytes;
use command::{Coordinate, Reply};
use std::time::Duration;
use stdx::Mono;
use workload::{Operation, Outcome, Violation, coordination};

/// Operations on the same key that are shown before and after each one that the checker names.
const CONTEXT: usize = 3;
/// A fault that ended this shortly before the first operation is shown too.
const AFTERMATH: Duration = Duration::from_secs(3);
/// Characters shown of a request, and of its replies.
const SHOWN_CHARS_MAX: usize = 120;

/// One line for each operation and fault, in order of time. The operations that contradict each other are marked with `!`.
/// A fault is its beginning, its end and a label. Keys are shown without `prefix`.
#[must_use]
pub fn story(
    violation: &Violation,
    history: &[Operation],
    faults: &[(Mono, Mono, String)],
    prefix: &str,
) -> Vec<String> {
    let has_key =
        |at: &usize| history[*at].request.commands.iter().flatten().any(|w| Some(w) == violation.key.as_ref());
    let of_key: Vec<usize> = (0..history.len()).filter(has_key).collect();
    let mut places = violation.operations.clone();
    for named in &violation.operations {
        let middle = of_key.partition_point(|at| at < named);
        places.extend(&of_key[middle.saturating_sub(CONTEXT)..(middle + CONTEXT + 1).min(of_key.len())]);
    }
    places.sort_unstable();
    places.dedup();
    let line = |place: &usize| {
        let (operation, mark) = (history.get(*place)?, if violation.operations.contains(place) { '!' } else { ' ' });
        Some((operation.invoked, format!("{mark} {}", show(operation, prefix))))
    };
    let mut lines: Vec<(Mono, String)> = places.iter().filter_map(line).collect();
    let (from, to) = (lines.first().map_or(Mono(0), |line| line.0), lines.last().map_or(Mono(0), |line| line.0));
    for (began, ended, label) in faults.iter().filter(|(began, ended, _)| *ended + AFTERMATH >= from && *began <= to) {
        lines.push((*began, format!("* {label}, until {:.3} s", seconds(*ended))));
    }
    lines.sort_by_key(|line| line.0);
    lines.iter().map(|(at, line)| format!("{:8.3} s {line}", seconds(*at))).collect()
}

fn show(operation: &Operation, prefix: &str) -> String {
    let commands = &operation.request.commands;
    let is_etcd = commands.first().and_then(|words| words.first()).is_some_and(|name| name == "COORDINATE");
    let replies = match &operation.outcome {
        Outcome::Lost => "unknown".to_owned(),
        Outcome::Answered(replies) if is_etcd && !replies.iter().any(Reply::is_error) => "ok".to_owned(),
        Outcome::Answered(replies) => shorten(&join(replies.iter().map(show_reply), "; "), prefix),
    };
    let who =
        if operation.client.0 == u64::MAX { "final read".into() } else { format!("client {}", operation.client.0) };
    let took = operation.ended.since(operation.invoked).as_millis();
    let request = join(commands.iter().map(|words| if is_etcd { show_etcd(words) } else { show_words(words) }), "; ");
    format!("{who}, node {}: {} → {replies} ({took} ms)", operation.node, shorten(&request, prefix))
}

fn show_words(words: &[Bytes]) -> String {
    words.iter().map(|word| word.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
}

fn show_etcd(words: &[Bytes]) -> String {
    let (name, words) = match coordination::request(words) {
        Some(Coordinate::Put(put)) => ("put", vec![put.key, put.value]),
        Some(Coordinate::Range { request, .. }) => ("range", vec![request.key, request.range_end]),
        Some(Coordinate::DeleteRange(delete)) => ("delete", vec![delete.key, delete.range_end]),
        Some(Coordinate::Txn(txn)) => ("compare-and-swap", txn.compare.into_iter().map(|one| one.key).collect()),
        _ => ("watch", Vec::new()),
    };
    format!("{name} {}", show_words(&words)).trim_end().to_owned()
}

fn show_reply(reply: &Reply) -> String {
    match reply {
        Reply::Simple(line) | Reply::Error(line) => line.to_string(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Reply::Null | Reply::NullArray => "nil".to_owned(),
        Reply::Array(items) => format!("[{}]", join(items.iter().map(show_reply), ", ")),
        other => format!("{other:?}"),
    }
}

fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}

/// Cuts the middle out of a long text: collections differ at their ends.
fn shorten(text: &str, prefix: &str) -> String {
    let chars: Vec<char> = text.replace(prefix, "").chars().collect();
    if chars.len() <= SHOWN_CHARS_MAX {
        return chars.into_iter().collect();
    }
    chars[..SHOWN_CHARS_MAX / 2].iter().chain(&['…']).chain(&chars[chars.len() - SHOWN_CHARS_MAX / 2..]).collect()
}
