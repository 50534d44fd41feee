//! The memtable: changes that are applied but not yet flushed.
//!
//! Entries lie in chunks in insertion order, with their keys and short values in one buffer per chunk. So a small record costs no
//! allocation, and the more records a memtable holds, the less often the engine rewrites each. Two indexes point at them: a hash table
//! for point reads, which are most of the traffic, and an `Order` for walks. A removed key stays as a tombstone, so places never
//! change.
//!
//! The first walk builds the order, which is maintained from then on. Most memtables are walked once, when they are flushed, and
//! sorting then costs a fraction of maintaining the order.

use super::hidden::HiddenSpans;
use super::merge::Span;
use super::order::{Keys, Order};
use super::prefetch::{PREFETCH_KEYS, load};
use crate::SharedSlice;
use crate::engine::value::{copied, owned};
use bytes::Bytes;
use hashbrown::HashTable;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use stdx::LeadingBytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Memory of an entry beyond the bytes of its key and value: the entry itself (32), its share of the order (32 to 64, counted from the start:
/// any walk may ask for it) and of the hash table (about 16).
const ENTRY_OVERHEAD_BYTES: usize = 96;
/// Overhead of a value in an allocation of its own: handle, reference count and rounding.
const APART_OVERHEAD_BYTES: usize = 80;

/// Entries of a chunk: few enough that growing never moves much.
const CHUNK_ENTRIES: usize = 512;
/// A chunk exceeds this only with very long keys. This much may be copied under the lock, or reserved without being counted.
const ORDINARY_CHUNK_BYTES: usize = 256 * 1024;

/// The `key_bytes` of an entry whose key has at least this many bytes, and an allocation of its own.
const LONG_KEY: u16 = u16::MAX;

/// A key being looked up, with its hash.
#[derive(Clone, Copy)]
pub(crate) struct Probe<'a> {
    pub(crate) hash: u64,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Probe<'a> {
    /// The key `bytes`; `seed` is the same for all lookups of a store.
    #[inline(always)]
    pub(crate) fn new(bytes: &'a [u8], seed: u64) -> Probe<'a> {
        Probe { hash: xxh3_64_with_seed(bytes, seed), bytes }
    }
}

/// A value to be inserted. It is created before the lock is taken, so a long value is copied outside the lock.
pub(crate) enum Incoming<'a> {
    /// Its length fits a byte.
    Short(&'a [u8]),
    Long(Bytes),
}

impl Incoming<'_> {
    #[inline]
    pub(crate) fn new(value: SharedSlice<'_>) -> Incoming<'_> {
        if u8::try_from(value.len()).is_ok() { Incoming::Short(value.get()) } else { Incoming::Long(owned(value)) }
    }
}

/// Where the value of an entry is.
#[derive(Clone, Debug)]
enum Value {
    /// A tombstone.
    Removed,
    /// This many bytes, after its key.
    Beside(u8),
    /// In its own allocation, because it does not fit after its key.
    Apart(Box<Bytes>),
}

impl Value {
    /// Bytes of memory outside of the chunk.
    fn memory(&self) -> usize {
        match self {
            Value::Apart(value) => value.len() + APART_OVERHEAD_BYTES,
            Value::Removed | Value::Beside(_) => 0,
        }
    }
}

#[derive(Debug)]
struct Entry {
    hash: u64,
    /// Where the key begins in the chunk's buffer; for a `LONG_KEY`, its index in `long_keys`.
    offset: u32,
    key_bytes: u16,
    /// Bytes reserved after the key for values: the length of its first value.
    value_capacity: u8,
    /// Whether it was read.
    hot: AtomicBool,
    value: Value,
}

impl Entry {
    fn key_end(&self) -> usize {
        self.offset as usize + usize::from(self.key_bytes)
    }
}

impl Clone for Entry {
    fn clone(&self) -> Entry {
        Entry { hot: AtomicBool::new(self.hot.load(Relaxed)), value: self.value.clone(), ..*self }
    }
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    entries: Vec<Entry>,
    bytes: Vec<u8>,
    long_keys: Vec<Bytes>,
}

/// A memtable's entry for a key: a value or a tombstone.
#[derive(Clone, Copy)]
pub(crate) struct Slot<'a> {
    entry: &'a Entry,
    chunk: &'a Chunk,
}

impl<'a> Slot<'a> {
    /// Its key.
    #[inline(always)]
    pub(crate) fn probe(self) -> Probe<'a> {
        let bytes = match self.entry.key_bytes {
            LONG_KEY => &self.chunk.long_keys[self.entry.offset as usize][..],
            _ => &self.chunk.bytes[self.entry.offset as usize..self.entry.key_end()],
        };
        Probe { hash: self.entry.hash, bytes }
    }

    /// Its key and the space reserved for its value, as far as they are in the chunk's buffer.
    fn record(self) -> &'a [u8] {
        let end = self.entry.key_end() + usize::from(self.entry.value_capacity);
        self.chunk.bytes.get(self.entry.offset as usize..end).unwrap_or_default()
    }

    /// The value; `None` for a tombstone.
    pub(crate) fn value(self) -> Option<&'a [u8]> {
        match &self.entry.value {
            Value::Removed => None,
            Value::Beside(bytes) => Some(&self.chunk.bytes[self.entry.key_end()..][..usize::from(*bytes)]),
            Value::Apart(value) => Some(value),
        }
    }

    /// The same as an owned value, which may outlive the memtable.
    pub(crate) fn to_bytes(self) -> Option<Bytes> {
        match &self.entry.value {
            Value::Apart(value) => Some(Bytes::clone(value)),
            Value::Removed | Value::Beside(_) => self.value().map(copied),
        }
    }

    /// Whether the value was read while it was here.
    pub(crate) fn is_hot(self) -> bool {
        self.entry.hot.load(Relaxed)
    }

    /// Notes that the value was read. Stores only once, to keep the cache line shared between readers.
    pub(crate) fn touch(self) {
        if !self.is_hot() {
            self.entry.hot.store(true, Relaxed);
        }
    }
}

/// All entries, by their places.
#[derive(Clone, Debug, Default)]
struct Entries {
    chunks: Vec<Chunk>,
    len: u32,
    memory: usize,
}

impl Entries {
    fn slot(&self, place: u32) -> Slot<'_> {
        let chunk = &self.chunks[place as usize / CHUNK_ENTRIES];
        Slot { entry: &chunk.entries[place as usize % CHUNK_ENTRIES], chunk }
    }

    fn has_value(&self, place: u32) -> bool {
        !matches!(self.slot(place).entry.value, Value::Removed)
    }

    /// Adds a tombstone with `value_capacity` bytes reserved for a value, and returns its place.
    fn push(&mut self, probe: Probe<'_>, value_capacity: u8) -> u32 {
        let place = self.len;
        self.len = place.checked_add(1).expect("four billion entries exceed any limit on memory");
        if (place as usize).is_multiple_of(CHUNK_ENTRIES) {
            // The first chunk grows as it fills: most replicas of a node are small. Later ones are much like the one before.
            let next = self.chunks.last_mut().map_or_else(Chunk::default, |full| {
                // Allocators do not shrink a block that is at least half full: only a copy frees the rest.
                if full.bytes.len() <= ORDINARY_CHUNK_BYTES {
                    full.bytes = full.bytes.clone();
                }
                let bytes = Vec::with_capacity((full.bytes.len() * 5 / 4).min(ORDINARY_CHUNK_BYTES));
                Chunk { entries: Vec::with_capacity(CHUNK_ENTRIES), bytes, long_keys: Vec::new() }
            });
            self.chunks.push(next);
        }
        let Chunk { entries, bytes, long_keys } = &mut self.chunks[place as usize / CHUNK_ENTRIES];
        let key_bytes = u16::try_from(probe.bytes.len()).unwrap_or(LONG_KEY);
        let offset = if key_bytes == LONG_KEY { long_keys.len() } else { bytes.len() };
        entries.push(Entry {
            hash: probe.hash,
            offset: u32::try_from(offset).expect("a chunk's buffer has at most 33 MB"),
            key_bytes,
            value_capacity,
            hot: AtomicBool::new(false),
            value: Value::Removed,
        });
        if key_bytes == LONG_KEY {
            long_keys.push(Bytes::copy_from_slice(probe.bytes));
        } else {
            bytes.extend_from_slice(probe.bytes);
            bytes.resize(bytes.len() + usize::from(value_capacity), 0);
        }
        self.memory += probe.bytes.len() + usize::from(value_capacity) + ENTRY_OVERHEAD_BYTES;
        place
    }

    /// Replaces a value beside its key by one that fits there too, and returns whether that is the case.
    #[inline(always)]
    fn overwrite_beside(&mut self, place: u32, value: Option<&Incoming<'_>>) -> bool {
        let Chunk { entries, bytes, .. } = &mut self.chunks[place as usize / CHUNK_ENTRIES];
        let entry = &mut entries[place as usize % CHUNK_ENTRIES];
        let (key_end, capacity) = (entry.key_end(), usize::from(entry.value_capacity));
        match (&mut entry.value, value) {
            (Value::Beside(length), Some(Incoming::Short(value))) if value.len() <= capacity => {
                *length = value.len() as u8;
                bytes[key_end..key_end + value.len()].copy_from_slice(value);
                true
            }
            _ => false,
        }
    }

    fn set(&mut self, place: u32, value: Option<Incoming<'_>>) {
        let Chunk { entries, bytes, .. } = &mut self.chunks[place as usize / CHUNK_ENTRIES];
        let entry = &mut entries[place as usize % CHUNK_ENTRIES];
        self.memory -= entry.value.memory();
        entry.value = match value {
            None => Value::Removed,
            Some(Incoming::Short(value))
                if value.len() <= usize::from(entry.value_capacity) && entry.key_bytes != LONG_KEY =>
            {
                bytes[entry.key_end()..][..value.len()].copy_from_slice(value);
                Value::Beside(value.len() as u8)
            }
            Some(Incoming::Short(value)) => Value::Apart(Box::new(copied(value))),
            Some(Incoming::Long(value)) => Value::Apart(Box::new(value)),
        };
        self.memory += entry.value.memory();
    }
}

impl Keys for Entries {
    fn key(&self, place: u32) -> &[u8] {
        self.slot(place).probe().bytes
    }
}

/// A place, with enough of its key's hash that neither growing nor a search for another key has to look there.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    place: u32,
    half_hash: u32,
}

/// The hash table looks at both ends of a hash.
fn doubled(half_hash: u32) -> u64 {
    u64::from(half_hash) << 32 | u64::from(half_hash)
}

/// A map of changes. Removed keys stay as tombstones, to hide older values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    entries: Entries,
    by_hash: HashTable<Bucket>,
    order: OnceLock<Orders>,
    leading: LeadingBytes,
    pub(super) hidden: HiddenSpans,
}

/// Each entry is in one of the two, so that a walk over values meets no tombstones.
#[derive(Clone, Debug)]
struct Orders {
    values: Order,
    tombstones: Order,
}

impl Orders {
    fn new(entries: &Entries) -> Orders {
        let of =
            |has_value| Order::new(entries, (0..entries.len).filter(|place| entries.has_value(*place) == has_value));
        Orders { values: of(true), tombstones: of(false) }
    }

    fn of(&mut self, has_value: bool) -> &mut Order {
        if has_value { &mut self.values } else { &mut self.tombstones }
    }
}

impl Table {
    /// The entry of a key, be it a value or a tombstone.
    pub(crate) fn get(&self, probe: Probe<'_>) -> Option<Slot<'_>> {
        self.find(probe).map(|place| self.entries.slot(place))
    }

    #[inline(always)]
    fn find(&self, probe: Probe<'_>) -> Option<u32> {
        let half_hash = probe.hash as u32;
        // Two keys rarely share half a hash, so the search itself compares no keys.
        let place = self.by_hash.find(doubled(half_hash), |bucket| bucket.half_hash == half_hash)?.place;
        if self.entries.slot(place).probe().bytes == probe.bytes { Some(place) } else { self.find_among_equals(probe) }
    }

    #[cold]
    fn find_among_equals(&self, probe: Probe<'_>) -> Option<u32> {
        let half_hash = probe.hash as u32;
        let is_it = |bucket: &Bucket| bucket.half_hash == half_hash && self.entries.key(bucket.place) == probe.bytes;
        self.by_hash.find(doubled(half_hash), is_it).map(|bucket| bucket.place)
    }

    /// Prefetches the entries of up to `PREFETCH_KEYS` keys by their hashes. Returns the hashes of those that are not here.
    pub(crate) fn prefetch<'h>(&self, hashes: &'h mut [u64]) -> &'h mut [u64] {
        if self.is_empty() {
            return hashes;
        }
        let (mut places, mut found, mut absent) = ([0; PREFETCH_KEYS], 0, 0);
        for at in 0..hashes.len().min(PREFETCH_KEYS) {
            let (hash, half_hash) = (hashes[at], hashes[at] as u32);
            match self.by_hash.find(doubled(half_hash), |bucket| bucket.half_hash == half_hash) {
                Some(bucket) => (places[found], found) = (bucket.place, found + 1),
                None => (hashes[absent], absent) = (hash, absent + 1),
            }
        }
        load(places[..found].iter().map(|place| self.entries.slot(*place).record()));
        &mut hashes[..absent]
    }

    /// Sets the value of a key, or its tombstone.
    #[inline]
    pub(crate) fn insert(&mut self, probe: Probe<'_>, value: Option<Incoming<'_>>) {
        match self.find(probe) {
            Some(place) if self.entries.overwrite_beside(place, value.as_ref()) => {}
            Some(place) => self.replace(place, value),
            None => self.add(probe, value),
        }
    }

    #[inline(never)]
    fn add(&mut self, probe: Probe<'_>, value: Option<Incoming<'_>>) {
        let value_capacity = if let Some(Incoming::Short(value)) = &value { value.len() as u8 } else { 0 };
        let place = self.entries.push(probe, value_capacity);
        let bucket = Bucket { place, half_hash: probe.hash as u32 };
        self.by_hash.insert_unique(doubled(bucket.half_hash), bucket, |bucket| doubled(bucket.half_hash));
        self.leading.add(probe.bytes);
        if let Some(orders) = self.order.get_mut() {
            orders.of(value.is_some()).insert(&self.entries, place);
        }
        self.entries.set(place, value);
    }

    #[inline(never)]
    fn replace(&mut self, place: u32, value: Option<Incoming<'_>>) {
        if let Some(orders) = self.order.get_mut()
            && self.entries.has_value(place) != value.is_some()
        {
            orders.of(value.is_none()).remove(&self.entries, place);
            orders.of(value.is_some()).insert(&self.entries, place);
        }
        self.entries.set(place, value);
    }

    /// Turns every value in `start..end` into a tombstone.
    pub(crate) fn remove_range(&mut self, start: &[u8], end: &[u8]) {
        let span = Span { start, end: Some(end) };
        if span.is_empty() || !self.may_hold(span) {
            return;
        }
        let places = Vec::from_iter(self.orders().values.range(&self.entries, span));
        places.into_iter().for_each(|place| self.replace(place, None));
    }

    /// The entries with a value in `span`, ascending; it must not be inverted.
    pub(crate) fn values(&self, span: Span<'_>) -> impl DoubleEndedIterator<Item = (&[u8], Slot<'_>)> + use<'_> {
        self.orders().values.range(&self.entries, span).map(|place| self.entry(place))
    }

    /// The tombstones in `span`, likewise.
    pub(crate) fn tombstones(&self, span: Span<'_>) -> impl DoubleEndedIterator<Item = (&[u8], Slot<'_>)> + use<'_> {
        self.orders().tombstones.range(&self.entries, span).map(|place| self.entry(place))
    }

    fn orders(&self) -> &Orders {
        self.order.get_or_init(|| Orders::new(&self.entries))
    }

    fn entry(&self, place: u32) -> (&[u8], Slot<'_>) {
        #[cfg(test)]
        WALKED.set(WALKED.get() + 1);
        let slot = self.entries.slot(place);
        (slot.probe().bytes, slot)
    }

    /// All entries in insertion order, which is their order in memory.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot<'_>> {
        (0..self.entries.len).map(|place| self.entries.slot(place))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.len == 0
    }

    /// Whether a walk of `span` could meet an entry. It needs no order, and judges by kinds of keys, not by single keys.
    pub(crate) fn may_hold(&self, span: Span<'_>) -> bool {
        self.leading.may_begin(span.start, span.end)
    }

    /// Bytes of memory, overhead included.
    pub(crate) fn memory(&self) -> usize {
        self.entries.memory
    }
}

#[cfg(test)]
thread_local! {
    /// Entries that this thread's walks have met.
    pub(super) static WALKED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[cfg(test)]
mod tests {
    use super::super::merge::Layers;
    use super::*;

    fn put(table: &mut Table, key: &[u8], value: &[u8]) {
        table.insert(Probe::new(key, 7), Some(Incoming::new((&Bytes::copy_from_slice(value)).into())));
    }

    fn get(table: &Table, key: &[u8]) -> Option<Bytes> {
        table.get(Probe::new(key, 7)).expect("the key is there").to_bytes()
    }

    #[test]
    fn keys_with_one_hash_keep_their_own_values() {
        let (mut table, keys) = (Table::default(), [b"a", b"b", b"c"]);
        let probe = |key| Probe { hash: 7, bytes: key };
        for key in keys.iter().chain(&keys) {
            table.insert(probe(&key[..]), Some(Incoming::Short(&key[..])));
        }
        keys.iter().for_each(|key| assert_eq!(table.get(probe(&key[..])).and_then(Slot::value), Some(&key[..])));
        assert!(table.get(probe(b"d")).is_none());
    }

    #[test]
    fn memory_follows_values() {
        let mut table = Table::default();
        put(&mut table, b"k", b"four");
        put(&mut table, b"k", b"two");
        assert_eq!(table.memory(), 1 + 4 + ENTRY_OVERHEAD_BYTES);
        put(&mut table, b"k", b"sixsix");
        assert_eq!(table.memory(), 1 + 4 + ENTRY_OVERHEAD_BYTES + 6 + APART_OVERHEAD_BYTES);
        table.remove_range(b"", b"z");
        assert_eq!(table.memory(), 1 + 4 + ENTRY_OVERHEAD_BYTES);
        assert!(!table.is_empty());
    }

    #[test]
    fn a_value_of_any_length_replaces_any_other_and_leaves_its_neighbour_alone() {
        let lengths = [0, 1, 2, 254, 255, 256, 70_000];
        for (first, second) in lengths.into_iter().flat_map(|first| lengths.map(|second| (first, second))) {
            let mut table = Table::default();
            put(&mut table, b"a", &vec![1; first]);
            put(&mut table, b"b", b"neighbour");
            let read = get(&table, b"a");
            put(&mut table, b"a", &vec![2; second]);
            assert_eq!(read.unwrap(), vec![1; first]);
            assert_eq!(get(&table, b"a").unwrap(), vec![2; second]);
            assert_eq!(get(&table, b"b").unwrap(), "neighbour");
        }
    }

    #[test]
    fn both_indexes_agree_over_many_chunks() {
        let mut table = Table::default();
        let key = |n: u32| n.wrapping_mul(2_654_435_761).to_be_bytes();
        (0..3000).for_each(|n| put(&mut table, &key(n), &n.to_be_bytes()));
        (0..3000).for_each(|n| assert_eq!(get(&table, &key(n)).unwrap(), n.to_be_bytes()[..]));
        assert!(table.get(Probe::new(&key(3000), 7)).is_none());
        let walked = |table: &Table| -> Vec<Vec<u8>> {
            Layers::new([table].into_iter(), Span::ALL).map(|(key, _)| key.to_vec()).collect()
        };
        let before = walked(&table);
        assert!(before.len() == 3000 && before.is_sorted());
        // The first walk built the order; later keys are inserted into it.
        (3000..3100).for_each(|n| table.insert(Probe::new(&key(n), 7), None));
        let after = walked(&table);
        assert!(after.len() == 3100 && after.is_sorted());
        table.remove_range(&before[0], &before[10]);
        assert_eq!(before.iter().position(|key| get(&table, key).is_some()), Some(10));
    }

    #[test]
    fn a_walk_where_no_key_begins_needs_no_order() {
        let mut table = Table::default();
        put(&mut table, b"mk", b"");
        table.remove_range(b"a", b"b");
        assert!(
            !table.may_hold(Span { start: b"n", end: None }) && table.may_hold(Span { start: b"m", end: Some(b"mz") })
        );
        assert!(table.order.get().is_none());
    }
}
