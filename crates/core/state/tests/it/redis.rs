//! Odd commands, with words in places where they do not belong, against a running Redis: same replies, same errors, and subscribers
//! are told the same of the keys.
//!
//! `cargo xtask test differential` runs them: POLDER_REDIS_ADDR (such as 127.0.0.1:6379) names a Redis 7.2 whose data may be deleted.
//! POLDER_REDIS_COMMANDS says how many commands, POLDER_REDIS_PREFIX what the names of those that run begin with.

use crate::support::alike::{alike, facts};
use crate::support::odd::{pick, shapes, word};
use crate::support::peer::Peer;
use crate::support::{Pace, Shard, command, integrity, text};
use command::Reply;
use state::{Layout, Notice, Origin};
use std::time::{SystemTime, UNIX_EPOCH};
use stdx::Rng;

#[test]
#[ignore = "needs a Redis: cargo xtask test differential"]
fn redis_says_the_same() {
    let address = std::env::var("POLDER_REDIS_ADDR").expect("POLDER_REDIS_ADDR names a Redis");
    let commands: usize = std::env::var("POLDER_REDIS_COMMANDS").map_or(20_000, |n| n.parse().unwrap());
    let prefix = std::env::var("POLDER_REDIS_PREFIX").unwrap_or_default();
    let shapes = shapes(&prefix);
    let mut peer = Peer::connect(&address);
    peer.run(&["FLUSHALL"]);
    let mut rng = Rng::new(7);
    let mut shard = Shard::new(Layout::Colocated, Pace { group: 3, lag: 2 }, 1);
    shard.env.resp3 = true;
    let mut subscriber = Subscriber::of_everything(&mut peer, &address);
    assert_eq!(shard.run(&command(&["CONFIG", "SET", NOTIFY, EVERYTHING]).unwrap()), Reply::OK);
    let mut different = Vec::new();
    for _ in 0..commands {
        let (name, shape) = shapes[rng.below(shapes.len() as u64) as usize];
        let mut words = vec![name.to_owned()];
        words.extend(shape.chars().map(|kind| word(&mut rng, kind)));
        // Redis 7.2 cuts the index of LSET to 32 bits in a short list.
        if name == "LSET"
            && words.get(2).is_some_and(|index| index.parse::<i64>().is_ok() && index.parse::<i32>().is_err())
        {
            continue;
        }
        let theirs = peer.run(&words);
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        shard.env.now_ms = since_epoch.as_millis() as u64;
        // An ID that Redis took from its clock may be a moment older than ours would be.
        if let ("XADD", Reply::Bulk(id)) = (name, &theirs) {
            let ms: u64 = String::from_utf8_lossy(id).split('-').next().unwrap().parse().unwrap();
            if shard.env.now_ms.abs_diff(ms) < 1000 {
                shard.env.now_ms = ms;
            }
        }
        let ours = match command(&words) {
            Ok(cmd) => shard.run(&cmd),
            Err(reply) => reply,
        };
        if matches!(name, "XREADGROUP" | "XCLAIM" | "XAUTOCLAIM") && !ours.is_error() {
            make_consumers(&mut peer, &words);
        }
        let [told, heard] =
            [std::mem::take(&mut shard.notices), subscriber.heard(&mut peer)].map(|n| lasting(name, &n));
        // To Redis, BITFIELD has changed something when the value it was given is another than the one it keeps of it.
        if told != heard && ours.is_error() == theirs.is_error() && name != "BITFIELD" {
            different.push(format!("{words:?}\n   ours tell {told:?}\n  Redis tells {heard:?}"));
        }
        if name.ends_with("FLOAT") && !ours.is_error() && ours != theirs {
            adopt(&mut peer, &words, &ours);
            subscriber.heard(&mut peer);
        }
        // A range of members means nothing where scores differ.
        let by_lex = words.iter().any(|w| w.contains("LEX"));
        if !alike(name, &ours, &theirs) && (!by_lex || ours.is_error() || theirs.is_error()) {
            different.push(format!("{words:?}\n   ours {}\n  Redis {}", text::show(&ours), text::show(&theirs)));
            if different.len() > 10 {
                break;
            }
        }
    }
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
    assert!(different.is_empty(), "{}", different.join("\n"));
}

const NOTIFY: &str = "notify-keyspace-events";
const EVERYTHING: &str = "KEAn";

/// A connection to Redis that is told of all keys.
struct Subscriber(Peer);

impl Subscriber {
    fn of_everything(peer: &mut Peer, address: &str) -> Subscriber {
        assert_eq!(peer.run(&["CONFIG", "SET", NOTIFY, EVERYTHING]), Reply::OK);
        let mut own = Peer::connect(address);
        own.run(&["PSUBSCRIBE", "__key*"]);
        Subscriber(own)
    }

    /// What it was told since it was last asked.
    fn heard(&mut self, peer: &mut Peer) -> Vec<Notice> {
        const END: &str = "__key-end";
        peer.run(&["PUBLISH", END, ""]);
        let mut heard = Vec::new();
        loop {
            let Reply::Push(message) = self.0.reply() else { panic!("only messages arrive") };
            let [_, _, Reply::Bulk(channel), Reply::Bulk(payload)] = &message[..] else { panic!("{message:?}") };
            if channel == END {
                return heard;
            }
            heard.push(Notice { channel: channel.clone(), payload: payload.clone(), origin: Origin::Event });
        }
    }
}

/// All but what is told of expired keys: when they are deleted is a matter of chance. The order is not told of where this test
/// makes consumers.
fn lasting(name: &str, notices: &[Notice]) -> Vec<String> {
    let shown = notices.iter().map(|n| [&n.channel, &n.payload].map(|w| String::from_utf8_lossy(w)).join(" "));
    let mut lasting: Vec<_> = shown.filter(|line| !line.contains("expired")).collect();
    if name == "XREADGROUP" {
        lasting.sort();
    }
    lasting
}

/// Streams of both are restored by the other; consumers only here, because Redis 7.0 does not read what 7.2 writes of them.
#[test]
#[ignore = "needs a Redis: cargo xtask test differential"]
fn streams_travel_both_ways() {
    let address = std::env::var("POLDER_REDIS_ADDR").expect("POLDER_REDIS_ADDR names a Redis");
    let mut peer = Peer::connect(&address);
    peer.run(&["DEL", "travels", "back"]);
    let mut shard = Shard::new(Layout::Colocated, Pace { group: 3, lag: 2 }, 1);
    shard.env.resp3 = true;
    shard.env.now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let mut rng = Rng::new(3);
    let fields = ["f", "longer field", "7", "-300", "9223372036854775807"];
    for n in 0..400u64 {
        let (id, field) =
            (format!("{}-{}", n * n * 1_000_003 / 7, n % 3), pick(&mut rng, &fields[..1 + n as usize / 80]));
        let value =
            if rng.one_in(30) { "x".repeat(rng.below(20_000) as usize) } else { rng.below(1 << 40).to_string() };
        peer.run(&["XADD", "travels", &id, field, &value, "g", "h"]);
        if rng.one_in(9) {
            peer.run(&["XDEL", "travels", &id]);
        }
    }
    peer.run(&["XGROUP", "CREATE", "travels", "none", "5"]);
    let restore = |shard: &mut Shard, peer: &mut Peer| {
        let Reply::Bulk(payload) = peer.run(&["DUMP", "travels"]) else { panic!("a payload") };
        let words: [&[u8]; 5] = [b"RESTORE", b"travels", b"0", &payload, b"REPLACE"];
        assert_eq!(shard.run(&command(&words).unwrap()), Reply::OK);
        for question in [&["XINFO", "STREAM", "travels", "FULL", "COUNT", "0"][..], &["XRANGE", "travels", "-", "+"]] {
            let (ours, theirs) = (shard.run(&command(question).unwrap()), peer.run(question));
            assert!(facts(&ours, &theirs), "{}\n{}", text::show(&ours), text::show(&theirs));
        }
    };
    restore(&mut shard, &mut peer);
    let Reply::Bulk(payload) = shard.run(&command(&["DUMP", "travels"]).unwrap()) else { panic!("a payload") };
    let mut body = payload[..payload.len() - 10].to_vec();
    // Without consumers the forms of 7.2 and 7.0 differ in their number only.
    body[0] = 19;
    let words: [&[u8]; 4] = [b"RESTORE", b"back", b"0", &state::rdb::seal(body)];
    assert_eq!(peer.run(&words), Reply::OK);
    assert_eq!(peer.run(&["XRANGE", "back", "-", "+"]), peer.run(&["XRANGE", "travels", "-", "+"]));
    for (consumer, count) in [("me", "9"), ("you", "20"), ("me", "3")] {
        peer.run(&["XREADGROUP", "GROUP", "none", consumer, "COUNT", count, "STREAMS", "travels", ">"]);
    }
    restore(&mut shard, &mut peer);
    let Reply::Bulk(payload) = shard.run(&command(&["DUMP", "travels"]).unwrap()) else { panic!("a payload") };
    let words: [&[u8]; 4] = [b"RESTORE", b"again", b"0", &payload];
    assert_eq!(shard.run(&command(&words).unwrap()), Reply::OK);
    let full = |shard: &mut Shard, key| shard.run(&command(&["XINFO", "STREAM", key, "FULL", "COUNT", "0"]).unwrap());
    assert_eq!(full(&mut shard, "travels"), full(&mut shard, "again"));
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
}

/// Gives Redis our result of an increment, so that a difference in the last place does not spread.
fn adopt(peer: &mut Peer, words: &[String], ours: &Reply) {
    let Reply::Bulk(sum) = ours else { return };
    let mut set: Vec<&[u8]> = vec![b"SET", words[1].as_bytes(), sum, b"KEEPTTL"];
    if words[0] == "HINCRBYFLOAT" {
        set = vec![b"HSET", words[1].as_bytes(), words[2].as_bytes(), sum];
    }
    peer.run(&set);
}

/// Redis 7.2 makes a consumer who asks for entries, also when there are none; 7.0 does not.
fn make_consumers(peer: &mut Peer, words: &[String]) {
    let (keys, group, consumer) = match words.iter().position(|w| w.eq_ignore_ascii_case("STREAMS")) {
        Some(at) if words[0] == "XREADGROUP" => {
            let names = &words[at + 1..];
            let group = words.iter().position(|w| w.eq_ignore_ascii_case("GROUP")).unwrap();
            (&names[..names.len() / 2], &words[group + 1], &words[group + 2])
        }
        _ => (&words[1..2], &words[2], &words[3]),
    };
    for key in keys {
        peer.run(&["XGROUP", "CREATECONSUMER", key, group, consumer]);
    }
}
