//! Strings that lie in one sub-record, and the patches of dense HyperLogLogs.

use crate::large::{cost, expect, new, reply, sweep_and_check};
use crate::support::{Shard, command, integrity};
use bytes::Bytes;
use command::Reply;
use state::Formats;
use state::records::Kind;
use stdx::Rng;

fn sub_records(shard: &mut Shard) -> usize {
    shard.settle();
    shard.base.0.keys().filter(|key| key[0] == Kind::Sub as u8).count()
}

fn add_elements(shard: &mut Shard, count: usize) {
    expect(shard, &format!("PFADD h{} => 1", String::from_iter((0..count).map(|n| format!(" {n}")))));
}

#[test]
fn no_change_of_an_expiry_logs_the_value() {
    for size in [4_097, 50_000, 1 << 20] {
        let (mut shard, mut rng) = (new(), Rng::new(1));
        let value = Bytes::from_iter((0..size).map(|at| if at % 20_000 < 8_000 { rng.next_u64() as u8 } else { 0 }));
        shard.run(&command(&[&b"SET"[..], b"k", &value]).unwrap());
        for line in ["EXPIRE k 100", "PEXPIRE k 300000", "PERSIST k", "GETEX k EX 400", "EXPIRE k 500 GT"] {
            assert!(cost(&mut shard, line).0 < 250, "{line} on {size} bytes");
        }
        expect(&mut shard, &format!("TTL k => 500\nSTRLEN k => {size}\nOBJECT ENCODING k => \"raw\""));
        assert!(reply(&mut shard, "GET k") == Reply::Bulk(value));
        assert!(
            matches!(reply(&mut shard, "MEMORY USAGE k"), Reply::Integer(bytes) if (size..size + 200).contains(&bytes))
        );
        sweep_and_check(&mut shard);
        shard.env.now_ms += 500_001;
        assert_eq!(shard.expire(10).removed, 1);
        assert_eq!(sub_records(&mut shard), 0);
    }
}

#[test]
fn replacing_or_deleting_it_leaves_no_garbage() {
    let changes = [
        ("SET k \"w\"*9000", 1),
        ("SET k small", 0),
        ("DEL k", 0),
        ("RENAME other k", 0),
        ("RENAME k other", 1),
        ("MOVE k 1", 1),
        ("SETRANGE k 9 x", 3),
        ("SET k \"w\"*1048577", 129),
    ];
    for (line, left) in changes {
        let mut shard = new();
        expect(&mut shard, "CONFIG SET maxmemory 100000000 => OK\nSET other v => OK\nSET k \"v\"*20000 => OK");
        reply(&mut shard, line);
        assert_eq!(sub_records(&mut shard), left, "{line}");
        integrity::check_clean(&shard.base);
        sweep_and_check(&mut shard);
    }
}

#[test]
fn a_plain_string_of_an_earlier_release_is_detached_by_its_first_expiry_after_the_upgrade() {
    let mut shard = new();
    shard.env.formats = Formats::Extended;
    add_elements(&mut shard, 5_000);
    expect(&mut shard, "SET k \"v\"*50000 => OK\nEXPIRE k 100 => 1\nEXPIRE k 200 => 1\nPFADD h new elements => 1");
    assert_eq!(sub_records(&mut shard), 0, "the earlier release reads every record");
    shard.env.formats = Formats::DetachedStrings;
    expect(&mut shard, "SET small \"v\"*4096 => OK\nEXPIRE small 9 => 1\nEXPIRE k 300 => 1");
    assert_eq!(sub_records(&mut shard), 1);
    assert!(cost(&mut shard, "EXPIRE k 400").0 < 250);
    expect(&mut shard, "TTL k => 400\nBITCOUNT k => 250000");
    sweep_and_check(&mut shard);
}

#[test]
fn a_dense_hyperloglog_logs_its_changed_bytes_and_equals_a_plain_one() {
    let [mut plain, mut detached] = [Formats::Extended, Formats::DetachedStrings].map(|formats| {
        let mut shard = new();
        shard.env.formats = formats;
        add_elements(&mut shard, 5_000);
        expect(&mut shard, "EXPIRE h 100 => 1");
        shard
    });
    let (mut plain_bytes, mut detached_bytes) = (0, 0);
    for n in 0..500 {
        plain_bytes += cost(&mut plain, &format!("PFADD h new{n}")).0;
        detached_bytes += cost(&mut detached, &format!("PFADD h new{n}")).0;
        for line in ["GET h", "PFCOUNT h", "GETRANGE h 9 4000", "TTL h"] {
            assert!(reply(&mut detached, line) == reply(&mut plain, line), "{line} after {n} elements");
        }
    }
    assert!(15 * detached_bytes < plain_bytes, "{detached_bytes} bytes, and {plain_bytes} as a plain string");
    sweep_and_check(&mut detached);
    for line in ["COPY h copy", "APPEND h x", "GET h", "GET copy"] {
        assert!(reply(&mut detached, line) == reply(&mut plain, line), "{line}");
    }
    sweep_and_check(&mut detached);
}

#[test]
fn a_bit_write_that_changes_nothing_neither_converts_it_nor_aborts_a_watch() {
    for formats in [Formats::Extended, Formats::DetachedStrings] {
        let mut shard = new();
        shard.env.formats = formats;
        expect(&mut shard, "SET k \"a\"*9000 => OK");
        for (line, aborts) in [("SETBIT k 1 1", false), ("BITFIELD k INCRBY u8 0 0", false), ("SETBIT k 0 1", true)] {
            shard.watch(1, &["k".into()]);
            assert_eq!(cost(&mut shard, line).0 > 9_000, aborts, "{line}");
            assert_eq!(shard.take(1) != state::WatchOutcome::Clean, aborts, "{line}");
        }
        assert!(cost(&mut shard, "SETBIT k 8 1").0 < 500, "the first change has made it chunked");
        sweep_and_check(&mut shard);
    }
}

#[test]
fn bit_writes_that_cancel_out_abort_a_watch_at_every_size() {
    for size in [1, 9_000, 2 << 20] {
        let mut shard = new();
        expect(&mut shard, &format!("SET k \"a\"*{size} => OK"));
        shard.watch(1, &["k".into()]);
        reply(&mut shard, "BITFIELD k INCRBY u8 0 1 INCRBY u8 0 -1");
        assert!(shard.take(1) != state::WatchOutcome::Clean, "{size} bytes");
        sweep_and_check(&mut shard);
    }
}

#[test]
fn its_records_are_stable() {
    let mut shard = new();
    let mut value = b"HYLL".to_vec();
    value.resize(12_304, 0);
    shard.run(&command(&[&b"SET"[..], b"foo", &value]).unwrap());
    expect(&mut shard, "PFADD foo a => 1");
    shard.settle();
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().take(24).map(|byte| format!("{byte:02x}")));
    let records = shard.base.0.iter().filter(|(key, _)| key[0] >= 0x10).map(|(key, value)| [hex(key), hex(value)]);
    let expected = [
        ["10 00000000 2f96 53fc2b4c 666f6f", "61 2f96 0000000000000001 9060 a460 02 00000801 00254d08"],
        ["20 00000000 2f96 0000000000000001 08 00000000", &format!("48594c4c{}", "00".repeat(20))],
    ];
    assert_eq!(Vec::from_iter(records), expected.map(|pair| pair.map(|text| text.replace(' ', ""))));
}
