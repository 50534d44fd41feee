//! Streams written by hand, of this history: `a` is put in revision 2, `a` and `b` in 3, `a` is deleted in 4, `z` is put in 5.

use super::*;
use crate::{ClientId, Namespace, Request};
use etcd::etcdserverpb::ResponseHeader;
use etcd::mvccpb::KeyValue;
use stdx::Mono;

/// An event by its key and revision, such as `a2`; `a3<a2` comes with what the key held before.
fn event(name: &str) -> Event {
    let kv = |name: &str| {
        let (key, revision) = name.split_at(1);
        KeyValue { key: key.to_owned().into(), mod_revision: revision.parse().unwrap(), ..KeyValue::default() }
    };
    let (name, before) = name.split_once('<').map_or((name, None), |(name, before)| (name, Some(before)));
    let kind = if name == "a4" { EventType::Delete } else { EventType::Put };
    Event { r#type: kind as i32, kv: Some(kv(name)), prev_kv: before.map(kv) }
}

/// The revision of the header, then `created`, `canceled`, `all` for the progress of the stream, or any number of events.
fn answer(line: &str) -> WatchResponse {
    let (revision, rest) = line.split_once(':').unwrap();
    let header = Some(ResponseHeader { revision: revision.parse().unwrap(), ..ResponseHeader::default() });
    let answer = WatchResponse { header, watch_id: 1, ..WatchResponse::default() };
    match rest.trim() {
        "created" => WatchResponse { created: true, ..answer },
        "canceled" => WatchResponse { canceled: true, ..answer },
        "all" => WatchResponse { watch_id: EVERY_WATCHER, ..answer },
        events => WatchResponse { events: events.split_whitespace().map(event).collect(), ..answer },
    }
}

/// A watcher of `a` and `b`.
fn from(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { watch_id: 1, key: "a".into(), range_end: "c".into(), start_revision, ..Default::default() }
}

/// Streams, each on a connection and with a turn for each answer. `broken` is a part of what is wrong with them.
#[track_caller]
fn check_all(streams: &[(u64, WatchCreateRequest, &str)], broken: Option<&str>) {
    let mut history = Vec::new();
    for (connection, create, answers) in streams {
        let listen = Listen { watchers: vec![create.clone()], ..Listen::default() };
        history.extend(answers.split(", ").map(|line| Operation {
            client: ClientId(1),
            node: 1,
            connection: *connection,
            request: Request { namespace: Namespace::Plain, commands: vec![listen.words()] },
            invoked: Mono(0),
            ended: Mono(0),
            outcome: Outcome::Answered(vec![Listen::reply(&[answer(line)])]),
        }));
    }
    let changes = super::super::changes(["a2", "a3", "b3", "a4", "z5"].map(event).into()).unwrap();
    match (judge(&history, &changes, 5), broken) {
        (Ok(()), None) => {}
        (Err(violation), Some(part)) if violation.what.contains(part) => {}
        (found, _) => panic!("{found:?}"),
    }
}

#[track_caller]
fn check(create: WatchCreateRequest, answers: &str, broken: Option<&str>) {
    check_all(&[(1, create, answers)], broken);
}

#[test]
fn good_streams_are_accepted() {
    check(from(1), "5: created, 2: a2, 2: all, 4: a3 b3 a4, 5:", None);
    check(from(1), "5: created, 2: a2", None);
    check(from(0), "3: created, 3: all, 5: a4", None);
    check(from(4), "1: created, 3: all, 4: a4", None);
    check(WatchCreateRequest { range_end: "".into(), ..from(3) }, "5: created, 5: a3 a4", None);
    check(WatchCreateRequest { prev_kv: true, ..from(3) }, "5: created, 4: a3<a2 b3 a4<a3", None);
    check(WatchCreateRequest { filters: vec![FilterType::Noput as i32], ..from(1) }, "1: created, 3:, 4: a4", None);
}

#[test]
fn each_stream_is_judged_by_itself() {
    let (first, resumed) = ((1, from(1), "1: created, 2: a2"), (2, from(3), "1: created, 4: a3 b3 a4"));
    check_all(&[first.clone(), resumed.clone(), (1, from(5), "3: a3 b3")], None);
    check_all(&[first.clone(), resumed, (1, from(5), "4: all")], Some("not bookmarkable"));
    check_all(&[first, (1, from(1), "2: created, 2: a2")], None);
}

#[test]
fn each_guarantee_is_broken_under_its_name() {
    check(from(1), "1: created, 3: a3 b3, 3: a2", Some("not ordered"));
    check(from(1), "1: created, 2: a2, 3: a2 a3 b3", Some("not unique"));
    check(from(3), "1: created, 3: a3, 3: b3", Some("not atomic"));
    check(from(3), "1: created, 4: b3 a4", Some("not atomic"));
    check(from(2), "5: created, 3: a3 b3", Some("not resumable"));
    check(from(3), "5: created, 3: a2 a3 b3", Some("not resumable"));
    check(from(0), "2: created, 4: a4", Some("not resumable"));
    check(from(1), "1: created, 2: a2, 4: a4", Some("not reliable"));
    check(from(1), "1: created, 2: a2, 3: all", Some("not bookmarkable"));
    check(from(1), "1: created, 2:, 2: a2", Some("not bookmarkable"));
    check(from(1), "1: created, 3: a2", Some("not bookmarkable"));
    check(from(3), "1: created, 3: a3 b3, 2: all", Some("not bookmarkable"));
    check(from(4), "1: created, 2: all", Some("not bookmarkable"));
}

#[test]
fn nothing_is_told_that_was_not_asked_for() {
    check(from(5), "1: created, 5: z5", Some("not asked for"));
    check(from(2), "1: created, 2: b2", Some("did not happen"));
    let puts = WatchCreateRequest { filters: vec![FilterType::Nodelete as i32], ..from(4) };
    check(puts, "1: created, 4: a4", Some("not asked for"));
    check(from(4), "1: created, 4: a4<a3", Some("prev_kv"));
    check(WatchCreateRequest { prev_kv: true, ..from(4) }, "1: created, 4: a4", Some("prev_kv"));
    check(WatchCreateRequest { prev_kv: true, ..from(4) }, "1: created, 4: a4<a2", Some("prev_kv"));
    check(from(1), "2: a2", Some("before it was created"));
    check(from(1), "1: created, 1: canceled", Some("canceled"));
    check(from(1), "1: created, 6: all", Some("the last replica asked"));
}
