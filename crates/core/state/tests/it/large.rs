//! Long keys and members, and strings that are stored in chunks. Expected replies are those of Redis.

use crate::support::{Pace, Shard, command, integrity, text};
use bytes::Bytes;
use command::Reply;
use state::{Formats, Layout};
use stdx::Rng;

const MIB: usize = 1 << 20;

pub fn new() -> Shard {
    Shard::new(Layout::Colocated, Pace { group: 1, lag: 0 }, 1)
}

pub fn reply(shard: &mut Shard, line: &str) -> Reply {
    command(&text::words(line)).map_or_else(|refused| refused, |command| shard.run(&command))
}

/// Runs each line and compares its reply with what follows ` => `.
pub fn expect(shard: &mut Shard, lines: &str) {
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (line, expected) = line.split_once(" => ").unwrap();
        assert_eq!(text::show(&reply(shard, line)), expected, "{line}");
    }
}

/// The bytes that a command logs, and the records that it reads.
pub fn cost(shard: &mut Shard, line: &str) -> (usize, u64) {
    shard.settle();
    shard.applied = Some(Vec::new());
    let before = crate::support::LOOKED_AT.get();
    assert!(!reply(shard, line).is_error(), "{line}");
    let read = crate::support::LOOKED_AT.get() - before;
    shard.settle();
    (shard.applied.take().unwrap().iter().map(storage::Batch::size).sum(), read)
}

pub fn sweep_and_check(shard: &mut Shard) {
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
    while shard.collect(1000).more {}
    shard.settle();
    integrity::check(&shard.base, Layout::Colocated);
    integrity::check_clean(&shard.base);
}

#[test]
fn an_element_of_a_list_can_become_a_member() {
    let mut shard = new();
    expect(
        &mut shard,
        r#"RPUSH q "j"*70000 => 1
        EVAL "return redis.call('zadd', 'retry', 1, redis.call('lpop', 'q'))" 0 => 1
        ZRANGE retry 0 -1 => [<70000 bytes>]
        GEOADD places 13.36 38.11 "p"*70000 => 1
        GEOSEARCH places FROMMEMBER "p"*70000 BYRADIUS 1 km => [<70000 bytes>]
        XGROUP CREATE s "g"*70000 0 MKSTREAM => OK
        XADD s 1-1 f v => "1-1"
        XREADGROUP GROUP "g"*70000 "c"*70000 STREAMS s > => [["s" [["1-1" ["f" "v"]]]]]
        XPENDING s "g"*70000 => [1 "1-1" "1-1" [[<70000 bytes> "1"]]]"#,
    );
    sweep_and_check(&mut shard);
}

#[test]
fn old_limits_stay_until_every_node_reads_large_values() {
    let mut shard = new();
    shard.env.formats = Formats::Original;
    expect(
        &mut shard,
        r#"SADD s "w"*65001 => !ERR set member exceeds the limit of 65000 bytes
        ZADD z 1 "w"*65001 => !ERR sorted set member exceeds the limit of 65000 bytes
        HSET h "w"*65001 v => !ERR hash field exceeds the limit of 65000 bytes
        SET "w"*65001 v => !ERR key exceeds the limit of 65000 bytes
        SETBIT b 536870912 1 => !ERR bit offset is not an integer or out of range
        SETRANGE b 67108864 x => !ERR string exceeds maximum allowed size (proto-max-bulk-len)
        SETBIT b 8000000 1 => 0
        SET whole "w"*2000000 => OK"#,
    );
    assert!(shard.base.0.keys().all(|key| key[0] != state::records::Kind::Sub as u8));
    shard.env.formats = Formats::LargeValues;
    expect(&mut shard, "SETBIT b 1000 1 => 0\nSETRANGE whole 1 x => 2000000");
    assert!(cost(&mut shard, "SETBIT b 2000 1").0 < 400, "the first change converted it");
    expect(&mut shard, "BITCOUNT b => 3\nGETRANGE whole 0 2 => \"wxw\"");
    sweep_and_check(&mut shard);
}

#[test]
fn a_member_of_the_largest_size_can_be_added_moved_and_removed() {
    let mut shard = new();
    expect(&mut shard, "ZADD z 5 other => 1");
    let logged = |shard: &mut Shard, line: &str| cost(shard, line).0 / MIB;
    assert_eq!(logged(&mut shard, r#"ZADD z 1 "mmmmmmmm"*8388608"#), 128);
    assert_eq!(logged(&mut shard, "ZADD z 2 small"), 0, "no fence holds the member");
    assert_eq!(logged(&mut shard, r#"ZINCRBY z -1 "mmmmmmmm"*8388608"#), 192);
    expect(
        &mut shard,
        r#"ZADD z 7 "nnnnnnnn"*8000000 8 "oooooooo"*8000000 => !ERR the effects of this command would exceed Polder's limit of 240 MiB; change less at once
        ZPOPMIN z => [<67108864 bytes> 0]
        ZRANGE z 0 -1 => ["small" "other"]"#,
    );
    sweep_and_check(&mut shard);
}

#[test]
fn ranks_are_right_among_members_that_are_longer_than_their_fences() {
    let (mut shard, mut rng) = (Shard::new(Layout::Colocated, Pace { group: 20, lag: 2 }, 1), Rng::new(5));
    let mut members = std::collections::BTreeSet::new();
    for step in 0..3000 {
        let shared = "p".repeat([0, 119, 120, 121, 400][rng.below(5) as usize]);
        let member = format!("{shared}{:03}{}", rng.below(300), "t".repeat(200));
        if step % 1000 < 600 {
            assert_eq!(reply(&mut shard, &format!("ZADD z 0 {member}")), Reply::Integer(members.insert(member).into()));
        } else if let Some(gone) = members.range(member..).next().cloned() {
            let rank = members.range(..gone.clone()).count();
            expect(&mut shard, &format!("ZRANK z {gone} => {rank}\nZREM z {gone} => 1"));
            members.remove(&gone);
        }
    }
    let all = Reply::Array(members.iter().map(|member| Reply::bulk(member.as_bytes())).collect());
    reply(&mut shard, "ZUNIONSTORE copy 1 z");
    assert!(reply(&mut shard, "ZRANGE z 0 -1") == all && reply(&mut shard, "ZRANGE copy 0 -1") == all);
    sweep_and_check(&mut shard);
}

#[test]
fn background_steps_over_long_names_are_bounded_in_bytes() {
    let mut shard = new();
    for n in 0..12 {
        let name = format!("{}{n}", "k".repeat(MIB));
        let lines = [format!("SET {name} v PX 5"), format!("SADD s {name}"), format!("HSET h {name} v")];
        lines.iter().for_each(|line| assert!(!reply(&mut shard, line).is_error()));
        expect(&mut shard, &format!("HPEXPIRE h 5 FIELDS 1 {name} => [1]"));
    }
    expect(&mut shard, "HSET h stays v => 1\nCONFIG SET maxmemory 1000000000 => OK\nDEL s => 1");
    shard.env.now_ms += 10;
    shard.applied = Some(Vec::new());
    while shard.expire(200).next_due_ms.is_some() {}
    sweep_and_check(&mut shard);
    let largest = shard.applied.take().unwrap().iter().map(storage::Batch::size).max().unwrap();
    assert!(largest < 7 * MIB, "{largest} bytes in one step");
    expect(&mut shard, "DBSIZE => 1\nHLEN h => 1");
}

#[test]
fn a_small_change_or_read_costs_the_same_at_any_size() {
    for (fill, middle) in [
        (r#"SET b "xy"*1000000"#, 1_000_000),
        (r#"SET b "xyxyxyxy"*3000000"#, 20_000_000),
        ("SETBIT b 4000000000 1", 300_000_000),
    ] {
        let (mut shard, bit) = (new(), 8usize * middle);
        reply(&mut shard, fill);
        for line in [
            format!("SETBIT b {bit} 1"),
            format!("SETRANGE b {} patch", middle + 254),
            "APPEND b tail".to_owned(),
            format!("BITFIELD b INCRBY i64 {} 1", bit + 70_001),
            "EXPIRE b 100".to_owned(),
            "RENAME b c".to_owned(),
            format!("GETBIT c {bit}"),
            format!("GETRANGE c {middle} {}", middle + 2000),
            "STRLEN c".to_owned(),
            "MEMORY USAGE c".to_owned(),
            format!("BITFIELD_RO c GET u8 {bit}"),
            format!("BITCOUNT c {middle} {}", middle + 100),
            format!("BITPOS c 1 {middle}"),
        ] {
            let (logged, read) = cost(&mut shard, &line);
            assert!(logged < 700 && read <= 16, "{line} after {fill}: {logged} bytes logged, {read} records read");
        }
    }
}

#[test]
fn a_string_reaches_512_mib_and_its_zeros_take_no_space() {
    let mut shard = new();
    expect(
        &mut shard,
        r#"CONFIG SET maxmemory 1000000 => OK
        SETBIT b 4294967295 1 => 0
        SETBIT b 4294967296 1 => !ERR bit offset is not an integer or out of range
        APPEND b x => !ERR string exceeds maximum allowed size (proto-max-bulk-len)
        SETRANGE b 536870912 x => !ERR string exceeds maximum allowed size (proto-max-bulk-len)
        STRLEN b => 536870912
        BITPOS b 1 => 4294967295
        BITPOS b 0 -1 => 4294967288
        COPY b c => 1
        SETBIT c 7 1 => 0
        BITOP XOR d b c => 536870912
        BITCOUNT d => 1
        GETRANGE d 0 1 => "\x01\x00"
        INCR d => !ERR value is not an integer or out of range
        OBJECT ENCODING d => "raw"
        MGET d => !ERR the reply would exceed Polder's limit of 256 MiB; read it in parts"#,
    );
    let Some(Reply::Bulk(all)) = Some(shard.read(&command(&["GET", "c"]).unwrap())) else { panic!("a string") };
    assert_eq!((all.len(), all[0], all[all.len() - 1]), (512 * MIB, 1, 1));
    assert!(matches!(reply(&mut shard, "MEMORY USAGE c"), Reply::Integer(256..1000)));
    expect(&mut shard, "DEL b c => 2");
    sweep_and_check(&mut shard);
}

#[test]
fn overwriting_a_large_string_leaves_no_garbage() {
    let mut shard = new();
    expect(&mut shard, "SET k \"abcd\"*600000 => OK\nSET k \"\\x00\\x00\\x00\\x00\"*300000 => OK\nBITCOUNT k => 0");
    integrity::check_clean(&shard.base);
    sweep_and_check(&mut shard);
}

/// A command on strings, with offsets near the edges of chunks and pages.
fn any_command(rng: &mut Rng) -> Vec<Bytes> {
    const LINES: [&str; 40] = [
        "SETBIT K O B",
        "SETBIT K O B",
        "SETBIT K O 0",
        "SETRANGE K N V",
        "SETRANGE K N V",
        "SETRANGE K N V",
        "APPEND K V",
        "APPEND K V",
        "BITFIELD K SET i64 O -2 GET u9 O INCRBY u5 O 3",
        "BITFIELD K SET i64 O 0",
        "BITFIELD_RO K GET i64 O",
        "GETBIT K O",
        "GETRANGE K N N",
        "GETRANGE K N -1",
        "BITCOUNT K N N",
        "BITCOUNT K O O BIT",
        "BITPOS K B N",
        "BITPOS K B O O BIT",
        "BITOP AND K K K",
        "BITOP XOR K K K K",
        "BITOP NOT K K",
        "COPY K K REPLACE",
        "RENAME K K",
        "GET K",
        "MGET K K",
        "DUMP K",
        "SET K V GET",
        "GETEX K PX 100000",
        "SET K V PX 200000",
        "SET K V KEEPTTL",
        "PEXPIRE K 300000",
        "PERSIST K",
        "PTTL K",
        "GETDEL K",
        "PFADD K x",
        "PFADD K N N",
        "PFADD K O",
        "PFDEBUG TODENSE K",
        "PFMERGE K K",
        "PFCOUNT K",
    ];
    let offset = |rng: &mut Rng| {
        ([0, 256, 4096, 8192, 8448, 16_384, 40_960][rng.below(7) as usize] + rng.below(20)).saturating_sub(10)
    };
    let word = |word: &'static str, rng: &mut Rng| match word {
        "K" => Bytes::from(rng.below(3).to_string()),
        "B" => rng.below(2).to_string().into(),
        "N" => offset(rng).to_string().into(),
        "O" => (8 * offset(rng) + rng.below(8)).to_string().into(),
        "V" => {
            let (len, byte) = ([0, 1, 7, 300, 2500, 17_000][rng.below(6) as usize], [0, 0xff, rng.next_u64() as u8]);
            vec![byte[rng.below(3) as usize]; len].into()
        }
        word => word.into(),
    };
    LINES[rng.below(LINES.len() as u64) as usize].split(' ').map(|w| word(w, rng)).collect()
}

#[test]
fn spilled_strings_answer_and_notify_as_plain_ones_do() {
    for seed in 0..8 {
        let mut rng = Rng::new(seed);
        let pace = Pace { group: rng.range(1, 6) as usize, lag: rng.below(4) as usize };
        let [mut plain, mut chunked] = [Formats::Original, [Formats::LATEST, Formats::Extended][seed as usize / 6]]
            .map(|formats| {
                let mut shard = Shard::new(Layout::Colocated, pace, seed);
                shard.env.formats = formats;
                expect(
                    &mut shard,
                    "CONFIG SET notify-keyspace-events KEA => OK\nCONFIG SET maxmemory 1000000000 => OK",
                );
                shard
            });
        for step in 0..800 {
            let command = command(&any_command(&mut rng)).unwrap();
            assert!(chunked.run(&command) == plain.run(&command), "seed {seed}, step {step}: {}", command.name());
            assert_eq!(std::mem::take(&mut chunked.notices), std::mem::take(&mut plain.notices), "{}", command.name());
            if step % 100 == 99 {
                chunked.failover();
                sweep_and_check(&mut chunked);
            }
        }
    }
}

#[test]
fn eviction_of_long_keys_is_bounded_in_bytes() {
    let mut shard = new();
    for n in 0..12 {
        expect(&mut shard, &format!("SET {}{n} v => OK", "k".repeat(MIB)));
    }
    shard.applied = Some(Vec::new());
    expect(&mut shard, "CONFIG SET maxmemory-policy allkeys-random => OK\nCONFIG SET maxmemory 100000 => OK");
    sweep_and_check(&mut shard);
    let largest = shard.applied.take().unwrap().iter().map(storage::Batch::size).max().unwrap();
    assert!(largest < 6 * MIB, "{largest} bytes in one step");
    expect(&mut shard, "DBSIZE => 0");
}

#[test]
fn the_records_of_a_chunked_string_are_stable() {
    let mut shard = new();
    expect(&mut shard, "SETRANGE foo 8192 \"p\"*2048 => 10240\nSETRANGE foo 258 c => 10240");
    let hex = |bytes: &[u8]| bytes.iter().take(24).fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
    let records: Vec<_> =
        shard.base.0.iter().filter(|(key, _)| key[0] >= 0x10).map(|(key, value)| [hex(key), hex(value)]).collect();
    let expected = [
        ["10 00000000 2f96 53fc2b4c 666f6f", "61 2f96 0000000000000001 8050 ab10 01"],
        ["20 00000000 2f96 0000000000000001 08 00000002", "000063"],
        ["20 00000000 2f96 0000000000000001 08 00000040", &"70".repeat(24)],
    ]
    .map(|pair| pair.map(|text| text.replace(' ', "")));
    assert_eq!(records, expected);
}
