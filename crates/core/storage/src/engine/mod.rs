//! The engine: the ordered, durable map below the applied state of all replicas of a node.
//!
//! ```text
//!   Replica ─ flush ─▶ Engine::ingest(sorted puts and removals)   atomic and durable on return
//!           ─ read ──▶ Engine as a View over full keys            [shard][incarnation][key]
//! ```
//!
//! The engine never sees single writes: the log is the write-ahead log, and state arrives in sorted runs. That is all
//! the trait asks for. `table` is the engine on disk. `fjall` serves data directories that an earlier release must still be able
//! to open, and `migration` converts them.
//!
//! Not here: shards, replicas and caching (see `replica`), and the log.

mod compactor;
mod directory;
mod fjall;
mod long_keys;
mod mem;
mod migration;
mod stepped;
mod table;
#[cfg(test)]
mod tests;
pub(crate) mod value;

pub use directory::EngineFormat;
pub use fjall::{FjallEngine, FjallOptions};
pub(crate) use long_keys::{LongKeys, long_key_regions, remove_long_keys};
pub use mem::{Fault, MemEngine};
pub use migration::{MIGRATION_EXTENSIONS, Migration, MigrationStep};
pub use stepped::SteppedCompactor;
pub use table::{TableEngine, TableOptions};

use crate::{EngineError, Lookups, View};
use bytes::Bytes;
use encryption::KeyId;
use std::collections::BTreeMap;
use std::ops::Range;

/// Longest key an engine stores, in bytes, its prefix included (the tables of fjall hold lengths in 16 bits).
/// A store puts `long_keys` above its engine, so replicas have no such limit.
pub const MAX_ENGINE_KEY_BYTES: usize = u16::MAX as usize;

/// A change to be ingested. Its key comes in two parts, which the engine joins as it copies them.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The key's prefix.
    pub prefix: &'a [u8],
    /// The rest of the key.
    pub key: &'a [u8],
    /// `None` removes the key.
    pub value: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    /// Sets a key.
    #[must_use]
    pub fn put(key: &'a [u8], value: &'a [u8]) -> Change<'a> {
        Change { prefix: &[], key, value: Some(value) }
    }

    /// Removes a key.
    #[must_use]
    pub fn removal(key: &'a [u8]) -> Change<'a> {
        Change { prefix: &[], key, value: None }
    }
}

/// The purpose of an ingestion. The less urgent it is, the more free space it must leave for the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// It only removes keys, which frees space.
    Removal,
    /// Applied state and records: as long as these wait, the log cannot be freed.
    State,
    /// A snapshot beside the state that it replaces. If it does not fit, there must be space left to remove it.
    Copy,
    /// A snapshot in place of discarded state. It must fit where that state did, even on a disk that counts as full.
    Repair,
}

impl Purpose {
    /// The free bytes that it needs, given those that applied state needs.
    fn reserve(self, state_bytes: u64) -> u64 {
        match self {
            Purpose::Removal => state_bytes / 4,
            Purpose::State => state_bytes,
            Purpose::Repair => state_bytes.saturating_add(state_bytes / 4),
            // Tables must be compacted after a snapshot was abandoned.
            Purpose::Copy => state_bytes.saturating_mul(4),
        }
    }
}

/// An engine's figures, for monitoring.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EngineStats {
    /// Bytes of all current tables.
    pub table_bytes: u64,
    /// Sorted runs. A read that misses the caches probes a filter of each.
    pub runs: u64,
    /// Bytes that compaction has to move down a level before every level is within its target.
    pub compaction_debt_bytes: u64,
    /// Bytes that the block cache holds.
    pub block_cache_bytes: u64,
    /// Lookups in the block cache, apart from those of roots, filters and a point read's index partition.
    pub block_lookups: Lookups,
}

/// A table that is missing, unreadable or fails a checksum; or one copy of the manifest, which loses no key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedTable {
    /// Identifies it in its engine.
    pub number: u64,
    /// The error, which names the file.
    pub why: String,
    /// The key ranges that cannot be read, ascending. Empty if no entry is affected.
    pub lost: Vec<Range<Vec<u8>>>,
}

impl DamagedTable {
    /// Whether a key in `start..end` may be lost, long keys included.
    #[must_use]
    pub fn touches(&self, start: &[u8], end: &[u8]) -> bool {
        let overlaps =
            |from: &[u8], to: &[u8]| self.lost.iter().any(|lost| &lost.start[..] < to && from < &lost.end[..]);
        overlaps(start, end) || long_keys::stored_ranges(start, end).iter().any(|(from, to)| overlaps(from, to))
    }
}

/// A durable ordered map. Reading (`View`) uses full engine keys and may go on during every other call.
pub trait Engine: View + Send + Sync + 'static {
    /// Checks that there is enough free space for an ingestion.
    ///
    /// # Errors
    /// `Full` when there is not, `Io` when it cannot be measured.
    fn check_free_space(&self, purpose: Purpose) -> Result<(), EngineError>;

    /// Free bytes that compaction needs beyond the configured reserve. Writers must treat them as used, or deletions on a full disk
    /// could free nothing.
    fn compaction_reserve_bytes(&self) -> u64 {
        0
    }

    /// Applies `changes`, which ascend strictly by key, all or none. When it returns they survive a crash.
    ///
    /// # Errors
    /// `Full` when they do not fit, and `Damaged` for unsorted or oversized keys: then nothing changed. After `Io` nothing is visible
    /// in this process, but a later open may find the changes in place.
    fn ingest(&self, purpose: Purpose, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), EngineError>;

    /// A point-in-time view, unaffected by later changes. It pins the files that it reads, so drop it soon.
    ///
    /// # Errors
    /// When the engine is unusable.
    fn snapshot(&self) -> Result<Box<dyn View + Send + Sync>, EngineError>;

    /// Bytes on disk of `start..end`, roughly: tables that are only partly inside count half.
    fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> u64;

    /// Bytes on disk of `start..end`, as exactly as the engine can tell without a scan. It may read a few blocks.
    fn measured_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        self.approximate_bytes(start, end)
    }

    /// Bytes on disk by the data key that seals them. A key that is not listed is not needed to read any of the engine's files.
    fn bytes_by_key(&self) -> BTreeMap<KeyId, u64>;

    /// The damage found since the engine was opened, if any: some data is unreadable, and compaction cannot get past it.
    fn damage(&self) -> Option<String> {
        None
    }

    /// From here on, keeps all records outside the tables too, if the engine can. A record is a key whose second four bytes are zero.
    /// No damage to tables, and no salvage, then affects `get` of one. Earlier releases cannot open the engine afterwards.
    ///
    /// # Errors
    /// As `ingest` and `scan`; the call may be repeated.
    fn protect_records(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// The keys of all records, if they are protected.
    fn protected_records(&self) -> Option<Vec<Bytes>> {
        None
    }

    /// The tables in which reads have met damage, oldest first. The first call after that reads the whole table.
    ///
    /// # Errors
    /// When there is damage that cannot be narrowed down to key ranges.
    fn damaged_tables(&self) -> Result<Vec<DamagedTable>, EngineError> {
        self.damage().map_or(Ok(Vec::new()), |why| Err(EngineError::Damaged(why)))
    }

    /// Durably replaces a damaged table by its readable entries. Keys in its lost ranges are removed unless they were written after the
    /// table, so no older value reappears.
    ///
    /// # Errors
    /// As `ingest`; `Damaged` if other ranges are lost than `table` says.
    fn salvage(&self, table: &DamagedTable) -> Result<(), EngineError> {
        Err(EngineError::Damaged(table.why.clone()))
    }

    /// The least key from `start` on that has a readable entry, which may be a removal. It is slow, and meant for getting past damage.
    ///
    /// # Errors
    /// When the engine cannot skip damage.
    fn next_readable_key(&self, _start: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        Err(EngineError::Damaged(self.damage().unwrap_or_default()))
    }

    /// Its figures, if it keeps any.
    fn stats(&self) -> Option<EngineStats> {
        None
    }

    /// Checks the engine's in-memory structures, for the simulator. It does no I/O.
    ///
    /// # Panics
    /// If an invariant of the engine is violated.
    fn check_invariants(&self) {}

    /// Asks for compaction in the background, which also rewrites files that the active key does not seal. Returns at once.
    fn compact(&self);

    /// Starts the purge `id` in the background, unless it is the latest one. Returns whether it is complete: no file holds a key or
    /// value that was removed or replaced before it started. It waits for snapshots that can still read those.
    ///
    /// # Errors
    /// Why it makes no progress. It goes on when the cause has passed.
    fn purge(&self, id: u64) -> Result<bool, EngineError>;

    /// Stops background work and waits for it. Reading still works; the data is durable already.
    ///
    /// # Errors
    /// The last failure of background work, if it was not overcome.
    fn close(&self) -> Result<(), EngineError>;
}
