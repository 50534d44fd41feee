//! All replicas of a node over one engine.

use super::cache::Owner;
use super::damage::{Damage, Integrity};
use super::discover::{Found, scan_engine};
use super::garbage::Garbage;
use super::keys::{Applied, FIRST_INCARNATION, Record, encode_record, is_valid_shard, local_key, prefix, record_key};
use super::partitions::Partitions;
use super::ranges::RangeCache;
use super::table::Probe;
use super::{Replica, State};
use crate::EngineError;
use crate::engine::{Change, Engine, LongKeys, Purpose};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use stdx::ShardId;

/// The part (1/n) of the cache budget that holds ranges.
const RANGES_PART: u64 = 4;
/// Batches that grow a table by this much at once are a large write.
const LARGE_WRITE_BYTES: usize = 1 << 20;

/// Settings of a `Store`.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Bytes of the read caches of all replicas together: three quarters for single values, the rest for ranges of keys.
    /// [`Store::set_cache_bytes`] changes it, but not the number of locks, which is lower below 8 MiB.
    pub cache_bytes: u64,
    /// Bytes of memtables, for all replicas together, from which `Store::needs_flush` is true.
    pub flush_bytes: u64,
    /// Seed of the hash function of tables and cache. Give each process its own, so that clients cannot choose keys that collide.
    pub hash_seed: u64,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions { cache_bytes: 32 * 1024 * 1024, flush_bytes: 16 * 1024 * 1024, hash_seed: 0 }
    }
}

/// Memory of a store in bytes, overhead of its structures included.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemoryUse {
    /// Active memtables, which grow with each applied batch.
    pub active: u64,
    /// Frozen tables: on their way to the engine.
    pub frozen: u64,
    /// The value and range caches.
    pub cache: u64,
}

/// All replicas of a node. Clones are handles of the same store.
#[derive(Clone)]
pub struct Store {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) shared: Arc<Shared>,
    pub(super) replicas: RwLock<BTreeMap<ShardId, Arc<Replica>>>,
}

/// State shared by all replicas.
pub(super) struct Shared {
    pub(super) engine: Arc<dyn Engine>,
    /// The same without the layer for long keys.
    pub(super) raw_engine: Arc<dyn Engine>,
    pub(super) caches: Partitions,
    pub(super) ranges: RangeCache,
    hash_seed: u64,
    flush_bytes: u64,
    /// Held while records of replicas are written, so that memory and engine change in step.
    pub(super) maintenance: Mutex<()>,
    pub(super) garbage: Mutex<Garbage>,
    pub(super) damage: Mutex<Damage>,
    pub(super) store: Weak<Inner>,
    pub(super) active_bytes: AtomicUsize,
    frozen_bytes: AtomicUsize,
    /// Bytes of large writes since the latest successful flush began.
    pub(super) large_bytes: AtomicU64,
    large_allowance: AtomicU64,
    owners: AtomicU64,
    /// The highest incarnation ever seen of each shard; none is used twice by one process.
    incarnations: Mutex<BTreeMap<ShardId, u32>>,
}

impl Store {
    /// Opens the store in `engine` and finds its replicas.
    ///
    /// # Errors
    /// Engine errors, or `Damaged` when a replica's record cannot be read.
    pub fn open(engine: Arc<dyn Engine>, options: StoreOptions) -> Result<Store, EngineError> {
        let wrapped: Arc<dyn Engine> = Arc::new(LongKeys::open(engine.clone())?);
        let found = scan_engine(engine.as_ref())?;
        Ok(Store { inner: Arc::new_cyclic(|store| Store::assemble(wrapped, engine, &options, found, store.clone())) })
    }

    fn assemble(
        engine: Arc<dyn Engine>,
        raw_engine: Arc<dyn Engine>,
        options: &StoreOptions,
        found: Found,
        store: Weak<Inner>,
    ) -> Inner {
        let shared = Arc::new(Shared {
            engine,
            raw_engine,
            caches: Partitions::new(options.cache_bytes - options.cache_bytes / RANGES_PART),
            ranges: RangeCache::new(options.cache_bytes / RANGES_PART),
            hash_seed: options.hash_seed,
            flush_bytes: options.flush_bytes,
            maintenance: Mutex::new(()),
            garbage: Mutex::new(found.garbage),
            damage: Mutex::default(),
            store,
            active_bytes: AtomicUsize::new(0),
            frozen_bytes: AtomicUsize::new(0),
            large_bytes: AtomicU64::new(0),
            large_allowance: AtomicU64::new(0),
            owners: AtomicU64::new(0),
            incarnations: Mutex::new(found.incarnations),
        });
        let replicas =
            found.records.into_iter().map(|(shard, record)| (shard, Replica::new(shard, record, Arc::clone(&shared))));
        let replicas = RwLock::new(replicas.collect());
        Inner { shared, replicas }
    }

    /// All replicas, by shard.
    #[must_use]
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        self.inner.replicas.read().values().cloned().collect()
    }

    /// The replica of `shard`, if this node has one.
    #[must_use]
    pub fn replica(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.inner.replicas.read().get(&shard).cloned()
    }

    /// Creates an empty replica at `applied`, durably. An existing replica is returned as it is.
    ///
    /// # Errors
    /// Engine errors; `Damaged` for the reserved shard number (`u32::MAX`).
    pub fn create_replica(&self, shard: ShardId, applied: Applied) -> Result<Arc<Replica>, EngineError> {
        self.create_replicas(&[(shard, applied)])?;
        self.replica(shard).ok_or_else(|| EngineError::Io("the replica was removed from this node".into()))
    }

    /// Creates empty replicas, all of them durably with one ingestion. Existing ones stay as they are.
    ///
    /// # Errors
    /// As `create_replica`; none is created then.
    pub fn create_replicas(&self, wanted: &[(ShardId, Applied)]) -> Result<(), EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let mut fresh = BTreeMap::new();
        for (shard, applied) in wanted {
            if !is_valid_shard(*shard) {
                return Err(EngineError::Damaged(format!("shard {shard} cannot have replicas")));
            }
            if self.replica(*shard).is_none() && !fresh.contains_key(shard) {
                if shared.engine.damage().is_some() {
                    // The damage may have hidden a replica when the store was opened.
                    shared.engine.get(&record_key(*shard))?;
                }
                let incarnation = shared.next_incarnation(*shard)?;
                fresh.insert(*shard, Record { incarnation, applied: applied.clone(), is_discarded: false });
            }
        }
        if fresh.is_empty() {
            return Ok(());
        }
        let records: Vec<_> = fresh
            .iter()
            .map(|(shard, record)| (record_key(*shard), encode_record(record.incarnation, &record.applied)))
            .collect();
        shared.engine.ingest(Purpose::State, &mut records.iter().map(|(key, value)| Change::put(key, value)))?;
        let mut replicas = self.inner.replicas.write();
        for (shard, record) in fresh {
            replicas.insert(shard, Replica::new(shard, record, Arc::clone(shared)));
        }
        Ok(())
    }

    /// Removes the replica of `shard`, durably; its data becomes garbage, and handles of it answer with an error.
    /// Nothing happens when there is none.
    ///
    /// # Errors
    /// Engine errors; the replica stays then.
    pub fn remove_replica(&self, shard: ShardId) -> Result<(), EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let Some(replica) = self.replica(shard) else {
            return Ok(());
        };
        shared.engine.ingest(Purpose::Removal, &mut std::iter::once(Change::removal(&record_key(shard))))?;
        self.inner.replicas.write().remove(&shard);
        let mut gone = State::new(FIRST_INCARNATION, shared, Applied::default());
        gone.removed = true;
        let old = std::mem::replace(&mut *replica.state.write(), gone);
        shared.release_tables(&old);
        shared.add_garbage(shard, old.incarnation);
        Ok(())
    }

    /// The record of the node under `name`.
    ///
    /// # Errors
    /// Engine errors.
    pub fn get_local(&self, name: &str) -> Result<Option<Bytes>, EngineError> {
        self.inner.shared.engine.get(&local_key(name))
    }

    /// Sets a record of the node, durably when it returns. It may use the reserve: deleting a namespace changes such a record.
    ///
    /// # Errors
    /// Engine errors.
    pub fn put_local(&self, name: &str, value: Bytes) -> Result<(), EngineError> {
        let key = local_key(name);
        self.inner.shared.engine.ingest(Purpose::Removal, &mut std::iter::once(Change::put(&key, &value)))
    }

    /// Removes a record of the node, durably when it returns.
    ///
    /// # Errors
    /// Engine errors.
    pub fn remove_local(&self, name: &str) -> Result<(), EngineError> {
        self.inner.shared.engine.ingest(Purpose::Removal, &mut std::iter::once(Change::removal(&local_key(name))))
    }

    /// Bytes of all memtables: roughly the size of the next flush. It includes those frozen by snapshots and by failed flushes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.inner.shared.table_bytes()
    }

    /// All memory of the store, in parts.
    #[must_use]
    pub fn memory(&self) -> MemoryUse {
        let shared = &self.inner.shared;
        MemoryUse {
            active: shared.active_bytes.load(Relaxed) as u64,
            frozen: shared.frozen_bytes.load(Relaxed) as u64,
            cache: self.cache_bytes_used(),
        }
    }

    /// Resizes the value and range caches to `bytes` in total. Growing allocates nothing. Shrinking evicts before it returns, which
    /// takes time in proportion to the evicted entries and blocks the readers of one shard of a cache at a time.
    /// The caller must hold no `ReadGuard`.
    pub fn set_cache_bytes(&self, bytes: u64) {
        let shared = &self.inner.shared;
        shared.caches.set_capacity(bytes - bytes / RANGES_PART);
        if shared.ranges.set_capacity(bytes / RANGES_PART) {
            for replica in self.replicas() {
                let ranges = Arc::clone(&replica.state.read().ranges);
                ranges.prune(&shared.ranges);
            }
        }
    }

    /// Bytes that the value and range caches hold, overhead included.
    #[must_use]
    pub fn cache_bytes_used(&self) -> u64 {
        self.inner.shared.caches.all().map(|cache| cache.memory()).sum::<u64>() + self.inner.shared.ranges.memory()
    }

    /// The lookups of the value cache. A key that was written since the last flush is found before it.
    #[must_use]
    pub fn cache_lookups(&self) -> crate::Lookups {
        let all = self.inner.shared.caches.all().map(|cache| cache.lookups());
        all.fold(crate::Lookups::default(), |a, b| crate::Lookups {
            hits: a.hits + b.hits,
            misses: a.misses + b.misses,
        })
    }

    /// Whether tables have reached the limit of the options.
    #[must_use]
    pub fn needs_flush(&self) -> bool {
        self.memory_bytes() >= self.inner.shared.flush_bytes
    }

    /// As [`Replica::must_wait`]: it is the same for all replicas.
    #[must_use]
    pub fn must_wait(&self) -> bool {
        self.inner.shared.must_wait()
    }

    /// Lets large writes take this much memory beyond the limits of `must_wait` and `must_refuse`, so that one large value does not
    /// stop all writes until it is flushed. The caller should hold back further large writes while the store `is_backlogged`.
    pub fn allow_large_writes(&self, bytes: u64) {
        self.inner.shared.large_allowance.store(bytes, Relaxed);
    }

    /// Whether tables, large writes included, take twice the flush limit.
    #[must_use]
    pub fn is_backlogged(&self) -> bool {
        self.memory_bytes() >= self.inner.shared.flush_bytes.saturating_mul(2)
    }

    /// Checks the replicas, the memory accounting and the engine, for the simulator. It does no I/O. No other thread may use the
    /// store meanwhile.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn check_invariants(&self) {
        let shared = &self.inner.shared;
        let (mut active_bytes, mut frozen_bytes) = (0, 0);
        for (shard, replica) in self.inner.replicas.read().iter() {
            let state = replica.state.read_recursive();
            state.check_invariants(*shard);
            let highest = shared.incarnations.lock().get(shard).copied().unwrap_or(0);
            assert!(
                (FIRST_INCARNATION..=highest).contains(&state.incarnation),
                "{shard}: the live incarnation cannot be allocated again"
            );
            assert!(
                state.integrity == Integrity::Discarded || !shared.garbage.lock().contains(replica.prefix(&state)),
                "{shard}: live data is not garbage"
            );
            active_bytes += state.active.memory();
            frozen_bytes += state.frozen.iter().map(|frozen| frozen.table.memory()).sum::<usize>();
        }
        assert_eq!(shared.active_bytes.load(Relaxed), active_bytes, "the store counts its active memtables exactly");
        assert_eq!(shared.frozen_bytes.load(Relaxed), frozen_bytes, "the store counts its frozen memtables exactly");
        shared.engine.check_invariants();
    }

    /// The engine below, for its own figures.
    #[must_use]
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.inner.shared.engine
    }
}

impl Replica {
    fn new(shard: ShardId, record: Record, shared: Arc<Shared>) -> Arc<Replica> {
        let mut state = State::new(record.incarnation, &shared, record.applied);
        if record.is_discarded {
            state.integrity = Integrity::Discarded;
        }
        Arc::new(Replica { shard, state: RwLock::new(state), shared, caching_flushes: 0.into() })
    }

    /// Whether the tables of all replicas, those on their way to the engine included, take twice the flush limit of
    /// the store: then the caller stops accepting writes until a flush has ended, which bounds the store's memory.
    #[must_use]
    pub fn must_wait(&self) -> bool {
        self.shared.must_wait()
    }

    /// Whether they take three times that limit. Local writes already stop at `must_wait`, so the excess comes from other nodes, and
    /// the caller must accept no more from them.
    #[must_use]
    pub fn must_refuse(&self) -> bool {
        self.shared.limited_bytes() >= self.shared.flush_bytes.saturating_mul(3)
    }
}

impl Shared {
    fn table_bytes(&self) -> u64 {
        (self.active_bytes.load(Relaxed) + self.frozen_bytes.load(Relaxed)) as u64
    }

    /// Bytes of tables without the large writes that are allowed beyond the limits.
    fn limited_bytes(&self) -> u64 {
        self.table_bytes().saturating_sub(self.large_bytes.load(Relaxed).min(self.large_allowance.load(Relaxed)))
    }

    /// Records that an active table went from `before` to `after` bytes.
    pub(super) fn table_changed(&self, before: usize, after: usize) {
        if after >= before + LARGE_WRITE_BYTES {
            self.large_bytes.fetch_add((after - before) as u64, Relaxed);
        }
        self.active_bytes.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    fn must_wait(&self) -> bool {
        self.limited_bytes() >= self.flush_bytes.saturating_mul(2)
    }

    #[inline(always)]
    pub(super) fn probe<'k>(&self, key: &'k [u8]) -> Probe<'k> {
        Probe::new(key, self.hash_seed)
    }

    pub(super) fn hash_seed(&self) -> u64 {
        self.hash_seed
    }

    pub(super) fn next_owner(&self) -> Owner {
        Owner(self.owners.fetch_add(1, Relaxed))
    }

    /// An incarnation of `shard` that nothing in the engine belongs to.
    pub(super) fn next_incarnation(&self, shard: ShardId) -> Result<u32, EngineError> {
        let mut incarnations = self.incarnations.lock();
        let highest = incarnations.entry(shard).or_insert(FIRST_INCARNATION - 1);
        *highest = highest
            .checked_add(1)
            .ok_or_else(|| EngineError::Damaged(format!("{shard} has used all its incarnations")))?;
        Ok(*highest)
    }

    pub(super) fn add_garbage(&self, shard: ShardId, incarnation: u32) {
        self.garbage.lock().add(prefix(shard, incarnation));
    }

    /// Accounts for bytes that went from the active table to the frozen ones.
    pub(super) fn move_to_frozen(&self, bytes: usize) {
        self.active_bytes.fetch_sub(bytes, Relaxed);
        self.frozen_bytes.fetch_add(bytes, Relaxed);
    }

    /// Accounts for frozen tables that are gone.
    pub(super) fn release_frozen(&self, bytes: usize) {
        self.frozen_bytes.fetch_sub(bytes, Relaxed);
    }

    /// Accounts for all tables of a state that is replaced.
    pub(super) fn release_tables(&self, old: &State) {
        self.active_bytes.fetch_sub(old.active.memory(), Relaxed);
        self.release_frozen(old.frozen.iter().map(|f| f.table.memory()).sum());
    }
}
