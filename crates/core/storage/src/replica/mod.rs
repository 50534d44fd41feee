//! The applied state of the replicas of a node.
//!
//! ```text
//!                      apply                        flush                    get, scan
//!     log entries ─────────────▶ active table ──┐               ┌───────── active, frozen tables
//!                                (memory)       ▼               ▼                  │ absent
//!                                          frozen tables ─▶ Engine ◀── cache ◀─────┘
//! ```
//!
//! - Applying inserts into the active table of a replica under a short write lock. A reader holds the read lock for one command, so it
//!   sees one applied state.
//! - A flush freezes the active tables of all replicas, ingests them sorted, together with each replica's applied position, and drops
//!   them. After a crash the log is replayed from there.
//! - Data lies in the engine under an **incarnation** of its replica. A snapshot is installed under a new incarnation, and
//!   the record that names the live one changes in the same ingestion as the last of its data. Old incarnations are garbage.
//!
//! Invariants:
//! - A memtable entry hides the same key in older memtables and in the engine. A reader's state never changes under it.
//! - A replica's record and its data in the engine are at the same applied index.
//! - By index, `flushed ≤ frozen[0].applied ≤ … ≤ applied`, given that the caller applies in log order.
//! - `frozen.len() ≤ MAX_FROZEN_TABLES`, and no frozen memtable is empty. A discarded replica has no memtable entries.
//! - `FIRST_INCARNATION ≤ incarnation ≤` the shard's highest allocated incarnation.
//! - The store's active and frozen bytes are the sums over its replicas.
//!
//! Not here: access control, the meaning of keys, when to flush. Threads and clocks belong to the caller.

mod apply;
mod cache;
mod checksum;
mod damage;
mod discover;
mod flush;
mod garbage;
mod hidden;
mod install;
mod keys;
mod merge;
mod order;
mod partitions;
mod prefetch;
mod ranges;
mod read;
mod scan;
mod sharded;
mod snapshot;
mod store;
mod table;
mod tags;
#[cfg(test)]
mod tests;

pub use checksum::{Checksum, SpanChecksum};
pub use damage::Finding;
pub use flush::FlushReport;
pub use garbage::GarbageReport;
pub use install::Install;
pub use keys::Applied;
pub use prefetch::{PREFETCH_KEYS, PREFETCH_KEYS_MIN};
pub use read::ReadGuard;
pub use snapshot::{Chunk, ReplicaSnapshot};
pub use store::{MemoryUse, Store, StoreOptions};

use crate::EngineError;
pub use partitions::CacheShare;

use cache::{Cache, Owner};
use damage::{DISCARDED, Integrity};
use keys::{Prefix, join, prefix, prefix_end};
use merge::Part;
use parking_lot::RwLock;
use ranges::Ranges;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use stdx::ShardId;
use store::Shared;
use table::Table;

/// Frozen tables a replica may have at once. Flushing takes all of them; they pile up only while flushes fail or snapshots
/// are taken between two flushes, and each one costs every read a lookup.
const MAX_FROZEN_TABLES: usize = 4;

/// One shard's applied state on this node. Shared freely between threads; one thread at a time applies.
pub struct Replica {
    shard: ShardId,
    state: RwLock<State>,
    shared: Arc<Shared>,
    /// How many more flushes cache what they write.
    caching_flushes: AtomicU8,
}

/// A replica's mutable state.
struct State {
    /// The live incarnation, in engine keys.
    incarnation: u32,
    /// The live incarnation, in the cache.
    owner: Owner,
    /// Its partition of the value cache.
    cache: Arc<Cache>,
    /// Its index into the range cache.
    ranges: Arc<Ranges>,
    /// The changes applied since the last freeze.
    active: Table,
    /// Oldest first.
    frozen: Vec<Arc<Frozen>>,
    applied: Applied,
    flushed: Applied,
    removed: bool,
    integrity: Integrity,
    /// Whether a snapshot that would have repaired it did not fit.
    lacks_space: bool,
}

/// An immutable memtable, and the applied position at which it was frozen.
struct Frozen {
    table: Table,
    applied: Applied,
}

impl State {
    fn new(incarnation: u32, shared: &Shared, applied: Applied) -> State {
        State {
            incarnation,
            owner: shared.next_owner(),
            cache: shared.caches.common.clone(),
            ranges: Arc::default(),
            active: Table::default(),
            frozen: Vec::new(),
            flushed: applied.clone(),
            applied,
            removed: false,
            integrity: Integrity::Intact,
            lacks_space: false,
        }
    }

    /// All tables, newest first.
    fn tables(&self) -> impl Iterator<Item = &Table> {
        std::iter::once(&self.active).chain(self.frozen.iter().rev().map(|f| &f.table))
    }

    /// Makes the active table the newest frozen one, unless it is empty or too many are frozen. Returns whether
    /// everything applied is frozen after it.
    fn freeze(&mut self) -> bool {
        if self.active.is_empty() {
            return true;
        }
        if self.frozen.len() >= MAX_FROZEN_TABLES {
            return false;
        }
        let table = std::mem::take(&mut self.active);
        self.frozen.push(Arc::new(Frozen { table, applied: self.applied.clone() }));
        true
    }

    /// Asserts the module's invariants for the state of a replica that is in its store.
    fn check_invariants(&self, shard: ShardId) {
        assert!(!self.removed, "{shard}: a removed replica has left its store");
        assert!(self.frozen.len() <= MAX_FROZEN_TABLES, "{shard}: frozen memtables are bounded");
        assert!(self.frozen.iter().all(|frozen| !frozen.table.is_empty()), "{shard}: no frozen memtable is empty");
        let frozen = self.frozen.iter().map(|frozen| frozen.applied.index);
        assert!(
            std::iter::once(self.flushed.index).chain(frozen).chain([self.applied.index]).is_sorted(),
            "{shard}: flushed, frozen and applied indexes ascend"
        );
        assert!(
            self.integrity != Integrity::Discarded || self.tables().all(Table::is_empty),
            "{shard}: a discarded replica has no memtable entries"
        );
    }

    fn check_exists(&self) -> Result<(), EngineError> {
        if self.removed {
            return Err(EngineError::Io("the replica was removed from this node".into()));
        }
        Ok(())
    }

    fn check(&self) -> Result<(), EngineError> {
        self.check_exists()?;
        if matches!(self.integrity, Integrity::Discarded) {
            return Err(EngineError::Damaged(DISCARDED.into()));
        }
        Ok(())
    }
}

impl Replica {
    /// The shard this is a replica of.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The applied position. May be called while a `ReadGuard` of this replica is held.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.state.read_recursive().applied.clone()
    }

    /// The position that is durable in the engine: only later log entries are needed. May be called while a `ReadGuard` is held.
    #[must_use]
    pub fn flushed(&self) -> Applied {
        self.state.read_recursive().flushed.clone()
    }

    /// The index and term of `flushed`.
    #[inline]
    #[must_use]
    pub fn flushed_entry(&self) -> (u64, u64) {
        let flushed = &self.state.read_recursive().flushed;
        (flushed.index, flushed.term)
    }

    /// Bytes this replica takes, roughly: tables in memory and its part of the engine.
    #[must_use]
    pub fn approximate_bytes(&self) -> u64 {
        let (memory, prefix) = self.memtable_bytes_and_prefix();
        memory + self.shared.engine.approximate_bytes(&prefix, &prefix_end(prefix))
    }

    /// The same without the data of other replicas that share its table files. It may read from the disk.
    #[must_use]
    pub fn measured_bytes(&self) -> u64 {
        let (memory, prefix) = self.memtable_bytes_and_prefix();
        memory + self.shared.engine.measured_bytes(&prefix, &prefix_end(prefix))
    }

    fn memtable_bytes_and_prefix(&self) -> (u64, Prefix) {
        let state = self.state.read_recursive();
        (state.tables().map(Table::memory).sum::<usize>() as u64, self.prefix(&state))
    }

    /// Bytes that the engine has for the keys `start..end`, roughly: tables that are only partly inside count half.
    #[must_use]
    pub fn approximate_bytes_between(&self, start: &[u8], end: &[u8]) -> u64 {
        let prefix = self.prefix(&self.state.read_recursive());
        self.shared.engine.approximate_bytes(&join(prefix, start), &join(prefix, end))
    }

    /// The secret seed of this process for hashing keys that clients choose.
    #[must_use]
    pub fn hash_seed(&self) -> u64 {
        self.shared.hash_seed()
    }

    fn prefix(&self, state: &State) -> Prefix {
        prefix(self.shard, state.incarnation)
    }

    /// The engine below the tables.
    fn part(&self, state: &State) -> Part<'_> {
        Part { engine: self.shared.engine.as_ref(), prefix: self.prefix(state) }
    }
}
