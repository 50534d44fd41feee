//! A second shard runs the commands into which a shard's log is translated, and must end with the same contents.

use crate::model::{self, Words};
use crate::support::{Pace, Shard, command, text};
use bytes::{Bytes, BytesMut};
use command::export::ExportOptions;
use command::{Command, Reply, SlotRange};
use proptest::prelude::*;
use protocol::resp::Decoder;
use state::export::ShardExport;
use state::replication::{Discontinuity, Translator};
use state::split::{self, Given, Mark};
use state::{Layout, merge};
use stdx::{Rng, ShardId};
use storage::{Batch, Op};

const SHARD: ShardId = ShardId(1);

fn options() -> ExportOptions {
    ExportOptions { target: "redis".parse().unwrap(), ..ExportOptions::default() }
}

fn ask(shard: &mut Shard, words: &[&[u8]]) -> Reply {
    shard.run(&command(words).unwrap())
}

/// A translator that goes on from the shard's present state.
fn translator_of(shard: &mut Shard, options: ExportOptions) -> Translator {
    translator_at(shard, options, 0)
}

fn translator_at(shard: &mut Shard, options: ExportOptions, stamp_ms: u64) -> Translator {
    shard.settle();
    shard.applied = Some(Vec::new());
    let (mut translator, mut ops) = (Translator::new(options, "marker".into()), Vec::new());
    let export = ShardExport::new(&shard.base, Layout::Colocated, SlotRange::ALL, stamp_ms, options).unwrap();
    export.outline(|key, value| ops.push(Op::Put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)))).unwrap();
    translator.load(SHARD, SlotRange::ALL, &Batch { ops }).unwrap();
    translator
}

struct Pair {
    master: Shard,
    replica: Shard,
    translator: Translator,
    selected: u16,
}

impl Pair {
    fn new(pace: Pace) -> Pair {
        let (mut master, replica) = (Shard::new(Layout::Colocated, pace, 1), Shard::new(Layout::Colocated, pace, 2));
        Pair { translator: translator_of(&mut master, options()), master, replica, selected: 0 }
    }

    fn run(&mut self, line: &str) {
        self.master.run(&command(&text::words(line)).unwrap());
    }

    /// Runs the stream on the replica, and returns its size. The replica's clock stands still, since a master expires its keys.
    fn catch_up(&mut self) -> Result<usize, Discontinuity> {
        self.master.settle();
        let mut stream = Vec::new();
        for batch in self.master.applied.replace(Vec::new()).unwrap() {
            assert!(self.translator.translate(SHARD, &batch, &mut stream)?);
        }
        let (mut decoder, mut buffer) = (Decoder::new(), BytesMut::from(&stream[..]));
        while let Some(words) = decoder.decode(&mut buffer).unwrap() {
            let command = Command::parse(words).unwrap();
            match command.spec.name {
                "multi" | "exec" => {}
                "select" => self.selected = str::from_utf8(&command.args[1]).unwrap().parse().unwrap(),
                _ => {
                    self.replica.env.db = self.selected;
                    let reply = self.replica.run(&command);
                    assert!(!matches!(reply, Reply::Error(_)), "{:?}: {reply:?}", command.args);
                }
            }
        }
        Ok(stream.len())
    }

    fn compare(&mut self) {
        while self.master.expire(1_000).removed > 0 {}
        self.catch_up().unwrap();
        let (now_ms, db) = (self.master.env.now_ms, self.master.env.db);
        let frozen_ms = std::mem::replace(&mut self.replica.env.now_ms, now_ms);
        assert_eq!(contents(&mut self.master), contents(&mut self.replica));
        (self.replica.env.now_ms, self.master.env.db) = (frozen_ms, db);
    }
}

fn sorted(reply: Reply) -> Vec<String> {
    let mut items: Vec<String> = match reply {
        Reply::Array(items) | Reply::Set(items) => items.iter().map(text::show).collect(),
        Reply::Map(pairs) => pairs.iter().map(|pair| format!("{pair:?}")).collect(),
        other => panic!("{other:?}"),
    };
    items.sort();
    items
}

fn contents(shard: &mut Shard) -> Vec<String> {
    let mut lines = Vec::new();
    for db in 0..2 {
        shard.env.db = db;
        let Reply::Array(keys) = ask(shard, &[b"KEYS", b"*"]) else { panic!("KEYS gives a list") };
        for key in keys {
            let Reply::Bulk(key) = key else { panic!("a key is a string") };
            let mut read = |name: &str, rest: &[&[u8]]| ask(shard, &[&[name.as_bytes(), &key], rest].concat());
            let value = match text::show(&read("TYPE", &[])).trim_matches('"') {
                "string" => format!("{:?}", read("GET", &[])),
                "list" => text::show(&read("LRANGE", &[b"0", b"-1"])),
                "set" => sorted(read("SMEMBERS", &[])).join(" "),
                "zset" => text::show(&read("ZRANGE", &[b"0", b"-1", b"WITHSCORES"])),
                "hash" => {
                    sorted(read("HGETALL", &[])).join(" ")
                        + &text::show(&read("HPEXPIRETIME", &[b"FIELDS", b"2", b"f0", b"f1"]))
                }
                _ => stream_contents(shard, &key),
            };
            lines.push(format!("{db} {key:?} {:?} {value}", ask(shard, &[b"PEXPIRETIME", &key])));
        }
    }
    lines.sort();
    lines
}

fn stream_contents(shard: &mut Shard, key: &[u8]) -> String {
    let mut replies = vec![ask(shard, &[b"XRANGE", key, b"-", b"+"]), ask(shard, &[b"XINFO", b"GROUPS", key])];
    replies.extend([&b"g"[..], b"other"].map(|group| ask(shard, &[b"XPENDING", key, group])));
    replies.iter().map(text::show).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_replica_follows_random_commands(commands in prop::collection::vec(model::run(), 1..200), group in 1..12usize) {
        let mut pair = Pair::new(Pace { group, lag: 0 });
        let is_followed = |words: &&Words| words[0] != b"SELECT" && words[0] != b"XSETID";
        for (number, words) in commands.iter().filter(is_followed).enumerate() {
            pair.master.env.db = u16::from(number % 7 == 0);
            pair.master.run(&command(words).unwrap());
            pair.master.env.now_ms += 1;
            if number % 60 == 59 {
                pair.master.collect(3);
                pair.compare();
                pair.translator = translator_of(&mut pair.master, options());
            }
        }
        pair.compare();
    }
}

#[test]
fn a_replica_follows_changes_anywhere_in_large_lists_and_strings() {
    for group in [1, 3, 40] {
        let (mut pair, mut rng) = (Pair::new(Pace { group, lag: 0 }), Rng::new(group as u64));
        (0..600).for_each(|n| pair.run(&format!("RPUSH a e{}", n % 150)));
        for round in 1..=1_200 {
            let (n, key, at) = (rng.below(150), ["a", "a", "b"][rng.below(3) as usize], rng.below(40_000));
            pair.run(&match rng.below(16) {
                0..=4 => format!("LINSERT {key} {} e{n} e{}", ["BEFORE", "AFTER"][round % 2], rng.below(150)),
                5 => format!("LREM {key} {} e{n}", rng.below(5) as i64 - 2),
                6 => format!("LSET {key} {n} e{n}"),
                7 => format!("LMOVE {key} a LEFT RIGHT"),
                8 => format!("LTRIM {key} {} -2", n % 3),
                9 => format!("LPUSH {key} e{n} e{n}"),
                10 => {
                    ["COPY a b REPLACE", "RENAME a c", "RENAME b a", "RENAME c b", "EXPIRE a 900"][round % 5].to_owned()
                }
                11 => format!("SETRANGE s {at} \"x\"*{}", 1 + n * n / 2),
                12 => format!("SETRANGE s {at} \"\\x00\"*{}", 1 + n * n / 2),
                13 => format!("SETBIT s {} {}", at * 8, n % 2),
                14 => format!("APPEND s \"y\"*{}", 1 + n * 9),
                _ if n < 6 => format!("SET s \"z\"*{}", 1_100_000 + at),
                _ => format!("RPUSH {key} e{n}"),
            });
            if round % 200 == 0 {
                pair.compare();
            }
        }
    }
}

#[test]
fn a_replica_follows_detached_strings_and_their_patches() {
    let elements = String::from_iter((0..4_000).map(|n| format!(" {n}")));
    for group in [1, 3, 40] {
        let (mut pair, mut rng) = (Pair::new(Pace { group, lag: 0 }), Rng::new(group as u64));
        for round in 1..=600 {
            let [key, other] = [(); 2].map(|()| ["a", "b", "c"][rng.below(3) as usize]);
            pair.run(&match rng.below(40) {
                0 => format!("SET {key} \"v\"*{} KEEPTTL", [9, 9_000, 30_000][round % 3]),
                1 => format!("APPEND {key} x"),
                2..=4 => format!("DEL {key}"),
                5..=7 => format!("PFADD {key}{elements}"),
                8 => format!("RENAME {key} {other}"),
                9 => format!("COPY {key} {other} REPLACE"),
                10 => format!("EXPIRE {key} {}", 900 + round),
                11 => format!("PERSIST {key}"),
                _ => format!("PFADD {key} e{round} f{round} g{round}"),
            });
            if round % 50 == 0 {
                pair.compare();
                pair.translator = translator_of(&mut pair.master, options());
            }
        }
    }
}

#[test]
fn renewing_a_detached_string_that_the_snapshot_omitted_needs_a_new_snapshot() {
    for (line, is_followed) in [("PERSIST k", false), ("DEL k", true), ("SET k \"w\"*9000", true)] {
        let mut pair = Pair::new(Pace { group: 1, lag: 0 });
        pair.run("SET k \"v\"*9000 PX 100");
        // A transaction that has pinned the key runs at a time before the snapshot's.
        let later_ms = pair.master.env.now_ms + 200;
        pair.translator = translator_at(&mut pair.master, options(), later_ms);
        pair.run(line);
        assert_eq!(pair.catch_up().is_ok(), is_followed, "{line}");
    }
}

#[test]
fn a_small_change_of_a_large_key_sends_little() {
    let mut pair = Pair::new(Pace { group: 100, lag: 0 });
    pair.run("SET string \"v\"*2000000");
    pair.run("SET page \"v\"*50000");
    for n in 1..3_000 {
        [format!("RPUSH list {n}"), format!("HSET hash {n} v"), format!("ZADD zset {n} {n}")]
            .iter()
            .for_each(|line| pair.run(line));
        [format!("SADD set {n}"), format!("XADD stream {n} f v")].iter().for_each(|line| pair.run(line));
    }
    pair.compare();
    let edits = [
        "SETRANGE string 99999 x",
        "LINSERT list BEFORE 1500 x",
        "LREM list 1 700",
        "HSET hash 7 w",
        "ZINCRBY zset 1 7",
    ];
    for line in edits.into_iter().chain([
        "SPOP set",
        "XTRIM stream MAXLEN 9",
        "RENAME hash other",
        "EXPIRE list 9",
        "EXPIRE page 9",
        "SWAPDB 0 1",
    ]) {
        pair.run(line);
        let bytes = pair.catch_up().unwrap();
        assert!((1..500).contains(&bytes), "{line}: {bytes} bytes");
    }
    pair.compare();
}

#[test]
fn a_replica_without_field_expiry_gets_none() {
    let mut pair = Pair::new(Pace { group: 1, lag: 0 });
    pair.translator = translator_of(&mut pair.master, ExportOptions::default());
    ["HSET h f v", "HEXPIRE h 9 FIELDS 1 f"].into_iter().for_each(|line| pair.run(line));
    assert!(matches!(pair.catch_up(), Err(Discontinuity::Unsupported(_))));
}

#[test]
fn slots_pass_between_shards_in_order() {
    let Pair { mut master, mut translator, .. } = Pair::new(Pace { group: 1, lag: 0 });
    let (left, right, new) = (SlotRange { start: 0, end: 99 }, SlotRange { start: 100, ..SlotRange::ALL }, ShardId(2));
    ask(&mut master, &[b"SET", b"right", b"v"]);
    ask(&mut master, &[b"FLUSHDB"]);
    master.settle();
    let [write, flush] = master.applied.take().unwrap().try_into().unwrap();
    let given = Given { to: new, last: Mark::default(), slots: right };
    let (give, open) = (split::give(&master.base, left, &given).unwrap(), split::open(&master.base, right).unwrap());
    let give = Batch { ops: give.ops.into_iter().take(2).collect() };
    let absorb = split::open(&master.base, SlotRange::ALL).unwrap();
    // Whether the entry was translated, whether it made commands, and whether all slots are followed afterwards.
    let mut translate = |shard, batch: &Batch| {
        let mut stream = Vec::new();
        translator
            .translate(shard, batch, &mut stream)
            .map(|is_done| (is_done, !stream.is_empty(), translator.is_whole()))
    };
    assert_eq!(translate(SHARD, &give).unwrap(), (true, false, false));
    assert_eq!(translate(new, &write).unwrap(), (true, false, false), "a part of the copy");
    assert_eq!(translate(new, &open).unwrap(), (true, false, true));
    assert_eq!([new, SHARD].map(|shard| translate(shard, &write).unwrap().1), [true, false]);
    assert_eq!(translate(SHARD, &absorb).unwrap(), (false, false, true), "the other shard has not retired yet");
    assert_eq!(translate(new, &merge::retire()).unwrap(), (true, false, false));
    assert_eq!(translate(SHARD, &absorb).unwrap(), (true, false, true));
    assert_eq!(translate(SHARD, &write).unwrap(), (true, true, true));
    translate(SHARD, &give).unwrap();
    assert!(matches!(translate(SHARD, &flush), Err(Discontinuity::Remapped)));
}
