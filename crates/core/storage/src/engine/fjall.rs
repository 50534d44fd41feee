//! The engine of data directories below cluster version 20: fjall 3, a log-structured merge tree, used through sorted ingestion only.
//!
//! The behaviour of fjall 3.1.14 and lsm-tree 3.1.14, checked in their sources, and its consequences:
//!
//! - **Ingestion is atomic and durable on return.** `Writer::finish` syncs each table file and then the folder;
//!   `persist_version` writes the next manifest to its own file, syncs it and the folder, and then replaces `current` by
//!   a synced rename. All tables of one ingestion enter with that one rename. A crash before it leaves orphan files that the next
//!   open deletes. When the sync after the rename fails, the call reports an error although the next open will see
//!   the data: hence "unknown" in `Engine::ingest`.
//! - **Nothing goes through journal and memtable**, so the journal stays empty and opening replays nothing.
//! - **Sequence numbers** of ingested tables are kept in the manifest and restored at open, so a later ingestion always
//!   shadows an earlier one. They are restored only if a journal exists, so a lost one is made anew first (see `files`).
//! - **Errors.** Blocks carry xxh3 checksums that are verified at every read from disk. Decoders behind them use
//!   `expect`, and locks are poisoned by a panic inside, so every call here is contained by `catch_unwind` and a panic
//!   becomes `Damaged`. The checksum of a manifest is written, and verified only here, before anything is opened.
//! - **Opening deletes** files that it considers unfinished, so they are checked first (see `check`).
//! - **Compression** is chosen by level when a table is written, and a trivial move keeps it. Such moves are rare: records of the node
//!   and its replicas lie at both ends of nearly every table's key range, so levels overlap.
//! - **Settings are stored with a tree**: an existing tree keeps the compression and block size that it was created with.
//! - **Filters and indexes are partitioned** to the size of a data block. Unpartitioned, they take megabytes for a table with a million
//!   small records. An ordinary cache would not keep them, so every read would load and verify them again.
//! - **A crash during the first open** leaves files that fail every later open. They are removed.
//! - **A failed write leaves its tables behind until the next open.** On a full disk retries would use up the rest, so free space is
//!   checked before each ingestion and compaction. A compaction may need more, and fills the disk before it fails: its output is
//!   deleted at once.
//! - **Compacted tables stay** while an older version of the tree names them, and fjall keeps the version before a compaction until a
//!   later one, even without readers. So old versions are released after each compaction, unless there is a snapshot, and before the
//!   next one, which may need the space that a snapshot pinned.
//! - **Compaction** runs on a thread of ours (see `compactor`), with strategies of fjall (see `merger`), because fjall's
//!   workers end at their first error. The two calls this needs (`AbstractTree::compact` and the tracker's watermark) are
//!   public but hidden in fjall's documentation. The tree's stop signal must never interrupt a compaction (it would install its
//!   partial output), so closing waits for the compaction in progress.

mod check;
mod files;
mod large;
mod merger;

pub(super) use files::is_fjall_entry;

use super::compactor::{Compactor, Scheduler};
use super::value::copied;
use super::{Change, Engine, MAX_ENGINE_KEY_BYTES, Purpose};
use crate::{EngineError, View, Visit};
use bytes::Bytes;
use encryption::KeyId;
use files::{KEYSPACES, clear_unfinished, remove_tables, restore_dataless};
use fjall::config::{
    BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
};
use fjall::{AbstractTree, CompressionType, Database, Guard, Keyspace, KeyspaceCreateOptions, Readable, Snapshot};
use large::{Ingested, WAIT_AT_TABLES};
use merger::Compaction;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Name of the only keyspace.
const KEYSPACE: &str = "state";
/// Uncompressed bytes of a data block: the unit of reading, checking and caching.
const BLOCK_BYTES: u32 = 4 * 1024;
/// Bits per key of the Bloom filters: about 1 % false positives, 1.25 MB per million keys.
const FILTER_BITS_PER_KEY: f32 = 10.0;
/// Memtables stay empty; the limit only bounds fjall's own bookkeeping.
const MEMTABLE_BYTES: u64 = 1024 * 1024;
/// The smallest journal limit fjall accepts. The journal stays empty.
const JOURNAL_BYTES: u64 = 64 * 1024 * 1024;
/// Open files kept by fjall.
const MAX_OPEN_FILES: usize = 256;
/// Compression by level. The first two are soon rewritten and hold at most 64 MiB and a few flushes, so compressing them is not worth
/// the CPU time. Ingestion uses the second entry; the first is for memtables, which stay empty.
const COMPRESSION: [CompressionType; 3] = [CompressionType::None, CompressionType::None, CompressionType::Lz4];

/// Settings of `FjallEngine`.
#[derive(Clone, Debug)]
pub struct FjallOptions {
    /// Bytes of decompressed blocks kept in memory.
    pub block_cache_bytes: u64,
    /// Bytes of one table file; also the unit in which compaction works.
    pub table_bytes: u64,
    /// Free bytes on the file system below which ingestion of applied state answers `Full`; see `Purpose` for the others.
    pub reserve_bytes: u64,
    /// The reserve shrinks to this part (1/n) of the file system where that is less, so that small disks are usable.
    pub reserve_part: u64,
    /// Free bytes below which tables are compacted to free space, at any cost. It refuses no write.
    pub low_space_bytes: u64,
    /// After this long without an ingestion, tables are compacted to speed up reads.
    pub idle_after: Duration,
}

impl Default for FjallOptions {
    fn default() -> FjallOptions {
        FjallOptions {
            block_cache_bytes: 16 * 1024 * 1024,
            table_bytes: 8 * 1024 * 1024,
            reserve_bytes: 64 * 1024 * 1024,
            reserve_part: 8,
            low_space_bytes: 256 * 1024 * 1024,
            idle_after: Duration::from_secs(10),
        }
    }
}

/// See the module.
pub struct FjallEngine {
    // Dropped before the database: stopping waits for a compaction that uses it.
    compactor: Compactor,
    tree: Tree,
    reserve_bytes: u64,
    table_bytes: u64,
}

#[derive(Clone)]
struct Tree {
    database: Database,
    keyspace: Keyspace,
    path: PathBuf,
    /// Held while tables are ingested.
    ingesting: Arc<Mutex<()>>,
    /// The ingestions that may still have tables in the first level.
    ingested: Arc<Mutex<Vec<Ingested>>>,
    /// When a part of a snapshot was last ingested.
    copied_at: Arc<Mutex<Option<Instant>>>,
    /// Every snapshot holds a clone of the inner `Arc`. Locked while a snapshot is taken, and while old versions are released.
    snapshots: Arc<Mutex<Arc<()>>>,
    /// Versions from before compactions, each with the sequence number from which it has no readers. A table's last holder deletes its
    /// file. fjall would do so under the lock that every read takes, for all tables compacted while a snapshot was open.
    retired_versions: Arc<Mutex<Vec<(u64, Version)>>>,
    damage: Damage,
}

/// A version of the tree, whose type fjall does not name.
type Version = Box<dyn Send>;

/// The first damage that was found, shared by all clones.
#[derive(Clone, Default)]
struct Damage(Arc<OnceLock<String>>);

impl Damage {
    /// Runs `f`, turning errors of fjall and panics inside it into ours, and remembers damage.
    fn contained<T>(&self, f: impl FnOnce() -> Result<T, fjall::Error>) -> Result<T, EngineError> {
        let result = contained(f);
        if let Err(EngineError::Damaged(why)) = &result {
            // Only the first counts.
            let _ = self.0.set(why.clone());
        }
        result
    }

    /// As `contained`, for reads. An unreadable block is recorded as damage, because it rarely recovers. The reader still gets `Io`,
    /// because the error may be transient and may hit all nodes at once.
    fn reading<T>(&self, f: impl FnOnce() -> Result<T, fjall::Error>) -> Result<T, EngineError> {
        self.contained(|| {
            f().inspect_err(|error| {
                if let Some(why) = unreadable(error) {
                    let _ = self.0.set(why);
                }
            })
        })
    }
}

impl FjallEngine {
    /// Opens or creates the engine in the directory `path`.
    ///
    /// # Errors
    /// `Io` when the directory cannot be used or another process holds it, `Damaged` when its contents are broken.
    pub fn open(path: &Path, options: &FjallOptions) -> Result<FjallEngine, EngineError> {
        let prepare = [check::check_trees, clear_unfinished, restore_dataless];
        prepare.iter().try_for_each(|step| step(path)).map_err(|e| translate_io(&e))?;
        let tree = contained(|| Tree::open(path, options))?;
        if tree.keyspace.tree.get_highest_seqno() >= Some(tree.database.visible_seqno()) {
            return Err(EngineError::Damaged(format!("the sequence number of {} was not restored", path.display())));
        }
        sync_entries(path).map_err(|e| EngineError::Io(format!("sync the engine's directories: {e}")))?;
        let reserve_bytes = options.reserve_bytes.min(tree.file_system()?.total / options.reserve_part.max(1));
        let mut compaction = Compaction {
            tree: tree.clone(),
            table_bytes: options.table_bytes,
            low_space_bytes: options.low_space_bytes,
            least_bytes: Purpose::Removal.reserve(reserve_bytes),
            failed: None,
        };
        let compactor = Compactor::start(options.idle_after, move |pace| compaction.round(pace))?;
        compactor.signal();
        Ok(FjallEngine { compactor, tree, reserve_bytes, table_bytes: options.table_bytes })
    }

    /// Checks that the directory `path` holds an engine: `open` would silently replace a lost engine with an empty one.
    ///
    /// # Errors
    /// `Damaged` names the missing file; `Io`.
    pub fn check_exists(path: &Path) -> Result<(), EngineError> {
        check::check_exists(path).map_err(|e| translate_io(&e))
    }

    /// Bytes of the table files in the directory `path`, without opening the engine.
    pub(super) fn table_file_bytes(path: &Path) -> std::io::Result<u64> {
        let mut bytes = 0;
        for tree in files::trees(path)? {
            for table in files::if_there(std::fs::read_dir(tree.join(files::TABLES)))?.into_iter().flatten() {
                bytes += table?.metadata()?.len();
            }
        }
        Ok(bytes)
    }

    /// Tables in the first level.
    #[must_use]
    pub fn first_level_tables(&self) -> usize {
        self.tree.damage.contained(|| Ok(self.tree.keyspace.l0_table_count())).unwrap_or(0)
    }

    /// Bytes of all tables.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.tree.damage.contained(|| Ok(self.tree.keyspace.disk_space())).unwrap_or(0)
    }

    /// Waits while too many runs lie in the first level, or runs with too large values, so that reads stay cheap and
    /// the memory of compaction stays bounded.
    fn wait_for_compaction(&self) -> Result<(), EngineError> {
        self.compactor.throttle(&|| {
            let is_heavy = self.tree.compaction_bytes()? >= self.table_bytes.saturating_mul(WAIT_AT_TABLES);
            Ok((self.tree.first_level()?.runs, is_heavy))
        })
    }
}

/// Makes the engine's directories durable: fjall syncs their contents, but not every entry that leads to them.
fn sync_entries(path: &Path) -> std::io::Result<()> {
    let parent = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    [&path.join(KEYSPACES), path, parent].into_iter().try_for_each(|directory| File::open(directory)?.sync_all())
}

/// Bytes of a file system.
struct Space {
    free: u64,
    total: u64,
}

impl Tree {
    fn open(path: &Path, options: &FjallOptions) -> Result<Tree, fjall::Error> {
        let database = Database::builder(path)
            .cache_size(options.block_cache_bytes)
            .worker_threads_unchecked(0)
            .max_journaling_size(JOURNAL_BYTES)
            .max_cached_files(Some(MAX_OPEN_FILES))
            .manual_journal_persist(true)
            .open()?;
        let keyspace = database.keyspace(KEYSPACE, || {
            let bloom = BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY);
            KeyspaceCreateOptions::default()
                .max_memtable_size(MEMTABLE_BYTES)
                .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
                .data_block_compression_policy(CompressionPolicy::new(COMPRESSION))
                .filter_policy(FilterPolicy::all(FilterPolicyEntry::Bloom(bloom)))
                .filter_block_partitioning_policy(PartitioningPolicy::all(true))
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
                .manual_journal_persist(true)
        })?;
        Ok(Tree {
            database,
            keyspace,
            path: path.to_path_buf(),
            ingesting: Arc::default(),
            ingested: Arc::default(),
            copied_at: Arc::default(),
            snapshots: Arc::default(),
            retired_versions: Arc::default(),
            damage: Damage::default(),
        })
    }

    fn file_system(&self) -> Result<Space, EngineError> {
        let stat = rustix::fs::statvfs(&self.path).map_err(|e| EngineError::Io(format!("statvfs: {e}")))?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Space { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
    }

    /// Whether the file system still offers `reserve` bytes.
    fn check_free(&self, reserve: u64) -> Result<(), EngineError> {
        let free = self.file_system()?.free;
        if free < reserve {
            return Err(EngineError::Full(format!("{free} bytes free, {reserve} are kept in reserve")));
        }
        Ok(())
    }

    /// Releases all versions but the newest, and with them the compacted tables, unless a snapshot may need them.
    fn release_old_versions(&self) -> Result<(), fjall::Error> {
        let snapshots = self.snapshots.lock();
        if Arc::strong_count(&snapshots) == 1 {
            let newest = self.database.visible_seqno();
            self.keyspace.tree.get_version_history_lock().maintenance(self.keyspace.path(), newest)?;
            drop(snapshots);
            self.delete_retired(newest);
        }
        Ok(())
    }

    /// Deletes the tables that were compacted up to a sequence number, and that fjall has released.
    fn delete_retired(&self, upto: u64) {
        self.retired_versions.lock().retain(|(unread_from, _)| *unread_from > upto);
    }

    /// Deletes the output of a failed compaction: tables from `first` on that are not part of the tree.
    fn remove_unfinished(&self, first: u64) -> std::io::Result<()> {
        // An ingestion's tables join the tree only when it ends.
        let _no_ingestion = self.ingesting.lock();
        let version = self.keyspace.tree.current_version();
        let is_part = |number| version.iter_tables().any(|table| table.id() == number);
        remove_tables(self.keyspace.path(), version.id(), |number| number >= first && !is_part(number))
    }

    fn ingest(&self, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<Result<(), EngineError>, fjall::Error> {
        let (first_table, mut largest_bytes) = (self.keyspace.tree.next_table_id(), 0);
        let mut ingestion = self.keyspace.start_ingestion()?;
        let (mut last, mut key) = (Vec::new(), Vec::new());
        for (number, change) in changes.enumerate() {
            key.clear();
            key.extend_from_slice(change.prefix);
            key.extend_from_slice(change.key);
            if number > 0 && last >= key {
                return Ok(Err(EngineError::Damaged("ingestion is not sorted".into())));
            }
            if key.len() > MAX_ENGINE_KEY_BYTES {
                return Ok(Err(EngineError::Damaged("a key is too long".into())));
            }
            largest_bytes = largest_bytes.max(change.value.map_or(0, <[u8]>::len) as u64);
            match change.value {
                Some(value) => ingestion.write(&key[..], value)?,
                None => ingestion.write_tombstone(&key[..])?,
            }
            std::mem::swap(&mut last, &mut key);
        }
        ingestion.finish()?;
        self.ingested.lock().push(Ingested { tables: first_table..self.keyspace.tree.next_table_id(), largest_bytes });
        Ok(Ok(()))
    }
}

impl View for FjallEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if !may_exist(key) {
            return Ok(None);
        }
        self.tree.damage.reading(|| Ok(self.tree.keyspace.get(key)?.map(|value| copied(&value))))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let Some(range) = bounds(start, end) else { return Ok(()) };
        visit_all(&self.tree.damage, || Ok(self.tree.keyspace.range::<&[u8], _>(range)), visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let Some(range) = bounds(start, end) else { return Ok(()) };
        visit_all(&self.tree.damage, || Ok(self.tree.keyspace.range::<&[u8], _>(range).rev()), visit)
    }
}

impl Engine for FjallEngine {
    fn check_free_space(&self, purpose: Purpose) -> Result<(), EngineError> {
        self.tree.check_free(purpose.reserve(self.reserve_bytes))
    }

    fn ingest(&self, purpose: Purpose, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), EngineError> {
        if let Some(error @ EngineError::Damaged(_)) = self.compactor.error() {
            return Err(error);
        }
        // Without the lock, which the compactor may want.
        self.wait_for_compaction()?;
        let _one_at_a_time = self.tree.ingesting.lock();
        // Compaction may be able to free space.
        self.check_free_space(purpose).inspect_err(|_| self.compactor.signal())?;
        let result = self.tree.damage.contained(|| self.tree.ingest(changes))?;
        if matches!(purpose, Purpose::Copy | Purpose::Repair) {
            *self.tree.copied_at.lock() = Some(Instant::now());
        }
        self.compactor.signal();
        result
    }

    fn snapshot(&self) -> Result<Box<dyn View + Send + Sync>, EngineError> {
        let open = self.tree.snapshots.lock();
        let snapshot = self.tree.damage.contained(|| Ok(self.tree.database.snapshot()))?;
        let (keyspace, damage) = (self.tree.keyspace.clone(), self.tree.damage.clone());
        Ok(Box::new(FjallSnapshot { snapshot, keyspace, damage, _open: Arc::clone(&open) }))
    }

    fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        let sum = self.tree.damage.contained(|| {
            let version = self.tree.keyspace.tree.current_version();
            Ok(version
                .iter_tables()
                .map(|table| {
                    let range = &table.metadata.key_range;
                    let (min, max) = (range.min().as_ref(), range.max().as_ref());
                    match () {
                        () if max < start || min >= end => 0,
                        () if min >= start && max < end => table.metadata.file_size,
                        () => table.metadata.file_size / 2,
                    }
                })
                .sum::<u64>())
        });
        sum.unwrap_or(0)
    }

    fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        BTreeMap::from([(KeyId::PLAINTEXT, self.disk_bytes())])
    }

    fn damage(&self) -> Option<String> {
        self.tree.damage.0.get().cloned()
    }

    fn compact(&self) {
        self.compactor.signal();
    }

    fn purge(&self, _: u64) -> Result<bool, EngineError> {
        Err(EngineError::Io("the earlier engine cannot be purged; restart the node to convert its files".into()))
    }

    fn close(&self) -> Result<(), EngineError> {
        self.compactor.stop();
        self.compactor.error().map_or(Ok(()), Err)
    }
}

/// The engine as of one sequence number.
struct FjallSnapshot {
    snapshot: Snapshot,
    keyspace: Keyspace,
    damage: Damage,
    /// See `Tree::snapshots`.
    _open: Arc<()>,
}

impl View for FjallSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if !may_exist(key) {
            return Ok(None);
        }
        self.damage.reading(|| Ok(self.snapshot.get(&self.keyspace, key)?.map(|value| copied(&value))))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let Some(range) = bounds(start, end) else { return Ok(()) };
        visit_all(&self.damage, || Ok(self.snapshot.range::<&[u8], _>(&self.keyspace, range)), visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let Some(range) = bounds(start, end) else { return Ok(()) };
        visit_all(&self.damage, || Ok(self.snapshot.range::<&[u8], _>(&self.keyspace, range).rev()), visit)
    }
}

/// Whether a key can be in the tree. Looking up one that is too long makes the tree panic.
fn may_exist(key: &[u8]) -> bool {
    key.len() <= MAX_ENGINE_KEY_BYTES
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// `start..end` as the tree takes it; `None` when it is empty. A bound that is too long for a key is truncated. The truncated bound is
/// the greatest possible key below the original, so it is excluded as a start and included as an end.
fn bounds<'a>(start: &'a [u8], end: &'a [u8]) -> Option<Bounds<'a>> {
    let cut = |bound: &'a [u8]| bound.get(..MAX_ENGINE_KEY_BYTES).filter(|_| !may_exist(bound));
    match (cut(start), cut(end)) {
        _ if start >= end => None,
        (Some(from), Some(to)) if from == to => None,
        (from, to) => {
            let from = from.map_or(Bound::Included(start), Bound::Excluded);
            Some((from, to.map_or(Bound::Excluded(end), Bound::Included)))
        }
    }
}

/// Opens an iterator and visits its pairs. Only fjall's part is contained: a panic of the visitor is not the engine's.
fn visit_all<I: Iterator<Item = Guard>>(
    damage: &Damage,
    open: impl FnOnce() -> Result<I, fjall::Error>,
    visit: Visit<'_>,
) -> Result<(), EngineError> {
    let mut pairs = damage.reading(open)?;
    while let Some((key, value)) = damage.reading(|| pairs.next().map(Guard::into_inner).transpose())? {
        if visit(&key, &copied(&value)).is_break() {
            break;
        }
    }
    Ok(())
}

/// Runs `f`, turning errors of fjall and panics inside it into ours.
fn contained<T>(f: impl FnOnce() -> Result<T, fjall::Error>) -> Result<T, EngineError> {
    match catch_unwind(AssertUnwindSafe(f)) {
        Ok(result) => result.map_err(translate),
        Err(_) => Err(EngineError::Damaged("the engine failed an internal check; see the log for where".into())),
    }
}

/// The error's message, if it reports an unreadable block.
fn unreadable(error: &fjall::Error) -> Option<String> {
    use fjall::{Error, LsmError};
    match error {
        Error::Io(e) | Error::Storage(LsmError::Io(e)) => {
            (Errno::from_io_error(e) == Some(Errno::IO)).then(|| e.to_string())
        }
        _ => None,
    }
}

fn translate(error: fjall::Error) -> EngineError {
    use fjall::{Error, LsmError};
    match error {
        Error::Io(e) | Error::Storage(LsmError::Io(e)) => translate_io(&e),
        Error::Locked => EngineError::Io("another process uses this data directory".into()),
        Error::Poisoned => EngineError::Io("an earlier write failed; the engine must be reopened".into()),
        Error::KeyspaceDeleted => EngineError::Io("the engine is closed".into()),
        // The remaining errors mean corruption: checksums, tags, headers, versions, missing files.
        other => EngineError::Damaged(other.to_string()),
    }
}

fn translate_io(error: &std::io::Error) -> EngineError {
    use std::io::ErrorKind;
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => EngineError::Full(error.to_string()),
        // A table that the manifest names and that is gone is damage, too.
        ErrorKind::UnexpectedEof | ErrorKind::InvalidData | ErrorKind::NotFound => {
            EngineError::Damaged(error.to_string())
        }
        _ => EngineError::Io(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that merely exited on it would hit it again after each restart.
    #[test]
    fn a_block_that_cannot_be_read_is_remembered() {
        for (errno, is_remembered) in [(Errno::IO, true), (Errno::MFILE, false)] {
            let fails = || Err::<(), _>(fjall::Error::Io(errno.into()));
            let damage = Damage::default();
            assert!(matches!(damage.contained(fails), Err(EngineError::Io(_))));
            assert!(damage.0.get().is_none(), "a write is tried again");
            assert!(matches!(damage.reading(fails), Err(EngineError::Io(_))));
            assert_eq!(damage.0.get().is_some(), is_remembered);
        }
    }
}
