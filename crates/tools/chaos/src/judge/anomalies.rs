//! Counts lost writes and stale reads. A checker stops at its first violation, so this goes through the history again.
//!
//! It counts only what is certain, in the workloads whose writes are unique and are never erased:
//!
//! - A write is *lost* if it was acknowledged and the final read lacks it.
//! - A read is *stale* if it lacks a write that was acknowledged before the read began, and that the final read has.

use crate::Subject;
use bytes::Bytes;
use command::{Coordinate, Reply};
use etcd::etcdserverpb::request_op::Request as Op;
use etcd::etcdserverpb::{RangeResponse, TxnResponse, WatchResponse};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use stdx::Mono;
use workload::{Operation, Outcome, coordination};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Anomalies {
    /// The acknowledged writes that were looked for.
    pub traced: usize,
    /// When each lost write was acknowledged.
    pub lost: Vec<Mono>,
    /// When each stale read began.
    pub stale: Vec<Mono>,
}

impl Anomalies {
    /// `None` if the workload's writes cannot be traced, or its final reads failed.
    pub(super) fn of(subject: &Subject) -> Option<Anomalies> {
        let (history, last) = subject.history.split_at(*subject.final_reads.as_ref().ok()?);
        match subject.workload.name() {
            "set" | "append" => Some(of_collections(history, last)),
            "coordination" => of_revisions(history, last),
            _ => None,
        }
    }
}

/// The commands that succeeded, each with its operation and reply.
fn successes(history: &[Operation]) -> impl Iterator<Item = (&Operation, &[Bytes], &Reply)> {
    history.iter().flat_map(|operation| {
        let replies = if let Outcome::Answered(replies) = &operation.outcome { &replies[..] } else { &[] };
        let pairs = operation.request.commands.iter().zip(replies).filter(|(_, reply)| !reply.is_error());
        pairs.map(move |(words, reply)| (operation, &words[..], reply))
    })
}

/// What a read of a collection shows: of a hash's fields, or of a string's appended tokens.
enum View<'a> {
    All(BTreeSet<&'a [u8]>),
    Without(&'a [u8]),
    Elements(usize),
    Bytes(usize),
}

impl<'a> View<'a> {
    fn of(words: &'a [Bytes], reply: &'a Reply) -> Option<View<'a>> {
        let field = |reply: &'a Reply| if let Reply::Bulk(field) = reply { Some(&field[..]) } else { None };
        Some(match (&words.first()?[..], reply) {
            (b"HGETALL", Reply::Array(pairs)) => View::All(pairs.iter().step_by(2).filter_map(field).collect()),
            (b"GET", Reply::Bulk(text)) => View::All(text.split_inclusive(|byte| *byte == b';').collect()),
            (b"GET", Reply::Null) => View::All(BTreeSet::new()),
            (b"HGET", Reply::Null) | (b"HEXISTS", Reply::Integer(0)) => View::Without(words.get(2)?),
            (b"HLEN", Reply::Integer(length)) => View::Elements(usize::try_from(*length).ok()?),
            (b"STRLEN", Reply::Integer(length)) => View::Bytes(usize::try_from(*length).ok()?),
            _ => return None,
        })
    }

    fn lacks_any(&self, mut due: impl Iterator<Item = &'a [u8]>) -> bool {
        match self {
            View::All(seen) => due.any(|element| !seen.contains(element)),
            View::Without(absent) => due.any(|element| element == *absent),
            View::Elements(length) => due.count() > *length,
            View::Bytes(length) => due.map(<[u8]>::len).sum::<usize>() > *length,
        }
    }
}

fn of_collections(history: &[Operation], last: &[Operation]) -> Anomalies {
    let mut finals = BTreeMap::new();
    for (_, words, reply) in successes(last) {
        if let (Some(key), Some(View::All(elements))) = (words.get(1), View::of(words, reply)) {
            finals.insert(key, elements);
        }
    }
    let mut found = Anomalies::default();
    // The elements of each key that survived, with the time of their acknowledgement.
    let mut survivors: BTreeMap<&Bytes, Vec<(Mono, &[u8])>> = BTreeMap::new();
    for (operation, words, _) in successes(history) {
        let [name, key, rest @ ..] = words else { continue };
        let is_write = matches!(&name[..], b"HSET" | b"HSETNX" | b"APPEND");
        let Some(present) = finals.get(key).filter(|_| is_write) else { continue };
        let elements = rest.iter().step_by(2).map(|element| &element[..]);
        found.traced += 1;
        if elements.clone().all(|element| present.contains(element)) {
            survivors.entry(key).or_default().extend(elements.map(|element| (operation.ended, element)));
        } else {
            found.lost.push(operation.ended);
        }
    }
    for (operation, words, reply) in successes(history) {
        let Some((view, elements)) = View::of(words, reply).zip(words.get(1).and_then(|key| survivors.get(key))) else {
            continue;
        };
        let due = elements.iter().filter(|(acknowledged, _)| *acknowledged <= operation.invoked);
        found.stale.extend(view.lacks_any(due.map(|(_, element)| *element)).then_some(operation.invoked));
    }
    found
}

/// The final read of the coordination workload is the history of events, which has every put with its revision.
fn of_revisions(history: &[Operation], last: &[Operation]) -> Option<Anomalies> {
    let (_, _, Reply::Bulk(events)) = successes(last).last()? else { return None };
    let events = WatchResponse::decode(events.clone()).ok()?.events;
    let revisions: BTreeMap<_, _> =
        events.into_iter().filter_map(|event| event.kv).map(|kv| ((kv.key, kv.value), kv.mod_revision)).collect();
    let (mut found, mut reads) = (Anomalies::default(), Vec::new());
    // The puts of each key that survived: when each was acknowledged, and its revision.
    let mut survivors: BTreeMap<Bytes, Vec<(Mono, i64)>> = BTreeMap::new();
    for (operation, words, reply) in successes(history) {
        let (Some(work), Reply::Bulk(response)) = (coordination::request(words), reply) else { continue };
        let puts = match work {
            Coordinate::Put(put) => vec![put],
            Coordinate::Txn(txn) if TxnResponse::decode(response.clone()).ok()?.succeeded => {
                let ops = txn.success.into_iter().filter_map(|op| op.request);
                ops.filter_map(|op| if let Op::RequestPut(put) = op { Some(put) } else { None }).collect()
            }
            Coordinate::Range { request, .. } => {
                reads.push((
                    operation.invoked,
                    request,
                    RangeResponse::decode(response.clone()).ok()?.header?.revision,
                ));
                continue;
            }
            _ => continue,
        };
        found.traced += 1;
        let placed = puts.into_iter().map(|put| Some((*revisions.get(&(put.key.clone(), put.value))?, put.key)));
        match placed.collect::<Option<Vec<_>>>() {
            Some(all) => {
                all.into_iter().for_each(|(at, key)| survivors.entry(key).or_default().push((operation.ended, at)))
            }
            None => found.lost.push(operation.ended),
        }
    }
    for (began, range, revision) in reads {
        let is_read = |key: &Bytes| *key == range.key || (range.key <= *key && *key < range.range_end);
        let mut puts = survivors.iter().filter(|(key, _)| is_read(key)).flat_map(|(_, puts)| puts);
        found.stale.extend(puts.any(|(acknowledged, at)| *acknowledged <= began && *at > revision).then_some(began));
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::tests::{ms, operation};
    use etcd::etcdserverpb::{PutRequest, RangeRequest, ResponseHeader};
    use etcd::mvccpb::{Event, KeyValue};

    fn text(text: &'static str) -> Option<Reply> {
        Some(Reply::Bulk(text.into()))
    }

    #[test]
    fn only_acknowledged_writes_are_lost_and_missing_a_lost_write_is_not_stale() {
        let history = [
            operation("APPEND k 1;", 10, Some(Reply::Integer(2))),
            operation("APPEND k 2;", 20, Some(Reply::Integer(4))),
            operation("APPEND k 3;", 30, None),
            operation("APPEND k 4;", 40, Some(Reply::error("TRYAGAIN no"))),
            operation("GET k", 50, text("1;")),
            operation("STRLEN k", 60, Some(Reply::Integer(2))),
        ];
        let found = of_collections(&history, &[operation("GET k", 99, text("1;"))]);
        assert_eq!(found, Anomalies { traced: 2, lost: vec![ms(21)], stale: Vec::new() });
    }

    #[test]
    fn a_read_is_stale_if_it_lacks_an_earlier_write_but_not_a_concurrent_one() {
        let history = [
            operation("HSET k a 1 b 2", 10, Some(Reply::Integer(2))),
            operation("HGET k a", 10, Some(Reply::Null)),
            operation("HGET k b", 20, Some(Reply::Null)),
            operation("HEXISTS k other", 30, Some(Reply::Integer(0))),
            operation("HLEN k", 40, Some(Reply::Integer(1))),
            operation("HGETALL k", 50, Some(Reply::Array(Vec::new()))),
        ];
        let all = Reply::Array(["a", "1", "b", "2"].into_iter().filter_map(text).collect());
        let found = of_collections(&history, &[operation("HGETALL k", 99, Some(all))]);
        assert_eq!(found, Anomalies { traced: 1, lost: Vec::new(), stale: vec![ms(20), ms(40), ms(50)] });
    }

    #[test]
    fn puts_are_looked_for_in_the_history_of_events() {
        let call = |work: Coordinate, at, response: Vec<u8>| {
            let mut call = operation("", at, Some(Reply::Bulk(response.into())));
            call.request.commands = vec![coordination::words(&work)];
            call
        };
        let put = |value: &'static str, at| {
            call(
                Coordinate::Put(PutRequest { key: "k".into(), value: value.into(), ..Default::default() }),
                at,
                Vec::new(),
            )
        };
        let read = |key: &'static str, revision, at| {
            let request = RangeRequest { key: key.into(), ..Default::default() };
            let header = Some(ResponseHeader { revision, ..Default::default() });
            let response = RangeResponse { header, ..Default::default() }.encode_to_vec();
            call(Coordinate::Range { request, page_bytes: 0 }, at, response)
        };
        let kv = KeyValue { key: "k".into(), value: "v1".into(), mod_revision: 2, ..Default::default() };
        let events = WatchResponse { events: vec![Event { kv: Some(kv), ..Default::default() }], ..Default::default() };
        let last = operation("events", 99, Some(Reply::Bulk(events.encode_to_vec().into())));
        let history = [put("v1", 10), put("v2", 20), read("k", 1, 30), read("other", 1, 40), read("k", 2, 50)];
        let expected = Anomalies { traced: 2, lost: vec![ms(21)], stale: vec![ms(30)] };
        assert_eq!(of_revisions(&history, &[last]), Some(expected));
    }
}
