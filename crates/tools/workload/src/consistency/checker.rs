//! Checks each read against its level.
//!
//! | level | the version that a read shows |
//! |---|---|
//! | any | was written by a write that was sent before the read ended, and not refused |
//! | session | is no older than any that its session has written or read, at any level |
//! | bounded | is no older than any that was acknowledged more than the bound before the read was sent |
//! | linearizable | is no older than any that was acknowledged before the read was sent |
//!
//! A session is a connection together with the sessions whose tokens it has accepted. The session rule does not bind linearizable reads: a
//! follower may apply a write, and show it to a weak read, before the leader has applied and acknowledged it.

use super::NAME;
use super::events::{self, Event};
use crate::calls::broken;
use crate::{Coverage, Operation, Violation};
use bytes::Bytes;
use command::Consistency;
use std::collections::BTreeMap;
use stdx::Mono;

const MILLION: u64 = 1_000_000;

/// A version of a key, and the position of the operation that was told it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Seen {
    version: u64,
    position: usize,
}

/// The newest version of each key that a session has seen.
type Floors = BTreeMap<Bytes, Seen>;

#[derive(Default)]
struct ReadState {
    level: Consistency,
    floors: Floors,
}

/// All writes to one key.
#[derive(Default)]
struct Writes {
    /// When each was sent, in order.
    sent: Vec<Mono>,
    /// When each acknowledgement arrived, in order, with the newest version acknowledged until then.
    acknowledged: Vec<(Mono, Seen)>,
    /// For puts, by value: when it was sent, and its version if it was acknowledged.
    values: BTreeMap<Bytes, (Mono, Option<u64>)>,
}

impl Writes {
    fn newest_at(&self, time: Mono) -> Option<Seen> {
        let count = self.acknowledged.partition_point(|(at, _)| *at <= time);
        self.acknowledged[..count].last().map(|(_, seen)| *seen)
    }

    /// Whether the writes that were sent until `time` can have produced this version and value.
    fn explain(&self, version: u64, value: Option<&Bytes>, time: Mono) -> bool {
        match value {
            None => version <= self.sent.partition_point(|at| *at <= time) as u64,
            Some(value) => {
                self.values.get(value).is_some_and(|(at, told)| *at <= time && told.is_none_or(|told| told == version))
            }
        }
    }
}

/// One read.
struct Read<'a> {
    key: &'a Bytes,
    level: Consistency,
    seen: Seen,
    value: Option<&'a Bytes>,
    /// What its session had seen of the key.
    floor: Option<Seen>,
}

struct Checker<'a> {
    history: &'a [Operation],
    drift_ppm: u64,
    writes: BTreeMap<Bytes, Writes>,
    /// When each token was issued, and what its session had seen. Different sessions may get the same text.
    tokens: BTreeMap<Bytes, Vec<(Mono, Floors)>>,
    coverage: Vec<Coverage>,
}

/// Checks the operations on keys that start with `prefix`. Returns the cases that the history covers.
pub(super) fn check(history: &[Operation], prefix: &str, drift_ppm: u64) -> Result<Vec<Coverage>, Violation> {
    let is_ours = |operation: &Operation| {
        operation.request.commands.iter().flatten().any(|word| word.starts_with(prefix.as_bytes()))
    };
    let mut operations = Vec::new();
    for (position, operation) in history.iter().enumerate().filter(|(_, operation)| is_ours(operation)) {
        operations.push((position, events::of(position, operation)?));
    }
    let writes = index_writes(history, &operations);
    let mut checker = Checker { history, drift_ppm, writes, tokens: BTreeMap::new(), coverage: Vec::new() };
    let mut sessions: BTreeMap<u64, ReadState> = BTreeMap::new();
    for (position, events) in &operations {
        let session = sessions.entry(history[*position].connection).or_default();
        events.iter().try_for_each(|event| checker.apply(session, *position, event))?;
    }
    Ok(checker.coverage)
}

fn index_writes(history: &[Operation], operations: &[(usize, Vec<Event>)]) -> BTreeMap<Bytes, Writes> {
    let mut by_key: BTreeMap<Bytes, Writes> = BTreeMap::new();
    for (position, event) in operations.iter().flat_map(|(at, events)| events.iter().map(|event| (*at, event))) {
        let Event::Write { key, version, value } = event else { continue };
        let (writes, operation) = (by_key.entry(key.clone()).or_default(), &history[position]);
        writes.sent.push(operation.invoked);
        writes.acknowledged.extend(version.map(|version| (operation.ended, Seen { version, position })));
        writes.values.extend(value.clone().map(|value| (value, (operation.invoked, *version))));
    }
    for writes in by_key.values_mut() {
        writes.acknowledged.sort_unstable();
        for at in 1..writes.acknowledged.len() {
            writes.acknowledged[at].1 = writes.acknowledged[at].1.max(writes.acknowledged[at - 1].1);
        }
    }
    by_key
}

fn raise(floors: &mut Floors, key: &Bytes, seen: Seen) {
    let floor = floors.entry(key.clone()).or_insert(seen);
    if seen.version > floor.version {
        *floor = seen;
    }
}

impl Checker<'_> {
    fn apply(&mut self, session: &mut ReadState, position: usize, event: &Event) -> Result<(), Violation> {
        let operation = &self.history[position];
        match event {
            Event::LevelSet(level) => session.level = *level,
            Event::TokenIssued(token) => {
                self.tokens.entry(token.clone()).or_default().push((operation.ended, session.floors.clone()));
            }
            Event::TokenAccepted(token) => {
                let issues = self.tokens.get(token).into_iter().flatten();
                if let Some((_, floors)) = issues.rev().find(|(issued, _)| *issued <= operation.invoked) {
                    floors.iter().for_each(|(key, seen)| raise(&mut session.floors, key, *seen));
                }
            }
            Event::Write { version: None, .. } => {}
            Event::Write { key, version: Some(version), .. } => {
                if let Some(floor) = session.floors.get(key).filter(|floor| floor.version >= *version) {
                    let (client, seen) = (operation.client.0, floor.version);
                    let what = format!("client {client} wrote version {version} after its session had seen {seen}");
                    return Err(broken(NAME, what, key, &[position, floor.position]));
                }
                raise(&mut session.floors, key, Seen { version: *version, position });
            }
            Event::Read { key, level, version, value } => {
                let (level, seen) = (level.unwrap_or(session.level), Seen { version: *version, position });
                let read = Read { key, level, seen, value: value.as_ref(), floor: session.floors.get(key).copied() };
                self.check_read(&read)?;
                self.count(&read);
                raise(&mut session.floors, key, seen);
            }
        }
        Ok(())
    }

    fn check_read(&self, read: &Read<'_>) -> Result<(), Violation> {
        let Read { key, level, seen: Seen { version, position }, value, floor } = *read;
        let (operation, none) = (&self.history[position], Writes::default());
        let writes = self.writes.get(key).unwrap_or(&none);
        let fail = |why: String, other: usize| {
            let what = format!("client {} read version {version} at level {level}, {why}", operation.client.0);
            Err(broken(NAME, what, key, &[position, other]))
        };
        if !writes.explain(version, value, operation.ended) {
            return fail("which nobody had written".to_owned(), position);
        }
        let bound_ms = match level {
            Consistency::Linearizable => Some(0),
            Consistency::Bounded(ms) => Some(u64::from(ms)),
            Consistency::Session | Consistency::Eventual => None,
        };
        if let Some(floor) = floor.filter(|floor| level == Consistency::Session && floor.version > version) {
            return fail(format!("but its session had seen version {}", floor.version), floor.position);
        }
        // A slow clock takes longer than the bound to measure it.
        let bound_ns = bound_ms.map(|ms| (ms * MILLION).div_ceil(MILLION - self.drift_ppm) * MILLION);
        let due = bound_ns.and_then(|ns| writes.newest_at(Mono(operation.invoked.0.checked_sub(ns)?)));
        if let Some(due) = due.filter(|due| due.version > version) {
            let age = operation.invoked.since(self.history[due.position].ended).as_millis();
            return fail(format!("but version {} had been acknowledged {age} ms before", due.version), due.position);
        }
        Ok(())
    }

    /// A read that misses an acknowledged write was not served by the leader.
    fn count(&mut self, read: &Read<'_>) {
        let operation = &self.history[read.seen.position];
        let newest = self.writes.get(read.key).and_then(|writes| writes.newest_at(operation.invoked));
        if newest.is_none_or(|newest| newest.version <= read.seen.version) {
            return;
        }
        self.coverage.extend(match read.level {
            Consistency::Linearizable => None,
            Consistency::Session => Some(Coverage::StaleSessionRead),
            Consistency::Bounded(_) => Some(Coverage::StaleBoundedRead),
            Consistency::Eventual => Some(Coverage::StaleEventualRead),
        });
        let is_from_elsewhere = |floor: Seen| self.history[floor.position].node != operation.node;
        if read.level == Consistency::Session && read.floor.is_some_and(is_from_elsewhere) {
            self.coverage.push(Coverage::StaleTokenRead);
        }
        self.coverage.extend(read.value.map(|_| Coverage::StaleEtcdRead));
    }
}
