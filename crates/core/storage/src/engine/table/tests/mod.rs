//! The tree on a `MemDisk`, with compaction driven by the test: every run is deterministic.

mod compaction;
mod damage;
mod encryption;
mod model;
mod purge;
mod repair;
mod scale;
mod scans;

use super::*;
use crate::MemDisk;
use crate::engine::compactor::{Pace, Round};
use ::encryption::MemKeys;
use std::ops::ControlFlow;
use stdx::Rng;

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;
type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Tables of 16 KiB, so that little data fills several levels.
fn options() -> TableOptions {
    TableOptions {
        block_cache_bytes: 256 << 10,
        table_bytes: 16 << 10,
        reserve_bytes: 0,
        low_space_bytes: 0,
        ..TableOptions::default()
    }
}

fn open(disk: &MemDisk, keys: Arc<dyn Keys>, options: &TableOptions) -> Result<Arc<Tree>, EngineError> {
    let files = Files::new(Box::new(disk.clone()), "engine".into(), keys, options);
    Tree::open(files, options.clone()).map(Arc::new)
}

fn ingest(tree: &Tree, purpose: Purpose, changes: &Changes) -> Result<(), EngineError> {
    tree.ingest(purpose, &mut changes.iter().map(|(key, value)| Change { prefix: &[], key, value: value.as_deref() }))
}

fn apply(contents: &mut Contents, changes: &Changes) {
    for (key, value) in changes {
        match value {
            Some(value) => contents.insert(key.clone(), value.clone()),
            None => contents.remove(key),
        };
    }
}

fn read_all(view: &dyn View) -> Result<Contents, EngineError> {
    let mut contents = Contents::new();
    view.scan(&[], &[0xff], &mut |key, value| {
        assert!(contents.last_key_value().is_none_or(|(last, _)| &last[..] < key), "keys ascend");
        contents.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(contents)
}

fn key(number: u64) -> Vec<u8> {
    format!("key{number:06}").into_bytes()
}

fn noise(rng: &mut Rng, len: usize) -> Vec<u8> {
    (0..len.div_ceil(8)).flat_map(|_| rng.next_u64().to_le_bytes()).take(len).collect()
}

/// A tree, and what it should hold.
struct Fixture {
    disk: MemDisk,
    keys: Arc<MemKeys>,
    options: TableOptions,
    tree: Arc<Tree>,
    compaction: Compaction,
    expected: Contents,
    rng: Rng,
}

impl Fixture {
    fn new(options: TableOptions) -> Fixture {
        let (disk, keys) = (MemDisk::new(), Arc::new(MemKeys::new(1)));
        let tree = open(&disk, keys.clone(), &options).unwrap();
        let compaction = Compaction::new(tree.clone());
        Fixture { disk, keys, options, tree, compaction, expected: Contents::new(), rng: Rng::new(1) }
    }

    fn reopen(&mut self) {
        self.tree = open(&self.disk, self.keys.clone(), &self.options).unwrap();
        self.compaction = Compaction::new(self.tree.clone());
    }

    fn write(&mut self, purpose: Purpose, changes: &Changes) {
        ingest(&self.tree, purpose, changes).unwrap();
        apply(&mut self.expected, changes);
    }

    /// Flushes values of `len` random bytes.
    fn put(&mut self, numbers: impl IntoIterator<Item = u64>, len: usize) {
        let changes = numbers.into_iter().map(|number| (key(number), Some(noise(&mut self.rng, len)))).collect();
        self.write(Purpose::State, &changes);
    }

    fn remove(&mut self, numbers: impl IntoIterator<Item = u64>) {
        self.write(Purpose::Removal, &numbers.into_iter().map(|number| (key(number), None)).collect());
    }

    /// Compacts until nothing is due.
    fn settle(&mut self, pace: Pace) {
        let is_idle = (0..10_000).any(|_| self.compaction.round(pace).unwrap() == Round::Idle);
        assert!(is_idle, "compaction ends");
    }

    fn table_names(&self) -> Vec<String> {
        Disk::list(&self.disk).unwrap().into_iter().filter(|name| table_number(name).is_some()).collect()
    }

    #[track_caller]
    fn check(&self) {
        assert!(read_all(self.tree.current().as_ref()).unwrap() == self.expected, "the contents differ");
    }
}

#[test]
fn a_range_is_measured_without_its_neighbours_in_the_table() {
    for value_bytes in [1_000, 20_000] {
        let mut fixture = Fixture::new(TableOptions { table_bytes: 64 << 20, ..options() });
        let changes = (0..300).map(|number| (key(number), Some(noise(&mut fixture.rng, value_bytes)))).collect();
        fixture.write(Purpose::State, &changes);
        for (start, end) in [(0, 300), (0, 10), (100, 101), (40, 290), (299, 400)] {
            let measured = fixture.tree.current().measured_bytes(&key(start), &key(end));
            let stored = (end.min(300) - start) * value_bytes as u64;
            assert!(measured.abs_diff(stored) < 4_096 + stored / 20, "{start}..{end}: {measured}, not {stored}");
        }
    }
}
