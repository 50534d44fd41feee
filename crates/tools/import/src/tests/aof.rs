//! Append-only files, their folders, and archives. The files in `inputs` are from a Redis 7.0 that ran `SET a old`, rewrote its
//! file, and ran `SET a new` and `SET b 2`.

use super::server::Server;
use super::{b, listen, options};
use crate::{Control, Error, Options, Report, load};
use command::Reply;
use protocol::resp::encode_request;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;

const PREAMBLE: &[u8] = include_bytes!("inputs/rdb-preamble-appendonly.aof");
const TAR: &[u8] = include_bytes!("inputs/appendonlydir.tar");
const GZIP: &[u8] = include_bytes!("inputs/redis-7.0.rdb.gz");
const BASE: &str = "appendonly.aof.2.base.rdb";
const INCREMENT: &str = "appendonly.aof.2.incr.aof";
const MANIFEST: &str = "appendonly.aof.manifest";
/// An RDB file with the key `k`.
const RDB: &[u8] = b"REDIS0003\x00\x01k\x01v\xff";
/// Times in 2001 and in 2100, milliseconds since the epoch.
const PAST: u64 = 1_000_000_000_000;
const FUTURE: u64 = 4_102_444_800_000;

/// Commands, separated by `; `, as a file has them.
pub(super) fn log(commands: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for command in commands.split("; ") {
        encode_request(&command.split(' ').map(b).collect::<Vec<_>>(), &mut out);
    }
    out
}

/// A target, and a folder for the source.
pub(super) struct Bench {
    target: Server,
    folder: TempDir,
}

impl Bench {
    pub(super) fn new() -> Bench {
        Bench { target: Server::new(Duration::ZERO), folder: tempfile::tempdir().unwrap() }
    }

    pub(super) fn file(&self, bytes: &[u8]) -> PathBuf {
        let path = self.folder.path().join("source");
        fs::write(&path, bytes).unwrap();
        path
    }

    fn appendonlydir(&self) -> PathBuf {
        tar::Archive::new(TAR).unpack(self.folder.path()).unwrap();
        self.folder.path().join("appendonlydir")
    }

    pub(super) fn import(&self, path: &Path) -> Result<Report, Error> {
        let options = Options { replace: true, ..options(self.target.address(), &self.folder) };
        load(path, &options, &Control::new(None))
    }

    /// Imports commands, all of which must arrive.
    fn replay(commands: &str) -> Bench {
        let bench = Bench::new();
        let report = bench.import(&bench.file(&log(commands))).unwrap();
        assert!(report.is_complete(), "{}", report.render());
        bench
    }

    /// A reply as words.
    pub(super) fn ask(&self, line: &str) -> String {
        fn shown(reply: &Reply) -> String {
            match reply {
                Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
                Reply::Integer(n) => n.to_string(),
                Reply::Array(items) => items.iter().map(shown).collect::<Vec<_>>().join(" "),
                other => format!("{other:?}"),
            }
        }
        shown(&self.target.run(line))
    }

    pub(super) fn refusal(&self, path: &Path) -> String {
        let error = self.import(path).unwrap_err().to_string();
        assert_eq!(self.ask("DBSIZE"), "0", "{error}");
        error
    }
}

#[test]
fn every_form_of_one_servers_data_gives_the_same_keys() {
    let check = |source: &dyn Fn(&Bench) -> PathBuf| {
        let bench = Bench::new();
        let report = bench.import(&source(&bench)).unwrap();
        assert!(report.is_complete(), "{}", report.render());
        assert_eq!((bench.ask("MGET a b").as_str(), report.keys), ("new 2", 2));
    };
    let mut tar_gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut tar_gz, TAR).unwrap();
    for bytes in [PREAMBLE, TAR, GZIP, &tar_gz.finish().unwrap(), &log("SELECT 0; set a old; set a new; incrby b 2")] {
        check(&|bench| bench.file(bytes));
    }
    for name in ["", BASE, INCREMENT, MANIFEST] {
        check(&|bench| bench.appendonlydir().join(name));
    }
}

#[test]
fn a_part_of_an_appendonlydir_alone_is_incomplete() {
    for (part, copy, a) in [(BASE, BASE, "old"), (BASE, "dump.rdb", "old"), (INCREMENT, INCREMENT, "new")] {
        let bench = Bench::new();
        let path = bench.folder.path().join(copy);
        fs::copy(bench.appendonlydir().join(part), &path).unwrap();
        let report = bench.import(&path).unwrap();
        assert!(!report.is_complete() && report.render().contains("other files of the appendonlydir"), "{copy}");
        assert_eq!(bench.ask("GET a"), a);
    }
}

#[test]
fn a_manifest_says_which_files_count_and_in_which_order() {
    let bench = Bench::new();
    let folder = bench.appendonlydir();
    fs::write(folder.join("my file"), log("APPEND a er")).unwrap();
    let lines = format!(
        "# comment\r\nfile {INCREMENT} seq 2 type i\nfile gone seq 1 type h\nfile {BASE} seq 2 type b\n\
         type i seq 3 file \"my file\" startoffset 0\n"
    );
    fs::write(folder.join(MANIFEST), lines).unwrap();
    assert!(bench.import(&folder).unwrap().is_complete());
    assert_eq!(bench.ask("GET a"), "newer");
}

#[test]
fn a_damaged_appendonlydir_is_refused_before_anything_is_written() {
    let check = |file: &str, bytes: Option<&[u8]>, expected: &str| {
        let bench = Bench::new();
        let folder = bench.appendonlydir();
        bytes.map_or_else(|| fs::remove_file(folder.join(file)), |bytes| fs::write(folder.join(file), bytes)).unwrap();
        let refusal = bench.refusal(&folder);
        assert!(refusal.contains(expected), "{refusal}");
    };
    check(INCREMENT, None, "incr.aof: No such file");
    check(MANIFEST, None, "it holds 0 files named *.manifest");
    check(BASE, Some(b""), "base.rdb: it is empty");
    check(BASE, Some(&RDB[..12]), "base.rdb: it is damaged at byte 12");
    check(BASE, Some(&log("SET a 1")[..12]), "base.rdb: it is damaged at byte 12");
    check(INCREMENT, Some(b"*1\r\n$4\r\nPING\r\n\0\0\0"), "incr.aof: it is damaged at byte 14");
    check(MANIFEST, Some(b"file ../x seq 1 type b\n"), "line 1 of the manifest appendonly.aof.manifest: a file name");
    check(MANIFEST, Some(b"\nfile x seq 1\n"), "line 2 of the manifest");
    check(MANIFEST, Some(b"file x seq 1 type b file y seq 1 type i\n"), "it names more than one file");
    check(MANIFEST, Some(b"file x seq 1 type b\rfile y seq 1\r"), "line 2 of the manifest");
}

#[test]
fn what_cannot_be_read_is_named() {
    for (bytes, expected) in [
        (&b"\x28\xb5\x2f\xfd"[..], "compressed with zstd"),
        (&GZIP[..GZIP.len() - 4], "cannot be unpacked as gzip"),
        (&TAR[..1100], "cannot be unpacked as tar"),
        (b"", "it is empty"),
        (b"SET a b\r\n", "it is not an RDB file, append-only file"),
        (b"# Notes\n", "it is not an RDB file, append-only file"),
        (&log("SET a 1; EXEC"), "at byte 27: MULTI, EXEC or DISCARD is out of place"),
    ] {
        let bench = Bench::new();
        let refusal = bench.refusal(&bench.file(bytes));
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn bytes_after_rdb_data_are_named() {
    let bench = Bench::new();
    let report = bench.import(&bench.file(&[RDB, RDB].concat())).unwrap();
    assert!(!report.is_complete() && report.render().contains("the last 15 bytes of source, from byte 15"));
    assert_eq!(bench.ask("GET k"), "v");
}

#[test]
fn a_cut_file_gives_its_complete_commands_and_transactions() {
    let pieces = [log("SET n 1"), b"#TS:1700000000\r\n".to_vec(), log("MULTI; INCR n; INCR n; EXEC"), log("INCR n")];
    let file = pieces.concat();
    let ends: Vec<usize> = (1..=pieces.len()).map(|count| pieces[..count].concat().len()).collect();
    for cut in ends[0]..=file.len() {
        let bench = Bench::new();
        let report = bench.import(&bench.file(&file[..cut])).unwrap();
        let expected = ["1", "1", "3", "4"][ends.iter().rposition(|end| *end <= cut).unwrap()];
        assert_eq!(
            (bench.ask("GET n").as_str(), report.is_complete()),
            (expected, ends.contains(&cut)),
            "cut at {cut}"
        );
    }
}

#[test]
fn keys_expire_only_after_the_last_command() {
    let bench = Bench::replay(&format!(
        "SET extended 1 PXAT {PAST}; INCR extended; PEXPIREAT extended {FUTURE}; \
         RPUSH expired a; PEXPIREAT expired {PAST}; RPUSH expired b; \
         XADD stream 1-1 f v; PEXPIREAT stream {PAST}; XADD stream 2-1 f v; PERSIST stream; \
         HSET hash f 1 g 1; HPEXPIREAT hash {PAST} FIELDS 2 f g; HPERSIST hash FIELDS 1 f; \
         SET relative 1 PXAT {PAST}; SETEX relative 100000 2; SET option 1 EX 100000; SADD set a; EXPIRE set 100000"
    ));
    assert_eq!((bench.ask("GET extended"), bench.ask("PEXPIRETIME extended")), ("2".to_owned(), FUTURE.to_string()));
    assert_eq!([bench.ask("EXISTS expired"), bench.ask("XLEN stream"), bench.ask("HKEYS hash")], ["0", "2", "f"]);
    for key in ["relative", "option", "set"] {
        assert!((1..=100_000).contains(&bench.ask(&format!("TTL {key}")).parse::<i64>().unwrap()), "{key}");
    }
}

#[test]
fn commands_do_not_touch_the_targets_own_keys_and_can_be_imported_again() {
    let bench = Bench::new();
    bench.target.run("MSET own 1 deleted 1 n 40");
    let path = bench.file(&log("SET gone 1; FLUSHALL; DEL deleted; INCR n"));
    for _ in 0..2 {
        assert!(bench.import(&path).unwrap().is_complete());
        assert_eq!(bench.ask("MGET own deleted n gone"), "1 1 1 Null");
    }
}

#[test]
fn large_values_and_what_redis_logs_for_streams_arrive() {
    let pushes: Vec<String> = (0..2000).map(|n| format!("RPUSH list {n:050}; XADD s {}-1 f {n:050}", n + 1)).collect();
    let bench = Bench::replay(&format!(
        "{}; LPOP list; XTRIM s MAXLEN = 1500 LIMIT 10; XADD s NOMKSTREAM MINID = 1001 LIMIT 10 2001-1 limit 1; \
         XGROUP CREATE s g 0; XCLAIM s g c 0 1001-1 TIME {PAST} RETRYCOUNT 3 FORCE JUSTID LASTID 1001-1",
        pushes.join("; ")
    ));
    assert_eq!([bench.ask("LLEN list"), bench.ask("LINDEX list -1")], ["1999".to_owned(), format!("{:050}", 1999)]);
    assert_eq!([bench.ask("XLEN s"), bench.ask("XRANGE s 2001 +")], ["1001", "2001-1 limit 1"]);
    let pending = bench.ask("XPENDING s g - + 10");
    let ["1001-1", "c", idle_ms, "3"] = pending.split(' ').collect::<Vec<_>>()[..] else { panic!("{pending}") };
    assert!((1..PAST).contains(&idle_ms.parse::<u64>().unwrap()), "{pending}");
}

#[test]
fn large_sets_hashes_and_sorted_sets_arrive() {
    let add = |n| format!("SADD set {n:050}; HSET hash {n:050} {n}; ZADD zset {n}.5 {n:050}");
    let adds: Vec<String> = (0..600).map(add).collect();
    let last = format!("{:050}", 599);
    let bench = Bench::replay(&format!("{}; HPEXPIREAT hash {FUTURE} FIELDS 1 {last}", adds.join("; ")));
    assert_eq!([bench.ask("SCARD set"), bench.ask("HLEN hash"), bench.ask("ZCARD zset")], ["600"; 3]);
    assert_eq!(bench.ask(&format!("HPEXPIRETIME hash FIELDS 1 {last}")), FUTURE.to_string());
    assert_eq!(bench.target.run(&format!("ZSCORE zset {last}")), Reply::Double(599.5));
}

#[test]
fn function_libraries_follow_their_commands() {
    let code = |name: &str| format!("#!lua\tname={name}\nredis.register_function('{name}',function()return(7)end)");
    let bench = Bench::replay(&format!("FUNCTION LOAD {}; FUNCTION LOAD {}; FUNCTION DELETE f", code("f"), code("g")));
    assert_eq!(bench.ask("FCALL g 0"), "7");
    assert!(bench.ask("FCALL f 0").contains("not found"));
}

#[test]
fn commands_that_cannot_be_applied_are_named_with_their_keys() {
    let bench = Bench::new();
    let commands = "SET k v; JSON.SET doc $ 1; LPUSH k x; EVAL return 1 scripted; ACL SETUSER u; PUBLISH c m; \
                    SELECT 256; SET far 1; FLUSHDB";
    let report = bench.import(&bench.file(&log(commands))).unwrap();
    let named: Vec<(&str, &str)> =
        report.not_moved.iter().map(|(why, keys)| (&why[..10], &keys.named[0][..])).collect();
    let expected = [
        ("ACL in the", "0: SETUSER"),
        ("EVAL in th", "0: scripted"),
        ("JSON.SET i", "0: doc"),
        ("LPUSH in t", "0: k"),
        ("databases ", "256: far"),
    ];
    assert_eq!((&named[..], bench.ask("KEYS *").as_str()), (&expected[..], "k"));
}

/// Imports into a plain port, or into a sharded one that redirects key `b` to a second node; the report,
/// and `node:database:key` of what was written.
fn written(commands: &str, is_sharded: bool) -> (Report, Vec<String>) {
    let written = Arc::new(Mutex::new(Vec::new()));
    let node = |number: u32, other: Option<crate::Address>| {
        let written = written.clone();
        listen(move || {
            let (written, other, mut db) = (written.clone(), other.clone(), b("0"));
            Box::new(move |name, words| {
                vec![match (name, &other) {
                    ("CLUSTER", Some(other)) => {
                        Reply::bulk(format!("id {other}@1 master - 0 0 1 connected 0-1").as_bytes())
                    }
                    ("RESTORE", Some(other)) if words[0] == "b" => Reply::Error(format!("MOVED 3300 {other}").into()),
                    ("RESTORE", _) => {
                        written.lock().unwrap().push(format!(
                            "{number}:{}:{}",
                            db.escape_ascii(),
                            words[0].escape_ascii()
                        ));
                        Reply::OK
                    }
                    ("SELECT", _) => {
                        db = words[0].clone();
                        Reply::OK
                    }
                    _ => Reply::OK,
                }]
            })
        })
    };
    let (bench, target) = (Bench::new(), node(1, is_sharded.then(|| node(2, None))));
    let report = load(&bench.file(&log(commands)), &options(target, &bench.folder), &Control::new(None)).unwrap();
    let mut written = written.lock().unwrap().clone();
    written.sort();
    (report, written)
}

#[test]
fn keys_go_to_their_database_or_to_the_leader_of_their_slot() {
    let commands = "MSET a 1 x 1; RENAME x b; SELECT 2; SET c 1; SET d 1; MOVE d 3; SWAPDB 3 4";
    let (report, keys) = written(commands, false);
    assert_eq!((report.is_complete(), keys.join(" ").as_str()), (true, "1:0:a 1:0:b 1:2:c 1:4:d"));
    let (report, keys) = written(commands, true);
    assert_eq!(keys, ["1:0:a", "2:0:b"]);
    assert_eq!(report.not_moved["the sharded port serves database 0 only"].named, ["2: c", "4: d"]);
}
