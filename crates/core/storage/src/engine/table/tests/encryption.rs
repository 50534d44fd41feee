//! Sealed files, wrong keys, and rewriting after a rotation.

use super::*;
use ::encryption::{KeyError, NoKeys};

const MARKER: &[u8] = b"ada@example.org";

/// Runs in the first and in the last level, with the marker in keys, values and large values.
fn marked(fixture: &mut Fixture) {
    for round in 0..6 {
        let record = |n| ([MARKER, &key(n)].concat(), Some(MARKER.repeat(if n == 7 { 2000 } else { 10 })));
        fixture.write(Purpose::State, &(round..1200).step_by(6).map(record).collect());
        fixture.settle(Pace::Calm);
    }
}

fn files_with_marker(fixture: &Fixture) -> usize {
    let has_marker = |name: &String| fixture.disk.contents(name).unwrap().windows(MARKER.len()).any(|w| w == MARKER);
    Disk::list(&fixture.disk).unwrap().into_iter().filter(has_marker).count()
}

fn keys_in_use(fixture: &Fixture) -> Vec<u32> {
    fixture.tree.files.bytes_by_key().keys().map(|key| key.0).collect()
}

#[test]
fn no_file_has_plaintext_once_a_key_is_active() {
    let mut fixture = Fixture::new(TableOptions { compression: false, ..options() });
    marked(&mut fixture);
    assert_eq!(files_with_marker(&fixture), fixture.table_names().len() + 1, "the manifest has keys, too");
    assert_eq!(fixture.tree.files.bytes_by_key(), [(KeyId::PLAINTEXT, fixture.disk.used_bytes())].into());
    let key = fixture.keys.rotate();
    fixture.settle(Pace::Busy);
    assert_eq!(files_with_marker(&fixture), 0);
    assert_eq!(fixture.tree.files.bytes_by_key(), [(key, fixture.disk.used_bytes())].into());
    fixture.check();
}

#[test]
fn a_rotation_goes_on_after_each_crash() {
    let mut fixture = Fixture::new(TableOptions { compression: false, ..options() });
    let old = fixture.keys.rotate();
    marked(&mut fixture);
    fixture.keys.rotate();
    let mut crashes = 0;
    while fixture.tree.files.bytes_by_key().contains_key(&old) {
        let round = fixture.compaction.round(Pace::Busy).unwrap();
        assert_eq!(round, Round::Paced);
        fixture.disk.crash(&mut fixture.rng);
        fixture.reopen();
        crashes += 1;
        assert!(crashes < 40, "no step is repeated");
    }
    assert!(crashes > 1 && keys_in_use(&fixture) == [2], "{crashes}");
    fixture.check();
}

#[test]
fn a_rotation_ends_under_constant_writes() {
    let mut fixture = Fixture::new(options());
    (0..4).for_each(|round| fixture.put((round..2000).step_by(4), 200));
    fixture.settle(Pace::Calm);
    fixture.keys.rotate();
    let is_done = (0..200).any(|_| {
        (0..8).for_each(|_| fixture.put([0], 10));
        fixture.compaction.round(Pace::Busy).unwrap();
        keys_in_use(&fixture) == [1]
    });
    assert!(is_done);
}

#[test]
fn a_key_counts_as_used_while_any_file_has_it() {
    let mut fixture = Fixture::new(options());
    fixture.keys.rotate();
    fixture.settle(Pace::Calm);
    assert_eq!(keys_in_use(&fixture), [1], "the manifest of an empty tree is rewritten");

    fixture.put(0..10, 10);
    let snapshot = fixture.tree.current();
    fixture.keys.rotate();
    fixture.settle(Pace::Calm);
    assert_eq!(keys_in_use(&fixture), [1, 2], "a snapshot keeps a table");
    drop(snapshot);

    fixture.keys.rotate();
    let mut changes = [&b"a"[..], b"b"].into_iter().map(|key| {
        if key == b"b" {
            fixture.keys.rotate();
            assert!(keys_in_use(&fixture).contains(&3), "a table that is being written");
        }
        Change::put(key, b"")
    });
    fixture.tree.ingest(Purpose::State, &mut changes).unwrap();
    fixture.settle(Pace::Calm);
    assert_eq!(keys_in_use(&fixture), [4]);
}

#[test]
fn a_missing_or_wrong_key_is_not_damage_and_changes_nothing() {
    let mut fixture = Fixture::new(options());
    let key = fixture.keys.rotate();
    fixture.put(0..100, 100);
    let (wrong, before) = (MemKeys::new(2), fixture.disk.stats());
    wrong.rotate();
    let error = |keys| open(&fixture.disk, keys, &options()).err().unwrap();
    assert_eq!(error(Arc::new(NoKeys)), EngineError::Key(KeyError::Missing(key)));
    assert!(
        matches!(error(Arc::new(wrong)), EngineError::Key(KeyError::Wrong(why)) if why.contains("engine/MANIFEST"))
    );
    assert_eq!(fixture.disk.stats(), before);
    fixture.reopen();
    fixture.check();
}

#[test]
fn equal_tables_have_different_ciphertext() {
    let mut fixture = Fixture::new(options());
    fixture.keys.rotate();
    (0..2).for_each(|_| fixture.write(Purpose::State, &[(key(0), Some(vec![0; 1000]))].into()));
    let tables = Vec::from_iter(fixture.table_names().iter().map(|name| fixture.disk.contents(name).unwrap()));
    let equal = tables[0][40..1000].iter().zip(&tables[1][40..1000]).filter(|(a, b)| a == b).count();
    assert!(equal < 30, "{equal}");
}
