//! Histories written by hand. Each begins with `put a v1` at revision 2 and `put a v2` at revision 3.

use super::judge;
use crate::coordination::{Listen, words};
use crate::{ClientId, Namespace, Operation, Outcome, Request};
use bytes::Bytes;
use command::{Coordinate, Reply};
use etcd::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader, WatchResponse};
use etcd::mvccpb::{Event, KeyValue};
use prost::Message;
use stdx::Mono;

fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

fn kv(value: &'static str, mod_revision: i64) -> KeyValue {
    let version = mod_revision - 1;
    KeyValue { key: "a".into(), value: value.into(), create_revision: 2, mod_revision, version, lease: 0 }
}

fn event(value: &'static str, revision: i64) -> Event {
    Event { r#type: 0, kv: Some(kv(value, revision)), prev_kv: None }
}

fn operation(from: u64, to: u64, work: &Coordinate, answer: Option<Vec<u8>>) -> Operation {
    Operation {
        client: ClientId(1),
        node: 1,
        connection: 1,
        request: Request { namespace: Namespace::Plain, commands: vec![words(work)] },
        invoked: Mono(from),
        ended: Mono(to),
        outcome: answer.map_or(Outcome::Lost, |answer| Outcome::Answered(vec![Reply::Bulk(answer.into())])),
    }
}

fn put(from: u64, to: u64, value: &'static str, revision: i64) -> Operation {
    let request = PutRequest { key: "a".into(), value: value.into(), ..PutRequest::default() };
    let answer = PutResponse { header: header(revision), prev_kv: None };
    operation(from, to, &Coordinate::Put(request), (revision > 0).then(|| answer.encode_to_vec()))
}

fn read(from: u64, revision: i64, found: KeyValue) -> Operation {
    let request = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    let answer = RangeResponse { header: header(revision), kvs: vec![found], more: false, count: 1 };
    operation(from, from + 1, &Coordinate::Range { request, page_bytes: 0 }, Some(answer.encode_to_vec()))
}

fn events(after: i64, max_bytes: u32, revision: i64, events: Vec<Event>) -> Operation {
    let answer = WatchResponse { header: header(revision), events, ..WatchResponse::default() };
    operation(
        90,
        91,
        &Coordinate::Events { after, max_bytes, wait_ms: 0, inline_bytes: None },
        Some(answer.encode_to_vec()),
    )
}

/// Judges what came between the two puts and the end.
fn judged(between: Vec<Operation>) -> Result<(), String> {
    let mut history = vec![put(0, 10, "v1", 2), put(20, 30, "v2", 3)];
    history.extend(between);
    history.push(events(0, u32::MAX, 3, vec![event("v1", 2), event("v2", 3)]));
    judge(&history).map_err(|violation| violation.what)
}

#[track_caller]
fn bad(between: Vec<Operation>, what: &str) {
    let found = judged(between);
    assert!(found.as_ref().is_err_and(|found| found.contains(what)), "{found:?}");
}

#[test]
fn good_histories_are_accepted() {
    assert_eq!(judged(vec![]), Ok(()));
    assert_eq!(judged(vec![read(40, 3, kv("v2", 3)), read(25, 2, kv("v1", 2))]), Ok(()));
    assert_eq!(judged(vec![put(40, 50, "v9", 0)]), Ok(()), "lost, and never seen");
    assert_eq!(judged(vec![events(i64::MAX, 0, i64::MAX, vec![])]), Ok(()), "waiting for replicas claims nothing");
}

#[test]
fn bad_histories_are_rejected() {
    bad(vec![read(40, 2, kv("v1", 2))], "after revision 3");
    bad(vec![read(40, 3, kv("v1", 2))], "a read does not show");
    bad(vec![put(40, 50, "v3", 3)], "after revision 3");
    bad(vec![put(5, 50, "v3", 3)], "a put is not what");
    bad(vec![read(40, 4, kv("v2", 3))], "the last replica asked");
    let refused = Outcome::Answered(vec![command::Fault::NoLeader.into()]);
    bad(vec![Operation { outcome: refused, ..put(11, 12, "v2", 3) }], "a write that was refused");
}

#[test]
fn a_read_is_no_older_than_an_earlier_watch_event() {
    let create = etcd::etcdserverpb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let listen = Listen { watchers: vec![create], anew: true, progress: false, wait_ms: 7 };
    let created = WatchResponse { header: header(2), created: true, ..Default::default() };
    let changed = WatchResponse { header: header(3), events: vec![event("v2", 3)], ..Default::default() };
    let watch = || Operation {
        request: Request { namespace: Namespace::Plain, commands: vec![listen.words()] },
        outcome: Outcome::Answered(vec![Listen::reply(&[created.clone(), changed.clone()])]),
        ..put(15, 24, "", 0)
    };
    assert_eq!(judged(vec![watch(), read(22, 2, kv("v1", 2))]), Ok(()));
    bad(vec![watch(), read(25, 2, kv("v1", 2))], "after revision 3");
}

#[test]
fn words_are_read_back() {
    let request = PutRequest { key: "a".into(), value: Bytes::from_static(b"b"), ..PutRequest::default() };
    for work in [
        Coordinate::Put(request),
        Coordinate::Events { after: i64::MAX, max_bytes: u32::MAX, wait_ms: 7, inline_bytes: None },
    ] {
        assert_eq!(crate::coordination::request(&words(&work)), Some(work));
    }
    let listen = Listen { watchers: vec![Default::default()], anew: true, progress: false, wait_ms: 7 };
    assert_eq!(crate::coordination::request(&listen.words()), None);
    assert_eq!(Listen::of(&listen.words()), Some(listen));
    assert_eq!(crate::coordination::request(&[Bytes::from_static(b"GET"), Bytes::from_static(b"a")]), None);
}
