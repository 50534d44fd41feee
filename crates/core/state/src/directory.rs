//! An in-memory copy of the database-to-keyspace mapping and the shard's slots, which saves every read a second lookup.

use crate::conversion;
use crate::cross_shard::PreparedLocks;
use crate::eviction::Accesses;
use crate::records::{FIRST_FLUSH_KEYSPACE, Kind, directory_key, directory_range};
use crate::restore::Progress;
use crate::split;
use bytes::Bytes;
use command::{Command, KeyPosition, SlotRange, Trait};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering};
use stdx::Rng;
use storage::{EngineError, Op, OpRef, View};

/// Databases that every co-located namespace has, as Redis does by default. Earlier releases know no others.
pub const DATABASES: u16 = 16;
/// The maximum of the setting `databases`. A database from `DATABASES` up gets its directory record with its first key,
/// so work on all databases finds it whatever the setting is, and skips unused ones.
pub const DATABASES_MAX: u16 = 256;
const _: () = assert!(DATABASES_MAX as u32 <= FIRST_FLUSH_KEYSPACE);

/// One shard's applied mapping from database to keyspace. It is loaded when the replica opens or installs a snapshot,
/// and observes every batch as it is applied. Both happen under the lock that excludes readers.
#[derive(Debug)]
pub struct Directory {
    keyspaces: [AtomicU32; DATABASES_MAX as usize],
    /// See `Keyspaces::databases`.
    databases: AtomicU16,
    /// The first slot that the shard holds and the last one, 16 bits each, or `UNSPLIT`.
    held: AtomicU32,
    /// The latest restore that has sealed the shard, or 0.
    sealed_by: AtomicU32,
    counts_by_slot: AtomicBool,
    prepared: PreparedLocks,
    accesses: Arc<Accesses>,
    /// Counts the reads with a random reply.
    draws: AtomicU64,
}

/// The sentinel for a shard that was never split. No slot range packs to it.
const UNSPLIT: u32 = u32::MAX;

fn pack(held: Option<SlotRange>) -> u32 {
    held.map_or(UNSPLIT, |held| u32::from(held.start) << 16 | u32::from(held.end))
}

impl Default for Directory {
    fn default() -> Directory {
        Directory {
            keyspaces: std::array::from_fn(|db| AtomicU32::new(db as u32)),
            databases: AtomicU16::new(DATABASES),
            held: AtomicU32::new(UNSPLIT),
            sealed_by: AtomicU32::new(0),
            counts_by_slot: AtomicBool::new(false),
            prepared: PreparedLocks::default(),
            accesses: Arc::default(),
            draws: AtomicU64::new(0),
        }
    }
}

/// The keyspace of each database. A database that was never flushed uses its own number. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Keyspaces(Arc<Vec<u32>>);

impl Default for Keyspaces {
    fn default() -> Keyspaces {
        Keyspaces(Arc::new((0..DATABASES.into()).collect()))
    }
}

impl Keyspaces {
    /// One more than the highest database that has ever held a key, and at least `DATABASES`.
    pub(crate) fn databases(&self) -> u16 {
        self.0.len() as u16
    }

    pub(crate) fn get(&self, db: u16) -> u32 {
        self.0.get(usize::from(db)).copied().unwrap_or(u32::from(db))
    }

    pub(crate) fn set(&mut self, db: u16, keyspace: u32) {
        let unlisted = self.databases()..=db;
        let keyspaces = Arc::make_mut(&mut self.0);
        keyspaces.extend(unlisted.map(u32::from));
        keyspaces[usize::from(db)] = keyspace;
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> {
        self.0.iter().copied()
    }

    pub(crate) fn contains(&self, keyspace: u32) -> bool {
        self.0.contains(&keyspace)
    }
}

impl Directory {
    /// The mapping of an empty shard.
    #[must_use]
    pub fn new() -> Directory {
        Directory::default()
    }

    /// Reloads the mapping from `view`.
    ///
    /// # Errors
    /// When the engine cannot read, or a record is malformed.
    pub fn load(&self, view: &dyn View) -> Result<(), EngineError> {
        let replace = self.prepare(view)?;
        replace();
        Ok(())
    }

    /// Reads the mapping from `view`, and returns a function that installs it. That function is fast and cannot fail.
    ///
    /// # Errors
    /// As `load`.
    pub fn prepare<'a>(&'a self, view: &dyn View) -> Result<impl FnOnce() + use<'a>, EngineError> {
        let (keyspaces, held) = (read_directory(view)?, pack(split::held(view)?));
        let sealed_by = Progress::read(view)?.sealed_by.unwrap_or(0);
        let (counts_by_slot, prepared) = (conversion::counts_by_slot(view)?, PreparedLocks::read(view)?);
        Ok(move || {
            self.counts_by_slot.store(counts_by_slot, Ordering::Release);
            self.prepared.change(|locks| *locks = prepared);
            self.sealed_by.store(sealed_by, Ordering::Release);
            for (cell, db) in self.keyspaces.iter().zip(0..) {
                cell.store(keyspaces.get(db), Ordering::Release);
            }
            self.databases.store(keyspaces.databases(), Ordering::Release);
            self.held.store(held, Ordering::Release);
        })
    }

    /// Updates the mapping from changes that are being applied.
    pub fn observe<'a>(&self, changes: impl IntoIterator<Item = OpRef<'a>>) {
        let is_of_shard = |key: &[u8]| key.first() < Some(&(Kind::Meta as u8));
        for change in changes {
            match change {
                OpRef::Put(key, value) if is_of_shard(key) => self.observe_put(key, &value.share()),
                OpRef::Delete(key) if is_of_shard(key) => self.prepared.observe(key, None),
                _ => {}
            }
        }
    }

    fn observe_put(&self, key: &[u8], value: &Bytes) {
        self.prepared.observe(key, Some(value));
        if key == conversion::BY_SLOT_KEY {
            self.counts_by_slot.store(true, Ordering::Release);
        }
        if let Some((db, keyspace)) = decode(key, value)
            && let Some(cell) = self.keyspaces.get(usize::from(db))
        {
            cell.store(keyspace, Ordering::Release);
            self.databases.fetch_max(db + 1, Ordering::Release);
        }
        if let Some(progress) = Progress::after(key, value) {
            self.sealed_by.store(progress.sealed_by.unwrap_or(0), Ordering::Release);
        }
        if let Some(held) = split::held_after(key, value) {
            self.held.store(pack(Some(held)), Ordering::Release);
        }
    }

    /// The slots that the shard owns; `None` if it was never split, so that the cluster map applies.
    #[inline]
    #[must_use]
    pub fn held(&self) -> Option<SlotRange> {
        let held = self.held.load(Ordering::Acquire);
        (held != UNSPLIT).then_some(SlotRange { start: (held >> 16) as u16, end: held as u16 })
    }

    /// The latest restore that has sealed the shard in order to replace it.
    #[must_use]
    pub fn sealed_by(&self) -> Option<u32> {
        Some(self.sealed_by.load(Ordering::Acquire)).filter(|restore| *restore != 0)
    }

    /// The locks of prepared transactions.
    #[must_use]
    #[inline]
    pub fn prepared(&self) -> &PreparedLocks {
        &self.prepared
    }

    pub(crate) fn counts_by_slot(&self) -> bool {
        self.counts_by_slot.load(Ordering::Acquire)
    }

    /// The table in which readers record key accesses, for `Overlay::sharing`.
    #[must_use]
    pub fn accesses(&self) -> &Arc<Accesses> {
        &self.accesses
    }

    /// Records that another replica has read a key.
    pub fn note_access(&self, db: u16, key: KeyPosition, now_ms: u64) {
        self.accesses.note(self.keyspace(db), key.hash, now_ms);
    }

    /// The generator of a read. Each read with a random reply gets its own, even if a whole pipeline shares `seed`.
    #[inline]
    #[must_use]
    pub fn rng_for(&self, read: &Command, seed: u64) -> Rng {
        if read.spec.has(Trait::RandomReply) {
            Rng::new(seed ^ self.draws.fetch_add(1, Ordering::Relaxed).reverse_bits())
        } else {
            Rng::new(0)
        }
    }

    /// See `Keyspaces::databases`.
    pub(crate) fn databases(&self) -> u16 {
        self.databases.load(Ordering::Acquire)
    }

    /// The keyspace of `db`.
    pub(crate) fn keyspace(&self, db: u16) -> u32 {
        self.keyspaces.get(usize::from(db)).map_or(u32::from(db), |cell| cell.load(Ordering::Acquire))
    }
}

/// The mapping in `view`. Records of out-of-range databases are ignored, so that they cannot make a shard unreadable.
pub(crate) fn read_directory(view: &dyn View) -> Result<Keyspaces, EngineError> {
    let mut out = Keyspaces::default();
    let (start, end) = directory_range();
    let mut bad = false;
    view.scan(&start, &end, &mut |key, value| {
        match decode(key, value) {
            Some((db, keyspace)) if db < DATABASES_MAX => out.set(db, keyspace),
            Some(_) => {}
            None => bad = true,
        }
        ControlFlow::Continue(())
    })?;
    if bad { Err(EngineError::Damaged("a directory record does not decode".to_owned())) } else { Ok(out) }
}

/// The change that maps a database to a keyspace.
pub(crate) fn record(db: u16, keyspace: u32) -> Op {
    Op::Put(Bytes::copy_from_slice(&directory_key(db)), Bytes::copy_from_slice(&keyspace.to_be_bytes()))
}

pub(crate) fn decode(key: &[u8], value: &Bytes) -> Option<(u16, u32)> {
    let db = u16::from_be_bytes(key.get(1..)?.try_into().ok()?);
    (key == directory_key(db)).then_some(())?;
    Some((db, u32::from_be_bytes(value.as_ref().try_into().ok()?)))
}
