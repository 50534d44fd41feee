//! Polder's table engine: a log-structured merge tree that takes sorted ingestions only, and can encrypt every byte that it writes.
//!
//! ```text
//!   ingest ─▶ writer ─▶ table files ─▶ manifest ─▶ version ◀─ get, scan, snapshot
//!                            ▲                        │
//!                            └─ compaction ◀─ policy ◀┘
//! ```
//!
//! Invariants:
//! - A table is synced, name included, before a manifest lists it. It is deleted only after a manifest without it is durable.
//! - The position of a run decides which entry of a key is the newest. There are no sequence numbers.
//! - In a run, `first_key ≤ last_key < next.first_key`. A table has entries, and appears once in a version.
//! - No ingested run is empty, and the last level has no tombstones.
//! - Memory and open files are bounded by the caches, plus about 1 KiB for each table.

mod block;
mod compaction;
mod cursor;
mod files;
mod filter;
mod filter_scan;
mod format;
mod manifest;
mod parallel;
mod policy;
mod purge;
mod readahead;
mod reader;
mod records;
mod salvage;
#[cfg(test)]
mod tests;
mod tree;
mod version;
mod waste;
mod writer;

pub(super) use files::table_number;
pub(super) use manifest::MANIFEST;
pub(super) use policy::least_left;

use super::compactor::{Compactor, Pace, Scheduler};
use super::{Change, DamagedTable, Engine, EngineStats, Purpose, SteppedCompactor};
use crate::{Disk, EngineError, Lookups, View, Visit};
use bytes::Bytes;
use compaction::Compaction;
use encryption::{KeyId, Keys};
use files::{Directory, Files};
use policy::Policy;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tree::Tree;
use version::{Table, Version, bytes_of};
use writer::Layout;

/// A table is small below this part (1/n) of the full size. Compaction merges it with its neighbours.
const SMALL_PART: u64 = 32;
/// The tables of a large level are at most this many times the basic size.
const TABLE_GROWTH_MAX: u64 = 16;

/// Settings of [`TableEngine`].
#[derive(Clone, Debug)]
pub struct TableOptions {
    /// Bytes of decoded blocks that are kept in memory.
    pub block_cache_bytes: u64,
    /// Bytes of one table file.
    pub table_bytes: u64,
    /// A level with more tables than this gets larger ones.
    pub level_tables: u64,
    /// Table files that are kept open.
    pub open_files: usize,
    /// Threads that share a large compaction.
    pub compaction_threads: usize,
    /// Threads that open and check the tables at a start.
    pub opening_threads: usize,
    /// Whether new tables may be compressed.
    pub compression: bool,
    /// Keys that share this many leading bytes form a group. Compaction gives large groups tables of their own. 0 turns that off.
    pub group_bytes: usize,
    /// Free bytes below which an ingestion of applied state answers `Full`; see [`Purpose`] for the others.
    pub reserve_bytes: u64,
    /// Free bytes below which tables are compacted for the space that this frees. It refuses nothing.
    pub low_space_bytes: u64,
    /// After this long without an ingestion, tables are compacted to speed up reads.
    pub idle_after: Duration,
    /// Whether other nodes have all of its data. With protected records, a table that cannot be opened or read then counts as
    /// damaged, and the engine goes on without it.
    pub is_replicated: bool,
}

impl Default for TableOptions {
    fn default() -> TableOptions {
        TableOptions {
            block_cache_bytes: 16 << 20,
            table_bytes: 8 << 20,
            level_tables: 512,
            open_files: 256,
            compaction_threads: 1,
            opening_threads: 1,
            compression: true,
            group_bytes: 0,
            reserve_bytes: 64 << 20,
            low_space_bytes: 256 << 20,
            idle_after: Duration::from_secs(10),
            is_replicated: false,
        }
    }
}

impl TableOptions {
    /// The `group_bytes` for the keys of a [`crate::Store`]: shard, incarnation, and the kind of record.
    pub const STORE_GROUP_BYTES: usize = 9;

    fn layout(&self) -> Layout {
        let TableOptions { compression, table_bytes, group_bytes, .. } = *self;
        Layout { compress: compression, table_bytes, group_bytes, small_bytes: table_bytes / SMALL_PART }
    }

    /// The size of new tables in a level. It grows with the level, which bounds the files, the manifest and the time of a start.
    fn level_table_bytes(&self, level: &[Table]) -> u64 {
        (bytes_of(level) / self.level_tables).clamp(self.table_bytes, TABLE_GROWTH_MAX * self.table_bytes)
    }

    /// The size below which a table is small, among tables of `table_bytes`.
    fn small_bytes(&self, table_bytes: u64) -> u64 {
        (self.table_bytes / SMALL_PART).max(table_bytes.saturating_sub(self.table_bytes) / 2)
    }
}

/// See the module.
pub struct TableEngine {
    compactor: Arc<dyn Scheduler>,
    tree: Arc<Tree>,
}

impl TableEngine {
    /// Opens or creates the engine on `disk`, which messages call `path`. See [`TableEngine::open`] for a real directory.
    ///
    /// # Errors
    /// `Damaged` names a missing or broken file, `Key` a missing or wrong key; otherwise `Io` or `Full`.
    pub fn open_on<D: Disk + 'static>(
        disk: D,
        path: &Path,
        options: TableOptions,
        keys: Arc<dyn Keys>,
    ) -> Result<TableEngine, EngineError> {
        let tree = open_tree(Box::new(disk), path, options, keys)?;
        let mut compaction = Compaction::new(tree.clone());
        let compactor = Compactor::start(tree.options.idle_after, move |pace| compaction.round(pace))?;
        Ok(TableEngine::new(tree, Arc::new(compactor)))
    }

    /// As [`TableEngine::open_on`], but starts no thread and reads no clock: the caller runs the compactions.
    ///
    /// # Errors
    /// As [`TableEngine::open_on`].
    pub fn open_stepped<D: Disk + 'static>(
        disk: D,
        path: &Path,
        options: TableOptions,
        keys: Arc<dyn Keys>,
    ) -> Result<(TableEngine, Arc<SteppedCompactor>), EngineError> {
        let tree = open_tree(Box::new(disk), path, options, keys)?;
        let mut compaction = Compaction::new(tree.clone());
        let compactor = Arc::new(SteppedCompactor::new(move |pace| compaction.round(pace)));
        Ok((TableEngine::new(tree, compactor.clone()), compactor))
    }

    fn new(tree: Arc<Tree>, compactor: Arc<dyn Scheduler>) -> TableEngine {
        compactor.signal();
        TableEngine { compactor, tree }
    }

    /// Runs in the first level.
    #[must_use]
    pub fn first_level_runs(&self) -> usize {
        self.tree.current().ingested.len()
    }

    /// Bytes of all current tables.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.tree.current().tables().map(Table::bytes).sum()
    }
}

fn open_tree(
    directory: Box<dyn Directory>,
    path: &Path,
    options: TableOptions,
    keys: Arc<dyn Keys>,
) -> Result<Arc<Tree>, EngineError> {
    let files = Files::new(directory, path.to_owned(), keys, &options);
    Tree::open(files, options).map(Arc::new)
}

impl Engine for TableEngine {
    fn check_free_space(&self, purpose: Purpose) -> Result<(), EngineError> {
        self.tree.check_free_space(purpose)
    }

    fn compaction_reserve_bytes(&self) -> u64 {
        self.tree.compaction_reserve_bytes()
    }

    fn ingest(&self, purpose: Purpose, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), EngineError> {
        match self.compactor.throttle(&|| Ok((self.first_level_runs(), false))) {
            // Removals make space for compaction.
            Err(EngineError::Full(_)) if purpose == Purpose::Removal => {}
            // Intact replicas go on, and a repair needs ingestions itself.
            Err(EngineError::Damaged(_)) => {}
            throttled => throttled?,
        }
        let result = self.tree.ingest(purpose, changes);
        // Also after `Full`: compaction may be able to free space.
        self.compactor.signal();
        result
    }

    fn snapshot(&self) -> Result<Box<dyn View + Send + Sync>, EngineError> {
        Ok(Box::new(Snapshot(self.tree.current())))
    }

    fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        self.tree.current().approximate_bytes(start, end)
    }

    fn measured_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        self.tree.current().measured_bytes(start, end)
    }

    fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        self.tree.files.bytes_by_key()
    }

    fn damage(&self) -> Option<String> {
        self.tree.files.damage()
    }

    fn protect_records(&self) -> Result<(), EngineError> {
        self.tree.protect_records()
    }

    fn protected_records(&self) -> Option<Vec<Bytes>> {
        self.tree.current().records.as_ref().map(|records| records.keys().cloned().collect())
    }

    fn damaged_tables(&self) -> Result<Vec<DamagedTable>, EngineError> {
        self.tree.damaged_tables()
    }

    fn salvage(&self, table: &DamagedTable) -> Result<(), EngineError> {
        let result = self.tree.salvage(table);
        self.compactor.signal();
        result
    }

    fn next_readable_key(&self, start: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        self.tree.next_readable_key(start)
    }

    fn stats(&self) -> Option<EngineStats> {
        let (version, files) = (self.tree.current(), &self.tree.files);
        let policy =
            Policy { version: &version, options: &self.tree.options, pace: Pace::Busy, active_key: files.active_key() };
        Some(EngineStats {
            table_bytes: version.tables().map(Table::bytes).sum(),
            runs: version.runs().filter(|run| !run.is_empty()).count() as u64,
            compaction_debt_bytes: policy.debt_bytes(),
            block_cache_bytes: files.blocks.weight(),
            block_lookups: files.block_lookups.add_to(Lookups::default()),
        })
    }

    fn check_invariants(&self) {
        self.tree.check_invariants();
    }

    fn compact(&self) {
        self.compactor.signal();
    }

    fn purge(&self, id: u64) -> Result<bool, EngineError> {
        if self.tree.purge(id) {
            return Ok(true);
        }
        self.compactor.signal();
        self.compactor.error().map_or(Ok(false), Err)
    }

    fn close(&self) -> Result<(), EngineError> {
        self.compactor.stop();
        self.tree.files.delete_obsolete();
        self.compactor.error().map_or(Ok(()), Err)
    }
}

struct Snapshot(Arc<Version>);

/// Implements `View` by the version that an expression gives.
macro_rules! view_of_version {
    ($type:ty, |$this:ident| $version:expr) => {
        impl View for $type {
            fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
                let $this = self;
                $version.get(key)
            }

            fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
                let $this = self;
                $version.scan(start, end, visit)
            }

            fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
                let $this = self;
                $version.scan_reverse(start, end, visit)
            }
        }
    };
}

view_of_version!(TableEngine, |engine| engine.tree.current());
view_of_version!(Snapshot, |snapshot| snapshot.0);
