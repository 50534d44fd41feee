//! A coordination keyspace answers as etcd does, however many requests share an entry and however far the log lags behind.
//!
//! `cargo xtask test differential` compares each answer with that of a real etcd: POLDER_ETCD_ADDR (such as 127.0.0.1:2379) names one with
//! an empty data directory. POLDER_ETCD_REQUESTS says how many requests.

mod outlines;

use crate::support::etcd::{Answer, Etcd, b, shown};
use crate::support::{Pace, Shard};
use command::Coordinate;
use etcd::etcdserverpb::compare::TargetUnion;
use etcd::etcdserverpb::request_op::Request;
use etcd::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use state::Layout;
use stdx::Rng;

const KEYS: [&str; 6] = ["a", "b", "ba", "c", "d", "e"];

/// Draws requests that meet each other often.
struct Draw {
    rng: Rng,
    /// About the revision that the keyspace has.
    revision: i64,
}

impl Draw {
    fn below(&mut self, n: u64) -> u64 {
        self.rng.below(n)
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn key(&mut self) -> bytes::Bytes {
        if self.one_in(60) { b("") } else { b(KEYS[self.below(KEYS.len() as u64) as usize]) }
    }

    fn end(&mut self) -> bytes::Bytes {
        match self.below(8) {
            0..=2 => b(""),
            3 => b("\0"),
            _ => b(["b", "c", "d", "e", "f"][self.below(5) as usize]),
        }
    }

    fn lease(&mut self) -> i64 {
        if self.one_in(4) { 1 + self.below(3) as i64 } else { 0 }
    }

    fn revision(&mut self, seldom: u64) -> i64 {
        if self.one_in(seldom) { self.revision - self.below(30) as i64 + 3 } else { 0 }
    }

    fn range(&mut self) -> RangeRequest {
        let sorted = self.one_in(3);
        RangeRequest {
            key: self.key(),
            range_end: self.end(),
            limit: if self.one_in(3) { self.below(4) as i64 } else { 0 },
            revision: self.revision(3),
            sort_order: if sorted { self.below(3) as i32 } else { 0 },
            sort_target: if sorted { self.below(5) as i32 } else { 0 },
            serializable: false,
            keys_only: self.one_in(6),
            count_only: self.one_in(8),
            min_mod_revision: self.revision(10).max(0),
            max_mod_revision: self.revision(10).max(0),
            min_create_revision: self.revision(10).max(0),
            max_create_revision: self.revision(10).max(0),
        }
    }

    fn put(&mut self) -> PutRequest {
        let (ignore_value, ignore_lease) = (self.one_in(12), self.one_in(12));
        let value = if ignore_value && !self.one_in(8) { String::new() } else { format!("v{}", self.below(5)) };
        let value = if self.one_in(20) && !value.is_empty() { value.repeat(800) } else { value };
        let lease = if ignore_lease && !self.one_in(8) { 0 } else { self.lease() };
        PutRequest { key: self.key(), value: b(&value), lease, prev_kv: self.one_in(3), ignore_value, ignore_lease }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        DeleteRangeRequest { key: self.key(), range_end: self.end(), prev_kv: self.one_in(2) }
    }

    fn compare(&mut self) -> Compare {
        let target = self.below(5) as i32;
        let near = self.revision - self.below(8) as i64;
        let target_union = match target {
            0 => TargetUnion::Version(self.below(4) as i64),
            1 => TargetUnion::CreateRevision(if self.one_in(2) { 0 } else { near }),
            2 => TargetUnion::ModRevision(near),
            3 => TargetUnion::Value(b(&format!("v{}", self.below(5)))),
            _ => TargetUnion::Lease(self.lease()),
        };
        let range_end = if self.one_in(5) { self.end() } else { b("") };
        let target_union = (!self.one_in(10)).then_some(target_union);
        Compare { result: self.below(4) as i32, target, key: self.key(), range_end, target_union }
    }

    fn txn(&mut self, depth: u64) -> TxnRequest {
        let compare = (0..self.below(3)).map(|_| self.compare()).collect();
        let mut branch = || {
            let ops = 0..self.below(4);
            let request = |draw: &mut Draw| match draw.below(if depth > 0 { 8 } else { 6 }) {
                0 | 1 => Request::RequestRange(draw.range()),
                2..=4 => Request::RequestPut(draw.put()),
                5 => Request::RequestDeleteRange(draw.delete()),
                _ => Request::RequestTxn(draw.txn(depth - 1)),
            };
            ops.map(|_| RequestOp { request: Some(request(self)) }).collect::<Vec<_>>()
        };
        let (success, failure) = (branch(), branch());
        TxnRequest { compare, success, failure }
    }

    fn request(&mut self) -> Coordinate {
        match self.below(40) {
            0..=11 => Coordinate::Put(self.put()),
            12..=21 => Coordinate::Range { request: self.range(), page_bytes: 0 },
            22..=24 => Coordinate::DeleteRange(self.delete()),
            25..=33 => Coordinate::Txn(self.txn(2)),
            34 => {
                let back = self.below(40) as i64 - 1;
                Coordinate::Compact(CompactionRequest { revision: self.revision - back, physical: true })
            }
            35 | 36 => Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 1000, id: 1 + self.below(3) as i64 }),
            37 => Coordinate::LeaseRevoke(LeaseRevokeRequest { id: 1 + self.below(3) as i64 }),
            38 => Coordinate::LeaseTimeToLive(LeaseTimeToLiveRequest { id: 1 + self.below(3) as i64, keys: true }),
            _ => Coordinate::LeaseLeases,
        }
    }
}

fn shards(seed: u64) -> Vec<Shard> {
    let paces = [Pace { group: 1, lag: 0 }, Pace { group: 5, lag: 2 }];
    let mut shards = paces.map(|pace| Shard::new(Layout::Colocated, pace, seed));
    shards[1].is_cold = true;
    shards.into()
}

#[test]
fn answers_are_the_same_at_any_pace() {
    compare(None);
}

#[test]
#[ignore = "needs an etcd: cargo xtask test differential"]
fn answers_are_those_of_etcd() {
    compare(Some(Etcd(std::env::var("POLDER_ETCD_ADDR").expect("POLDER_ETCD_ADDR names an etcd"))));
}

/// Gives the same requests to shards of different paces, and to an etcd if there is one.
fn compare(etcd: Option<Etcd>) {
    let wanted = std::env::var("POLDER_ETCD_REQUESTS").map_or(3_000, |n| n.parse().unwrap());
    /// Differences that are shown: a refusal for another reason changes nothing, so that one run finds several.
    const WRONG_MAX: usize = 12;
    let (mut shards, mut wrong) = (shards(1), Vec::new());
    let mut draw = Draw { rng: Rng::new(11), revision: 1 };
    for n in 0..wanted {
        let request = draw.request();
        let ours: Vec<String> =
            shards.iter_mut().map(|shard| shown(&request, Answer::Ours(shard.coordinate(&request)))).collect();
        assert_eq!(ours[0], ours[1], "request {n}: {request:#?}");
        // etcd 3.4 ends its process when a transaction deletes a key of which a later put in it keeps something.
        let fatal = matches!(request, Coordinate::Txn(_)) && ours[0] == etcd::Error::KeyNotFound.text();
        if let Some(etcd) = etcd.as_ref().filter(|_| !fatal) {
            let theirs = shown(&request, etcd.run(&request));
            if ours[0] != theirs {
                wrong.push(format!("request {n}: {request:?}\n  ours   {}\n  theirs {theirs}\n", ours[0]));
            }
            if wrong.len() == WRONG_MAX {
                break;
            }
        }
        for shard in &mut shards {
            shard.maintain(n % 3);
        }
        draw.revision = shards[0].revision();
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    shards.iter_mut().for_each(Shard::settle);
    assert!(shards[0].revision() > wanted as i64 / 4, "most requests did something");
}

/// The watch tail tells every change once, and what compaction leaves can be told again.
#[test]
fn events_rebuild_the_keyspace() {
    use etcd::etcdserverpb::{RangeResponse, WatchResponse};
    use prost::Message;
    use std::collections::BTreeMap;
    let decode = |reply| if let command::Reply::Bulk(bytes) = reply { bytes } else { panic!("{reply:?}") };
    let mut shard = shards(1).remove(1);
    let mut draw = Draw { rng: Rng::new(5), revision: 1 };
    let (mut after, mut built) = (1, BTreeMap::new());
    for n in 0..4_000_i64 {
        let request = draw.request();
        if !matches!(request, Coordinate::Compact(_)) {
            shard.coordinate(&request);
        }
        if n % 100 != 99 {
            continue;
        }
        shard.settle();
        draw.revision = shard.revision();
        while after < draw.revision {
            let events =
                shard.coordinate(&Coordinate::Events { after, max_bytes: 500, wait_ms: 0, inline_bytes: None });
            let answer = WatchResponse::decode(decode(events)).unwrap();
            let told = answer.header.unwrap().revision;
            assert!(told > after && !answer.events.is_empty());
            for event in answer.events {
                let kv = event.kv.unwrap();
                assert!(kv.mod_revision > after && kv.mod_revision <= told);
                assert_eq!(event.prev_kv, built.remove(&kv.key), "{:?}", kv.key);
                if event.r#type == 0 {
                    built.insert(kv.key.clone(), kv);
                }
            }
            after = told;
        }
        let all = RangeRequest { key: b("\0"), range_end: b("\0"), ..RangeRequest::default() };
        let all = shard.coordinate(&Coordinate::Range { request: all, page_bytes: 0 });
        let all = RangeResponse::decode(decode(all)).unwrap().kvs;
        assert_eq!(all, built.values().cloned().collect::<Vec<_>>());
        let request = CompactionRequest { revision: after, physical: false };
        shard.coordinate(&Coordinate::Compact(request));
    }
    while shard.maintain(0).more {}
    shard.settle();
    let history = shard.base.0.keys().filter(|key| matches!(key[0], 0x42..=0x44)).count();
    let large = built.values().filter(|kv| kv.value.len() > 1024).count();
    assert_eq!(history, large + 1, "compaction leaves large values and the last revision");
}

/// What is on disk does not change by accident; docs/internals/keyspace-layout.md draws it.
#[test]
fn golden_bytes() {
    let mut shard = shards(1).remove(0);
    let put = |key: &str, value: &str, lease| {
        Coordinate::Put(PutRequest { key: b(key), value: b(value), lease, ..PutRequest::default() })
    };
    shard.coordinate(&put("k", "v", 0));
    shard.coordinate(&put("k", "w", 0));
    shard.coordinate(&Coordinate::DeleteRange(DeleteRangeRequest { key: b("k"), ..DeleteRangeRequest::default() }));
    shard.coordinate(&Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 7 }));
    shard.coordinate(&put("x", "", 7));
    shard.settle();
    let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let found: Vec<String> = shard.base.0.iter().map(|(k, v)| format!("{} {}", hex(k), hex(v))).collect();
    let expected = [
        "40 010500017601",
        "4178 0005050107",
        "42000000016b0000000000000002 000202010076",
        "42000000016b0000000000000003 000302020077",
        "42000000016b0000000000000004 02",
        "430000000000000002 00016b0000",
        "430000000000000003 00016b0214",
        "430000000000000004 01016b0323",
        "430000000000000005 0001780000",
        "446b 0000000000000004",
        "450000000000000007 3c",
        "46000000000000000778 ",
    ];
    assert_eq!(found, expected);
}

/// What is deleted is not written again where values are large, so they do not count against the limit of an entry.
#[test]
fn a_deletion_is_whole_however_large_the_values() {
    use etcd::etcdserverpb::{DeleteRangeResponse, WatchResponse};
    use prost::Message;
    const KEYS: i64 = 70;
    let mut shard = shards(1).remove(0);
    let value = bytes::Bytes::from(vec![b'v'; 1 << 20]);
    for n in 0..KEYS {
        let put = PutRequest { key: b(&format!("k{n:02}")), value: value.clone(), ..PutRequest::default() };
        shard.coordinate(&Coordinate::Put(put));
    }
    let all = |prev_kv| DeleteRangeRequest { key: b("k"), range_end: b("l"), prev_kv };
    let refused = shard.coordinate(&Coordinate::DeleteRange(all(true)));
    assert_eq!(refused, command::Reply::error("etcdserver: request is too large"), "it would answer 70 MiB");
    let command::Reply::Bulk(answer) = shard.coordinate(&Coordinate::DeleteRange(all(false))) else { panic!() };
    assert_eq!(DeleteRangeResponse::decode(answer).unwrap().deleted, KEYS);
    let events = Coordinate::Events { after: KEYS + 1, max_bytes: 1, wait_ms: 0, inline_bytes: None };
    let command::Reply::Bulk(answer) = shard.coordinate(&events) else { panic!() };
    let events = WatchResponse::decode(answer).unwrap().events;
    let with_prev = events.iter().filter(|event| event.prev_kv.is_some()).count();
    assert!(events.len() == KEYS as usize && with_prev >= 64 && with_prev < events.len(), "{with_prev}");
}

/// What is checked before a transaction begins may be untrue when its turn comes: then nothing of it happens.
#[test]
fn a_transaction_that_deletes_what_it_relies_on_leaves_nothing() {
    let mut shard = shards(1).remove(0);
    shard.coordinate(&Coordinate::Put(PutRequest { key: b("k"), value: b("v"), ..PutRequest::default() }));
    let delete = DeleteRangeRequest { key: b("a"), range_end: b("\0"), prev_kv: false };
    let put = PutRequest { key: b("k"), ignore_value: true, ..PutRequest::default() };
    let ops = [Request::RequestDeleteRange(delete), Request::RequestPut(put)];
    let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
    let refused = shard.coordinate(&Coordinate::Txn(TxnRequest { success, ..TxnRequest::default() }));
    assert_eq!(refused, command::Reply::error("etcdserver: key not found"));
    let read = Coordinate::Range { request: RangeRequest { key: b("k"), ..RangeRequest::default() }, page_bytes: 0 };
    let shown = shown(&read, Answer::Ours(shard.coordinate(&read)));
    assert!(shown.contains("revision: 2") && shown.contains("count: 1"), "{shown}");
}

/// A full keyspace takes no more, but lets things go; and takes more as soon as compaction has made room.
#[test]
fn a_quota_lifts_by_itself() {
    let mut shard = shards(1).remove(1);
    shard.limits.quota_bytes = 10_000;
    let put = |n: i32| {
        let put = PutRequest { key: b(&format!("k{n}")), value: b(&"v".repeat(500)), ..PutRequest::default() };
        Coordinate::Put(put)
    };
    let full = command::Reply::error("etcdserver: mvcc: database space exceeded");
    let taken = (0..100).take_while(|n| shard.coordinate(&put(*n)) != full).count();
    assert!((17..=20).contains(&taken), "{taken}");
    let txn = |request| {
        let success = vec![RequestOp { request: Some(request) }];
        Coordinate::Txn(TxnRequest { success, ..TxnRequest::default() })
    };
    assert_eq!(shard.coordinate(&txn(Request::RequestPut(PutRequest { key: b("k"), ..PutRequest::default() }))), full);
    assert_eq!(shard.coordinate(&Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 9, id: 1 })), full);
    let delete = DeleteRangeRequest { key: b("k"), range_end: b("l"), prev_kv: false };
    assert!(matches!(shard.coordinate(&txn(Request::RequestDeleteRange(delete))), command::Reply::Bulk(_)));
    assert_eq!(shard.coordinate(&put(0)), full, "the history holds the values");
    let request = CompactionRequest { revision: shard.revision(), physical: true };
    assert!(matches!(shard.coordinate(&Coordinate::Compact(request)), command::Reply::Bulk(_)));
    while shard.maintain(0).more {}
    assert!(matches!(shard.coordinate(&put(0)), command::Reply::Bulk(_)));
}

/// A leader that counted for itself would begin anew, and where leaders change often nothing would ever be compacted.
#[test]
fn history_grows_old_whoever_leads() {
    use etcd::etcdserverpb::WatchResponse;
    use prost::Message;
    const KEPT_S: i64 = 100;
    let mut shard = shards(1).remove(0);
    shard.limits.keep_history = Some(std::time::Duration::from_secs(KEPT_S as u64));
    for second in 0..3 * KEPT_S {
        shard.coordinate(&Coordinate::Put(PutRequest { key: b("k"), ..PutRequest::default() }));
        shard.maintain(100);
        shard.env.now_ms += 1_000;
        if second % 2 == 0 { shard.failover() } else { shard.lose() }
    }
    while shard.maintain(100).more {}
    shard.settle();
    let events = shard.coordinate(&Coordinate::Events { after: 0, max_bytes: 1, wait_ms: 0, inline_bytes: None });
    let command::Reply::Bulk(events) = events else { panic!("{events:?}") };
    let kept = 1 + shard.revision() - WatchResponse::decode(events).unwrap().compact_revision;
    assert!((KEPT_S..=KEPT_S * 6 / 5).contains(&kept), "{kept} revisions, one a second");
    let idle = shard.base.clone();
    for _ in 0..2 * KEPT_S {
        shard.env.now_ms += 1_000;
        while shard.maintain(100).more {}
        shard.settle();
    }
    assert!(shard.base != idle, "the last revisions grow old, too");
    let idle = shard.base.clone();
    shard.env.now_ms += 2_000 * KEPT_S as u64;
    shard.maintain(100);
    shard.settle();
    assert!(shard.base == idle, "who is idle writes nothing");
}

/// Watchers may begin at the revision up to which the history is compacted, whatever it did.
#[test]
fn the_last_compacted_revision_is_told_whole() {
    use etcd::etcdserverpb::WatchResponse;
    use prost::Message;
    let mut shard = shards(1).remove(0);
    let nested = |request| {
        let success = vec![RequestOp { request: Some(request) }];
        RequestOp { request: Some(Request::RequestTxn(TxnRequest { success, ..TxnRequest::default() })) }
    };
    let put = PutRequest { key: b("k"), value: b("v"), ..PutRequest::default() };
    let delete = DeleteRangeRequest { key: b("k"), ..DeleteRangeRequest::default() };
    let success = vec![nested(Request::RequestPut(put)), nested(Request::RequestDeleteRange(delete))];
    shard.coordinate(&Coordinate::Txn(TxnRequest { success, ..TxnRequest::default() }));
    shard.coordinate(&Coordinate::Compact(CompactionRequest { revision: 2, physical: true }));
    while shard.maintain(0).more {}
    let events = shard.coordinate(&Coordinate::Events { after: 1, max_bytes: 1000, wait_ms: 0, inline_bytes: None });
    let command::Reply::Bulk(events) = events else { panic!("{events:?}") };
    let events = WatchResponse::decode(events).unwrap().events;
    assert_eq!(events.iter().map(|event| event.r#type).collect::<Vec<_>>(), [0, 1]);
    shard.coordinate(&Coordinate::Put(PutRequest { key: b("other"), ..PutRequest::default() }));
    shard.coordinate(&Coordinate::Compact(CompactionRequest { revision: 3, physical: true }));
    while shard.maintain(0).more {}
    shard.settle();
    assert!(!shard.base.0.keys().any(|key| key[0] == 0x42), "no earlier version is left");
}

/// Below cluster version 15 a key that an earlier release cannot store is refused.
#[test]
fn long_keys_are_written_once_every_node_reads_them() {
    let key = b(&"k".repeat(1 << 20));
    let put = Coordinate::Put(PutRequest { key: key.clone(), lease: 7, ..PutRequest::default() });
    let read = Coordinate::Range { request: RangeRequest { key, ..RangeRequest::default() }, page_bytes: 0 };
    let has = |shard: &mut Shard| shown(&read, Answer::Ours(shard.coordinate(&read))).ends_with("count: 1 }");
    let mut shard = shards(1).remove(0);
    shard.coordinate(&Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 7 }));
    shard.env.formats = state::Formats::Original;
    assert_eq!(shard.coordinate(&put), command::Reply::error(etcd::Error::RequestTooLarge.text()));
    assert!(!has(&mut shard));
    shard.env.formats = state::Formats::LargeValues;
    shard.coordinate(&put);
    assert!(has(&mut shard));
    shard.coordinate(&Coordinate::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    assert!(!has(&mut shard));
}

/// Whoever asks for a few keys of many does not wait until the values of all are read.
#[test]
fn values_beyond_the_limit_are_not_read() {
    const KEYS: u64 = 100;
    let mut shard = shards(1).remove(0);
    for n in 0..KEYS {
        let put = PutRequest { key: b(&format!("k{n:02}")), value: b(&"v".repeat(1000)), ..PutRequest::default() };
        shard.coordinate(&Coordinate::Put(put));
    }
    let mut read = |revision, limit| {
        let request = RangeRequest { key: b("k"), range_end: b("l"), revision, limit, ..RangeRequest::default() };
        let request = Coordinate::Range { request, page_bytes: 0 };
        let before = crate::support::LOOKED_AT.get();
        let answer = shown(&request, Answer::Ours(shard.coordinate(&request)));
        (answer, crate::support::LOOKED_AT.get() - before)
    };
    let (answer, records) = read(0, 2);
    assert_eq!(answer.matches("vvv\"").count(), 2);
    assert!(answer.ends_with("more: true, count: 100 }") && records < KEYS * 3 / 2, "{records}");
    // The first key was written by revision 2.
    assert!(read(51, 49).0.ends_with("more: true, count: 50 }"));
    assert!(read(51, 50).0.ends_with("more: false, count: 50 }"));
}

/// A node without a replica reads keys in parts to hash them, and finds what the others do.
#[test]
fn keys_that_are_read_in_parts_have_the_same_hash() {
    use etcd::etcdserverpb::{HashKvRequest, HashKvResponse, RangeResponse};
    use prost::Message;
    let decode = |reply| if let command::Reply::Bulk(bytes) = reply { bytes } else { panic!("{reply:?}") };
    let mut shard = shards(1).remove(0);
    let mut draw = Draw { rng: Rng::new(3), revision: 1 };
    for _ in 0..200 {
        shard.coordinate(&Coordinate::Put(draw.put()));
    }
    let whole = shard.coordinate(&Coordinate::HashKv(HashKvRequest::default()));
    let whole = HashKvResponse::decode(decode(whole)).unwrap();
    let (mut hash, mut key, mut parts) = (state::coordination::KeyHash::default(), b("\0"), 1);
    loop {
        let request = RangeRequest { key, range_end: b("\0"), ..RangeRequest::default() };
        let part = shard.coordinate(&Coordinate::Range { request, page_bytes: 20 });
        let part = RangeResponse::decode(decode(part)).unwrap();
        part.kvs.iter().for_each(|kv| hash.add(kv));
        let Some(last) = part.kvs.last().filter(|_| part.more) else { break };
        key = [&last.key[..], b"\0"].concat().into();
        parts += 1;
    }
    assert_eq!((hash.sum(), parts), (whole.hash, KEYS.len()));
}

/// A node without a replica learns from the events what the others know by themselves.
#[test]
fn events_say_how_far_the_history_is_compacted() {
    use etcd::etcdserverpb::{HashKvRequest, HashKvResponse, WatchResponse};
    use prost::Message;
    let decode = |reply| if let command::Reply::Bulk(bytes) = reply { bytes } else { panic!("{reply:?}") };
    let mut shard = shards(1).remove(0);
    shard.coordinate(&Coordinate::Put(PutRequest { key: b("k"), ..PutRequest::default() }));
    for compacted in -1..=2 {
        if compacted >= 0 {
            shard.coordinate(&Coordinate::Compact(CompactionRequest { revision: compacted, physical: false }));
        }
        let events = shard.coordinate(&Coordinate::Events { after: 0, max_bytes: 1, wait_ms: 0, inline_bytes: None });
        let hash = shard.coordinate(&Coordinate::HashKv(HashKvRequest::default()));
        let told = WatchResponse::decode(decode(events)).unwrap().compact_revision;
        assert_eq!([told, HashKvResponse::decode(decode(hash)).unwrap().compact_revision], [compacted; 2]);
    }
}

/// A lease with more keys than fit into memory can be asked about and ended: nobody reads them all at once.
#[test]
fn a_lease_with_very_many_keys_is_never_read_whole() {
    const KEYS: u64 = 300;
    let mut shard = shards(1).remove(0);
    let key = |n: u64| format!("{n:04}{}", "k".repeat(60_000));
    shard.coordinate(&Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 7 }));
    for n in 0..KEYS {
        shard.coordinate(&Coordinate::Put(PutRequest { key: b(&key(n)), lease: 7, ..PutRequest::default() }));
    }
    let before = crate::support::LOOKED_AT.get();
    shard.coordinate(&Coordinate::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    let records = crate::support::LOOKED_AT.get() - before;
    assert!(records < KEYS / 2, "{records}");
    for _ in 0..KEYS / 10 {
        shard.maintain(100);
    }
    let left = shard.base.0.keys().filter(|key| matches!(key[0], 0x41 | 0x45 | 0x46)).count();
    assert_eq!(left, 0, "the rest followed");
}

#[test]
fn the_keys_of_a_lease_are_told_if_an_answer_holds_them() {
    let mut shard = shards(1).remove(0);
    shard.coordinate(&Coordinate::LeaseGrant(LeaseGrantRequest { ttl: 60, id: 7 }));
    let mut attach = |keys: std::ops::Range<u32>| {
        for n in keys {
            let record = [&[0x46, 0, 0, 0, 0, 0, 0, 0, 7], &n.to_be_bytes()[..], &[b'k'; 64_000]].concat();
            shard.base.0.insert(record.into(), bytes::Bytes::new());
        }
        shard.coordinate(&Coordinate::LeaseTimeToLive(LeaseTimeToLiveRequest { id: 7, keys: true }))
    };
    assert!(matches!(attach(0..1_000), command::Reply::Bulk(_)));
    // Not compared by a macro that would print the answer.
    assert!(attach(1_000..1_100) == command::Reply::error(etcd::Error::RequestTooLarge.text()));
}
