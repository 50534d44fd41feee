//! Sites of an available namespace. With one writing site, every command answers as in a strong namespace, and the other site ends
//! equal to it: that finds a writer that forgets its cell. Concurrent writes are the simulator's subject.

use crate::support::{LOOKED_AT, Pace, Shard, command, text};
use bytes::Bytes;
use command::{Reply, SlotRange};
use state::Layout;
use state::records::Kind;
use state::sites::{Answer, Membership, answer};
use stdx::{Mono, Rng};
use workload::model::Model;
use workload::{ClientId, Commands, Options, Resolution, Step, Workload, resolution};

fn join(shard: &mut Shard, site: u32) {
    let membership = Membership {
        site,
        version: 3,
        peers: vec![3 - site],
        slots: SlotRange::ALL.into(),
        allows_conditions: true,
        checks_scripts: true,
        is_read_only: false,
    };
    shard.lead(|b, on, env| b.adopt_sites(on, env, &membership)).unwrap();
}

fn join_with_branches(shard: &mut Shard, site: u32) {
    join(shard, site);
    shard.lead(|b, on, env| b.enable_branches(on, env)).unwrap();
    shard.lead(|_, on, _| on.overlay.confirm_site_list());
}

fn strong(seed: u64) -> [Shard; 2] {
    [0, 1].map(|at| {
        Shard::new(Layout::Colocated, Pace { group: 1 + seed as usize % 5, lag: seed as usize % 3 }, seed + at)
    })
}

fn pair() -> [Shard; 2] {
    let mut sites = strong(1);
    (1..).zip(&mut sites).for_each(|(site, shard)| join_with_branches(shard, site));
    converge(&mut sites);
    sites
}

/// One step of background work and one page in each direction. Returns whether anything happened.
fn exchange(sites: &mut [Shard; 2], max: usize) -> bool {
    let mut is_busy = false;
    for (to, from) in [(1, 0), (0, 1)] {
        is_busy |= sites[from].lead(|b, on, env| b.sweep_cells(on, env, max)).unwrap();
        sites[from].settle();
        for pull in sites[to].lead(|b, on, env| b.pulls(on, env, from as u32 + 1, SlotRange::ALL)).unwrap() {
            let source = &sites[from];
            let Answer::Page(page) = answer(&source.base, &source.directory, source.env.now_ms, &pull, max).unwrap()
            else {
                continue;
            };
            is_busy |= pull.learns_from(&page);
            assert!(sites[to].lead(|b, on, env| b.merge_page(on, env, &page)).unwrap());
        }
    }
    is_busy
}

fn converge(sites: &mut [Shard; 2]) {
    assert!((0..1_000).any(|_| !exchange(sites, 50)), "the feeds fall silent");
    let [a, b] = sites;
    assert_eq!(contents(a), contents(b));
}

pub fn run(shard: &mut Shard, line: &str) -> Reply {
    shard.run(&command(&text::words(line)).unwrap())
}

pub fn contents(shard: &mut Shard) -> Vec<String> {
    let (Reply::Array(keys), mut lines) = (run(shard, "KEYS *"), Vec::new()) else { panic!() };
    for key in keys {
        let Reply::Bulk(key) = key else { panic!() };
        for read in ["PEXPIRETIME", "GET", "HGETALL", "SMEMBERS", "ZRANGE 0 -1 WITHSCORES"] {
            let mut words = Vec::from_iter(read.split(' ').map(Bytes::from));
            words.insert(1, key.clone());
            match shard.run(&command(&words).unwrap()) {
                Reply::Map(pairs) => lines.extend(pairs.iter().map(|pair| format!("{key:?} {pair:?}"))),
                Reply::Set(members) => lines.extend(members.iter().map(|member| format!("{key:?} {member:?}"))),
                Reply::Error(_) => {}
                reply => lines.push(format!("{key:?} {reply:?}")),
            }
        }
    }
    lines.sort();
    lines
}

pub fn is_refused(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(line) if line.contains("NOMERGE"))
}

#[test]
fn one_writing_site_answers_as_the_model_and_the_other_follows() {
    for (seed, kind) in
        (0..90).zip(["strings", "hashes", "sets", "sorted-sets", "geo", "lex-ranges"].into_iter().cycle())
    {
        let (mut rng, mut sites, mut model, mut answered) = (Rng::new(seed), strong(seed), Model::default(), 0);
        let mut workload = Commands::named(kind, &Options::default(), seed).unwrap();
        model.now = sites[0].env.now_ms as i64;
        let join = if seed % 5 == 0 { join } else { join_with_branches };
        (1..).zip(&mut sites).for_each(|(site, shard)| join(shard, site));
        sites[0].is_cold = rng.one_in(3);
        for _ in 0..300 {
            let Step::Send(request) = workload.next(ClientId(1), Mono(0), &mut rng) else { continue };
            for words in &request.commands {
                let reply = sites[0].evaluate(&command(words).unwrap()).reply;
                if !is_refused(&reply) && resolution(&reply) != Resolution::Refused {
                    assert!(model.accepts(words, &reply), "seed {seed}: {words:?}: {reply:?}");
                    answered += 1;
                }
            }
            match rng.below(30) {
                0 => sites[rng.below(2) as usize].failover(),
                1..4 => converge(&mut sites),
                4..8 => _ = exchange(&mut sites, 1),
                _ => {}
            }
        }
        assert!(answered > 100, "{kind}: {answered} commands ran");
        run(&mut sites[1], "FLUSHALL");
        run(&mut sites[0], "FLUSHALL");
        converge(&mut sites);
        let left = sites.iter().flat_map(|site| site.base.0.keys()).find(|key| key[0] > Kind::Site as u8);
        assert_eq!(left, None, "seed {seed}");
    }
}

#[test]
fn a_result_that_cannot_merge_is_undone() {
    let mut sites = pair();
    run(&mut sites[0], "SADD s 1 2");
    run(&mut sites[0], "SET k 1");
    let before = contents(&mut sites[0]);
    for line in [
        "SORT s STORE k",
        "MSET new 1 k \"v\"*8388609",
        "SADD s 3 \"v\"*8388609",
        "INCRBYFLOAT k 1e19",
        "ZINCRBY z inf m",
        "EVAL \"return redis.call('LPUSH', 'l', 1)\" 0",
    ] {
        assert!(is_refused(&run(&mut sites[0], line)), "{line}");
    }
    let endless = "EVAL \"redis.call('FLUSHALL') redis.call('INCR', 'k') while true do end\" 0";
    assert!(matches!(run(&mut sites[0], endless), Reply::Error(_)));
    converge(&mut sites);
    assert_eq!(contents(&mut sites[1]), before);
}

#[test]
fn a_script_that_creates_a_key_which_it_found_absent_is_a_condition() {
    let eval = |shard: &mut Shard, lines: &str| {
        let calls = lines.split("; ").map(|line| format!("redis.call('{}')", line.replace(' ', "','")));
        run(shard, &format!("EVAL \"{}\" 0", Vec::from_iter(calls).join(" ")))
    };
    for (allows_conditions, checks_scripts) in [(false, true), (true, true), (false, false)] {
        let ([mut shard, _], slots) = (strong(1), SlotRange::ALL.into());
        let membership =
            Membership { site: 1, version: 3, slots, allows_conditions, checks_scripts, ..Membership::default() };
        shard.lead(|b, on, env| b.adopt_sites(on, env, &membership)).unwrap();
        let refuses = checks_scripts && !allows_conditions;
        for lock in ["EXISTS k; SET k 1", "GET k; MSET j 1 k 1", "HEXISTS k me; DEL j; HINCRBY k me 1"] {
            assert_eq!(is_refused(&eval(&mut shard, lock)), refuses, "{lock}");
            assert_eq!(run(&mut shard, "DEL k"), Reply::Integer((!refuses).into()), "{lock}");
        }
        assert_eq!(eval(&mut shard, "HGET h apples; HINCRBY h apples 1"), Reply::Null);
        for lock in ["HEXISTS h a; HSET h other 1 a me", "HEXISTS h b; HINCRBY h b 1", "HMGET h apples c; HSET h c 1"] {
            assert_eq!(is_refused(&eval(&mut shard, lock)), refuses, "{lock}");
        }
        for other in ["GET n; INCR n; SET n 5", "GET n; SET n 6", "GET n; DEL n; SET n 7", "GET a; SUNIONSTORE b a"] {
            assert_eq!(eval(&mut shard, other), Reply::Null, "{other}");
        }
    }
}

#[test]
fn the_backfill_waits_for_a_list_to_be_deleted() {
    let mut sites = strong(0);
    (0..3_000).for_each(|n| _ = run(&mut sites[0], &format!("HSET h {n} {n}")));
    for line in ["RPUSH l 1", "SET n 5 EX 100", "CONFIG SET maxmemory 100000000"] {
        run(&mut sites[0], line);
    }
    (1..).zip(&mut sites).for_each(|(site, shard)| join(shard, site));
    while exchange(&mut sites, 2) {
        run(&mut sites[0], "HINCRBY h 7 1");
    }
    assert!(sites[0].lead(|_, on, _| on.overlay.site_status()).unwrap().obstacle.is_some());
    assert_eq!(run(&mut sites[1], "DBSIZE"), Reply::Integer(0));
    run(&mut sites[0], "INCR n");
    run(&mut sites[0], "DEL l");
    converge(&mut sites);
    assert_eq!(run(&mut sites[1], "INCR n"), Reply::Integer(7));
    assert_eq!(run(&mut sites[1], "CONFIG GET *"), run(&mut sites[0], "CONFIG GET *"));
}

#[test]
fn a_counter_does_not_grow_with_elections() {
    let mut sites = pair();
    for round in 0..100 {
        sites[0].failover();
        run(&mut sites[0], "INCR n");
        sites[0].lead(|_, on, _| on.overlay.confirm_site_list());
        if round % 10 == 0 {
            converge(&mut sites);
        }
    }
    converge(&mut sites);
    run(&mut sites[0], "INCR n");
    converge(&mut sites);
    for site in &mut sites {
        assert_eq!(run(site, "GET n"), Reply::bulk(b"101"));
        let (_, cell) = site.base.0.iter().find(|(key, _)| key[0] == Kind::HeadCell as u8).unwrap();
        assert!(cell.len() < 50, "{} bytes", cell.len());
    }
}

/// Before the cluster version allows branches.
#[test]
fn a_rolled_back_site_without_branches_stops() {
    let mut sites = strong(0);
    (1..).zip(&mut sites).for_each(|(site, shard)| join(shard, site));
    converge(&mut sites);
    let old = sites[0].base.0.clone();
    run(&mut sites[0], "SET k 1");
    converge(&mut sites);
    let [site, peer] = &mut sites;
    (site.base.0, site.follower.0) = (old.clone(), old);
    site.failover();
    let pull = peer.lead(|b, on, env| b.pulls(on, env, 1, SlotRange::ALL)).unwrap().remove(0);
    assert!(matches!(answer(&site.base, &site.directory, 0, &pull, 1).unwrap(), Answer::RolledBack));
    site.lead(|b, on, env| b.note_rollback(on, env, &pull)).unwrap();
    assert!(matches!(run(site, "SET k 2"), Reply::Error(line) if line.contains("READONLY")));
}

#[test]
fn catching_up_reads_only_the_changed_keys() {
    let mut sites = pair();
    (0..2_000).for_each(|n| _ = run(&mut sites[0], &format!("SET k{n} 0")));
    converge(&mut sites);
    (0..2_000).for_each(|n| _ = run(&mut sites[0], &format!("INCR k{}", n % 10)));
    let before = LOOKED_AT.get();
    while exchange(&mut sites, 50) {}
    assert!(LOOKED_AT.get() - before < 200, "{} records", LOOKED_AT.get() - before);
    assert_eq!(run(&mut sites[1], "GET k3"), Reply::bulk(b"200"));
}
