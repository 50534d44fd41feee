//! The engine's directory: file names and lifetimes, the caches of blocks and open files, and errors that name their file.

use super::TableOptions;
use super::block::Block;
use super::format::{Codec, Flaw, HEADER_BYTES};
use crate::lookups::LookupCounter;
use crate::{Disk, DiskFile, EngineError, waiting};
use encryption::{KeyError, KeyId, Keys};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasherDefault, Hasher};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// The block size by which the cache's bookkeeping is sized.
const TYPICAL_BLOCK_BYTES: u64 = 4096;
/// Bytes that a cached block takes beside its own: slot, reference count, and rounding by the allocator.
const BLOCK_OVERHEAD_BYTES: u64 = 256;
const TABLE_SUFFIX: &str = ".table";

pub(super) fn table_name(number: u64) -> String {
    format!("{number}{TABLE_SUFFIX}")
}

/// The number of the table that has this file name.
pub(in crate::engine) fn table_number(name: &str) -> Option<u64> {
    name.strip_suffix(TABLE_SUFFIX)?.parse().ok().filter(|number| table_name(*number) == name)
}

/// [`Disk`] as a trait object, so that the engine is compiled once.
pub(super) trait Directory: Send + Sync {
    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>>;
    fn list(&self) -> io::Result<Vec<String>>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Succeeds if the file does not exist.
    fn remove(&self, name: &str) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
    fn free_bytes(&self) -> io::Result<u64>;
}

impl<D: Disk<File: 'static>> Directory for D {
    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Disk::open(self, name, create)?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Disk::list(self)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Disk::rename(self, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Disk::remove(self, name).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_directory()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Disk::free_bytes(self)
    }
}

/// A table's number and a block's offset.
type BlockId = (u64, u64);

#[derive(Clone)]
pub(super) struct BlockWeight;

impl Weighter<BlockId, Arc<Block>> for BlockWeight {
    fn weight(&self, _: &BlockId, block: &Arc<Block>) -> u64 {
        block.memory_bytes() as u64 + BLOCK_OVERHEAD_BYTES
    }
}

/// Hashes file numbers and offsets, which no client chooses.
#[derive(Default)]
pub(super) struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        let product = u128::from(self.0 ^ number) * 0x9e37_79b9_7f4a_7c15;
        self.0 = (product >> 64) as u64 ^ product as u64;
    }
}

type NumberCache<K, V, W> = Cache<K, V, W, BuildHasherDefault<NumberHasher>>;

/// State shared by all tables of an engine.
pub(super) struct Files {
    pub(super) directory: Box<dyn Directory>,
    pub(super) keys: Arc<dyn Keys>,
    pub(super) blocks: NumberCache<BlockId, Arc<Block>, BlockWeight>,
    pub(super) block_lookups: LookupCounter,
    open: NumberCache<u64, Arc<dyn DiskFile>, quick_cache::UnitWeighter>,
    /// The directory's name in messages.
    path: PathBuf,
    next_number: AtomicU64,
    /// The key and size of every file, from before its first byte is written until its removal is durable.
    usage: Mutex<BTreeMap<u64, (KeyId, u64)>>,
    /// Tables without readers, to be deleted.
    obsolete: Mutex<Vec<u64>>,
    /// The first error of each damaged file, by its name.
    pub(super) damaged: Mutex<BTreeMap<String, String>>,
    /// Whether the loss of a table can be repaired.
    is_repairable: AtomicBool,
}

impl Files {
    pub(super) fn new(
        directory: Box<dyn Directory>,
        path: PathBuf,
        keys: Arc<dyn Keys>,
        options: &TableOptions,
    ) -> Files {
        let TableOptions { block_cache_bytes: cache_bytes, open_files, .. } = *options;
        let blocks = (cache_bytes / TYPICAL_BLOCK_BYTES).max(1) as usize;
        let (hasher, unit) = (BuildHasherDefault::default, quick_cache::UnitWeighter);
        Files {
            directory,
            keys,
            blocks: Cache::with(blocks, cache_bytes, BlockWeight, hasher(), DefaultLifecycle::default()),
            block_lookups: LookupCounter::default(),
            open: Cache::with(open_files, open_files as u64, unit, hasher(), DefaultLifecycle::default()),
            path,
            next_number: AtomicU64::new(1),
            usage: Mutex::default(),
            obsolete: Mutex::default(),
            damaged: Mutex::default(),
            is_repairable: AtomicBool::new(false),
        }
    }

    pub(super) fn set_repairable(&self, is_repairable: bool) {
        self.is_repairable.store(is_repairable, SeqCst);
    }

    pub(super) fn is_repairable(&self) -> bool {
        self.is_repairable.load(SeqCst)
    }

    /// Makes all later file numbers higher than `number`.
    pub(super) fn skip_number(&self, number: u64) {
        self.next_number.fetch_max(number.saturating_add(1), SeqCst);
    }

    pub(super) fn take_number(&self) -> u64 {
        self.next_number.fetch_add(1, SeqCst)
    }

    /// The number and the codec of a new file.
    pub(super) fn begin_file(&self) -> (u64, Codec) {
        // The key is chosen under the lock. Otherwise it could be rotated out and found unused before it is recorded here.
        let mut usage = self.usage.lock();
        let (number, codec) = (self.take_number(), Codec::new(self.keys.as_ref()));
        usage.insert(number, (codec.key, HEADER_BYTES as u64));
        (number, codec)
    }

    pub(super) fn record_usage(&self, number: u64, key: KeyId, bytes: u64) {
        self.usage.lock().insert(number, (key, bytes));
    }

    pub(super) fn usage_bytes(&self, number: u64) -> Option<u64> {
        self.usage.lock().get(&number).map(|(_, bytes)| *bytes)
    }

    pub(super) fn remove_usage(&self, number: u64) {
        self.usage.lock().remove(&number);
    }

    /// The files below a number that exist, or whose removal is not durable yet.
    pub(super) fn numbers_below(&self, number: u64) -> BTreeSet<u64> {
        self.usage.lock().range(..number).map(|(number, _)| *number).collect()
    }

    pub(super) fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        let mut sums = BTreeMap::new();
        for (key, bytes) in self.usage.lock().values() {
            *sums.entry(*key).or_default() += bytes;
        }
        sums
    }

    /// The key that new files get.
    pub(super) fn active_key(&self) -> KeyId {
        self.keys.active().map_or(KeyId::PLAINTEXT, |key| key.id)
    }

    pub(super) fn free_bytes(&self) -> Result<u64, EngineError> {
        self.directory.free_bytes().map_err(|error| EngineError::Io(format!("{}: {error}", self.path.display())))
    }

    /// Reads `len` bytes of a table. Every table read comes through here, and obeys the thread's rule on [`waiting`].
    pub(super) fn read(&self, number: u64, offset: u64, len: usize) -> Result<Vec<u8>, EngineError> {
        let mut bytes = vec![0; len];
        if waiting::is_watched() {
            // Opening a file may wait, too.
            if self.open.get(&number).is_some_and(|file| file.read_resident(offset, &mut bytes)) {
                return Ok(bytes);
            }
            waiting::before_waiting()?;
        }
        let read = self.open_table(number).and_then(|file| file.read_at(offset, &mut bytes));
        read.map(|()| bytes).map_err(|error| self.read_error(&table_name(number), &error))
    }

    pub(super) fn open_table(&self, number: u64) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.open.get(&number) {
            return Ok(file);
        }
        let file = self.directory.open(&table_name(number), false)?;
        self.open.insert(number, file.clone());
        Ok(file)
    }

    /// Keeps a new table open, so that its first read is no miss.
    pub(super) fn keep_open(&self, number: u64, file: Arc<dyn DiskFile>) {
        self.open.insert(number, file);
    }

    /// Deletes the obsolete tables. After a failure the next call tries again.
    pub(super) fn delete_obsolete(&self) {
        let numbers = std::mem::take(&mut *self.obsolete.lock());
        if numbers.is_empty() {
            return;
        }
        let mut is_done = true;
        for number in &numbers {
            self.open.remove(number);
            is_done &= self.directory.remove(&table_name(*number)).is_ok();
        }
        if self.directory.sync().is_ok() && is_done {
            numbers.into_iter().for_each(|number| self.remove_usage(number));
        } else {
            self.obsolete.lock().extend(numbers);
        }
    }

    /// The error of a damaged file, if there is one.
    pub(super) fn damage(&self) -> Option<String> {
        self.damaged.lock().values().next().cloned()
    }

    /// Records that a file is missing or corrupt, and returns the error.
    pub(super) fn damaged(&self, name: &str, how: &str) -> EngineError {
        let why = format!("{} {how}", self.path.join(name).display());
        self.damaged.lock().entry(name.to_owned()).or_insert_with(|| why.clone());
        EngineError::Damaged(why)
    }

    pub(super) fn flawed(&self, name: &str, flaw: Flaw) -> EngineError {
        let path = self.path.join(name);
        match flaw {
            Flaw::Damaged => self.damaged(name, "is cut short or damaged"),
            Flaw::Newer(version) => {
                EngineError::Io(format!("{} has format {version}, which only a later release reads", path.display()))
            }
            Flaw::Key(KeyError::Wrong(why)) => KeyError::Wrong(format!("{}: {why}", path.display())).into(),
            Flaw::Key(error) => error.into(),
        }
    }

    pub(super) fn read_error(&self, name: &str, error: &io::Error) -> EngineError {
        let is_bad_sector = Errno::from_io_error(error) == Some(Errno::IO);
        match error.kind() {
            ErrorKind::NotFound => self.damaged(name, "is missing"),
            ErrorKind::UnexpectedEof => self.flawed(name, Flaw::Damaged),
            // A repair discards nothing unless an intact replica leads, so this is safe even if the error hits all nodes.
            _ if is_bad_sector && self.is_repairable() => self.damaged(name, &format!("cannot be read: {error}")),
            _ => {
                let why = format!("{}: {error}", self.path.join(name).display());
                // An unreadable sector rarely recovers, so it is recorded as damage. The reader still gets `Io`, because the error may
                // be transient and may hit all nodes at once.
                if is_bad_sector {
                    self.damaged.lock().entry(name.to_owned()).or_insert_with(|| why.clone());
                }
                EngineError::Io(why)
            }
        }
    }

    pub(super) fn write_error(&self, name: &str, error: &io::Error) -> EngineError {
        let why = format!("{}: {error}", self.path.join(name).display());
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => EngineError::Full(why),
            _ => EngineError::Io(why),
        }
    }
}

/// Owns a table's file. When it is dropped, the file becomes obsolete unless a manifest may name it.
pub(super) struct FileOwner {
    pub(super) files: Arc<Files>,
    pub(super) number: u64,
    is_in_manifest: AtomicBool,
}

impl FileOwner {
    pub(super) fn new(files: &Arc<Files>, number: u64, is_in_manifest: bool) -> FileOwner {
        FileOwner { files: files.clone(), number, is_in_manifest: AtomicBool::new(is_in_manifest) }
    }

    pub(super) fn is_in_manifest(&self) -> bool {
        self.is_in_manifest.load(SeqCst)
    }

    pub(super) fn set_in_manifest(&self, is_in_manifest: bool) {
        self.is_in_manifest.store(is_in_manifest, SeqCst);
    }
}

impl Drop for FileOwner {
    fn drop(&mut self) {
        // The last owner may be a reader, which must not wait for the file system.
        if !*self.is_in_manifest.get_mut() {
            self.files.obsolete.lock().push(self.number);
        }
    }
}
