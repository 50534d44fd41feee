//! What is held or written at once is bounded, whatever a client asks for, and a command is refused only for what it would answer.

use crate::support::{Pace, Shard, command, integrity, text};
use bytes::Bytes;
use command::Reply;
use state::Layout;

/// As much as a reply may hold.
const REPLY_BYTES: usize = 256 << 20;

fn new() -> Shard {
    Shard::new(Layout::Colocated, Pace { group: 1, lag: 0 }, 1)
}

fn run(shard: &mut Shard, line: &str) -> Reply {
    shard.run(&command(&text::words(line)).unwrap())
}

fn exec(shard: &mut Shard, lines: &[&str]) -> Reply {
    let commands: Vec<_> = lines.iter().map(|line| command(&text::words(line)).unwrap()).collect();
    shard.execute(&commands)
}

/// A hash `h` of 300 fields of one MiB each. They share their memory.
fn with_large_hash() -> Shard {
    let mut shard = new();
    let mut shared: Option<Bytes> = None;
    for n in 0..300 {
        run(&mut shard, &format!("HSET h f{n} \"v\"*{}", 1 << 20));
        for replica in [&mut shard.base, &mut shard.follower] {
            for value in replica.0.values_mut().filter(|value| value.len() > 1 << 20) {
                value.clone_from(shared.get_or_insert_with(|| value.clone()));
            }
        }
    }
    shard
}

#[test]
fn a_transaction_beyond_the_limits_leaves_nothing() {
    for pace in [Pace { group: 1, lag: 0 }, Pace { group: 100, lag: 9 }] {
        let mut shard = Shard::new(Layout::Colocated, pace, 1);
        run(&mut shard, &format!("SET large \"x\"*{}", 60 << 20));
        let writes = [
            "INCR taken",
            "GETDEL taken",
            "SET expires 2",
            "SELECT 1",
            "SET other 1",
            "EVAL \"redis.call('set', 'k', 1) redis.call('hset', 'h', 'f', 2) return 1\" 0",
            "EVAL \"redis.call('set', 'k', 2) while true do end\" 0",
            "GET k",
            "FLUSHDB",
            "SELECT 0",
            "INCR counter",
        ];
        let happened = exec(&mut shard, &writes[..8]);
        assert!(
            text::show(&happened).ends_with(" \"1\"]"),
            "a script undoes what is its own: {}",
            text::show(&happened)
        );
        for line in ["SET taken 1", "SET k 0", "HSET h f 1", "SET expires 1 PX 50"] {
            run(&mut shard, line);
        }
        shard.env.now_ms += 51;
        let copies = ["COPY large copied", "COPY large again", "GET k"];
        for (more, limit) in [(&["GET large"; 5][..], "256 MiB"), (&copies, "64 MiB")] {
            let lines: Vec<_> = writes.iter().chain(more).copied().collect();
            let answer = text::show(&exec(&mut shard, &lines));
            assert!(answer.starts_with("!ERR the ") && answer.contains(limit), "{answer}");
            assert!(answer.ends_with("; nothing was written"));
            let mut is =
                |line: &str, expected: &str| assert_eq!(text::show(&run(&mut shard, line)), expected, "{line}");
            is("MGET taken counter copied expires", "[\"1\" nil nil nil]");
            is("HGET h f", "\"1\"");
            is("DBSIZE", "5");
            // The scripts that it brought are forgotten with it, and may come again.
            is("EVAL \"return redis.call('get', 'k')\" 0", "\"0\"");
            shard.env.db = 1;
            assert_eq!(text::show(&run(&mut shard, "MGET other k")), "[\"1\" \"1\"]");
            shard.env.db = 0;
        }
        shard.settle();
        integrity::check(&shard.base, Layout::Colocated);
    }
}

#[test]
fn one_long_command_of_a_script_is_stopped_at_the_time_limit() {
    // Each record that is read takes one unit of time.
    let clock = || stdx::Mono(crate::support::LOOKED_AT.get());
    let mut shard = new();
    let numbers = Vec::from_iter((0..5_000).map(|n| n.to_string())).join(" ");
    run(&mut shard, &format!("SADD s {numbers}"));
    run(&mut shard, &format!("RPUSH l {numbers}"));
    shard.settle();
    let time = Some((stdx::Mono(1_000).since(stdx::Mono(0)), clock as fn() -> stdx::Mono));
    shard.scripts = state::Scripts::new(state::ScriptLimits { time, ..state::ScriptLimits::DEFAULT });
    for call in ["'sintercard', 2, 's', 's'", "'lpos', 'l', 'x', 'rank', -1", "'sort', 'l', 'by', 'w*', 'store', 'k'"] {
        let before = clock().0;
        let reply = run(&mut shard, &format!("EVAL \"redis.call('set', 'k', 1) redis.pcall({call}) return 1\" 0"));
        assert!(text::show(&reply).starts_with("!ERR the script exceeded its time limit"), "{call}: {reply:?}");
        assert!(clock().0 - before < 1_500, "{call} read {} records", clock().0 - before);
        assert_eq!(run(&mut shard, "EXISTS k"), Reply::Integer(0));
    }
    assert_eq!(run(&mut shard, "SINTERCARD 2 s s"), Reply::Integer(5_000), "other commands have no such limit");
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
}

#[test]
fn a_database_that_does_not_exist_is_refused_and_harms_nobody() {
    let mut shard = new();
    run(&mut shard, "SET k v");
    shard.env.db = state::DATABASES_MAX;
    const REFUSED: &str = "!ERR DB index is out of range";
    for line in ["SET k w", "GET k", "FLUSHDB"] {
        assert_eq!(text::show(&run(&mut shard, line)), REFUSED);
    }
    assert_eq!(text::show(&exec(&mut shard, &["SET k w", "FLUSHDB"])), format!("[{REFUSED} {REFUSED}]"));
    shard.env.db = 0;
    // What an earlier version wrote for such a database.
    let (key, keyspace) = (Bytes::from_static(&[2, 1, 99]), Bytes::from_static(&[0, 0, 1, 0]));
    for replica in [&mut shard.base, &mut shard.follower] {
        replica.0.insert(key.clone(), keyspace.clone());
    }
    shard.failover();
    assert_eq!(run(&mut shard, "GET k"), Reply::bulk(b"v"));
    assert_eq!(run(&mut shard, "SET k w"), Reply::OK);
}

#[test]
fn values_that_are_not_answered_are_no_reason_to_refuse() {
    let mut shard = with_large_hash();
    let refused =
        |shard: &mut Shard, line: &str| text::show(&run(shard, line)).starts_with("!ERR the reply would exceed");
    assert!(refused(&mut shard, "HGETALL h"));
    assert!(refused(&mut shard, "HRANDFIELD h 290 WITHVALUES"));
    for (line, len) in
        [("HKEYS h", 300), ("HRANDFIELD h 300", 300), ("HRANDFIELD h -1000", 1000), ("HRANDFIELD h 9 WITHVALUES", 18)]
    {
        let Reply::Array(items) = run(&mut shard, line) else { panic!("{line} is refused") };
        assert_eq!(items.len(), len, "{line}");
    }
}

#[test]
fn what_does_not_fit_into_an_answer_is_not_taken() {
    let mut shard = with_large_hash();
    let fields: Vec<_> = (0..300).map(|n| format!("f{n}")).collect();
    let Reply::Error(line) = run(&mut shard, &format!("HGETDEL h FIELDS 300 {}", fields.join(" "))) else {
        panic!("300 MiB are answered");
    };
    assert!(line.starts_with("ERR the reply would exceed"), "{line}");
    assert_eq!(run(&mut shard, "HLEN h"), Reply::Integer(300));
    assert!(matches!(run(&mut shard, "HGETDEL h FIELDS 2 f0 f1"), Reply::Array(values) if values.len() == 2));
    assert_eq!(run(&mut shard, "HLEN h"), Reply::Integer(298));
}

#[test]
fn a_step_of_a_scan_ends_when_it_holds_enough() {
    let mut shard = with_large_hash();
    let (mut cursor, mut fields) = ("0".to_owned(), 0);
    loop {
        let Reply::Array(page) = run(&mut shard, &format!("HSCAN h {cursor} COUNT 1000")) else { panic!() };
        let [Reply::Bulk(next), Reply::Array(found)] = &page[..] else { panic!() };
        assert!(found.len() <= 2 * 5, "{} values of one MiB in one page", found.len() / 2);
        fields += found.len() / 2;
        cursor = String::from_utf8(next.to_vec()).unwrap();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(fields, 300);
}

#[test]
fn what_a_library_keeps_between_calls_is_forgotten_when_it_is_too_much() {
    let mut shard = new();
    let code = "local kept = {} redis.register_function('keep', function() \
                kept[#kept + 1] = ('x'):rep(10000) .. #kept return #kept end)";
    assert_eq!(run(&mut shard, &format!("FUNCTION LOAD \"#!lua name=lib\\n{code}\"")), Reply::bulk(b"lib"));
    let kept = (0..2000).map(|_| match run(&mut shard, "FCALL keep 0") {
        Reply::Integer(kept) => kept,
        other => panic!("{other:?}"),
    });
    let most = kept.max().unwrap();
    // One run may take 4 MiB here, and garbage of 8 MiB may stay.
    assert!((100..1500).contains(&most), "{most} texts of 10,000 bytes were kept");
}

#[test]
fn sort_holds_a_bounded_amount_of_what_it_compares() {
    let mut shard = new();
    run(&mut shard, &format!("SET weight:x \"w\"*{}", 1 << 20));
    let many = " x".repeat(REPLY_BYTES >> 20);
    run(&mut shard, &format!("RPUSH l{many}"));
    let answer = text::show(&run(&mut shard, "SORT l BY weight:* ALPHA LIMIT 0 1"));
    assert_eq!(answer, "!ERR the values that SORT would compare exceed Polder's limit of 256 MiB");
    assert_eq!(text::show(&run(&mut shard, "SORT l ALPHA LIMIT 0 1")), "[\"x\"]");
}

const OPERANDS_TOO_LARGE: &str = "!ERR the operands of this command exceed Polder's limit of 256 MiB; name fewer keys";

/// Members of a set that is kept whole in one record.
const FEW: usize = 200;

/// Adds a set `s` of `FEW` members.
fn add_small_set(shard: &mut Shard) {
    let members: Vec<_> = (0..FEW).map(|n| n.to_string()).collect();
    assert_eq!(text::show(&run(shard, &format!("SADD s {}", members.join(" ")))), "200");
}

#[test]
fn a_set_may_be_named_again_as_long_as_that_adds_little() {
    let mut shard = new();
    add_small_set(&mut shard);
    let many = " s".repeat(50_000);
    for (line, expected) in [
        ("SINTERCARD 50000", "200"),
        ("SINTERSTORE t", "200"),
        ("SUNIONSTORE t", "200"),
        ("SDIFFSTORE t", "0"),
        ("ZINTERCARD 50000", "200"),
        ("ZDIFFSTORE t 50000", "0"),
        ("ZUNION 50000", OPERANDS_TOO_LARGE),
        ("ZINTERSTORE t 50000", OPERANDS_TOO_LARGE),
    ] {
        assert_eq!(text::show(&run(&mut shard, &format!("{line}{many}"))), expected, "{line}");
    }
}

#[test]
fn sets_that_are_compared_are_held_in_bounded_room() {
    let mut shard = Shard::new(Layout::Colocated, Pace { group: 1000, lag: 0 }, 1);
    add_small_set(&mut shard);
    let keys: Vec<_> = (0..=REPLY_BYTES / (FEW * size_of::<Bytes>())).map(|n| n.to_string()).collect();
    for key in &keys {
        assert_eq!(run(&mut shard, &format!("COPY s {key}")), Reply::Integer(1));
    }
    shard.settle();
    for line in ["SINTERCARD", "ZINTERCARD"] {
        let compared = command(&text::words(&format!("{line} {} {}", keys.len(), keys.join(" ")))).unwrap();
        assert_eq!(text::show(&shard.read(&compared)), OPERANDS_TOO_LARGE, "{line}");
    }
}
