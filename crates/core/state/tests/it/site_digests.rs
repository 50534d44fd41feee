//! The digest by which sites are compared.

use crate::support::{Pace, Shard, command, text};
use command::SlotRange;
use state::Layout;
use state::sites::{Membership, digest};
use std::collections::BTreeMap;

/// The digest of some slots of a site after these commands.
fn digest_in(slots: SlotRange, script: &str) -> u64 {
    let mut shard = Shard::new(Layout::Colocated, Pace { group: 1, lag: 0 }, script.len() as u64);
    let membership =
        Membership { site: 1, version: 3, peers: vec![2], slots: SlotRange::ALL.into(), ..Membership::default() };
    shard.lead(|b, on, env| b.adopt_sites(on, env, &membership)).unwrap();
    for line in script.split("; ") {
        match line.strip_prefix("SELECT ") {
            Some(db) => shard.env.db = db.parse().unwrap(),
            None => assert!(!shard.run(&command(&text::words(line)).unwrap()).is_error(), "{line}"),
        }
    }
    shard.settle();
    let last = shard.lead(|_, on, _| on.overlay.site_status()).unwrap().last;
    assert_eq!(digest(&shard.base, slots, last + 1).unwrap(), None, "the feed ends elsewhere");
    digest(&shard.base, slots, last).unwrap().unwrap()
}

fn digest_of(script: &str) -> u64 {
    digest_in(SlotRange::ALL, script)
}

/// Too many members for one record, or for one page of the digest.
fn many(words: fn(u32) -> String) -> String {
    Vec::from_iter((0..1_500).map(words)).join(" ")
}

#[test]
fn unequal_data_has_unequal_digests() {
    let large = format!("HSET k {}", many(|n| format!("{n} {n}")));
    let changed = [0, 700, 1_499].map(|n| format!("{large}; HSET k {n} x"));
    let scripts = [
        "DEL k",
        "SET k a",
        "SET k b",
        "SET j a",
        "SELECT 1; SET k a",
        "SET k a PXAT 9000000000000",
        "SET k a PXAT 9000000000001",
        "MSET k a j b",
        "MSET k b j a",
        "SADD k a",
        "SADD k a b",
        "SADD k ab",
        "HSET k a b",
        "HSET k b a",
        "HSET k a 1 b 2",
        "HSET k a 2 b 1",
        "ZADD k 1 a",
        "ZADD k 2 a",
        &large,
    ];
    let mut seen = BTreeMap::new();
    for script in scripts.into_iter().chain(changed.iter().map(String::as_str)) {
        assert_eq!(seen.insert(digest_of(script), script), None, "{script}");
    }
}

#[test]
fn a_digest_ignores_history_and_encoding() {
    let (names, pairs) = (many(|n| n.to_string()), many(|n| format!("{n} {n}")));
    for (one, other) in [
        ("SET k 2", "SET j 1; FLUSHDB; INCR k; INCR k"),
        ("HSET k a 1 b 2", &format!("HSET k b 2 {pairs} a 1; HDEL k {names}")),
        ("SADD k -1 -2", &format!("SADD k x -2 {names} -1; SREM k x {names}")),
        ("ZADD k 0 a 2 b", &format!("ZADD k 2 b {pairs} -0 a; ZREM k {names}")),
    ] {
        assert_eq!(digest_of(one), digest_of(other), "{one}");
    }
}

#[test]
fn digests_add_up_over_slots() {
    let script = "MSET a 1 b 2 c 3 d 4";
    let halves = [SlotRange { end: 7_999, ..SlotRange::ALL }, SlotRange { start: 8_000, ..SlotRange::ALL }];
    let [low, high] = halves.map(|slots| digest_in(slots, script));
    assert!(low != 0 && high != 0);
    assert_eq!(low.wrapping_add(high), digest_of(script));
}
