//! Which keyspace a database uses, and which slots the shard holds, for readers: a read must not pay a second lookup for it.

use crate::eviction::Accesses;
use crate::records::{directory_key, directory_range};
use crate::restore::Progress;
use crate::split;
use bytes::Bytes;
use command::{Command, SlotRange};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use storage::{Batch, EngineError, Op, View};

/// Databases of a co-located namespace, as Redis has by default.
pub const DATABASES: u16 = 16;

/// The applied mapping from database to keyspace of one shard. Kept beside the replica: loaded when it opens or
/// installs a snapshot, and shown every batch while it is applied. Both happen under the lock that keeps readers out.
#[derive(Debug)]
pub struct Directory {
    keyspaces: [AtomicU32; DATABASES as usize],
    /// The first slot that the shard holds and the last one, 16 bits each, or `UNSPLIT`.
    held: AtomicU32,
    /// The latest restore that has sealed the shard, or 0.
    sealed_by: AtomicU32,
    accesses: Arc<Accesses>,
    /// Counts the reads with a random reply.
    draws: AtomicU64,
}

/// What no range of slots is.
const UNSPLIT: u32 = u32::MAX;

fn pack(held: Option<SlotRange>) -> u32 {
    held.map_or(UNSPLIT, |held| u32::from(held.start) << 16 | u32::from(held.end))
}

impl Default for Directory {
    fn default() -> Directory {
        Directory {
            keyspaces: initial().map(AtomicU32::new),
            held: AtomicU32::new(UNSPLIT),
            sealed_by: AtomicU32::new(0),
            accesses: Arc::default(),
            draws: AtomicU64::new(0),
        }
    }
}

/// A database that was never flushed uses the keyspace of its own number.
fn initial() -> [u32; DATABASES as usize] {
    std::array::from_fn(|db| db as u32)
}

impl Directory {
    /// The mapping of an empty shard.
    #[must_use]
    pub fn new() -> Directory {
        Directory::default()
    }

    /// Replaces the mapping with what `view` holds.
    ///
    /// # Errors
    /// When the engine cannot read, or a record is malformed.
    pub fn load(&self, view: &dyn View) -> Result<(), EngineError> {
        let replace = self.prepare(view)?;
        replace();
        Ok(())
    }

    /// Reads what `view` holds. The mapping is replaced with it when the function that this returns is called, which cannot fail
    /// and takes no time.
    ///
    /// # Errors
    /// As `load`.
    pub fn prepare<'a>(&'a self, view: &dyn View) -> Result<impl FnOnce() + use<'a>, EngineError> {
        let (keyspaces, held) = (read_directory(view)?, pack(split::held(view)?));
        let sealed_by = Progress::read(view)?.sealed_by.unwrap_or(0);
        Ok(move || {
            self.sealed_by.store(sealed_by, Ordering::Release);
            for (cell, keyspace) in self.keyspaces.iter().zip(keyspaces) {
                cell.store(keyspace, Ordering::Release);
            }
            self.held.store(held, Ordering::Release);
        })
    }

    /// Takes over what a batch that is being applied says about the mapping.
    pub fn observe(&self, batch: &Batch) {
        for op in &batch.ops {
            let Op::Put(key, value) = op else { continue };
            if let Some((db, keyspace)) = decode(key, value)
                && let Some(cell) = self.keyspaces.get(db)
            {
                cell.store(keyspace, Ordering::Release);
            }
            if let Some(progress) = Progress::after(key, value) {
                self.sealed_by.store(progress.sealed_by.unwrap_or(0), Ordering::Release);
            }
            if let Some(held) = split::held_after(key, value) {
                self.held.store(pack(Some(held)), Ordering::Release);
            }
        }
    }

    /// The slots that the shard holds; `None` when that is what the cluster map says, because it was never split.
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

    /// Where readers note which keys they use, for `Overlay::sharing`.
    #[must_use]
    pub fn accesses(&self) -> &Arc<Accesses> {
        &self.accesses
    }

    /// The seed of a read. Those with a random reply each get their own, even if a whole pipeline shares `seed`.
    #[must_use]
    pub fn seed_for(&self, read: &Command, seed: u64) -> u64 {
        match read.spec.name {
            "srandmember" | "hrandfield" | "zrandmember" | "randomkey" => {
                seed ^ self.draws.fetch_add(1, Ordering::Relaxed).reverse_bits()
            }
            _ => seed,
        }
    }

    /// The keyspace of `db`.
    pub(crate) fn keyspace(&self, db: u16) -> u32 {
        self.keyspaces.get(usize::from(db)).map_or(u32::from(db), |cell| cell.load(Ordering::Acquire))
    }
}

/// The mapping in `view`. Records of databases that do not exist mean nothing: a shard must not become unreadable by them.
pub(crate) fn read_directory(view: &dyn View) -> Result<[u32; DATABASES as usize], EngineError> {
    let mut out = initial();
    let (start, end) = directory_range();
    let mut bad = false;
    view.scan(&start, &end, &mut |key, value| {
        match decode(key, value) {
            Some((db, keyspace)) => out.get_mut(db).into_iter().for_each(|cell| *cell = keyspace),
            None => bad = true,
        }
        ControlFlow::Continue(())
    })?;
    if bad { Err(EngineError::Damaged("a directory record does not decode".to_owned())) } else { Ok(out) }
}

fn decode(key: &[u8], value: &Bytes) -> Option<(usize, u32)> {
    let db = u16::from_be_bytes(key.get(1..)?.try_into().ok()?);
    (key == directory_key(db)).then_some(())?;
    Some((usize::from(db), u32::from_be_bytes(value.as_ref().try_into().ok()?)))
}
