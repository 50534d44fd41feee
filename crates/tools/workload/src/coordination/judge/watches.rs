//! What watchers are promised, under the names that etcd gives its guarantees.
//!
//! A watcher is judged from its creation to the end of its stream. Its client resumes behind the last revision that an answer named, so
//! what holds for each watcher holds across streams and nodes.

use super::{Changes, beyond, broken, covers, revision};
use crate::coordination::Listen;
use crate::coordination::watchers::{EVERY_WATCHER, answers};
use crate::{Operation, Outcome, Violation};
use etcd::etcdserverpb::watch_create_request::FilterType;
use etcd::etcdserverpb::{WatchCreateRequest, WatchResponse};
use etcd::mvccpb::{Event, event::EventType};
use std::collections::{BTreeMap, BTreeSet};

/// Finds the answer that breaks a guarantee, and says how.
type Guarantee = for<'w> fn(&'w Watcher, &Changes) -> Result<(), (&'w Answer, String)>;

/// Each takes those before it for granted.
const GUARANTEES: [(&str, Guarantee); 7] = [
    ("faithful", faithful),
    ("ordered", ordered),
    ("unique", unique),
    ("atomic", atomic),
    ("resumable", resumable),
    ("reliable", reliable),
    ("bookmarkable", bookmarkable),
];

/// A watcher, and all that it was told.
struct Watcher {
    create: WatchCreateRequest,
    /// The operation that created it.
    position: usize,
    /// The first revision that is for it.
    start: i64,
    answers: Vec<Answer>,
}

/// Events, or without any, progress.
struct Answer {
    position: usize,
    /// That of its header.
    revision: i64,
    events: Vec<Event>,
}

/// Judges every watcher by the changes up to revision `end`.
pub(super) fn judge(history: &[Operation], changes: &Changes, end: i64) -> Result<(), Violation> {
    let mut streams = Streams::default();
    for (position, operation) in history.iter().enumerate() {
        let Outcome::Answered(replies) = &operation.outcome else { continue };
        let Some(listen) = operation.request.commands.first().and_then(|words| Listen::of(words)) else { continue };
        for answer in replies.first().and_then(answers).unwrap_or_default() {
            if revision(answer.header.as_ref()) > end {
                return Err(beyond(end, revision(answer.header.as_ref()), position));
            }
            streams.told(operation.connection, position, &listen, answer).map_err(|what| broken(what, &[position]))?;
        }
    }
    for watcher in &streams.watchers {
        for (name, guarantee) in GUARANTEES {
            guarantee(watcher, changes).map_err(|(answer, how)| {
                let what = format!("a watch from revision {} is not {name}: {how}", watcher.start);
                broken(what, &[watcher.position, answer.position])
            })?;
        }
    }
    Ok(())
}

/// Sorts answers by watcher.
#[derive(Default)]
struct Streams {
    watchers: Vec<Watcher>,
    /// Places of the latest ones, by connection and number.
    latest: BTreeMap<(u64, i64), usize>,
}

impl Streams {
    fn told(&mut self, connection: u64, position: usize, turn: &Listen, answer: WatchResponse) -> Result<(), String> {
        let (id, revision) = (answer.watch_id, revision(answer.header.as_ref()));
        if answer.canceled {
            return Err(format!("watcher {id} was canceled, though nothing is compacted: {:?}", answer.cancel_reason));
        }
        if answer.created {
            let asked = turn.watchers.iter().find(|create| create.watch_id == id);
            let create = asked.ok_or_else(|| format!("nobody asked for watcher {id}"))?.clone();
            let start = if create.start_revision == 0 { revision + 1 } else { create.start_revision };
            self.latest.insert((connection, id), self.watchers.len());
            self.watchers.push(Watcher { create, position, start, answers: Vec::new() });
            return Ok(());
        }
        let (first, last) = if id == EVERY_WATCHER { (0, i64::MAX) } else { (id, id) };
        let mut theirs = self.latest.range((connection, first)..=(connection, last)).peekable();
        theirs.peek().ok_or_else(|| format!("watcher {id} was answered before it was created"))?;
        for (_, place) in theirs {
            self.watchers[*place].answers.push(Answer { position, revision, events: answer.events.clone() });
        }
        Ok(())
    }
}

/// The revision of an event.
fn of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

impl Watcher {
    /// Whether an event is of its keys and passes its filters.
    fn wants(&self, event: &Event) -> bool {
        let WatchCreateRequest { key, range_end, filters, .. } = &self.create;
        let unwanted = if event.r#type == EventType::Put as i32 { FilterType::Noput } else { FilterType::Nodelete };
        !filters.contains(&(unwanted as i32)) && event.kv.as_ref().is_some_and(|kv| covers(key, range_end, &kv.key))
    }

    /// What it wants of one revision.
    fn due_in<'a>(&'a self, changes: &'a Changes, revision: i64) -> impl Iterator<Item = &'a Event> {
        changes.get(&revision).into_iter().flatten().filter(|event| self.wants(event))
    }

    /// All that it is to be told.
    fn due<'a>(&'a self, changes: &'a Changes) -> impl Iterator<Item = &'a Event> {
        changes.range(self.start..).flat_map(|(_, events)| events).filter(|event| self.wants(event))
    }

    /// All that it was told.
    fn told(&self) -> impl Iterator<Item = (&Answer, &Event)> {
        self.answers.iter().flat_map(|answer| answer.events.iter().map(move |event| (answer, event)))
    }
}

/// Each event happened, was asked for, and comes with what the key held before if, and only if, that was asked for.
fn faithful<'w>(watcher: &'w Watcher, changes: &Changes) -> Result<(), (&'w Answer, String)> {
    for (answer, event) in watcher.told() {
        let at = of(event);
        let Some(real) = watcher.due_in(changes, at).find(|e| (e.r#type, &e.kv) == (event.r#type, &event.kv)) else {
            return Err((answer, format!("an event of revision {at} did not happen, or was not asked for")));
        };
        if event.prev_kv.as_ref() != real.prev_kv.as_ref().filter(|_| watcher.create.prev_kv) {
            return Err((answer, format!("an event of revision {at} has the wrong prev_kv")));
        }
    }
    Ok(())
}

/// No event comes after one of a later revision.
fn ordered<'w>(watcher: &'w Watcher, _: &Changes) -> Result<(), (&'w Answer, String)> {
    match watcher.told().zip(watcher.told().skip(1)).find(|((_, one), (_, next))| of(one) > of(next)) {
        Some(((_, one), (answer, next))) => Err((answer, format!("revision {} came after {}", of(next), of(one)))),
        None => Ok(()),
    }
}

/// None comes twice.
fn unique<'w>(watcher: &'w Watcher, _: &Changes) -> Result<(), (&'w Answer, String)> {
    let mut seen = BTreeSet::new();
    match watcher.told().find(|(_, event)| !seen.insert((of(event), event.kv.as_ref().map(|kv| &kv.key[..])))) {
        Some((answer, event)) => Err((answer, format!("an event of revision {} came twice", of(event)))),
        None => Ok(()),
    }
}

/// An answer has all events of a revision or none.
fn atomic<'w>(watcher: &'w Watcher, changes: &Changes) -> Result<(), (&'w Answer, String)> {
    for answer in &watcher.answers {
        for events in answer.events.chunk_by(|one, next| of(one) == of(next)) {
            let at = of(&events[0]);
            if !watcher.due_in(changes, at).map(|e| &e.kv).eq(events.iter().map(|e| &e.kv)) {
                return Err((answer, format!("revision {at} did not come whole")));
            }
        }
    }
    Ok(())
}

/// The first event is the first from its start on.
fn resumable<'w>(watcher: &'w Watcher, changes: &Changes) -> Result<(), (&'w Answer, String)> {
    match watcher.told().next().filter(|(_, first)| watcher.due(changes).next().map(of) != Some(of(first))) {
        Some((answer, first)) => Err((answer, format!("it began with revision {}", of(first)))),
        None => Ok(()),
    }
}

/// None is left out between two others.
fn reliable<'w>(watcher: &'w Watcher, changes: &Changes) -> Result<(), (&'w Answer, String)> {
    match watcher.told().zip(watcher.due(changes)).find(|((_, told), due)| of(told) != of(due)) {
        Some(((answer, _), due)) => Err((answer, format!("revision {} was left out", of(due)))),
        None => Ok(()),
    }
}

/// A client may resume behind the revision that an answer names: no event up to it is still to come, and none behind it has come.
fn bookmarkable<'w>(watcher: &'w Watcher, changes: &Changes) -> Result<(), (&'w Answer, String)> {
    let mut due = watcher.due(changes).peekable();
    let mut reached = watcher.start - 1;
    for answer in &watcher.answers {
        let claimed = answer.revision;
        reached = due.by_ref().take(answer.events.len()).map(of).fold(reached, i64::max);
        if claimed < reached {
            return Err((answer, format!("an answer names revision {claimed}, and the watcher was at {reached}")));
        }
        if let Some(missing) = due.peek().map(|event| of(event)).filter(|next| *next <= claimed) {
            return Err((answer, format!("an answer names revision {claimed} before {missing} has come")));
        }
        reached = claimed;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
