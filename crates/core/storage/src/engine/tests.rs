//! What `Engine` promises, checked on all engines, and what only fjall can get wrong. The table engine has more tests of its own.

mod files;

use super::*;
use bytes::Bytes;
use encryption::{Keys, MemKeys, NoKeys};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use stdx::Rng;

fn b(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn options() -> FjallOptions {
    let idle_after = Duration::from_millis(20);
    FjallOptions { table_bytes: 64 * 1024, reserve_bytes: 0, low_space_bytes: 0, idle_after, ..FjallOptions::default() }
}

fn on_disk(path: &Path) -> FjallEngine {
    FjallEngine::open(path, &options()).unwrap()
}

fn ingest(engine: &dyn Engine, changes: &[(&str, Option<&str>)]) -> Result<(), EngineError> {
    ingest_all(engine, changes.iter().map(|(k, v)| (b(k), v.map(b))))
}

fn ingest_all(
    engine: &dyn Engine,
    changes: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
) -> Result<(), EngineError> {
    let changes = Vec::from_iter(changes);
    engine.ingest(
        Purpose::State,
        &mut changes.iter().map(|(key, value)| Change { prefix: &[], key, value: value.as_deref() }),
    )
}

fn keys(view: &dyn View, start: &str, end: &str) -> String {
    let mut out = Vec::new();
    let mut visit = |k: &[u8], v: &Bytes| {
        out.push(format!("{}={}", String::from_utf8_lossy(k), String::from_utf8_lossy(v)));
        ControlFlow::Continue(())
    };
    view.scan(start.as_bytes(), end.as_bytes(), &mut visit).unwrap();
    out.join(" ")
}

fn keeps_its_promises(engine: &dyn Engine) {
    ingest(engine, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]).unwrap();
    let snapshot = engine.snapshot().unwrap();
    ingest(engine, &[("a", None), ("b", Some("2")), ("d", Some("2"))]).unwrap();
    assert_eq!(keys(engine, "a", "z"), "b=2 c=1 d=2");
    assert_eq!(keys(snapshot.as_ref(), "a", "z"), "a=1 b=1 c=1");
    assert_eq!(snapshot.get(b"a").unwrap(), Some(b("1")));
    assert_eq!(engine.get(b"a").unwrap(), None);
    assert_eq!(keys(engine, "b", "d"), "b=2 c=1");
    assert_eq!(keys(engine, "d", "b"), "");
    let mut last = None;
    let mut visit = |k: &[u8], _: &Bytes| {
        last = Some(k.to_vec());
        ControlFlow::Break(())
    };
    engine.scan_reverse(b"a", b"d", &mut visit).unwrap();
    assert_eq!(last.as_deref(), Some(&b"c"[..]));
    assert!(matches!(ingest(engine, &[("y", Some("")), ("x", Some(""))]), Err(EngineError::Damaged(_))));
    assert!(matches!(ingest(engine, &[("x", Some("")), ("x", Some(""))]), Err(EngineError::Damaged(_))));
    let long = Bytes::from(vec![b'k'; MAX_ENGINE_KEY_BYTES + 1]);
    assert!(ingest_all(engine, std::iter::once((long, None))).is_err());
    let longest = Bytes::from(vec![b'k'; MAX_ENGINE_KEY_BYTES]);
    ingest_all(engine, std::iter::once((longest.clone(), Some(b("v"))))).unwrap();
    assert_eq!(engine.get(&longest).unwrap(), Some(b("v")));
    takes_any_key(engine, &longest);
    takes_any_key(engine.snapshot().unwrap().as_ref(), &longest);
    ingest_all(engine, std::iter::empty()).unwrap();
    assert_eq!(keys(engine, "a", "e"), "b=2 c=1 d=2");
    assert!(engine.approximate_bytes(b"", &[0xff]) > 0);
    engine.compact();
    engine.close().unwrap();
    assert_eq!(engine.get(b"d").unwrap(), Some(b("2")));
}

/// Readers may ask for keys that are too long to exist, and for ranges between such keys. `longest` is the only key from `k` on.
fn takes_any_key(view: &dyn View, longest: &Bytes) {
    let behind = |more: &[u8]| [longest, more].concat();
    assert_eq!(view.get(&behind(b"a")).unwrap(), None);
    let found = |start: &[u8], end: &[u8]| {
        let (mut up, mut down) = (0, 0);
        view.scan(start, end, &mut |key, _| {
            assert_eq!(key, longest);
            up += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
        view.scan_reverse(start, end, &mut |_, _| {
            down += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
        assert_eq!(up, down);
        up
    };
    assert_eq!([found(b"k", &behind(b"a")), found(longest, &behind(b"a")), found(b"k", longest)], [1, 1, 0]);
    assert_eq!([found(&behind(b"a"), b"l"), found(&behind(b"a"), &behind(b"b"))], [0, 0]);
}

#[test]
fn memory_engine_keeps_its_promises() {
    keeps_its_promises(&MemEngine::new());
}

#[test]
fn fjall_engine_keeps_its_promises() {
    let dir = tempfile::tempdir().unwrap();
    keeps_its_promises(&on_disk(dir.path()));
    let reopened = on_disk(dir.path());
    assert_eq!(keys(&reopened, "a", "e"), "b=2 c=1 d=2");
}

fn tables(path: &Path, keys: Arc<dyn Keys>) -> Result<TableEngine, EngineError> {
    let options =
        TableOptions { table_bytes: 64 * 1024, reserve_bytes: 0, low_space_bytes: 0, ..TableOptions::default() };
    TableEngine::open(path, &options, keys)
}

#[test]
fn table_engine_keeps_its_promises() {
    let (dir, data_keys) = (tempfile::tempdir().unwrap(), Arc::new(MemKeys::new(1)));
    data_keys.rotate();
    keeps_its_promises(&tables(dir.path(), data_keys.clone()).unwrap());
    let reopened = tables(dir.path(), data_keys.clone()).unwrap();
    assert_eq!(keys(&reopened, "a", "e"), "b=2 c=1 d=2");
    assert!(matches!(tables(dir.path(), data_keys.clone()).err(), Some(EngineError::Io(_))), "a second owner");

    let active = data_keys.rotate();
    reopened.compact();
    eventually("all files are rewritten", || reopened.bytes_by_key().keys().eq([&active]));
    assert_eq!(keys(&reopened, "a", "e"), "b=2 c=1 d=2");
}

#[test]
fn table_engine_compacts_in_the_background() {
    let dir = tempfile::tempdir().unwrap();
    let engine = tables(dir.path(), Arc::new(NoKeys)).unwrap();
    for round in 0..100 {
        ingest(&engine, &[("a", Some(&round.to_string())), ("z", Some(""))]).unwrap();
        assert!(engine.first_level_runs() <= 24, "round {round}");
    }
    eventually("merged tables are deleted", || std::fs::read_dir(dir.path()).unwrap().count() <= 10);
    assert_eq!(keys(&engine, "a", "b"), "a=99");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn table_engine_keeps_few_files_open() {
    let dir = tempfile::tempdir().unwrap();
    let options = TableOptions { table_bytes: 1, reserve_bytes: 0, low_space_bytes: 0, ..TableOptions::default() };
    let engine = TableEngine::open(dir.path(), &options, Arc::new(NoKeys)).unwrap();
    engine.close().unwrap();
    ingest_all(&engine, (0..400).map(|k| (b(&format!("k{k:03}")), Some(b("v"))))).unwrap();
    assert_eq!(keys(&engine, "k", "l").split(' ').count(), 400);
    let targets = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| std::fs::read_link(fd.ok()?.path()).ok());
    let open = targets.filter(|target| target.starts_with(dir.path())).count();
    assert!((100..=258).contains(&open), "{open}");
}

#[test]
fn newer_ingestions_win_across_reopening_and_compaction() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..30u32 {
        let engine = on_disk(dir.path());
        let changes = (0..200u32).map(|k| {
            let value = ((k + round) % 3 != 0).then(|| b(&format!("{round}")));
            (b(&format!("key{k:03}")), value)
        });
        ingest_all(&engine, changes).unwrap();
        for k in 0..200u32 {
            let expected = ((k + round) % 3 != 0).then(|| b(&format!("{round}")));
            assert_eq!(engine.get(format!("key{k:03}").as_bytes()).unwrap(), expected, "round {round} key {k}");
        }
    }
}

#[test]
fn many_small_ingestions_do_not_pile_up() {
    let dir = tempfile::tempdir().unwrap();
    let engine = on_disk(dir.path());
    let mut highest = 0;
    for i in 0..200u32 {
        ingest_all(
            &engine,
            (0..10u32).map(|k| (b(&format!("{:05}", (k * 7919 + i * 31) % 5000 + k * 5000)), Some(b("v")))),
        )
        .unwrap();
        highest = highest.max(engine.first_level_tables());
    }
    assert!(highest <= 24, "{highest} tables in the first level");
    let files = std::fs::read_dir(dir.path().join("keyspaces/1/tables")).unwrap().count();
    assert!(files < 60, "{files} table files");
}

/// Compacted tables have no readers, and on a full disk they would take the space that the next compaction needs.
#[test]
fn merged_tables_are_deleted_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(dir.path().join("keyspaces/1/tables")).unwrap().count();
    let engine = on_disk(dir.path());
    for i in 0..8u32 {
        let changes = (0..100u32).map(|k| (b(&format!("key{k:03}")), Some(b(&format!("{i}")))));
        ingest_all(&engine, changes).unwrap();
    }
    while engine.first_level_tables() >= 4 {
        std::thread::yield_now();
    }
    engine.close().unwrap();
    let left = files();
    drop(engine);
    let reopened = on_disk(dir.path());
    assert_eq!(left, files(), "opening deletes what is of no use");
    assert_eq!(reopened.get(b"key042").unwrap(), Some(b("7")));
}

#[test]
fn a_snapshot_outlives_merges() {
    let dir = tempfile::tempdir().unwrap();
    let engine = on_disk(dir.path());
    let write = |value: &str| {
        let changes = (0..100u32).map(|k| (b(&format!("key{k:03}")), Some(b(value))));
        ingest_all(&engine, changes).unwrap();
    };
    write("old");
    let snapshot = engine.snapshot().unwrap();
    for _ in 0..8 {
        write("new");
    }
    while engine.first_level_tables() >= 4 {
        std::thread::yield_now();
    }
    engine.close().unwrap();
    assert_eq!(snapshot.get(b"key042").unwrap(), Some(b("old")));
    assert_eq!(keys(snapshot.as_ref(), "key000", "key002"), "key000=old key001=old");
    assert_eq!(engine.get(b"key042").unwrap(), Some(b("new")));
}

/// They may take all free space, and then nothing can be compacted any more.
#[test]
fn tables_that_only_a_snapshot_kept_are_deleted_without_a_merge() {
    let dir = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(dir.path().join("keyspaces/1/tables")).unwrap().count();
    let engine = on_disk(dir.path());
    let write = || {
        let changes = (0..100u32).map(|k| (b(&format!("key{k:03}")), Some(b("v"))));
        ingest_all(&engine, changes).unwrap();
    };
    write();
    let snapshot = engine.snapshot().unwrap();
    (0..8).for_each(|_| write());
    while engine.first_level_tables() >= 4 {
        std::thread::yield_now();
    }
    let kept = files();
    drop(snapshot);
    while files() >= kept {
        engine.compact();
        std::thread::yield_now();
    }
}

/// Waits for what the engine does by itself.
fn eventually(what: &str, is_so: impl Fn() -> bool) {
    let mut waits = 0..2000;
    while !is_so() {
        assert!(waits.next().is_some(), "{what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Compaction holds a block of each run in memory, and a block is as large as its value.
#[test]
fn runs_with_large_values_do_not_pile_up() {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions { idle_after: Duration::from_hours(1), ..options() };
    let engine = FjallEngine::open(dir.path(), &options).unwrap();
    let value = Bytes::from(vec![7; 4 * options.table_bytes as usize]);
    for round in 0..20 {
        ingest_all(&engine, [(b("a"), Some(b("1"))), (b(&format!("k{round}")), Some(value.clone()))]).unwrap();
        assert!(engine.first_level_tables() <= 3, "round {round}");
    }
    assert!((0..20).all(|round| engine.get(format!("k{round}").as_bytes()).unwrap().as_ref() == Some(&value)));
}

#[test]
fn what_stays_is_compressed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = on_disk(dir.path());
    let (rounds, keys, value) = (100u32, 200u32, Bytes::from(vec![b'x'; 400]));
    for round in 0..rounds {
        let changes = (0..keys).map(|key| (b(&format!("{:08}", key * rounds + round)), Some(value.clone())));
        ingest_all(&engine, changes).unwrap();
    }
    let plain = u64::from(rounds * keys) * value.len() as u64;
    eventually("the lower levels are compressed", || engine.disk_bytes() < plain / 3);
}

/// A disk that was filled by overwriting takes no writes, and nothing else would trigger compaction.
#[test]
fn hidden_values_give_their_room_back_when_there_is_little_and_nobody_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = Rng::new(1);
    let mut write = |engine: &FjallEngine, is_there: bool| {
        let value = |_| (0..64).flat_map(|_| rng.next_u64().to_le_bytes()).collect::<Vec<_>>();
        let values: Vec<_> = (0..500).map(value).collect();
        let changes = values.into_iter().enumerate().map(|(key, value)| {
            let value = is_there.then(|| Bytes::from(value));
            (b(&format!("key{key:03}")), value)
        });
        ingest_all(engine, changes).unwrap();
    };
    let engine = on_disk(dir.path());
    (0..3).for_each(|_| write(&engine, true));
    let once = 500 * 512;
    assert!(engine.disk_bytes() > 2 * once, "with enough room nothing is merged for its sake");
    drop(engine);
    let engine = FjallEngine::open(dir.path(), &FjallOptions { low_space_bytes: u64::MAX, ..options() }).unwrap();
    eventually("one value is left of each key", || engine.disk_bytes() < once + once / 4);
    write(&engine, false);
    eventually("removed values leave nothing", || engine.disk_bytes() < once / 50);
    assert_eq!(keys(&engine, "a", "z"), "");
}

/// The process may be killed, or the disk be full, at any moment of the first opening.
#[test]
fn an_opening_that_did_not_end_is_begun_again() {
    for made in [&["lock"][..], &["lock", "0.jnl"], &["lock", "0.jnl", "version"]] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("keyspaces")).unwrap();
        made.iter().for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
        ingest(&on_disk(dir.path()), &[("a", Some("1"))]).unwrap();
        assert_eq!(on_disk(dir.path()).get(b"a").unwrap(), Some(b("1")), "{made:?}");
    }
}

#[test]
fn a_second_owner_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let _first = on_disk(dir.path());
    assert!(matches!(FjallEngine::open(dir.path(), &options()).map(|_| ()), Err(EngineError::Io(_))));
}

#[test]
fn a_reserve_of_space_refuses_ingestion_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    ingest(&on_disk(dir.path()), &[("a", Some("1"))]).unwrap();
    let greedy = FjallOptions { reserve_bytes: u64::MAX, reserve_part: 1, ..options() };
    let engine = FjallEngine::open(dir.path(), &greedy).unwrap();
    assert!(matches!(ingest(&engine, &[("a", Some("2"))]), Err(EngineError::Full(_))));
    assert_eq!(engine.get(b"a").unwrap(), Some(b("1")));
    drop(engine);
    ingest(&on_disk(dir.path()), &[("a", Some("2"))]).unwrap();
}

/// A snapshot that does not fit must leave space to remove it again, and a removal is possible when nothing else is.
#[test]
fn copies_end_before_state_and_state_before_removals() {
    let dir = tempfile::tempdir().unwrap();
    let stat = rustix::fs::statvfs(dir.path()).unwrap();
    let free = stat.f_bavail * stat.f_frsize;
    let check = |reserve_bytes: u64, expected: [bool; 3]| {
        let options = FjallOptions { reserve_bytes, reserve_part: 1, ..options() };
        let engine = FjallEngine::open(dir.path(), &options).unwrap();
        let fits = [Purpose::Copy, Purpose::State, Purpose::Removal].map(|purpose| {
            let done = engine.ingest(purpose, &mut std::iter::once(Change::removal(b"a")));
            assert_eq!(done.is_ok(), engine.check_free_space(purpose).is_ok(), "{purpose:?}");
            !matches!(done, Err(EngineError::Full(_)))
        });
        assert_eq!(fits, expected);
    };
    check(free / 8, [true, true, true]);
    check(free / 2, [false, true, true]);
    check(free * 2, [false, false, true]);
}

/// Flips each of many bytes of a table file: every read then gives the right value or an error, and nothing panics.
#[test]
fn flipped_bytes_are_errors_never_values() {
    let dir = tempfile::tempdir().unwrap();
    let value = |k: u32| Bytes::from(format!("value of {k} ").repeat(4));
    ingest_all(&on_disk(dir.path()), (0..500u32).map(|k| (b(&format!("key{k:03}")), Some(value(k))))).unwrap();
    let tables = dir.path().join("keyspaces/1/tables");
    let table = std::fs::read_dir(tables).unwrap().next().unwrap().unwrap().path();
    let good = std::fs::read(&table).unwrap();
    let mut errors = 0;
    for at in (0..good.len()).step_by(good.len() / 40) {
        let mut bad = good.clone();
        bad[at] ^= 0x40;
        std::fs::write(&table, &bad).unwrap();
        let Ok(engine) = FjallEngine::open(dir.path(), &options()) else {
            errors += 1;
            continue;
        };
        for k in (0..500).step_by(7) {
            match engine.get(format!("key{k:03}").as_bytes()) {
                Ok(found) => assert_eq!(found, Some(value(k)), "byte {at}"),
                Err(EngineError::Damaged(_)) => errors += 1,
                Err(other) => panic!("byte {at}: {other}"),
            }
        }
    }
    assert!(errors > 30, "only {errors} reads noticed");
}

/// A manifest says which tables there are, and those that it does not name are deleted: one bit could empty the engine.
#[test]
fn flipped_bytes_of_a_manifest_are_damage() {
    let dir = tempfile::tempdir().unwrap();
    ingest(&on_disk(dir.path()), &[("a", Some("1"))]).unwrap();
    let tree = dir.path().join("keyspaces/1");
    let current = std::fs::read(tree.join("current")).unwrap();
    let manifest = tree.join(format!("v{}", u64::from_le_bytes(current[..8].try_into().unwrap())));
    for path in [manifest, tree.join("current")] {
        let good = std::fs::read(&path).unwrap();
        // What kind of checksum it is says nothing yet.
        for at in 0..good.len().min(if path.ends_with("current") { 24 } else { usize::MAX }) {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, &bad).unwrap();
            let opened = FjallEngine::open(dir.path(), &options()).map(|_| ());
            assert!(matches!(opened, Err(EngineError::Damaged(_))), "byte {at} of {}: {opened:?}", path.display());
        }
        std::fs::write(&path, &good).unwrap();
    }
    assert_eq!(on_disk(dir.path()).get(b"a").unwrap(), Some(b("1")));
}
