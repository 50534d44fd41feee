//! A concurrent cache whose capacity can change at run time.
//!
//! `quick_cache` evicts when its capacity shrinks, but never frees the slots of evicted entries, and slots are half the memory of
//! small entries. So the locks are kept here, and a shard with too many unused slots is rebuilt.

use super::prefetch::Group;
use crate::lookups::{LookupCounter, Lookups};
use parking_lot::RwLock;
use quick_cache::unsync::Cache;
use quick_cache::{Equivalent, OptionsBuilder, Weighter};
use std::hash::{BuildHasher, Hash};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Shards of a cache: a few per core.
const SHARDS_MAX: u64 = 16;

/// A cache that starts out small has fewer shards, so that each holds at least this many typical entries.
const SHARD_ENTRIES_MIN: u64 = 32;

/// A shard is rebuilt when unused slots take more than this part (1/n) of its capacity. Ghost entries take less.
const UNUSED_PART: u64 = 8;

/// A shard is not rebuilt to free fewer bytes than this.
const UNUSED_BYTES_MIN: u64 = 4096;

/// `quick_cache` rescales its ghost list on each resize, rounding down. A shard is rebuilt after one resize per this many entries.
const ENTRIES_PER_RESIZE: usize = 64;

/// See the module. Nothing is allocated in proportion to the capacity.
pub(super) struct Sharded<K, V, W, H> {
    shards: Box<[Padded<K, V, W, H>]>,
    capacity: AtomicU64,
}

/// Keeps the locks and counters of two shards on different cache lines.
#[repr(align(64))]
struct Padded<K, V, W, H>(RwLock<Shard<K, V, W, H>>, LookupCounter);

struct Shard<K, V, W, H> {
    entries: Cache<K, V, W, H>,
    /// Sizes the ghost list, which remembers recently evicted keys.
    typical_entry_bytes: u64,
    /// Resizes since it was built.
    resizes: usize,
}

/// Bytes that an entry takes in the tables of a cache: its slot with state and links, and its bucket at the lowest load.
pub(super) const fn slot_bytes<K, V>() -> usize {
    // A slot can also hold a placeholder of 16 bytes in place of the value.
    size_of::<K>() + if size_of::<V>() > 16 { size_of::<V>() } else { 16 } + 16 + 12
}

/// Bytes that the allocator takes for a request of `len`: mimalloc has four size classes per power of two.
pub(super) fn allocated_bytes(len: usize) -> usize {
    len.next_multiple_of((len.next_power_of_two() / 8).max(16))
}

impl<K: Eq + Hash, V: Clone, W: Weighter<K, V> + Default, H: BuildHasher + Default> Sharded<K, V, W, H> {
    /// A cache of `capacity` bytes.
    pub(super) fn new(capacity: u64, typical_entry_bytes: u64) -> Self {
        let count = 1 << (capacity / typical_entry_bytes / SHARD_ENTRIES_MIN).clamp(1, SHARDS_MAX).ilog2();
        let shard =
            |_| Padded(RwLock::new(Shard::new(capacity / count, typical_entry_bytes)), LookupCounter::default());
        Sharded { shards: (0..count).map(shard).collect(), capacity: AtomicU64::new(capacity) }
    }

    pub(super) fn capacity(&self) -> u64 {
        self.capacity.load(Relaxed)
    }

    /// Evicts down to `capacity`, one shard at a time. Returns whether enough was evicted to free slots.
    pub(super) fn set_capacity(&self, capacity: u64) -> bool {
        if self.capacity.swap(capacity, Relaxed) == capacity {
            return false;
        }
        let mut freed = false;
        for shard in &self.shards {
            let mut shard = shard.0.write();
            // Read again, so that concurrent calls leave all shards with the same capacity.
            freed |= shard.resize(self.capacity() / self.shards.len() as u64);
        }
        freed
    }

    /// The sum of the weights of all entries.
    pub(super) fn weight(&self) -> u64 {
        self.shards.iter().map(|shard| shard.0.read().entries.weight()).sum()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.0.read().entries.len()).sum()
    }

    #[inline]
    pub(super) fn get<Q: Hash + Equivalent<K>>(&self, key: &Q) -> Option<V> {
        let Padded(shard, lookups) = self.padded(key);
        lookups.count(shard.read().entries.get(key).cloned())
    }

    /// Shows `visit` the values of those keys that are present. It counts no use, and skips the shards that are being written.
    pub(super) fn peek_all<Q: Hash + Equivalent<K>>(&self, keys: &[Q], visit: impl FnOnce(&[&V])) {
        // All locks come first: an atomic operation between two lookups would keep their cache misses from overlapping.
        let mut guards = [const { None }; SHARDS_MAX as usize];
        for index in keys.iter().map(|key| self.index(key)) {
            if guards[index].is_none() {
                guards[index] = self.shards[index].0.try_read();
            }
        }
        visit(&Group::from_iter(keys.iter().filter_map(|key| guards[self.index(key)].as_ref()?.entries.peek(key))));
    }

    /// The results of `get`.
    pub(super) fn lookups(&self) -> Lookups {
        self.shards.iter().fold(Lookups::default(), |sum, shard| shard.1.add_to(sum))
    }

    /// Like `get`, but does not count as a use.
    pub(super) fn peek<Q: Hash + Equivalent<K>>(&self, key: &Q) -> Option<V> {
        self.shard(key).read().entries.peek(key).cloned()
    }

    pub(super) fn contains<Q: Hash + Equivalent<K>>(&self, key: &Q) -> bool {
        self.shard(key).read().entries.contains_key(key)
    }

    pub(super) fn insert(&self, key: K, value: V) {
        let mut shard = self.shard(&key).write();
        shard.entries.insert(key, value);
        // Large entries may have displaced many small ones.
        if shard.is_sparse() {
            shard.rebuild();
        }
    }

    /// Replaces the value of a key that is present, without counting a use. A value that is too large removes the key.
    pub(super) fn replace(&self, key: K, value: V) {
        let _ = self.shard(&key).write().entries.replace(key, value, true);
    }

    pub(super) fn remove<Q: Hash + Equivalent<K>>(&self, key: &Q) {
        self.shard(key).write().entries.remove(key);
    }

    #[inline]
    fn shard<Q: Hash>(&self, key: &Q) -> &RwLock<Shard<K, V, W, H>> {
        &self.padded(key).0
    }

    #[inline]
    fn padded<Q: Hash>(&self, key: &Q) -> &Padded<K, V, W, H> {
        &self.shards[self.index(key)]
    }

    /// Uses the middle bits of the hash: the table inside a shard uses both ends.
    #[inline]
    fn index<Q: Hash>(&self, key: &Q) -> usize {
        (H::default().hash_one(key) >> 32) as usize & (self.shards.len() - 1)
    }
}

impl<K: Eq + Hash, V, W: Weighter<K, V> + Default, H: BuildHasher + Default> Shard<K, V, W, H> {
    fn new(capacity: u64, typical_entry_bytes: u64) -> Self {
        let options = OptionsBuilder::new()
            .estimated_items_capacity(((capacity / typical_entry_bytes) as usize).max(1))
            .weight_capacity(capacity.max(1))
            .build()
            .expect("both required options are set above");
        let entries = Cache::with_options(options, W::default(), H::default(), Default::default());
        Shard { entries, typical_entry_bytes, resizes: 0 }
    }

    /// Returns whether slots were freed.
    fn resize(&mut self, capacity: u64) -> bool {
        self.entries.set_capacity(capacity.max(1));
        self.resizes += 1;
        let is_sparse = self.is_sparse();
        if is_sparse || self.resizes > self.entries.len() / ENTRIES_PER_RESIZE {
            self.rebuild();
        }
        is_sparse
    }

    fn is_sparse(&self) -> bool {
        let unused = self.entries.memory_used().total().saturating_sub(self.entries.len() * slot_bytes::<K, V>());
        unused as u64 > (self.entries.capacity() / UNUSED_PART).max(UNUSED_BYTES_MIN)
    }

    /// Moves the entries into tables of the right size. Their usage counts are lost.
    #[cold]
    fn rebuild(&mut self) {
        let mut old = std::mem::replace(self, Shard::new(self.entries.capacity(), self.typical_entry_bytes));
        old.entries.drain().for_each(|(key, value)| self.entries.insert(key, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::{BuildHasherDefault, DefaultHasher};

    /// An entry weighs its value.
    #[derive(Default)]
    struct ByValue;

    impl Weighter<u64, u64> for ByValue {
        fn weight(&self, _: &u64, value: &u64) -> u64 {
            *value
        }
    }

    type Numbers = Sharded<u64, u64, ByValue, BuildHasherDefault<DefaultHasher>>;

    fn table_bytes(cache: &Numbers) -> usize {
        cache.shards.iter().map(|shard| shard.0.read().entries.memory_used().total()).sum()
    }

    #[test]
    fn shrinking_evicts_and_frees_the_slots() {
        let cache = Numbers::new(10 << 30, 1024);
        assert_eq!(table_bytes(&cache), 0, "an empty cache allocates nothing");
        (0..100_000).for_each(|key| cache.insert(key, 100));
        assert_eq!(cache.weight(), 10_000_000);
        assert!(table_bytes(&cache) <= 100_000 * slot_bytes::<u64, u64>());
        assert!(cache.set_capacity(1_000_000));
        assert!((990_000..=1_000_000).contains(&cache.weight()), "{}", cache.weight());
        assert!(table_bytes(&cache) <= 10_000 * slot_bytes::<u64, u64>());
        assert_eq!((0..100_000).filter(|key| cache.get(key) == Some(100)).count(), cache.len());
        assert_eq!(cache.lookups(), Lookups { hits: cache.len() as u64, misses: 100_000 - cache.len() as u64 });
        cache.set_capacity(0);
        assert_eq!((cache.weight(), table_bytes(&cache)), (0, 0));
        cache.set_capacity(20_000_000);
        (0..100_000).for_each(|key| cache.insert(key, 100));
        assert_eq!(cache.len(), 100_000);
    }

    #[test]
    fn large_entries_free_the_slots_of_the_small_ones_that_they_displace() {
        const CAPACITY: usize = 4 << 20;
        let cache = Numbers::new(CAPACITY as u64, 1024);
        (0..100_000).for_each(|key| cache.insert(key, 64));
        assert!(table_bytes(&cache) > CAPACITY / 2);
        for key in 100_000..110_000 {
            cache.insert(key, 8192);
            cache.get(&key);
        }
        assert!(table_bytes(&cache) < CAPACITY / 6, "{}", table_bytes(&cache));
    }

    #[test]
    fn allocations_are_rounded_to_size_classes() {
        assert_eq!([0, 1, 17, 129, 1024, 1025, 70_000].map(allocated_bytes), [0, 16, 32, 160, 1024, 1280, 81_920]);
    }
}
