//! A site that has rebooted while cut off, with a wrong clock.

use crate::site_partitions::{ALL, EU, Sites, US};
use command::Reply;
use state::sites::{SiteTime, SkippedTime, UnconfirmedTime};

const HOUR_MS: i64 = 3_600_000;

fn reboot(sites: &mut Sites, error_ms: i64) {
    let now_ms = sites.0[EU].env.now_ms.saturating_add_signed(error_ms);
    let unconfirmed = u64::try_from(error_ms).ok().map(|lead_ms| UnconfirmedTime { lead_ms, since_ms: now_ms });
    sites.0[US].failover();
    sites.0[US].env.now_ms = now_ms;
    sites.0[US].lead(|_, on, _| {
        let term = on.overlay.site_time.term + 1;
        on.overlay.site_time =
            SiteTime { term, is_provisional: true, is_disputed: true, unconfirmed, ..SiteTime::default() };
    });
    review(sites);
}

/// The right clock of another site serves as the monotonic one.
fn review(sites: &mut Sites) {
    let monotonic_ms = sites.0[EU].env.now_ms;
    sites.0[US].lead(|b, on, env| {
        on.overlay.site_time.monotonic_ms = monotonic_ms;
        b.review_clock(on, env).unwrap();
    });
}

fn run_for(sites: &mut Sites, ms: u64) {
    review(sites);
    sites.wait(ms);
    review(sites);
    sites.exchange(&[US]);
}

/// Steps the clock of the rebooted site to this error.
fn step(sites: &mut Sites, error_ms: i64) {
    let to_ms = sites.0[EU].env.now_ms.saturating_add_signed(error_ms);
    if to_ms < sites.0[US].env.now_ms {
        sites.0[US].lead(|b, on, env| b.note_rewind(on, env, to_ms)).unwrap();
    }
    sites.0[US].env.now_ms = to_ms;
    review(sites);
}

fn correct(sites: &mut Sites) {
    step(sites, 0);
    sites.0[US].lead(|_, on, _| {
        on.overlay.site_time = SiteTime { term: on.overlay.site_time.term, ..SiteTime::default() };
        on.overlay.confirm_site_list();
    });
}

fn assert_ttl(sites: &mut Sites, key: &str, seconds: i64) {
    assert_eq!(ALL.map(|site| sites.run(site, &format!("TTL {key}"))), [seconds; 3].map(Reply::Integer), "{key}");
}

#[test]
fn a_write_right_after_the_correction_finds_the_key_that_the_wrong_clock_had_expired() {
    let keys = [
        ("SET k 5", "INCR k", "INCRBY k 0", 6),
        ("HSET k a 1 b 2", "HSET k c 3", "HLEN k", 3),
        ("SADD k a b", "SREM k a", "SCARD k", 1),
        ("SET k \"v\"*9000", "EXPIRE k 1800", "STRLEN k", 9_000),
        ("SET k 5", "EVAL \"return redis.call('SET', 'copy', redis.call('GET', 'k') or 0)\" 0", "INCRBY copy 0", 5),
    ];
    for (creation, write, read, expected) in keys {
        let mut sites = Sites::new();
        sites.run(EU, creation);
        sites.run(EU, "EXPIRE k 1800");
        sites.converge();
        reboot(&mut sites, 9 * HOUR_MS);
        sites.exchange(&[US]);
        assert_eq!(sites.run(US, "DBSIZE"), Reply::Integer(0), "the key has lapsed");
        correct(&mut sites);
        assert!(!sites.run(US, write).is_error(), "{write}");
        sites.converge();
        assert_eq!(sites.run(EU, read), Reply::Integer(expected), "{write}");
        assert_ttl(&mut sites, "k", 1_800);
    }
}

#[test]
fn a_copy_right_after_the_correction_keeps_a_lapsed_key_of_another_database() {
    let mut sites = Sites::new();
    sites.run(EU, "SET k kept EX 1800");
    sites.converge();
    reboot(&mut sites, 9 * HOUR_MS);
    sites.exchange(&[US]);
    assert_eq!(sites.run(US, "DBSIZE"), Reply::Integer(0), "the key has lapsed");
    correct(&mut sites);
    sites.0[US].env.db = 1;
    sites.run(US, "SET source other");
    assert_eq!(sites.run(US, "COPY source k DB 0"), Reply::Integer(0));
    sites.0[US].env.db = 0;
    sites.converge();
    assert_eq!(sites.run(EU, "STRLEN k"), Reply::Integer(4));
}

#[test]
fn a_site_with_an_unconfirmed_clock_replaces_no_live_key() {
    let keys = [
        ("HSET k a 1 b 2", "HSET k c 3"),
        ("SET k 5", "INCR k"),
        ("SADD k a", "SADD k b"),
        ("SET k v", "SET k w KEEPTTL"),
        ("SADD k a", "SUNIONSTORE k k other"),
        ("SADD k a", "SUNIONSTORE other k"),
        ("SET k v", "COPY lasting k"),
        ("HSET k a 1 b 2", "HDEL k a"),
        ("SET k v", "EVAL \"return redis.call('SET', 'lasting', redis.call('GET', 'k') or 'absent')\" 0"),
    ];
    for ((creation, write), is_swept) in keys.into_iter().flat_map(|key| [(key, false), (key, true)]) {
        let mut sites = Sites::new();
        for line in [creation, "EXPIRE k 1800", "SET replaced v EX 1800", "SET deleted 1 EX 1800", "SET brief 1 EX 10"]
        {
            sites.run(EU, line);
        }
        sites.converge();
        sites.wait(20_000);
        reboot(&mut sites, 2 * HOUR_MS);
        sites.run(US, "SET lasting v");
        sites.run(US, "SET window 7 EX 1");
        review(&mut sites);
        sites.wait(3_000);
        review(&mut sites);
        sites.exchange(if is_swept { &[US] } else { &[] });

        let refusal = sites.run(US, write);
        assert!(matches!(&refusal, Reply::Error(text) if text.starts_with("TRYAGAIN")), "{write}: {refusal:?}");
        assert_eq!(sites.run(US, "SET replaced new"), Reply::OK);
        sites.run(US, "DEL deleted");
        for key in ["deleted", "brief", "window", "new"] {
            assert_eq!(sites.run(US, &format!("INCR {key}")), Reply::Integer(1), "{key}");
        }

        let before = [sites.run(EU, "DUMP k"), sites.run(EU, "PEXPIRETIME k")];
        correct(&mut sites);
        sites.converge();
        assert_eq!([sites.run(US, "DUMP k"), sites.run(US, "PEXPIRETIME k")], before, "{write}");
    }
}

#[test]
fn ttls_keep_their_remaining_time_when_the_clock_is_corrected() {
    let writes = [
        "SET set \"v\"*5000 EX 600",
        "PSETEX psetex 600000 v",
        "HSET expire a 1",
        "EXPIRE expire 600",
        "HSET expire b 2",
        "GETEX getex EX 600",
        "SET draft v EX 600",
        "COPY draft copy",
        "RENAME draft rename",
        "EVAL \"return redis.call('SET', 'script', 'v', 'EX', 600)\" 0",
        "SET brief v EX 10",
    ];
    for steps in [&[2 * HOUR_MS][..], &[-2 * HOUR_MS], &[0, 9 * HOUR_MS], &[HOUR_MS, -HOUR_MS, 3 * HOUR_MS]] {
        let mut sites = Sites::new();
        sites.run(EU, "SET getex v");
        sites.run(EU, "SET older v EX 90000");
        sites.converge();
        reboot(&mut sites, steps[0]);
        for line in writes {
            assert!(!matches!(sites.run(US, line), Reply::Error(_)), "{line}");
        }
        sites.run(US, &format!("SET dated v PXAT {}", sites.0[EU].env.now_ms + 90_000_000));
        run_for(&mut sites, 100_000);
        steps[1..].iter().for_each(|error_ms| step(&mut sites, *error_ms));
        correct(&mut sites);
        assert_eq!(sites.run(US, "HSET expire c 3"), Reply::Integer(1), "a write does not wait for the sweep");
        // The next leader finishes the sweep.
        sites.0[US].failover();
        sites.converge();
        for key in ["set", "psetex", "expire", "getex", "copy", "rename", "script"] {
            assert_ttl(&mut sites, key, 500);
        }
        assert_eq!(sites.run(EU, "HLEN expire"), Reply::Integer(3));
        assert_ttl(&mut sites, "brief", -2);
        assert_ttl(&mut sites, "dated", 89_900);
        assert_ttl(&mut sites, "older", 89_900);
    }
}

#[test]
fn a_retention_rule_follows_the_corrected_clock() {
    let mut sites = Sites::new();
    ALL.into_iter().for_each(|site| sites.set_retention(site, 1, Some(600_000)));
    reboot(&mut sites, 2 * HOUR_MS);
    sites.run(US, "SET capped v");
    correct(&mut sites);
    sites.converge();
    assert_ttl(&mut sites, "capped", 600);
    ALL.into_iter().for_each(|site| sites.set_retention(site, 2, None));
    sites.converge();
    assert_ttl(&mut sites, "capped", -1);
}

#[test]
fn no_site_deletes_a_key_before_the_sweep_has_moved_its_deadline() {
    let mut sites = Sites::new();
    reboot(&mut sites, -2 * HOUR_MS);
    sites.run(US, "SET session v EX 600");
    correct(&mut sites);
    for _ in 0..3 {
        for (to, from) in ALL.into_iter().flat_map(|to| ALL.map(|from| (to, from))).filter(|(to, from)| to != from) {
            sites.pull(to, from);
        }
        sites.0[US].expire(100);
        sites.exchange(&[EU]);
    }
    sites.converge();
    assert_ttl(&mut sites, "session", 600);
}

#[test]
fn another_outage_counts_towards_a_ttl_unless_a_rewind_may_undo_it() {
    // The errors of three boots in hours, and what is left of a TTL from each of the first two.
    for (errors, ttls) in
        [([0, 0, 0], [445; 2]), ([-2, -2, -2], [445; 2]), ([0, 2, 9], [445, 495]), ([2, 2, 2], [495; 2])]
    {
        let [first, second, third] = errors.map(|hours| hours * HOUR_MS);
        let mut sites = Sites::new();
        reboot(&mut sites, first);
        sites.run(US, "SET first v EX 600");
        reboot(&mut sites, second);
        sites.run(US, "SET second v EX 600");
        sites.run(US, "SET brief v EX 10");
        run_for(&mut sites, 100_000);
        sites.wait(50_000);
        reboot(&mut sites, third);
        run_for(&mut sites, 5_000);
        correct(&mut sites);
        sites.converge();
        assert_ttl(&mut sites, "first", ttls[0]);
        assert_ttl(&mut sites, "second", ttls[1]);
        assert_ttl(&mut sites, "brief", -2);

        review(&mut sites);
        reboot(&mut sites, 2 * HOUR_MS);
        sites.run(US, "SET later v EX 600");
        correct(&mut sites);
        sites.converge();
        assert_ttl(&mut sites, "first", ttls[0]);
    }
}

#[test]
fn a_new_leader_logs_the_correction_that_its_node_saw_before_the_election() {
    for is_logged in [false, true] {
        let mut sites = Sites::new();
        reboot(&mut sites, -2 * HOUR_MS);
        sites.run(US, "SET session v EX 600");
        sites.run(US, "SET brief v EX 20");
        run_for(&mut sites, 10_000);
        let from_ms = sites.0[US].env.now_ms + if is_logged { 0 } else { 50_000 };
        if is_logged {
            step(&mut sites, 0);
        }
        sites.0[US].failover();
        sites.wait(50_000);
        sites.0[US].env.now_ms = sites.0[EU].env.now_ms;
        let skipped = Some(SkippedTime { from_ms, to_ms: from_ms + 2 * HOUR_MS as u64 });
        sites.0[US].lead(|_, on, _| {
            on.overlay.site_time = SiteTime { term: 99, skipped, ..SiteTime::default() };
            on.overlay.confirm_site_list();
        });
        review(&mut sites);
        sites.converge();
        assert_ttl(&mut sites, "session", 540);
        assert_ttl(&mut sites, "brief", -2);
    }
}

#[test]
fn a_date_that_only_the_wrong_clock_has_passed_deletes_no_key() {
    let mut sites = Sites::new();
    sites.run(EU, "SET k v");
    sites.converge();
    reboot(&mut sites, 2 * HOUR_MS);
    let soon_ms = sites.0[EU].env.now_ms + 60_000;
    for line in ["PEXPIREAT k", "SET k w PXAT", "GETEX k PXAT"] {
        assert!(
            matches!(sites.run(US, &format!("{line} {soon_ms}")), Reply::Error(text) if text.starts_with("TRYAGAIN"))
        );
    }
    assert_eq!(sites.run(US, "GET k"), Reply::bulk(b"v"));
    sites.run(US, "PEXPIREAT k 1");
    assert_eq!(sites.run(US, "EXISTS k"), Reply::Integer(0));
}

#[test]
fn a_refused_step_is_logged_again_and_scripts_read_the_corrected_keys() {
    let mut sites = Sites::new();
    reboot(&mut sites, -2 * HOUR_MS);
    sites.run(US, "SET count 41 EX 600");
    sites.0[US].settle();
    step(&mut sites, 0);
    sites.0[US].lose();
    correct(&mut sites);
    sites.run(US, "EVAL \"return redis.call('SET', 'copy', redis.call('GET', 'count') or 0)\" 0");
    sites.converge();
    assert_eq!(sites.run(EU, "GET copy"), Reply::bulk(b"41"));
    assert_ttl(&mut sites, "count", 600);
}
