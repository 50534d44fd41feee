//! Files of Redis 8.8 and Valkey 9.1. The commands that made them are in the `.txt` files of the same names.

use super::aof::{Bench, log};
use super::server::Server;
use super::{Contents, b, import, options, ordinary, serve};
use crate::report::{PRODUCERS_DROPPED, Reason};
use crate::{Control, Report, load};
use command::Reply;
use state::rdb::{Value, encode, seal};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const REDIS: &[u8] = include_bytes!("redis-8.8.rdb");
const VALKEY: &[u8] = include_bytes!("valkey-9.1.rdb");

fn not_moved(report: &Report) -> Vec<(&str, String)> {
    report.not_moved.iter().map(|(why, keys)| (why.as_str(), keys.named.join(" "))).collect()
}

/// The pending entries of the group `g`, without their idle times.
fn pending(bench: &Bench) -> Vec<String> {
    let words: Vec<String> = bench.ask("XPENDING stream g - + 9").split(' ').map(str::to_owned).collect();
    words.chunks(4).map(|entry| format!("{} '{}' {}", entry[0], entry[1], entry[3])).collect()
}

fn assert_table(bench: &Bench) {
    assert_eq!(bench.ask("HMGET table a b"), "longer-than-eight 2");
    assert_eq!(bench.ask("HPEXPIRETIME table FIELDS 2 a b"), "4102444800001 -1");
    assert_eq!(bench.ask("GET string"), "v");
}

fn assert_redis(bench: &Bench) {
    assert_table(bench);
    assert_eq!(bench.ask("HPEXPIRETIME small FIELDS 2 a b"), "4102444800000 -1");
    assert_eq!(bench.ask("XRANGE producers - +"), "4102444800000-1 f a");
    assert_eq!(pending(bench), ["1-1 '' 0", "2-1 'c' 1", "3-1 '' 1"]);
    assert_eq!(
        bench.ask("XAUTOCLAIM stream g d 999999999999 0 JUSTID"),
        "0-0 1-1 3-1 ",
        "released entries are overdue"
    );
}

#[test]
fn redis_arrives_but_for_the_types_that_are_not_served() {
    let bench = Bench::new();
    let report = bench.import(&bench.file(REDIS)).unwrap();
    assert_redis(&bench);
    let expected = [
        ("values of the module type vectorset are not served", "0: vectors".to_owned()),
        ("values of the type array are not served", "0: array".to_owned()),
    ];
    assert_eq!(not_moved(&report), expected);
    assert_eq!((report.keys, Vec::from_iter(report.remarks)), (5, vec![PRODUCERS_DROPPED.to_owned()]));
}

#[test]
fn the_log_of_redis_gives_the_same_keys() {
    let commands: Vec<&str> = include_str!("redis-8.8.txt").lines().skip(1).collect();
    let more = "XADD more IDMP p i ACKED MAXLEN = 5 LIMIT 9 1-1 f a; XCFGSET more IDMP-DURATION 5; XADD more IDMPAUTO p 2-1 f b";
    let bench = Bench::new();
    let report = bench.import(&bench.file(&log(&format!("{}; {more}", commands.join("; "))))).unwrap();
    assert_redis(&bench);
    assert_eq!(bench.ask("XRANGE more - +"), "1-1 f a 2-1 f b");
    assert_eq!(
        Vec::from_iter(not_moved(&report).into_iter().map(|(_, keys)| keys)),
        ["0: array", "0: array", "0: vectors"]
    );
    assert!(report.remarks.contains(PRODUCERS_DROPPED));
}

#[test]
fn valkey_arrives_whole_also_with_the_end_mark_that_its_cli_leaves() {
    for tail in ["", &"0123456789abcdef".repeat(3)[..40]] {
        let bench = Bench::new();
        let report = bench.import(&bench.file(&[VALKEY, tail.as_bytes()].concat())).unwrap();
        assert!(report.is_complete(), "{}", report.render());
        assert_table(&bench);
        assert_eq!((bench.ask("XRANGE stream - +").as_str(), report.keys), ("1-1 f a", 3));
    }
}

#[test]
fn a_later_version_is_read_as_far_as_its_types_are_known() {
    let no_checksum = [0; 8];
    for (magic, owner) in [("REDIS0099", "Redis'"), ("VALKEY099", "Valkey's")] {
        let bench = Bench::new();
        let file = |records: &[u8]| bench.file(&[magic.as_bytes(), records, b"\xff", &no_checksum].concat());
        let refusal = bench.refusal(&file(b"\x00\x01k\x01v\x63\x01n"));
        assert!(refusal.contains(&format!("byte 14: {owner} type number 99 is newer")), "{refusal}");
        assert!(bench.import(&file(b"\x00\x01k\x01v")).unwrap().is_complete());
        assert_eq!(bench.ask("GET k"), "v");
    }
}

#[test]
fn opcode_243_means_another_thing_in_each_dialect() {
    let metadata = &b"REDIS0013\xf3\x01kmet\x02\x05\x00"[..];
    let migration = b"VALKEY080\xf3\x03job\x01\x00\x05";
    for (start, reason) in [(metadata, Reason::KeyMetadata), (migration, Reason::SlotMigration)] {
        let bench = Bench::new();
        let report = bench.import(&bench.file(&[start, b"\x00\x01k\x01v\xff", &[0; 8]].concat())).unwrap();
        assert_eq!((bench.ask("GET k").as_str(), report.keys), ("v", 1));
        assert_eq!((Vec::from_iter(report.omitted), report.not_moved.len()), (vec![reason.to_string()], 0));
    }
}

#[test]
fn a_live_value_in_an_unknown_encoding_is_read_with_commands() {
    let contents = Contents::default();
    contents.lock().unwrap().extend([(b("k"), seal(vec![99]).into()), (b("array"), seal(vec![28]).into())]);
    let source = serve(move |name, words| {
        Some(match name {
            "TYPE" => Reply::Simple(if words[0] == "k" { "set" } else { "array" }.into()),
            "SCARD" => Reply::Integer(1),
            "SSCAN" => Reply::Array(vec![Reply::bulk(b"0"), Reply::Array(vec![Reply::bulk(b"m")])]),
            _ => ordinary(&contents, name, words),
        })
    });
    let target = Server::new(Duration::ZERO);
    let report = import(&source, target.address());
    assert_eq!(target.run("SISMEMBER k m"), Reply::Integer(1));
    assert_eq!(not_moved(&report), [("values of the type array are not served", "0: array".to_owned())]);
    assert_eq!((report.keys, report.compared, report.different.count), (1, 1, 0));
}

#[test]
fn a_key_that_the_target_refuses_is_neither_counted_nor_blamed_on_writers() {
    let (ours, theirs) = (Contents::default(), Contents::default());
    let payload = encode(&Value::String(b("v")));
    ours.lock().unwrap().extend(["good", "bad"].map(|key| (b(key), payload.clone().into())));
    let source = serve(move |name, words| Some(ordinary(&ours, name, words)));
    let target = serve(move |name, words| {
        Some(if name == "RESTORE" && words[0] == "bad" {
            Reply::error("ERR no")
        } else {
            ordinary(&theirs, name, words)
        })
    });
    let report = import(&source, target);
    assert_eq!(not_moved(&report), [("ERR no", "0: bad".to_owned())]);
    assert_eq!((report.keys, report.updates, report.compared, report.different.count), (1, 0, 1, 0));
    assert_eq!(report.bytes, ("good".len() + payload.len()) as u64);
}

#[test]
fn progress_counts_what_the_target_has_accepted() {
    for file in [VALKEY, &log("SET a 1; SET b 2")] {
        let (control, seen) = (Arc::new(Control::new(None)), Arc::new(Mutex::new(Vec::new())));
        let (watched, noted, contents) = (control.clone(), seen.clone(), Contents::default());
        let target = serve(move |name, words| {
            if name == "RESTORE" {
                noted.lock().unwrap().push(watched.progress());
            }
            Some(ordinary(&contents, name, words))
        });
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("source");
        std::fs::write(&path, file).unwrap();
        let report = load(&path, &options(target, &folder), &control).unwrap();
        let seen = seen.lock().unwrap();
        assert_eq!(seen.len() as u64, report.keys);
        assert!(seen.iter().all(|progress| progress.done < progress.total), "{seen:?}");
        assert_eq!(control.progress().done, control.progress().total);
    }
}
