//! Every file and folder of an engine in turn is lost, emptied or cut: the engine is right, also after further writes, or names the file.

use super::{b, eventually, ingest_all, keys, on_disk, options};
use crate::{Engine, EngineError, FjallEngine};
use std::fs;
use std::path::{Path, PathBuf};

const KEYS: u32 = 50;

/// Sets every key to `value`, but for `deleted`.
fn write(engine: &FjallEngine, value: &str, deleted: u32) {
    ingest_all(engine, (0..KEYS).map(|k| (b(&format!("k{k:02}")), (k != deleted).then(|| b(value))))).unwrap();
}

fn assert_holds(engine: &FjallEngine, value: &str, deleted: u32, case: &str) {
    let expected: Vec<_> = (0..KEYS).filter(|k| *k != deleted).map(|k| format!("k{k:02}={value}")).collect();
    assert_eq!(keys(engine, "k", "l"), expected.join(" "), "{case}");
    assert_eq!(keys(engine.snapshot().unwrap().as_ref(), "k", "l"), expected.join(" "), "{case}: a snapshot");
}

/// Everything below `root`, as paths relative to it, each folder before its contents.
fn entries(root: &Path, below: &Path) -> Vec<PathBuf> {
    let names =
        fs::read_dir(root.join(below)).into_iter().flatten().map(|entry| below.join(entry.unwrap().file_name()));
    names.flat_map(|name| [vec![name.clone()], entries(root, &name)].concat()).collect()
}

/// Copies what `to` lacks or has in another length.
fn restore(from: &Path, to: &Path) {
    let length = |path: &Path| fs::metadata(path).map(|found| found.len()).ok();
    for entry in entries(from, Path::new("")) {
        let (from, to) = (from.join(&entry), to.join(&entry));
        if from.is_dir() {
            fs::create_dir_all(to).unwrap();
        } else if length(&from) != length(&to) {
            fs::copy(from, to).unwrap();
        }
    }
}

/// The lengths that something is cut to; `None` removes it.
fn faults(path: &Path) -> Vec<Option<u64>> {
    let length = if path.is_dir() { 1 } else { fs::metadata(path).unwrap().len() };
    let mut cuts = vec![0, length / 2, length.saturating_sub(3)];
    cuts.retain(|cut| *cut < length);
    cuts.dedup();
    cuts.into_iter().map(Some).chain([None]).collect()
}

fn inflict(path: &Path, fault: Option<u64>) {
    match (path.is_dir(), fault) {
        (true, None) => fs::remove_dir_all(path),
        (true, Some(_)) => fs::remove_dir_all(path).and_then(|()| fs::create_dir(path)),
        (false, None) => fs::remove_file(path),
        (false, Some(length)) => fs::File::options().write(true).open(path).and_then(|file| file.set_len(length)),
    }
    .unwrap();
}

#[test]
fn any_lost_file_is_harmless_or_named() {
    let original = tempfile::tempdir().unwrap();
    // Opened twice, which leaves the journal empty. Three tables are too few for a compaction.
    write(&on_disk(original.path()), "first", 0);
    let engine = on_disk(original.path());
    ["second", "old"].into_iter().for_each(|value| write(&engine, value, 0));
    drop(engine);

    let (mut harmless, mut named) = (Vec::new(), 0);
    for entry in entries(original.path(), Path::new("")) {
        for fault in faults(&original.path().join(&entry)) {
            let case = format!("{} cut to {fault:?}", entry.display());
            let dir = tempfile::tempdir().unwrap();
            restore(original.path(), dir.path());
            let path = dir.path().join(&entry);
            inflict(&path, fault);
            match FjallEngine::check_exists(dir.path()).and_then(|()| FjallEngine::open(dir.path(), &options())) {
                Ok(engine) => {
                    assert_holds(&engine, "old", 0, &case);
                    write(&engine, "new", 7);
                    eventually("the tables are compacted", || engine.first_level_tables() < 4);
                    assert_holds(&engine, "new", 7, &case);
                    drop(engine);
                    assert_holds(&on_disk(dir.path()), "new", 7, &case);
                    harmless.push(entry.clone());
                }
                Err(EngineError::Damaged(why)) => {
                    assert!(why.contains(path.to_str().unwrap()), "{case}: {why}");
                    restore(original.path(), dir.path());
                    assert_holds(&on_disk(dir.path()), "old", 0, &format!("{case}, and restored"));
                    named += 1;
                }
                Err(other) => panic!("{case}: {other}"),
            }
        }
    }
    for without_data in ["0.jnl", "lock", "version"] {
        assert!(harmless.contains(&without_data.into()), "{without_data} is made anew");
    }
    assert!(named >= 40, "{named}");
}
