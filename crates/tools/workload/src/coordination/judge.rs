//! Compares every answer with the history of changes, which the conclusion reads whole.

mod watches;

use super::watchers::answers;
use super::{Listen, NAME, request};
use crate::resolution::{Resolution, resolution};
use crate::{Operation, Outcome, Violation};
use bytes::Bytes;
use command::{Coordinate, Reply};
use etcd::etcdserverpb::request_op::Request as Op;
use etcd::etcdserverpb::{
    DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
    WatchResponse,
};
use etcd::mvccpb::{Event, KeyValue};
use prost::Message;
use std::collections::BTreeMap;
use stdx::Mono;

/// What an answered request says about its revision.
enum Claim {
    /// The keys of a span are these.
    Reads(RangeRequest, Vec<KeyValue>),
    /// These puts, and nothing else of this workload, are the revision.
    Puts(Vec<PutRequest>),
    /// So many keys of a span were deleted.
    Deletes(RangeRequest, i64),
    /// A key was written in this revision last, when its compare was decided; or was not.
    Compared(Bytes, i64, bool),
}

struct Found {
    revision: i64,
    position: usize,
    claim: Claim,
}

/// What each revision changed.
type Changes = BTreeMap<i64, Vec<Event>>;

/// The present as of one revision, and what led to it.
struct Truth<'a> {
    keys: BTreeMap<Bytes, KeyValue>,
    changes: &'a Changes,
}

fn broken(what: String, positions: &[usize]) -> Violation {
    Violation { workload: NAME, what, key: None, operations: positions.to_vec(), undecided: false }
}

/// Judges the requests to the keyspace, and all that watchers were told.
pub(super) fn judge(history: &[Operation]) -> Result<(), Violation> {
    let mut found = Vec::new();
    let mut last = None;
    for (position, operation) in history.iter().enumerate() {
        let Some(work) = operation.request.commands.first().and_then(|words| request(words)) else { continue };
        let Outcome::Answered(replies) = &operation.outcome else { continue };
        let Some(Reply::Bulk(answer)) = replies.first() else { continue };
        if let Coordinate::Events { after: 0, max_bytes: u32::MAX, .. } = work {
            last = WatchResponse::decode(answer.clone()).ok();
        } else {
            claims(&work, answer, position, &mut found).ok_or_else(|| {
                broken("an answer does not decode, or lacks what was asked for".to_owned(), &[position])
            })?;
        }
    }
    let Some(last) = last else { return Ok(()) };
    let end = revision(last.header.as_ref());
    if let Some(late) = found.iter().find(|f| f.revision > end) {
        return Err(beyond(end, late.revision, late.position));
    }
    real_time(history, &found)?;
    written_once(history, &last.events)?;
    let changes = changes(last.events)?;
    replay(found, &changes)?;
    watches::judge(history, &changes, end)
}

/// An answer is about a revision of which the history that was read says nothing.
fn beyond(end: i64, revision: i64, position: usize) -> Violation {
    let what = format!("the last replica asked had revision {end}, an answer {revision}");
    Violation { undecided: true, ..broken(what, &[position]) }
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// What an answer claims; `None` when it makes no sense.
fn claims(work: &Coordinate, answer: &Bytes, position: usize, out: &mut Vec<Found>) -> Option<()> {
    let mut claim = |revision, claim| out.push(Found { revision, position, claim });
    match work {
        Coordinate::Range { request, .. } => {
            let answer = RangeResponse::decode(answer.clone()).ok()?;
            claim(revision(answer.header.as_ref()), Claim::Reads(request.clone(), answer.kvs));
        }
        Coordinate::Put(request) => {
            let answer = PutResponse::decode(answer.clone()).ok()?;
            claim(revision(answer.header.as_ref()), Claim::Puts(vec![request.clone()]));
        }
        Coordinate::DeleteRange(request) => {
            let answer = DeleteRangeResponse::decode(answer.clone()).ok()?;
            let span =
                RangeRequest { key: request.key.clone(), range_end: request.range_end.clone(), ..Default::default() };
            claim(revision(answer.header.as_ref()), Claim::Deletes(span, answer.deleted));
        }
        Coordinate::Txn(request) => {
            let answer = TxnResponse::decode(answer.clone()).ok()?;
            swapped(request, answer, &mut claim)?;
        }
        _ => {}
    }
    Some(())
}

fn puts_of(request: &TxnRequest) -> impl Iterator<Item = &PutRequest> {
    request.success.iter().filter_map(|op| match &op.request {
        Some(Op::RequestPut(put)) => Some(put),
        _ => None,
    })
}

fn swapped(request: &TxnRequest, answer: TxnResponse, claim: &mut impl FnMut(i64, Claim)) -> Option<()> {
    use etcd::etcdserverpb::compare::TargetUnion;
    use etcd::etcdserverpb::response_op::Response;
    let at = revision(answer.header.as_ref());
    let compare = request.compare.first()?;
    let Some(TargetUnion::ModRevision(seen)) = compare.target_union else { return None };
    if answer.succeeded {
        // Compared before it was written.
        claim(at - 1, Claim::Compared(compare.key.clone(), seen, true));
        claim(at, Claim::Puts(puts_of(request).cloned().collect()));
        return Some(());
    }
    claim(at, Claim::Compared(compare.key.clone(), seen, false));
    let Some(Response::ResponseRange(read)) = answer.responses.into_iter().next()?.response else { return None };
    let span = RangeRequest { key: compare.key.clone(), ..Default::default() };
    claim(at, Claim::Reads(span, read.kvs));
    Some(())
}

/// A request that follows a response or a watch event sees its revision, and writes a later one. Watchers may lag behind.
fn real_time(history: &[Operation], found: &[Found]) -> Result<(), Violation> {
    let mut by_end: Vec<(Mono, i64, usize)> = found
        .iter()
        .filter(|f| !matches!(f.claim, Claim::Compared(..)))
        .map(|f| (history[f.position].ended, f.revision, f.position))
        .chain(watched_revisions(history))
        .collect();
    by_end.sort_unstable();
    // The highest revision that was answered up to each of these times.
    let mut highest = (0, 0);
    let known: Vec<(Mono, (i64, usize))> = by_end
        .iter()
        .map(|(ended, revision, position)| {
            highest = highest.max((*revision, *position));
            (*ended, highest)
        })
        .collect();
    for Found { revision, position, claim } in found {
        let before = known.partition_point(|(ended, _)| *ended <= history[*position].invoked);
        let Some((_, (known, earlier))) = before.checked_sub(1).map(|at| known[at]) else { continue };
        let writes = matches!(claim, Claim::Puts(_)) || matches!(claim, Claim::Deletes(_, n) if *n > 0);
        if !matches!(claim, Claim::Compared(..)) && (*revision < known || (writes && *revision == known)) {
            let what = format!("revision {revision} was answered to a request that came after revision {known}");
            return Err(broken(what, &[*position, earlier]));
        }
    }
    Ok(())
}

/// For each operation that received watch events: its end, their highest revision, and its position.
fn watched_revisions(history: &[Operation]) -> impl Iterator<Item = (Mono, i64, usize)> {
    history.iter().enumerate().filter_map(|(position, operation)| {
        let Outcome::Answered(replies) = &operation.outcome else { return None };
        Listen::of(operation.request.commands.first()?)?;
        let events = answers(replies.first()?)?.into_iter().flat_map(|answer| answer.events);
        let highest = events.filter_map(|event| Some(event.kv?.mod_revision)).max()?;
        Some((operation.ended, highest, position))
    })
}

/// Values are unique: none is written twice, and none that was refused.
fn written_once(history: &[Operation], events: &[Event]) -> Result<(), Violation> {
    let mut written: BTreeMap<(&Bytes, &Bytes), i64> = BTreeMap::new();
    for kv in events.iter().filter(|e| e.r#type == 0).filter_map(|e| e.kv.as_ref()) {
        if let Some(earlier) = written.insert((&kv.key, &kv.value), kv.mod_revision) {
            let what = format!("a value was written in revisions {earlier} and {}", kv.mod_revision);
            return Err(broken(what, &[]));
        }
    }
    for (position, operation) in history.iter().enumerate() {
        let Outcome::Answered(replies) = &operation.outcome else { continue };
        let refused = replies.first().is_some_and(|reply| resolution(reply) == Resolution::Refused);
        let work = operation.request.commands.first().and_then(|words| request(words)).filter(|_| refused);
        let puts = match &work {
            Some(Coordinate::Put(put)) => vec![put],
            Some(Coordinate::Txn(txn)) => puts_of(txn).collect(),
            _ => continue,
        };
        if let Some(revision) = puts.into_iter().find_map(|put| written.get(&(&put.key, &put.value))) {
            return Err(broken(format!("a write that was refused is revision {revision}"), &[position]));
        }
    }
    Ok(())
}

/// Events by revision. What a key held before each is taken from the earlier ones, not from the keyspace's word.
fn changes(events: Vec<Event>) -> Result<Changes, Violation> {
    let mut changes = Changes::new();
    let mut keys = BTreeMap::new();
    for event in events {
        let kv = event.kv.clone().unwrap_or_default();
        let revision = kv.mod_revision;
        if changes.last_key_value().is_some_and(|(last, _)| *last > revision) {
            return Err(broken(format!("revision {revision} was told after a later one"), &[]));
        }
        let prev_kv = if event.r#type == 0 { keys.insert(kv.key.clone(), kv) } else { keys.remove(&kv.key) };
        changes.entry(revision).or_default().push(Event { prev_kv, ..event });
    }
    Ok(changes)
}

fn replay(mut found: Vec<Found>, changes: &Changes) -> Result<(), Violation> {
    let mut truth = Truth { keys: BTreeMap::new(), changes };
    found.sort_by_key(|f| f.revision);
    let mut at = 0;
    for Found { revision, position, claim } in found {
        let next: Vec<i64> = truth.between(at, revision).map(|(revision, _)| *revision).collect();
        next.into_iter().for_each(|revision| truth.apply(revision));
        at = revision.max(at);
        if !truth.admits(revision, &claim) {
            let what = match &claim {
                Claim::Reads(..) => "a read does not show the keys as they were",
                Claim::Puts(_) => "a put is not what the revision it was told changed",
                Claim::Deletes(..) => "a deletion is not what the revision it was told changed",
                Claim::Compared(..) => "a compare was decided wrongly",
            };
            return Err(broken(format!("{what} (revision {revision})"), &[position]));
        }
    }
    Ok(())
}

impl Truth<'_> {
    /// What happened after one revision, up to another.
    fn between(&self, after: i64, last: i64) -> impl Iterator<Item = (&i64, &Vec<Event>)> {
        self.changes.range(after.saturating_add(1)..).take_while(move |(revision, _)| **revision <= last)
    }

    fn apply(&mut self, revision: i64) {
        for event in self.changes.get(&revision).into_iter().flatten() {
            let Some(kv) = &event.kv else { continue };
            if event.r#type == 0 {
                self.keys.insert(kv.key.clone(), kv.clone());
            } else {
                self.keys.remove(&kv.key);
            }
        }
    }

    /// Whether a claim about the revision reached is true.
    fn admits(&self, revision: i64, claim: &Claim) -> bool {
        let changed = || self.changes.get(&revision).into_iter().flatten();
        match claim {
            Claim::Reads(span, kvs) => {
                self.keys.values().filter(|kv| covers(&span.key, &span.range_end, &kv.key)).eq(kvs)
            }
            Claim::Puts(puts) => {
                let written = changed().filter(|e| e.r#type == 0).filter_map(|e| e.kv.as_ref());
                written.map(|kv| (&kv.key, &kv.value)).eq(puts.iter().map(|put| (&put.key, &put.value)))
            }
            Claim::Deletes(span, deleted) => {
                let gone = changed().filter(|e| e.r#type != 0).filter_map(|e| e.kv.as_ref());
                let gone = gone.filter(|kv| covers(&span.key, &span.range_end, &kv.key)).count() as i64;
                self.keys.keys().all(|key| !covers(&span.key, &span.range_end, key))
                    && (*deleted == 0 || gone == *deleted)
            }
            Claim::Compared(key, seen, equal) => {
                (self.keys.get(key).map_or(0, |kv| kv.mod_revision) == *seen) == *equal
            }
        }
    }
}

/// Whether a key is in a span as requests give it.
fn covers(first: &Bytes, range_end: &Bytes, key: &Bytes) -> bool {
    if range_end.is_empty() { key == first } else { first <= key && key < range_end }
}

#[cfg(test)]
mod tests;
