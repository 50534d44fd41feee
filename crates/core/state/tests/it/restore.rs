//! What a restore does to a shard's records.

use crate::support::etcd::b;
use crate::support::{Pace, Shard, command};
use command::{Coordinate, Reply};
use etcd::etcdserverpb::{DeleteRangeRequest, PutRequest, WatchResponse};
use prost::Message;
use state::Layout;
use state::records::Kind;
use state::restore::{RevisionClock, finish_coordination, holds_data};

fn shard(layout: Layout) -> Shard {
    Shard::new(layout, Pace { group: 1, lag: 0 }, 1)
}

fn put(shard: &mut Shard, key: &str) {
    shard.coordinate(&Coordinate::Put(PutRequest { key: b(key), value: b("v"), ..PutRequest::default() }));
}

fn finish(shard: &mut Shard, ms_of_2026: u64) {
    shard.settle();
    let now_ms = 1_767_225_600_000 + ms_of_2026;
    let clock = RevisionClock { now_ms, restored_ms: now_ms, replaced: 0 };
    let batch = finish_coordination(&shard.base, clock, b("secret")).unwrap();
    shard.say(&batch);
    shard.settle();
}

fn events(shard: &mut Shard, after: i64) -> WatchResponse {
    let reply = shard.coordinate(&Coordinate::Events { after, max_bytes: 1000, wait_ms: 0, inline_bytes: None });
    let Reply::Bulk(encoded) = reply else { panic!("{reply:?}") };
    WatchResponse::decode(encoded).unwrap()
}

#[test]
fn compaction_crosses_the_gaps_of_two_restores() {
    let mut shard = shard(Layout::Colocated);
    ["a", "a", "b"].into_iter().for_each(|key| put(&mut shard, key));
    finish(&mut shard, 10_000);
    put(&mut shard, "a");
    shard.coordinate(&Coordinate::DeleteRange(DeleteRangeRequest { key: b("b"), ..DeleteRangeRequest::default() }));
    finish(&mut shard, 20_000);
    put(&mut shard, "c");
    assert_eq!(shard.revision(), 2_000_002);
    assert!(events(&mut shard, 3).canceled);
    assert_eq!(events(&mut shard, 2_000_000).events.len(), 1);

    while shard.maintain(0).more {}
    shard.settle();
    let count = |kind: Kind| shard.base.0.keys().filter(|key| key[0] == kind as u8).count();
    assert_eq!([Kind::Current, Kind::Former, Kind::Deleted, Kind::Revision].map(count), [2, 0, 0, 2]);
}

#[test]
fn a_shard_is_empty_without_keys_and_functions() {
    let library = "#!lua name=shelf\nredis.register_function('f', function() end)";
    for layout in [Layout::Colocated, Layout::Sharded] {
        let mut shard = shard(layout);
        for (words, wanted) in [
            (&["SCRIPT", "LOAD", "return 1"][..], false),
            (&["SET", "a", "1"], true),
            (&["DEL", "a"], false),
            (&["RPUSH", "a", "1"], true),
            (&["FLUSHALL"], false),
            (&["FUNCTION", "LOAD", library], true),
        ] {
            assert!(!shard.run(&command(words).unwrap()).is_error());
            shard.settle();
            assert_eq!(holds_data(&shard.base), Ok(wanted), "after {words:?}");
        }
    }
}
