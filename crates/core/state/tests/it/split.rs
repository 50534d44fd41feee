//! A shard that gives slots away while it is used: what arrives, and what is left.

use crate::support::{MapView, Pace, Shard, command, integrity, text};
use bytes::Bytes;
use command::{Reply, SlotRange, slot_of};
use state::records::{Kind, slot_of_record};
use state::split::{Copying, Given, Mark, give, goes_with, open};
use state::{Budget, Layout, merge};
use std::collections::BTreeSet;
use stdx::{Rng, ShardId};
use storage::Op;

const GIVEN: SlotRange = SlotRange { start: 7_000, end: 16_383 };
const LEFT: SlotRange = SlotRange { start: 0, end: 6_999 };
const KEYS: u64 = 60;

fn run(shard: &mut Shard, line: &str) -> Reply {
    shard.run(&command(&text::words(line)).unwrap())
}

/// Changes something: keys of every type, small and spilled, that expire and are flushed.
fn change(shard: &mut Shard, rng: &mut Rng) {
    change_within(shard, SlotRange::ALL, rng);
}

fn change_within(shard: &mut Shard, slots: SlotRange, rng: &mut Rng) {
    let (key, n) = (rng.below(KEYS), rng.below(1_000));
    shard.env.now_ms += rng.below(20);
    let line = match rng.below(40) {
        0..5 => format!("SET s{key} {n}"),
        5..9 => format!("SET s{key} {n} PX {}", 1 + rng.below(3_000)),
        9..14 => format!("HSET h{key} f{n} \"v\"*{}", rng.below(80)),
        14..18 => format!("ZADD z{key} {n} m{n}"),
        18..23 => format!("RPUSH l{key} \"e\"*{}", rng.below(200)),
        23..26 => format!("XADD x{key} * f \"v\"*{}", rng.below(100)),
        26 => format!("LPOP l{key} 5"),
        27..30 => format!("DEL s{key}"),
        30 => format!("DEL h{key}"),
        31 => format!("DEL l{key}"),
        32 => format!("HEXPIRE h{key} 1 FIELDS 1 f{n}"),
        33 => format!("EVAL \"return {n}\" 0"),
        34 if rng.one_in(20) => "FLUSHALL".to_owned(),
        34 | 35 => {
            shard.expire(10);
            return;
        }
        _ => {
            shard.collect(7);
            return;
        }
    };
    let command = command(&text::words(&line)).unwrap();
    if command.keys().all(|key| slots.contains(slot_of(key))) {
        shard.run(&command);
    }
}

/// Lets a shard be used while a part of it is copied, until the copy is complete.
fn copied(shard: &mut Shard, rng: &mut Rng) -> MapView {
    let (mut copying, mut copy) = (Copying::new(GIVEN), MapView::default());
    shard.settle();
    shard.applied = Some(Vec::new());
    let max_bytes = rng.range(100, 5_000) as usize;
    loop {
        // It changes no faster than it is copied.
        let changes = if copying.changed_bytes() > max_bytes { 0 } else { rng.below(6) };
        (0..changes).for_each(|_| change(shard, rng));
        let is_last = copying.is_through() && rng.one_in(5);
        if is_last {
            shard.settle();
        }
        copying.note(shard.applied.replace(Vec::new()).unwrap().iter().flatten());
        while is_last && copying.changed_bytes() > 0 {
            copy.apply(&copying.part(&shard.base, max_bytes).unwrap());
        }
        if is_last {
            return copy;
        }
        copy.apply(&copying.part(&shard.base, max_bytes).unwrap());
    }
}

/// The names that a shard shows, in every way.
fn names(shard: &mut Shard) -> BTreeSet<Bytes> {
    shard.env.now_ms += 10_000;
    while shard.expire(100).removed > 0 {}
    shard.settle();
    let bulk = |reply| if let Reply::Bulk(name) = reply { name } else { panic!("{reply:?}") };
    let Reply::Array(keys) = run(shard, "KEYS *") else { panic!("no names") };
    let keys: BTreeSet<Bytes> = keys.into_iter().map(bulk).collect();
    assert_eq!(run(shard, "DBSIZE"), Reply::Integer(keys.len() as i64));
    let Reply::Array(page) = run(shard, "SCAN 0 COUNT 100000") else { panic!("no page") };
    assert_eq!(page[0], Reply::bulk(b"0"));
    let Reply::Array(scanned) = page[1].clone() else { panic!("no names") };
    assert_eq!(scanned.into_iter().map(bulk).collect::<BTreeSet<_>>(), keys);
    keys
}

fn clean(shard: &mut Shard) {
    while shard.collect(50).more {}
    shard.settle();
    integrity::check(&shard.base, Layout::Sharded);
    integrity::check_clean(&shard.base);
}

#[test]
fn each_key_is_in_one_of_both_shards_as_it_was() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let mut old = Shard::new(Layout::Sharded, Pace { group: 3, lag: 2 }, seed);
        let is_limited = seed % 3 == 0;
        if is_limited {
            run(&mut old, "CONFIG SET maxmemory 100000000 shards 16");
        }
        (0..rng.below(1_500)).for_each(|_| change(&mut old, &mut rng));
        let copy = copied(&mut old, &mut rng);
        let expected = old.base.0.iter().filter(|(key, _)| goes_with(key, GIVEN));
        assert!(expected.eq(copy.0.iter()), "seed {seed}");

        let mut new = Shard::new(Layout::Sharded, Pace { group: 3, lag: 2 }, seed);
        (new.env, new.base, new.follower) = (old.env, copy.clone(), copy);
        let batch = open(&new.base, GIVEN).unwrap();
        new.say(&batch);
        let last = Mark { term: 1, copy: 1, part: 1 };
        let batch = give(&old.base, LEFT, &Given { to: ShardId(19), last, slots: GIVEN }).unwrap();
        old.say(&batch);
        assert_eq!((old.directory.held(), new.directory.held()), (Some(LEFT), Some(GIVEN)));

        // What was given away waits for deletion, and nobody sees it.
        let (left, given) = (names(&mut old), names(&mut new));
        assert!(left.iter().all(|name| LEFT.contains(slot_of(name))), "seed {seed}");
        assert!(given.iter().all(|name| GIVEN.contains(slot_of(name))), "seed {seed}");
        clean(&mut old);
        clean(&mut new);
        assert!(!old.base.0.keys().any(|key| slot_of_record(key).is_some_and(|slot| GIVEN.contains(slot))));
        assert_eq!((names(&mut old), names(&mut new)), (left, given), "seed {seed}");
        if is_limited {
            let shares = [&old, &new].map(|shard| Budget::read(&shard.base).unwrap().shards);
            assert_eq!(shares, [32, 32], "together they may hold what one did");
        }
    }
}

/// The next reign of the old shard begins its copy anew, and the new shard forgets what it has.
#[test]
fn a_shard_is_emptied_in_steps() {
    let mut shard = Shard::new(Layout::Sharded, Pace { group: 1, lag: 0 }, 1);
    (0..12_000).for_each(|n| drop(run(&mut shard, &format!("SET k{n} v"))));
    let mut steps = 0;
    while let Some(step) = state::split::clear(&shard.base).unwrap() {
        assert!(matches!(&step.ops[..], [Op::DeleteRange(..)]));
        shard.base.apply(&step);
        steps += 1;
    }
    assert!(steps > 1 && shard.base.0.is_empty());
    assert!(!goes_with(&[Kind::Split as u8, 1], GIVEN));
}

/// Keys with what they hold.
fn dumps(shard: &mut Shard) -> Vec<(Bytes, Reply)> {
    let names = names(shard);
    let dump = |name: Bytes| (name.clone(), shard.run(&command(&[&b"DUMP"[..], &name]).unwrap()));
    names.into_iter().map(dump).collect()
}

/// Both have lived on their own: flushes gave them other keyspaces, and they numbered their collections alike.
#[test]
fn a_merged_shard_has_the_keys_of_both_as_they_were() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let [mut left, mut right] = [LEFT, GIVEN].map(|slots| {
            let mut shard = Shard::new(Layout::Sharded, Pace { group: 3, lag: 2 }, seed);
            run(&mut shard, "CONFIG SET maxmemory 100000000 shards 32");
            (0..rng.below(2_000)).for_each(|_| change_within(&mut shard, slots, &mut rng));
            shard
        });
        let mut both = [dumps(&mut left), dumps(&mut right)].concat();
        both.sort_by(|a, b| a.0.cmp(&b.0));
        right.say(&merge::retire());
        assert_eq!(right.directory.held(), Some(SlotRange::NONE));
        let merge_payload = merge::merge_payload(&right.base, GIVEN, usize::MAX).unwrap().unwrap();
        // Two shares add up, and a namespace's last shard gets the whole limit.
        let (held, share) =
            if seed % 2 == 0 { (SlotRange { start: 1, ..SlotRange::ALL }, 16) } else { (SlotRange::ALL, 1) };
        let batch = merge::absorb(&left.base, 19, held, merge_payload).unwrap();
        left.say(&batch);
        assert!(merge::is_closed(&left.base, 19).unwrap() && !merge::is_closed(&left.base, 20).unwrap());
        clean(&mut left);
        assert_eq!(dumps(&mut left), both, "seed {seed}");
        assert_eq!(Budget::read(&left.base).unwrap().shards, share);
        (0..500).for_each(|_| change(&mut left, &mut rng));
        clean(&mut left);
    }
}

/// The first collection of each has the same version.
#[test]
fn sorted_sets_of_merged_shards_are_counted_apart() {
    let [(mut left, ours), (mut right, theirs)] = [(LEFT, 1), (GIVEN, 500)].map(|(slots, score)| {
        let key = (0..).map(|n| format!("z{n}")).find(|key| slots.contains(slot_of(key.as_bytes()))).unwrap();
        let mut shard = Shard::new(Layout::Sharded, Pace { group: 1, lag: 0 }, 1);
        run(&mut shard, &format!("ZADD {key} {score} \"m\"*2000"));
        clean(&mut shard);
        (shard, key)
    });
    right.say(&merge::retire());
    let merge_payload = merge::merge_payload(&right.base, GIVEN, usize::MAX).unwrap().unwrap();
    let batch = merge::absorb(&left.base, 19, SlotRange::ALL, merge_payload).unwrap();
    left.say(&batch);
    for key in [&ours, &theirs] {
        run(&mut left, &format!("ZADD {key} 900 last"));
        assert_eq!(run(&mut left, &format!("ZRANGE {key} 1 1")), Reply::Array(vec![Reply::Bulk("last".into())]));
    }
    clean(&mut left);
}

#[test]
fn a_merged_shard_has_the_scripts_of_both_within_the_limit_of_one() {
    let load = |shard: &mut Shard, n: usize| run(shard, &format!("SCRIPT LOAD return({n})"));
    for (each, missing) in [(10, 0), (600, 171)] {
        let [mut left, mut right] = [1, 2].map(|seed| Shard::new(Layout::Sharded, Pace { group: 50, lag: 0 }, seed));
        // Both have five of them.
        let mut digests = Vec::from_iter((0..each).map(|n| load(&mut left, n)));
        digests.extend((each - 5..2 * each - 5).map(|n| load(&mut right, n)).skip(5));
        left.settle();
        right.settle();
        let mut payload = merge::merge_payload(&right.base, GIVEN, usize::MAX).unwrap().unwrap();
        payload.ops.extend(merge::cached_scripts(&right.base).unwrap());
        let batch = merge::absorb(&left.base, 19, SlotRange::ALL, payload).unwrap();
        left.say(&batch);
        for (n, digest) in digests.iter().enumerate() {
            let Reply::Bulk(digest) = digest else { panic!("{digest:?}") };
            let exists = left.run(&command(&[&b"SCRIPT"[..], b"EXISTS", digest]).unwrap());
            assert_eq!(exists, Reply::Array(vec![Reply::Integer((n >= missing).into())]), "script {n}");
        }
    }
}

#[test]
fn slots_come_back_only_when_what_they_left_is_gone() {
    let mut shard = Shard::new(Layout::Sharded, Pace { group: 1, lag: 0 }, 1);
    run(&mut shard, "SET {a} \"v\"*100");
    shard.settle();
    assert_eq!(merge::merge_payload(&shard.base, SlotRange::ALL, 100).unwrap(), None, "it holds too much");
    let batch = give(&shard.base, LEFT, &Given { to: ShardId(19), last: Mark::default(), slots: GIVEN }).unwrap();
    shard.say(&batch);
    assert!(!merge::can_absorb(&shard.base).unwrap());
    clean(&mut shard);
    assert!(merge::can_absorb(&shard.base).unwrap());
}
