//! What a reply rests on, and what is left behind by a command that was refused.

use crate::support::{Pace, Shard, command, integrity, text};
use bytes::Bytes;
use state::{Evaluated, Layout};

fn new() -> Shard {
    Shard::new(Layout::Colocated, Pace { group: 1, lag: 0 }, 1)
}

fn evaluate(shard: &mut Shard, line: &str) -> Evaluated {
    shard.evaluate(&command(&text::words(line)).unwrap())
}

fn run(shard: &mut Shard, line: &str) -> String {
    text::show(&evaluate(shard, line).reply)
}

/// Otherwise the client reads what was there before the change, and its EXEC does not hear of it.
#[test]
fn a_watch_waits_for_changes_that_are_under_way() {
    for [make, change] in [
        ["SET k 1", "SET k 2"],
        ["HSET k f 1 g \"x\"*2000", "HSET k f 2"],
        ["RPUSH k 1 \"x\"*2000", "LSET k 0 2"],
        ["ZADD k 1 f 1 \"x\"*2000", "ZADD k 2 f"],
    ] {
        let mut shard = new();
        run(&mut shard, make);
        let keys = [Bytes::from_static(b"k")];
        assert_eq!(shard.watch(1, &keys).observed, None, "nothing is under way");
        shard.pace.lag = 1;
        run(&mut shard, change);
        assert!(shard.watch(2, &keys).observed.is_some(), "{change}");
    }
}

#[test]
fn the_error_of_a_script_that_was_undone_waits_for_no_entry() {
    let mut shard = new();
    let line = "EVAL \"redis.call('set', 'k', 1) redis.call('get', 'k') while true do end\" 0";
    assert!(evaluate(&mut shard, line).effects, "the first run keeps the text");
    let ended = evaluate(&mut shard, line);
    assert!(text::show(&ended.reply).starts_with("!ERR the script exceeded its time limit"), "{:?}", ended.reply);
    assert_eq!((ended.effects, ended.observed), (false, None));
}

#[test]
fn what_a_script_lets_subscribers_know_is_bounded_like_its_effects() {
    let mut shard = new();
    run(&mut shard, "CONFIG SET notify-keyspace-events KEA");
    let script = "for _ = 1, 1000 do redis.call('set', KEYS[1], 1) end";
    let answer = run(&mut shard, &format!("EVAL \"{script}\" 1 \"k\"*60000"));
    assert!(answer.starts_with("!ERR the effects of the script exceed 64 MiB"), "{answer}");
    let told: usize = shard.notices.iter().map(|notice| notice.channel.len() + notice.payload.len()).sum();
    assert!(told < 65 << 20, "{told} bytes");
}

#[test]
fn histories_that_are_too_much_together_do_not_count_as_delivered() {
    let mut shard = new();
    // With so long a name there is room for some 1,100 pending entries in one entry of the log.
    let consumer = "c".repeat(60_000);
    for stream in ["a", "b"] {
        for n in 1..=600 {
            run(&mut shard, &format!("XADD {stream} {n} f v"));
        }
        run(&mut shard, &format!("XGROUP CREATE {stream} g 0"));
        run(&mut shard, &format!("XREADGROUP GROUP g {consumer} STREAMS {stream} >"));
    }
    let answer = run(&mut shard, &format!("XREADGROUP GROUP g {consumer} STREAMS a b 0 0"));
    assert!(answer.starts_with("!ERR the effects of this command would exceed"), "{}", answer.len());
    for stream in ["a", "b"] {
        let pending = run(&mut shard, &format!("XPENDING {stream} g - + 1"));
        assert_eq!(pending, "[[\"1-0\" <60000 bytes> 0 1]]", "once, when it was new");
    }
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
}
