//! The migration is stopped at each of its steps. The next start finds all records, in one format or the other.

use super::*;
use crate::engine::LongKeys;
use encryption::{MemKeys, NoKeys};
use std::collections::BTreeMap;

const MARKER: &[u8] = b"ada@example.org";

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

fn options() -> TableOptions {
    TableOptions {
        table_bytes: 32 << 10,
        reserve_bytes: 0,
        low_space_bytes: 0,
        compression: false,
        ..Default::default()
    }
}

fn fjall(path: &Path) -> Arc<dyn Engine> {
    Arc::new(FjallEngine::open(path, &FjallOptions { reserve_bytes: 0, ..FjallOptions::default() }).unwrap())
}

/// An engine of fjall with overwritten and removed keys, a long key, a large value and a record of the node.
fn write_source(path: &Path) -> Contents {
    let engine = LongKeys::open(fjall(path)).unwrap();
    let key = |n: u32| [&[0, 0, 0, 1, 0, 0, 0, 1][..], MARKER, &n.to_be_bytes()].concat();
    let mut contents: Contents = (0..600).map(|n| (key(n), b"old".to_vec())).collect();
    let write = |contents: &Contents| {
        engine.ingest(Purpose::State, &mut contents.iter().map(|(key, value)| Change::put(key, value))).unwrap();
    };
    write(&contents);
    contents.values_mut().for_each(|value| *value = MARKER.repeat(10));
    contents.insert([key(5), vec![b'x'; 70_000]].concat(), MARKER.repeat(3000));
    contents.insert(b"\xff\xff\xff\xff\0\0\0\0engine".to_vec(), b"4711".to_vec());
    write(&contents);
    contents.remove(&key(9));
    engine.ingest(Purpose::Removal, &mut std::iter::once(Change::removal(&key(9)))).unwrap();
    contents
}

/// What a start finds, without migrating.
fn start(path: &Path, keys: &Arc<dyn Keys>) -> (EngineFormat, Contents) {
    let migration = Migration::new(path);
    migration.recover().unwrap();
    let format = EngineFormat::of(path).unwrap().unwrap();
    format.check_exists(path).unwrap();
    let engine = match format {
        EngineFormat::Fjall => fjall(path),
        EngineFormat::Tables => Arc::new(TableEngine::open(path, &options(), keys.clone()).unwrap()),
    };
    migration.remove_source().unwrap();
    let mut contents = Contents::new();
    scan_all(&LongKeys::open(engine).unwrap(), &mut |key, value| {
        contents.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "only the engine's directory is left");
    (format, contents)
}

fn has_marker(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| has_marker(&entry.unwrap().path())),
        Err(_) => fs::read(path).unwrap().windows(MARKER.len()).any(|window| window == MARKER),
    }
}

fn run(path: &Path, options: &TableOptions, keys: &Arc<dyn Keys>) -> Result<ControlFlow<()>, EngineError> {
    Migration::new(path).run(options, keys, &mut |_| ControlFlow::Continue(()))
}

#[test]
fn a_migration_survives_a_stop_at_each_step() {
    let keys = MemKeys::new(1);
    keys.rotate();
    let (keys, mut stops): (Arc<dyn Keys>, _) = (Arc::new(keys), Vec::new());
    while stops.last() != Some(&MigrationStep::Switched) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("engine");
        let (expected, mut steps) = (write_source(&path), 0..stops.len());
        assert!(has_marker(dir.path()));
        let stopped = Migration::new(&path).run(&options(), &keys, &mut |step| {
            if steps.next().is_some() {
                return ControlFlow::Continue(());
            }
            stops.push(step);
            ControlFlow::Break(())
        });
        assert_eq!(stopped, Ok(ControlFlow::Break(())));

        let is_switched = matches!(stops.last(), Some(MigrationStep::SetAside | MigrationStep::Switched));
        if !is_switched {
            assert!(start(&path, &keys) == (EngineFormat::Fjall, expected.clone()), "{stops:?}");
            assert_eq!(run(&path, &options(), &keys), Ok(ControlFlow::Continue(())));
        }
        assert!(start(&path, &keys) == (EngineFormat::Tables, expected), "{stops:?}");
        assert!(!has_marker(dir.path()), "{stops:?}");
    }
    let copying = stops.iter().filter(|step| matches!(step, MigrationStep::Copying { .. })).count();
    assert!(copying >= 3 && stops.len() >= copying + 5, "{stops:?}");
}

#[test]
fn a_deletion_that_was_interrupted_is_completed() {
    let (dir, keys): (_, Arc<dyn Keys>) = (tempfile::tempdir().unwrap(), Arc::new(NoKeys));
    let path = dir.path().join("engine");
    let expected = write_source(&path);
    assert_eq!(run(&path, &options(), &keys), Ok(ControlFlow::Continue(())));
    fs::remove_dir_all(dir.path().join("engine.fjall/keyspaces/0")).unwrap();
    assert!(start(&path, &keys) == (EngineFormat::Tables, expected));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn without_space_the_source_stays_and_the_copy_is_deleted() {
    let (dir, keys): (_, Arc<dyn Keys>) = (tempfile::tempdir().unwrap(), Arc::new(NoKeys));
    let path = dir.path().join("engine");
    let (expected, copy) = (write_source(&path), dir.path().join("engine.next"));
    // The next table's name leads to a device that is always full.
    let result = Migration::new(&path).run(&options(), &keys, &mut |_| {
        (2..6).for_each(|number| drop(std::os::unix::fs::symlink("/dev/full", copy.join(format!("{number}.table")))));
        ControlFlow::Continue(())
    });
    assert!(matches!(result, Err(EngineError::Full(_))) && !copy.exists(), "{result:?}");
    assert!(start(&path, &keys) == (EngineFormat::Fjall, expected));
}

#[test]
fn a_damaged_source_is_reported_and_kept() {
    let (dir, keys): (_, Arc<dyn Keys>) = (tempfile::tempdir().unwrap(), Arc::new(NoKeys));
    let path = dir.path().join("engine");
    write_source(&path);
    for table in fs::read_dir(path.join("keyspaces/1/tables")).unwrap() {
        let table = table.unwrap().path();
        let mut bytes = fs::read(&table).unwrap();
        bytes[50] ^= 1;
        fs::write(table, bytes).unwrap();
    }
    assert!(matches!(run(&path, &options(), &keys), Err(EngineError::Damaged(_))));
    assert_eq!(EngineFormat::of(&path), Ok(Some(EngineFormat::Fjall)));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn files_of_both_formats_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(EngineFormat::of(dir.path()), Ok(None));
    write_source(dir.path());
    fs::write(dir.path().join("7.table"), "").unwrap();
    assert!(matches!(EngineFormat::of(dir.path()), Err(EngineError::Io(why)) if why.contains("two formats")));
}
