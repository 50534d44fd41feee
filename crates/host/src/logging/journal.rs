//! The recent events and log lines of this process, in bounded rings.

use crate::clock;
use api::{Event, EventQuery, EventSeverity};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use stdx::WallMs;
use tracing::field::{Field, Visit};
use tracing::{Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Entries in each ring. The oldest is dropped for a new one.
const ENTRIES_MAX: usize = 1_000;
/// Longer messages and fields are cut.
const TEXT_CHARS_MAX: usize = 300;

static JOURNAL: Mutex<Journal> = Mutex::new(Journal::new());

struct Journal {
    /// Events of severity info, and the others: routine events never displace a warning.
    events: [VecDeque<Event>; 2],
    /// All lines, whether or not they are events.
    lines: VecDeque<Event>,
    last_seq: u64,
    /// The number of the latest event.
    revision: u64,
    is_restored: bool,
}

impl Journal {
    const fn new() -> Journal {
        let events = [VecDeque::new(), VecDeque::new()];
        Journal { events, lines: VecDeque::new(), last_seq: 0, revision: 0, is_restored: false }
    }

    fn record(&mut self, mut line: Event) {
        self.last_seq += 1;
        line.seq = self.last_seq;
        if !line.kind.is_empty() {
            self.revision = line.seq;
            push(self.ring_of(&line), line.clone());
        }
        push(&mut self.lines, line);
    }

    fn ring_of(&mut self, event: &Event) -> &mut VecDeque<Event> {
        &mut self.events[usize::from(event.severity > EventSeverity::Info)]
    }

    fn restore(&mut self, earlier: Vec<Event>) {
        if std::mem::replace(&mut self.is_restored, true) {
            return;
        }
        let own = std::mem::take(&mut self.events);
        for event in earlier.into_iter().chain(own.into_iter().flatten()) {
            push(self.ring_of(&event), event);
        }
    }
}

fn push(ring: &mut VecDeque<Event>, entry: Event) {
    if ring.len() == ENTRIES_MAX {
        ring.pop_front();
    }
    ring.push_back(entry);
}

/// The newest events that match, newest first. `node` is this node, and `limit` replaces that of the query.
pub fn query(node: u64, query: &EventQuery, limit: usize) -> Vec<Event> {
    let matches = |event: &&Event| {
        (query.since_ms.unwrap_or(0)..query.until_ms.unwrap_or(u64::MAX)).contains(&event.time_ms)
            && query.severity.is_none_or(|least| event.severity >= least)
            && query.node.is_none_or(|wanted| wanted == node)
            && (query.kinds.is_empty() || query.kinds.contains(&event.kind))
    };
    let journal = JOURNAL.lock();
    let mut events: Vec<&Event> = journal.events.iter().flatten().filter(matches).collect();
    events.sort_by_key(|event| std::cmp::Reverse((event.time_ms, event.seq)));
    events.into_iter().take(limit).map(|event| Event { node, ..event.clone() }).collect()
}

/// The latest lines, oldest first. `node` is this node.
pub fn lines(node: u64) -> Vec<Event> {
    JOURNAL.lock().lines.iter().map(|line| Event { node, ..line.clone() }).collect()
}

/// Changes whenever an event is recorded.
pub fn revision() -> u64 {
    JOURNAL.lock().revision
}

/// All events, for [`restore`].
pub fn snapshot() -> Vec<Event> {
    JOURNAL.lock().events.iter().flatten().cloned().collect()
}

/// Puts the events of earlier processes before those of this one. Only the first call does so.
pub fn restore(earlier: Vec<Event>) {
    JOURNAL.lock().restore(earlier);
}

/// Corrects the times of events after the cluster time has stepped.
pub(crate) fn redate(from: WallMs, to: WallMs) {
    let journal = &mut *JOURNAL.lock();
    journal.events.iter_mut().flatten().for_each(|event| super::redating::redate(event, from, to));
    journal.last_seq += 1;
    journal.revision = journal.last_seq;
}

/// Records every line of level info and above.
pub(super) struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let severity = match *event.metadata().level() {
            Level::ERROR => EventSeverity::Error,
            Level::WARN => EventSeverity::Warning,
            Level::INFO => EventSeverity::Info,
            _ => return,
        };
        let Fields { kind, message, others } = Fields::of(event);
        // The time is read under the lock, so that `redate` misses no event.
        let mut journal = JOURNAL.lock();
        let line = Event { time_ms: clock::wall().0, node: 0, seq: 0, severity, kind, message, fields: others };
        journal.record(line);
    }
}

/// The fields of a line.
#[derive(Default)]
pub(super) struct Fields {
    /// The field `event`; empty without one.
    pub kind: String,
    pub message: String,
    pub others: BTreeMap<String, Value>,
}

impl Fields {
    pub fn of(event: &tracing::Event<'_>) -> Fields {
        let mut fields = Fields::default();
        event.record(&mut fields);
        fields
    }

    fn insert(&mut self, field: &Field, value: impl Into<Value>) {
        self.others.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        let text = match value.char_indices().nth(TEXT_CHARS_MAX) {
            Some((end, _)) => format!("{}…", &value[..end]),
            None => value.to_owned(),
        };
        match field.name() {
            "event" => self.kind = text,
            "message" => self.message = text,
            _ => self.insert(field, text),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.insert(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.insert(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.insert(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.insert(field, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(severity: EventSeverity, kind: &str) -> Event {
        let (message, fields) = Default::default();
        Event { time_ms: 0, node: 0, seq: 0, severity, kind: kind.to_owned(), message, fields }
    }

    #[test]
    fn routine_events_displace_no_warning_and_restored_events_come_first() {
        let mut journal = Journal::new();
        journal.record(line(EventSeverity::Error, "disk-full"));
        (0..2 * ENTRIES_MAX).for_each(|_| journal.record(line(EventSeverity::Info, "leader-elected")));
        journal.record(line(EventSeverity::Warning, ""));
        for _ in 0..2 {
            journal.restore(vec![line(EventSeverity::Warning, "node-suspected"), line(EventSeverity::Info, "started")]);
        }
        let [routine, problems] = journal.events.each_ref().map(|ring| Vec::from_iter(ring.iter().map(|e| &*e.kind)));
        assert_eq!((routine, problems), (vec!["leader-elected"; ENTRIES_MAX], vec!["node-suspected", "disk-full"]));
        assert_eq!(journal.lines.len(), ENTRIES_MAX);
    }
}
