//! Namespaces with a limit: what is counted, what is refused, and which keys make room.

use crate::support::{Pace, Shard, command, integrity, text};
use state::{Budget, Layout};
use storage::Op;

fn run(shard: &mut Shard, line: &str) -> String {
    text::show(&shard.run(&command(&text::words(line)).unwrap()))
}

fn limited(layout: Layout, limit: u64, policy: &str) -> Shard {
    let mut shard = Shard::new(layout, Pace { group: 3, lag: 2 }, 1);
    assert_eq!(run(&mut shard, &format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy} shards 1")), "OK");
    shard
}

fn size(shard: &mut Shard) -> u64 {
    shard.settle();
    Budget::read(&shard.base).unwrap().size()
}

#[test]
fn without_room_what_grows_is_refused() {
    let mut shard = limited(Layout::Colocated, 0, "noeviction");
    run(&mut shard, "SET x 123");
    run(&mut shard, "CONFIG SET maxmemory 1");
    let oom = "!OOM command not allowed when used memory > 'maxmemory'.";
    for (line, answer) in [
        ("SET x 1", oom),
        ("RPUSH l 1", oom),
        ("GET x", "\"123\""),
        ("EVAL \"return redis.call('get', 'x')\" 1 x", "\"123\""),
        ("EVAL \"return redis.call('set', 'x', 1)\" 1 x", oom),
        ("EVAL \"redis.call('del', 'x') return redis.call('set', 'x', 1)\" 1 x", "OK"),
        ("EVAL \"#!lua flags=allow-oom\\nreturn redis.call('set', 'x', 1)\" 1 x", "OK"),
        ("EVAL \"#!lua flags=no-writes\\nreturn 1\" 0", "1"),
        (
            "EVAL \"#!lua\\nreturn 1\" 0",
            "!OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
        ),
        ("DEL x", "1"),
        ("CONFIG SET maxmemory 0", "OK"),
        ("SET x 2", "OK"),
    ] {
        let said = run(&mut shard, line);
        assert!(said.starts_with(answer), "{line}: {said}");
    }
    run(&mut shard, "CONFIG SET maxmemory 1");
    let commands = ["GET x", "SET x 3"].map(|line| command(&text::words(line)).unwrap());
    assert!(text::show(&shard.execute(&commands)).starts_with("!EXECABORT "));
    assert_eq!(text::show(&shard.execute(&commands[..1])), "[\"2\"]");
}

#[test]
fn a_cache_stays_within_its_limit() {
    const LIMIT: u64 = 30_000;
    for layout in [Layout::Colocated, Layout::Sharded] {
        for policy in [
            "allkeys-lru",
            "allkeys-lfu",
            "allkeys-random",
            "volatile-lru",
            "volatile-lfu",
            "volatile-random",
            "volatile-ttl",
        ] {
            let mut shard = limited(layout, LIMIT, policy);
            for n in 0..100 {
                run(&mut shard, &format!("SET kept{n} \"v\"*20"));
            }
            for n in 0..1_000 {
                shard.env.now_ms += 50;
                assert_eq!(run(&mut shard, &format!("SET k{n} \"v\"*20 PX {}", 1_000_000 + n * 7919 % 5000)), "OK");
            }
            let size = size(&mut shard);
            // Room is made before a write, which then takes some of it.
            assert!((LIMIT * 8 / 10..=LIMIT + 200).contains(&size), "{policy}: {size} bytes");
            integrity::check(&shard.base, layout);
            let kept = (0..100).filter(|n| run(&mut shard, &format!("EXISTS kept{n}")) == "1").count();
            assert!(!policy.starts_with("volatile") || kept == 100, "{policy} removed keys that do not expire");
            assert!(policy != "allkeys-lru" || kept < 20, "{policy} kept {kept} of the oldest keys");
        }
    }
}

#[test]
fn what_is_used_stays() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let mut shard = limited(Layout::Colocated, 60_000, policy);
        for n in 0..3_000 {
            shard.env.now_ms += 200;
            run(&mut shard, &format!("SET k{n} \"v\"*30"));
            if n > 100 {
                run(&mut shard, &format!("GET k{}", n % 50));
            }
        }
        let stayed = (0..50).filter(|n| run(&mut shard, &format!("EXISTS k{n}")) == "1").count();
        assert!(stayed >= 45, "{policy}: {stayed} of 50 keys in use");
    }
}

#[test]
fn volatile_ttl_gives_a_new_key_time_to_be_read_but_prefers_short_ttls() {
    let mut shard = limited(Layout::Colocated, 60_000, "volatile-ttl");
    let mut hits = 0;
    for n in 0..6_000 {
        shard.env.now_ms += 1;
        run(&mut shard, &format!("SET k{n} \"v\"*30 EX {}", [3_600, 86_400, 1_209_600][n % 3]));
        hits += usize::from(n >= 3_000 && n % 3 == 0 && run(&mut shard, &format!("EXISTS k{}", n - 30)) == "1");
    }
    assert!(hits > 600, "{hits} of 1,000 keys with the shortest TTL lasted for 30 writes");
    let mut kept =
        |class| (class..6_000).step_by(3).filter(|n| run(&mut shard, &format!("EXISTS k{n}")) == "1").count();
    let (short, long) = (kept(0), kept(2));
    assert!(long > 2 * short, "{short} and {long} keys with the shortest and the longest TTL");
}

#[test]
fn keys_that_expire_are_found_behind_hashes_whose_fields_do() {
    const LIMIT: u64 = 60_000;
    for hashes in [5, 300] {
        let mut shard = limited(Layout::Colocated, LIMIT, "volatile-ttl");
        for n in 0..hashes {
            run(&mut shard, &format!("HSET h{n} f v"));
            run(&mut shard, &format!("HPEXPIRE h{n} 100000 FIELDS 1 f"));
        }
        for n in 0..2_000 {
            assert_eq!(run(&mut shard, &format!("SET k{n} \"v\"*20 PX 9000000")), "OK", "{n} behind {hashes}");
        }
        let size = size(&mut shard);
        assert!((LIMIT * 8 / 10..=LIMIT + 200).contains(&size), "{size} bytes behind {hashes}");
        assert!(Budget::read(&shard.base).unwrap().evicted > 100);
        assert_eq!(run(&mut shard, &format!("EXISTS h0 h{}", hashes - 1)), "2");
    }
    let mut shard = limited(Layout::Colocated, 0, "volatile-ttl");
    run(&mut shard, "HSET h f v");
    run(&mut shard, "HPEXPIRE h 100000 FIELDS 1 f");
    run(&mut shard, "CONFIG SET maxmemory 1");
    assert!(run(&mut shard, "SET more 1").starts_with("!OOM "), "there are none");
}

#[test]
fn the_limit_holds_when_no_key_is_found_that_expires() {
    for policy in ["volatile-ttl", "volatile-lru"] {
        let mut shard = limited(Layout::Colocated, 0, policy);
        for n in 0..1_000 {
            run(&mut shard, &format!("HSET h{n} f v"));
            run(&mut shard, &format!("HPEXPIRE h{n} 100000 FIELDS 1 f"));
        }
        run(&mut shard, "CONFIG SET maxmemory 1");
        for _ in 0..20 {
            assert!(run(&mut shard, "SET more 1").starts_with("!OOM "), "{policy}");
        }
        run(&mut shard, "CONFIG SET maxmemory 0");
        run(&mut shard, "SET k v PX 100000");
        run(&mut shard, "CONFIG SET maxmemory 1");
        // Each search goes on where the one before has ended.
        for _ in 0..12 {
            run(&mut shard, "SET more 1");
        }
        assert_eq!(run(&mut shard, "EXISTS k"), "0", "{policy}");
        assert!(run(&mut shard, "SET more 1").starts_with("!OOM "), "{policy}");
    }
}

#[test]
fn a_large_key_makes_room_at_once_and_alone() {
    let mut shard = limited(Layout::Colocated, 200_000, "volatile-ttl");
    for n in 0..2_000 {
        run(&mut shard, &format!("HSET h f{n} \"v\"*20"));
    }
    run(&mut shard, "PEXPIRE h 1000");
    for n in 0..50 {
        run(&mut shard, &format!("SET k{n} \"v\"*20 PX {}", 2000 + n));
    }
    let before = size(&mut shard);
    run(&mut shard, &format!("CONFIG SET maxmemory {}", before - 100));
    run(&mut shard, "SET more 1");
    assert_eq!(run(&mut shard, "DBSIZE"), "51", "the hash went, and nothing else");
    assert!(size(&mut shard) < before / 3);
    while shard.collect(100).more {}
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
    integrity::check_clean(&shard.base);
}

#[test]
fn one_command_removes_a_bounded_number_of_keys() {
    let mut shard = limited(Layout::Colocated, 0, "allkeys-random");
    for n in 0..1_000 {
        run(&mut shard, &format!("SET k{n} v"));
    }
    run(&mut shard, "CONFIG SET maxmemory 2000");
    shard.settle();
    shard.pace = Pace { group: 1, lag: 1 };
    assert_eq!(run(&mut shard, "SET more 1"), "OK", "room is being made");
    let deleted = shard.last_batch().unwrap().ops.iter().filter(|op| matches!(op, Op::Delete(_))).count();
    assert_eq!(deleted, 64);
    while shard.collect(100).more {}
    assert!(size(&mut shard) <= 2000, "the background goes on");
}

#[test]
fn a_limit_that_comes_late_counts_what_is_there() {
    let mut shard = limited(Layout::Colocated, 0, "allkeys-lru");
    for n in 0..6_000 {
        run(&mut shard, &format!("HSET h{} f{n} \"v\"*20", n % 7));
        run(&mut shard, &format!("SET k{n} {n}"));
    }
    run(&mut shard, "DEL h3");
    run(&mut shard, "CONFIG SET maxmemory 100000000");
    // Counting goes on while things change, before and behind the place it has reached.
    for n in 0..500 {
        shard.collect(300);
        run(&mut shard, &format!("HSET h{} f{n} other", n % 7));
        run(&mut shard, &format!("DEL k{}", n * 7));
        if n == 250 {
            shard.failover();
        }
    }
    run(&mut shard, "SELECT 1");
    while shard.collect(1000).more {}
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
    integrity::check_clean(&shard.base);
    run(&mut shard, "FLUSHALL");
    assert_eq!(size(&mut shard), 1024);
}
