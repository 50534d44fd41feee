//! Eviction and RANDOMKEY treat keys evenly, however hash tags and TTLs cluster them.

use crate::support::{LOOKED_AT, Pace, Shard, command, text};
use state::Layout;
use std::collections::BTreeSet;

fn run(shard: &mut Shard, line: &str) -> String {
    text::show(&shard.evaluate(&command(&text::words(line)).unwrap()).reply)
}

fn shard(layout: Layout) -> Shard {
    Shard::new(layout, Pace { group: 50, lag: 0 }, 1)
}

#[test]
fn sessions_in_use_outlive_pages_that_nobody_reads() {
    const SESSIONS: usize = 500;
    for (layout, policy, page) in [
        (Layout::Colocated, "volatile-lru", "page"),
        (Layout::Sharded, "volatile-lfu", "page"),
        (Layout::Colocated, "allkeys-lru", "{cache}"),
        (Layout::Sharded, "allkeys-lfu", "{cache}"),
    ] {
        let mut shard = shard(layout);
        run(&mut shard, &format!("CONFIG SET maxmemory 10000000 maxmemory-policy {policy} shards 1"));
        (0..SESSIONS).for_each(|n| drop(run(&mut shard, &format!("SET session:{n} v EX 1209600"))));
        for n in 0..15_000 {
            shard.env.now_ms += 1;
            if n == 14_000 {
                LOOKED_AT.set(0);
            }
            assert_eq!(run(&mut shard, &format!("SET {page}:{n} \"v\"*1000 EX 3600")), "OK");
            assert_eq!(run(&mut shard, &format!("GET session:{}", n % SESSIONS)), "\"v\"", "{policy}, page {n}");
        }
        assert!(LOOKED_AT.get() < 1_000 * 40, "{policy}: {} records for 1,000 evictions", LOOKED_AT.get());
        assert!(run(&mut shard, "DBSIZE").parse::<u64>().unwrap() < 10_500);
    }
}

#[test]
fn a_candidate_that_lost_its_ttl_is_not_evicted() {
    let mut shard = shard(Layout::Colocated);
    run(&mut shard, "CONFIG SET maxmemory 5000 maxmemory-policy volatile-lru shards 1");
    (0..200).for_each(|n| drop(run(&mut shard, &format!("SET k{n} v EX 3600"))));
    (0..200).for_each(|n| drop(run(&mut shard, &format!("PERSIST k{n}"))));
    let keys = run(&mut shard, "DBSIZE");
    run(&mut shard, "CONFIG SET maxmemory 1");
    assert!(run(&mut shard, "SET more v").starts_with("!OOM"));
    assert_eq!(run(&mut shard, "DBSIZE"), keys);
}

#[test]
fn flushed_keys_do_not_hide_those_that_can_be_evicted() {
    let mut shard = shard(Layout::Colocated);
    run(&mut shard, "CONFIG SET maxmemory 100000 maxmemory-policy volatile-lru shards 1");
    for round in 0..4 {
        for n in 0..3_000 {
            shard.env.now_ms += 1;
            assert_eq!(run(&mut shard, &format!("SET k{n} v EX {}", [60, 3_600, 86_400][n % 3])), "OK", "{round}, {n}");
        }
        run(&mut shard, "FLUSHALL");
    }
}

#[test]
fn random_keys_are_even_across_hash_tags() {
    for layout in [Layout::Colocated, Layout::Sharded] {
        let mut shard = shard(layout);
        (0..9_000).for_each(|n| drop(run(&mut shard, &format!("SET {{tag}}:{n} v"))));
        (0..1_000).for_each(|n| drop(run(&mut shard, &format!("SET plain:{n} v"))));
        shard.settle();
        let drawn = Vec::from_iter((0..5_000).map(|_| text::show(&shard.read(&command(&["RANDOMKEY"]).unwrap()))));
        let plain = drawn.iter().filter(|key| key.contains("plain")).count();
        assert!((350..=650).contains(&plain), "{plain} of 5,000 draws are from a tenth of the keys");
        // Independent draws give 3,935.
        assert!(BTreeSet::from_iter(&drawn).len() > 3_700);
    }
}
