//! The responses to watchers, abbreviated: `0 created`, `0 put a=1@6 upto 7`, `read after 3`.

use super::{Answer, Hub, KeyRange, Next, NextRead};
use bytes::Bytes;
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::*;
use etcd::mvccpb::{Event, KeyValue, event::EventType};
use prost::Message as _;
use std::time::Duration;
use stdx::Mono;

/// An answer as its client reads it.
fn sent(answer: &Answer) -> WatchResponse {
    let (mut bytes, whole) = (Vec::new(), answer.whole());
    answer.encode(&mut bytes).unwrap();
    assert_eq!((answer.encoded_len(), &bytes), (bytes.len(), &whole.encode_to_vec()));
    whole
}

/// Events written as `a=1@6` and `a-@7`, up to a revision.
fn news(events: &str, upto: i64) -> WatchResponse {
    let event = |text: &str| {
        let (change, revision) = text.split_once('@').unwrap();
        let (key, value, kind) = match change.split_once('=') {
            Some((key, value)) => (key, value, EventType::Put),
            None => (change.trim_end_matches('-'), "", EventType::Delete),
        };
        let kv = |value: &str| KeyValue {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            mod_revision: revision.parse().unwrap(),
            ..Default::default()
        };
        Event { r#type: kind as i32, kv: Some(kv(value)), prev_kv: Some(kv("before")) }
    };
    let header = Some(ResponseHeader { revision: upto, ..Default::default() });
    WatchResponse { header, events: events.split_whitespace().map(event).collect(), ..Default::default() }
}

fn compacted(compact_revision: i64) -> WatchResponse {
    WatchResponse { canceled: true, compact_revision, ..news("", 100) }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

fn show(answer: &WatchResponse) -> String {
    let mut words = vec![answer.watch_id.to_string()];
    words.extend(answer.created.then(|| "created".to_owned()));
    words.extend(answer.canceled.then(|| "canceled".to_owned()));
    words.extend((answer.compact_revision != 0).then(|| format!("compacted {}", answer.compact_revision)));
    words.extend((!answer.cancel_reason.is_empty()).then(|| format!("({})", answer.cancel_reason)));
    for event in &answer.events {
        let kv = event.kv.as_ref().unwrap();
        let what = if event.r#type == 0 { format!("={}", text(&kv.value)) } else { "-".to_owned() };
        let before = event.prev_kv.as_ref().map_or("", |_| " with before");
        words.push(format!("{}{what}@{}{before}", text(&kv.key), kv.mod_revision));
    }
    words.extend(answer.fragment.then(|| "...".to_owned()));
    words.push(format!("upto {}", answer.header.as_ref().unwrap().revision));
    words.join(" ")
}

/// A hub at revision 5, with one stream.
struct Rig {
    hub: Hub<&'static str>,
    id: u64,
}

impl Rig {
    fn new() -> Rig {
        let mut hub = Hub::new(5);
        let id = hub.open("stream");
        Rig { hub, id }
    }

    fn skip(&mut self, present: i64) -> usize {
        let mut wake = Vec::new();
        self.hub.skip(present, &mut wake);
        wake.len()
    }

    fn ask(&mut self, request: RequestUnion) {
        self.hub.request(self.id, WatchRequest { request_union: Some(request) }, 5);
    }

    fn watch(&mut self, key: &'static str, range_end: &'static str, start: i64, f: impl Fn(&mut WatchCreateRequest)) {
        let mut create = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: start,
            ..Default::default()
        };
        f(&mut create);
        self.ask(RequestUnion::CreateRequest(create));
    }

    fn progress(&mut self) {
        self.ask(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    /// The tail moves on; how many streams are woken.
    fn advance(&mut self, events: &str, upto: i64) -> usize {
        let mut wake = Vec::new();
        self.hub.advance(&news(events, upto), &mut wake);
        wake.len()
    }

    fn next_read(&mut self) -> i64 {
        self.hub.await_history(self.id);
        let mut now = Mono(0);
        loop {
            match self.hub.next_read(now) {
                NextRead::After(after) => return after,
                NextRead::At(later) => now = later,
                NextRead::Idle => panic!("no stream waits"),
            }
        }
    }

    fn caught_up(&mut self, after: i64, response: &WatchResponse) {
        self.hub.await_history(self.id);
        self.hub.caught_up(after, response, &mut Vec::new());
    }

    /// The stream's responses, until it has to read or wait.
    #[track_caller]
    fn expect(&mut self, told: &[&str]) {
        let mut all = Vec::new();
        loop {
            match self.hub.next(self.id) {
                Next::Send(answer) => all.push(show(&sent(&answer))),
                Next::Read => {
                    all.push(format!("read after {}", self.next_read()));
                    break;
                }
                Next::Wait => break,
            }
        }
        assert_eq!(all, told);
    }
}

#[test]
fn a_watcher_gets_what_comes_after_it_began() {
    let mut rig = Rig::new();
    rig.watch("a", "", 0, |_| {});
    rig.watch("b", "d", 0, |c| c.prev_kv = true);
    rig.expect(&["0 created upto 5", "1 created upto 5"]);
    assert_eq!(rig.advance("x=1@6", 6), 0);
    assert_eq!(rig.advance("a=1@7 c=2@7 a-@8 d=0@8", 8), 1);
    rig.expect(&["0 a=1@7 a-@8 upto 8", "1 c=2@7 with before upto 8"]);
}

#[test]
fn events_that_were_there_before_the_request_do_not_come() {
    let mut rig = Rig::new();
    // The local replica was at 9 when the request came; the tail was not.
    let create = WatchCreateRequest { key: "a".into(), ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    rig.hub.request(rig.id, request, 9);
    rig.advance("a=8@8 a=9@9 a=10@10", 10);
    rig.expect(&["0 created upto 9", "0 a=10@10 upto 10"]);
}

#[test]
fn from_now_on_means_after_the_revision_that_is_answered() {
    let mut rig = Rig::new();
    // The local replica was rebuilt, and has not come as far as the tail yet.
    let create = WatchCreateRequest { key: "a".into(), ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    rig.hub.request(rig.id, request, 3);
    rig.advance("a=6@6", 6);
    rig.expect(&["0 created upto 5", "0 a=6@6 upto 6"]);
}

#[test]
fn one_that_begins_in_the_past_catches_up_and_misses_nothing() {
    let mut rig = Rig::new();
    rig.watch("a", "", 2, |_| {});
    rig.expect(&["0 created upto 5", "read after 1"]);
    // Meanwhile the tail moves on.
    rig.advance("a=6@6", 6);
    rig.caught_up(1, &news("a=1@1 a=2@2 b=3@3", 4));
    rig.expect(&["0 a=2@2 upto 4", "read after 4"]);
    rig.caught_up(4, &news("a=6@6 a=7@7", 7));
    rig.advance("a=7@7 a=8@8", 8);
    rig.expect(&["0 a=6@6 a=7@7 upto 7", "0 a=8@8 upto 8"]);
}

#[test]
fn one_whose_past_is_compacted_is_told_from_where_on_there_is_one() {
    let mut rig = Rig::new();
    rig.watch("a", "", 2, |_| {});
    rig.watch("a", "", 4, |_| {});
    rig.expect(&["0 created upto 5", "1 created upto 5", "read after 1"]);
    rig.caught_up(1, &compacted(4));
    rig.expect(&["0 canceled compacted 4 upto 5", "read after 3"]);
}

#[test]
fn one_that_waits_for_a_later_revision_hears_nothing_before() {
    let mut rig = Rig::new();
    rig.watch("a", "", 8, |c| c.progress_notify = true);
    rig.progress();
    rig.advance("a=6@6", 6);
    let mut wake = Vec::new();
    rig.hub.progress(&mut wake);
    rig.expect(&["0 created upto 5"]);
    rig.advance("a=7@7 a=8@8", 8);
    rig.expect(&["0 a=8@8 upto 8", "-1 upto 8"]);
}

#[test]
fn progress_is_told_when_it_is_true_for_all() {
    let mut rig = Rig::new();
    rig.watch("a", "", 3, |_| {});
    rig.progress();
    rig.expect(&["0 created upto 5", "read after 2"]);
    rig.caught_up(2, &news("a=3@3", 5));
    rig.expect(&["0 a=3@3 upto 5", "-1 upto 5"]);
    rig.progress();
    rig.expect(&["-1 upto 5"]);
}

#[test]
fn a_watcher_that_had_an_event_is_not_told_its_progress_that_time() {
    let mut rig = Rig::new();
    rig.watch("a", "", 0, |c| c.progress_notify = true);
    rig.watch("b", "", 0, |c| c.progress_notify = true);
    rig.watch("c", "", 0, |_| {});
    rig.advance("a=6@6", 6);
    let mut wake = Vec::new();
    rig.hub.progress(&mut wake);
    rig.hub.progress(&mut wake);
    assert_eq!(wake.len(), 2);
    rig.expect(&[
        "0 created upto 5",
        "1 created upto 5",
        "2 created upto 5",
        "0 a=6@6 upto 6",
        "1 upto 6",
        "0 upto 6",
        "1 upto 6",
    ]);
}

#[test]
fn numbers_are_the_streams_own_and_given_once() {
    let mut rig = Rig::new();
    rig.watch("a", "", 0, |c| c.watch_id = 1);
    rig.watch("a", "", 0, |c| c.watch_id = 1);
    rig.watch("a", "", 0, |_| {});
    rig.watch("a", "", 0, |_| {});
    rig.watch("b", "a", 0, |_| {});
    rig.watch("a", "", -1, |_| {});
    rig.expect(&[
        "1 created upto 5",
        "-1 created canceled (mvcc: duplicate watch ID provided on the WatchStream) upto 5",
        "0 created upto 5",
        "2 created upto 5",
        "-1 created canceled (mvcc: watcher range is empty) upto 5",
        "-1 created canceled (etcdserver: mvcc: required revision has been compacted) upto 5",
    ]);
    rig.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 1 }));
    rig.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 9 }));
    rig.advance("a=6@6", 6);
    rig.expect(&["1 canceled upto 5", "0 a=6@6 upto 6", "2 a=6@6 upto 6"]);
}

#[test]
fn filters_leave_out_what_they_name() {
    let mut rig = Rig::new();
    rig.watch("a", "", 0, |c| c.filters = vec![0]);
    rig.watch("a", "", 0, |c| c.filters = vec![1]);
    rig.advance("a=6@6 a-@7", 7);
    rig.expect(&["0 created upto 5", "1 created upto 5", "0 a-@7 upto 7", "1 a=6@6 upto 7"]);
}

#[test]
fn a_client_that_does_not_read_falls_behind_and_holds_little() {
    let mut rig = Rig::new();
    rig.watch("a", "", 0, |_| {});
    let big = "x".repeat(1 << 18);
    for revision in 6..30 {
        rig.advance(&format!("a={big}@{revision}"), revision);
    }
    assert!(!rig.hub.has_capacity(rig.id));
    assert_eq!(rig.hub.count(), (1, 1));
    let mut last = 5;
    let after = loop {
        match rig.hub.next(rig.id) {
            Next::Send(answer) if answer.head.created => {}
            Next::Send(answer) => {
                assert_eq!(answer.whole().events[0].kv.as_ref().unwrap().mod_revision, last + 1);
                last += 1;
            }
            Next::Read => break rig.next_read(),
            Next::Wait => panic!("it is behind"),
        }
    };
    assert!((last, after) == (last, last) && last < 12, "{last} {after}");
    rig.caught_up(after, &news("a=12@12", 29));
    rig.advance("a=30@30", 30);
    rig.expect(&["0 a=12@12 upto 29", "0 a=30@30 upto 30"]);
}

#[test]
fn a_tail_that_lost_its_place_sends_everybody_to_the_history() {
    let mut rig = Rig::new();
    rig.watch("a", "", 0, |_| {});
    rig.expect(&["0 created upto 5"]);
    let mut wake = Vec::new();
    rig.hub.advance(&compacted(20), &mut wake);
    assert_eq!((wake.len(), rig.hub.revision()), (1, 19));
    rig.expect(&["read after 5"]);
    rig.caught_up(5, &compacted(20));
    rig.expect(&["0 canceled compacted 20 upto 19"]);
}

#[test]
fn large_answers_are_cut_for_those_who_allow_it() {
    let mut rig = Rig::new();
    rig.watch("a", "c", 0, |c| c.fragment = true);
    let big = "x".repeat(600_000);
    rig.advance(&format!("a={big}@6 b={big}@6"), 6);
    let mut fragments = Vec::new();
    while let Next::Send(answer) = rig.hub.next(rig.id) {
        fragments.push((answer.events.len(), answer.head.fragment));
    }
    assert_eq!(fragments, [(0, false), (1, true), (1, false)]);
}

#[test]
fn a_hub_without_watchers_passes_over_what_nobody_waits_for() {
    let mut rig = Rig::new();
    rig.skip(50);
    assert_eq!(rig.hub.revision(), 50);
    rig.watch("a", "", 60, |_| {});
    rig.skip(55);
    assert_eq!(rig.hub.revision(), 55);
    rig.skip(70);
    assert_eq!(rig.hub.revision(), 59);
}

#[test]
fn one_who_asked_before_the_hub_passed_over_events_is_answered_then() {
    let mut rig = Rig::new();
    // The namespace was at 9 when the request came; the hub had no watchers, and was not.
    let create = WatchCreateRequest { key: "a".into(), ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    rig.hub.request(rig.id, request, 9);
    rig.progress();
    rig.expect(&["0 created upto 9"]);
    assert_eq!(rig.skip(9), 1);
    assert_eq!(rig.skip(9), 0);
    rig.expect(&["-1 upto 9"]);
}

/// Hands an answer over as it comes from the shard: its keys and values are slices of it. Whether any of them is kept.
fn is_kept(answer: &WatchResponse, hand_over: impl FnOnce(&WatchResponse)) -> bool {
    let whole = Bytes::from(answer.encode_to_vec());
    hand_over(&WatchResponse::decode(whole.clone()).unwrap());
    !whole.is_unique()
}

#[test]
fn a_queued_event_keeps_nothing_else_in_memory_and_watchers_who_want_the_same_share_it() {
    let mut rig = Rig::new();
    rig.watch("a", "", 0, |c| c.prev_kv = true);
    rig.watch("a", "c", 0, |_| {});
    rig.watch("a", "", 0, |_| {});
    rig.watch("a", "", 2, |_| {});
    rig.expect(&["0 created upto 5", "1 created upto 5", "2 created upto 5", "3 created upto 5", "read after 1"]);
    assert!(!is_kept(&news("a=6@6 x=6@6", 6), |answer| rig.hub.advance(answer, &mut Vec::new())));
    assert!(!is_kept(&news("a=2@2 x=2@2", 6), |answer| rig.caught_up(1, answer)));
    let mut values = Vec::new();
    while let Next::Send(answer) = rig.hub.next(rig.id) {
        values.extend(answer.whole().events.into_iter().map(|event| event.kv.unwrap().value));
    }
    assert_eq!(values, ["6", "6", "6", "2"]);
    assert_eq!(values[1].as_ptr(), values[2].as_ptr());
}

#[test]
fn ranges() {
    let range = |key: &'static str, end: &'static str| KeyRange::new(key.into(), end.into());
    assert_eq!(range("", ""), range("\0", ""));
    assert_eq!(range("b", "b"), None);
    let has = |range: Option<KeyRange>, key: &str| range.unwrap().contains(key.as_bytes());
    assert!(has(range("a", "\0"), "zz") && !has(range("b", "\0"), "a"));
    assert!(has(range("", "\0"), "a") && has(range("a", "b"), "ab") && !has(range("a", "b"), "b"));
}

#[test]
fn streams_that_resume_together_share_the_reads_of_the_history() {
    let mut hub = Hub::new(100);
    let streams = Vec::from_iter((0..50).map(|number| hub.open(number)));
    for (number, id) in (0..).zip(&streams) {
        let start_revision = if number == 49 { 99 } else { 2 + number };
        let create = WatchCreateRequest { key: "idle".into(), start_revision, ..Default::default() };
        hub.request(*id, WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }, 100);
        assert!(matches!((hub.next(*id), hub.next(*id)), (Next::Send(_), Next::Read)));
        hub.await_history(*id);
    }
    let (mut reads, mut woken, now) = (Vec::new(), Vec::new(), Mono(0));
    while let NextRead::After(after) = hub.next_read(now) {
        hub.caught_up(after, &news("", (after + 10).min(100)), &mut woken);
        reads.push(after);
    }
    assert_eq!((reads[0], woken[0]), (98, 49), "a short way is not held up");
    assert!(reads.len() < 20, "{reads:?}");
    assert_eq!((woken.len(), hub.count()), (50, (50, 0)));
}

#[test]
fn streams_that_resume_one_after_another_are_gathered() {
    let (mut hub, mut reads, mut woken) = (Hub::new(100), 0, Vec::new());
    for ms in 0..=1_000 {
        let (id, now) = (hub.open(ms), Mono(0) + Duration::from_millis(ms));
        let is_close = ms % 10 == 5;
        let start_revision = if is_close { 99 } else { 2 };
        let create = WatchCreateRequest { key: "idle".into(), start_revision, ..Default::default() };
        hub.request(id, WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }, 100);
        assert!(matches!((hub.next(id), hub.next(id)), (Next::Send(_), Next::Read)));
        hub.await_history(id);
        while let NextRead::After(after) = hub.next_read(now) {
            hub.caught_up(after, &news("", (after + 10).min(100)), &mut woken);
            reads += usize::from(!is_close);
        }
        assert!(!is_close || woken.last() == Some(&ms), "a short way is not held up");
    }
    assert_eq!((reads, hub.count().1), (110, 0));
}
