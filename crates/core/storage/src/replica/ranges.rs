//! The range cache: key ranges that walks have read from the engine. Starting a walk in the engine costs a seek in each of its tables,
//! many times the cost of then reading a few neighbours.
//!
//! ```text
//!   keys of a replica    ├──── range ────┤      ├─ range ─┤├──── range ────┤
//!   a walk                      ├───────▶···gap···▶─────────────▶
//!                                 memory   engine    memory
//! ```
//!
//! A range holds every pair that the engine has between two keys. Only visited pairs are cached: reading ahead could cross any number
//! of deleted keys. Small adjacent ranges are joined.
//!
//! Coherence. Ranges mirror the engine, so a memtable hides their stale pairs. A flush updates them after the ingestion, and before it
//! drops the memtables. The results of a walk that overlaps this update are not cached.

use super::merge::{Below, Direction, Key, Layers, Span};
use super::sharded::{Sharded, allocated_bytes};
use super::table::Slot;
use crate::{EngineError, Visit};
use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::Weighter;
use std::collections::BTreeMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Bytes of keys and values after which a range ends: few enough to copy them when one pair changes.
const RANGE_BYTES: usize = if cfg!(test) { 48 } else { 4096 };

/// Memory of a range beyond its pairs: its bounds here and in the index, while they are short, its slot in the cache, four allocations.
const RANGE_OVERHEAD_BYTES: usize = 480;

/// The range size by which the ghost list is sized.
const EXPECTED_RANGE_BYTES: u64 = 4096;

/// One walk fills at most this part (1/n) of the cache, so that a long one does not evict all other ranges.
const LARGEST_PART: usize = 16;

/// An index with fewer ranges is not pruned.
const TIDY_MIN: usize = 64;

/// After this many gaps, a walk reads the rest from the engine at once.
const GAPS_MAX: usize = 4;

/// Every pair of the engine from `start` to before `end`.
struct Range {
    start: Key,
    end: Key,
    pairs: Pairs,
}

/// Keys and values one after another in one buffer.
#[derive(Default)]
struct Pairs {
    bytes: Bytes,
    places: Vec<Place>,
}

#[derive(Clone, Copy)]
struct Place {
    key: u32,
    value: u32,
    end: u32,
}

/// Pairs in the order of a walk.
#[derive(Default)]
struct Gathered {
    bytes: Vec<u8>,
    places: Vec<Place>,
}

/// The cached ranges of all replicas of a node. The least useful ones are evicted.
pub(crate) struct RangeCache {
    map: Sharded<u64, Arc<Range>, ByBytes, BuildHasherDefault<Spread>>,
    next: AtomicU64,
}

/// The ranges of one incarnation of a replica.
#[derive(Default)]
pub(crate) struct Ranges(Mutex<Index>);

#[derive(Default)]
struct Index {
    /// Cache keys of disjoint ranges, by their first key. Up to half of them may have been evicted.
    by_start: BTreeMap<Key, u64>,
    /// The size of `by_start` after the last pruning.
    kept: usize,
    /// Counts the changes of the engine.
    changes: u64,
    /// Whether ranges are being brought up to date.
    changing: bool,
}

/// The engine below a replica, read through the range cache.
pub(crate) struct CachedEngine<'a, E> {
    pub(crate) cache: &'a RangeCache,
    pub(crate) ranges: &'a Ranges,
    pub(crate) engine: E,
}

/// The cache's contents at the near end of a walk.
enum Found {
    Range(Arc<Range>),
    /// No range up to this key; with the current `Index::changes`.
    Gap(Key, u64),
}

#[derive(Default)]
struct ByBytes;

impl Weighter<u64, Arc<Range>> for ByBytes {
    fn weight(&self, _: &u64, range: &Arc<Range>) -> u64 {
        let long = |bound: &Key| if bound.spilled() { bound.len() } else { 0 };
        let bounds = 2 * long(&range.start) + long(&range.end);
        let pairs = allocated_bytes(range.len()) + allocated_bytes(size_of_val(&range.pairs.places[..]));
        (pairs + bounds + RANGE_OVERHEAD_BYTES) as u64
    }
}

/// Hashes the sequential numbers of ranges.
#[derive(Default)]
struct Spread(u64);

impl Hasher for Spread {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }
    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }
}

impl Pairs {
    fn get(&self, place: Place) -> (&[u8], Bytes) {
        let Place { key, value, end } = place;
        (&self.bytes[key as usize..value as usize], self.bytes.slice(value as usize..end as usize))
    }

    fn key(&self, place: Place) -> &[u8] {
        &self.bytes[place.key as usize..place.value as usize]
    }

    fn visit(&self, from: &[u8], to: &[u8], direction: Direction, visit: Visit<'_>) -> ControlFlow<()> {
        let first = self.places.partition_point(|place| self.key(*place) < from);
        let last = self.places.partition_point(|place| self.key(*place) < to);
        let mut see = |place: &Place| {
            let (key, value) = self.get(*place);
            visit(key, &value)
        };
        let mut inside = self.places[first..last.max(first)].iter();
        match direction {
            Direction::Ascending => inside.try_for_each(&mut see),
            Direction::Descending => inside.rev().try_for_each(&mut see),
        }
    }
}

impl Gathered {
    fn push(&mut self, key: &[u8], value: &[u8]) {
        let at = self.bytes.len() as u32;
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        let value = at + key.len() as u32;
        self.places.push(Place { key: at, value, end: self.bytes.len() as u32 });
    }

    fn push_all(&mut self, pairs: &Pairs) {
        pairs.places.iter().for_each(|place| {
            let (key, value) = pairs.get(*place);
            self.push(key, &value);
        });
    }

    /// The pairs in ascending order, given that they were pushed in `direction`.
    fn finish(mut self, direction: Direction) -> Pairs {
        if direction == Direction::Descending {
            self.places.reverse();
        }
        self.places.shrink_to_fit();
        Pairs { bytes: Bytes::from(self.bytes.into_boxed_slice()), places: self.places }
    }
}

impl Range {
    fn len(&self) -> usize {
        self.pairs.bytes.len()
    }

    /// Both as one; `next` begins where this ends.
    fn joined(&self, next: &Range) -> Range {
        let mut gathered = Gathered::default();
        gathered.push_all(&self.pairs);
        gathered.push_all(&next.pairs);
        Range { start: self.start.clone(), end: next.end.clone(), pairs: gathered.finish(Direction::Ascending) }
    }

    /// This range after the engine took these changes.
    fn changed<'t>(&self, changes: impl Iterator<Item = (&'t [u8], Slot<'t>)>) -> Range {
        let mut gathered = Gathered::default();
        let mut old = self.pairs.places.iter().map(|place| self.pairs.get(*place)).peekable();
        for (key, slot) in changes {
            while let Some((kept, value)) = old.next_if(|(kept, _)| *kept < key) {
                gathered.push(kept, &value);
            }
            old.next_if(|(kept, _)| *kept == key);
            if let Some(value) = slot.value() {
                gathered.push(key, value);
            }
        }
        old.for_each(|(kept, value)| gathered.push(kept, &value));
        Range { start: self.start.clone(), end: self.end.clone(), pairs: gathered.finish(Direction::Ascending) }
    }
}

impl RangeCache {
    /// A cache of `capacity` bytes.
    pub(crate) fn new(capacity: u64) -> RangeCache {
        RangeCache { map: Sharded::new(capacity, EXPECTED_RANGE_BYTES), next: AtomicU64::new(0) }
    }

    /// Changes the capacity, evicting what exceeds it. Returns whether so much was evicted that indexes should be pruned.
    pub(crate) fn set_capacity(&self, capacity: u64) -> bool {
        self.map.set_capacity(capacity)
    }

    /// Bytes of memory, overhead included.
    pub(crate) fn memory(&self) -> u64 {
        self.map.weight()
    }

    fn add(&self, range: Range) -> u64 {
        let number = self.next.fetch_add(1, Relaxed);
        self.map.insert(number, Arc::new(range));
        number
    }
}

impl Index {
    /// The last range that begins within `bounds`. Removes the index entries of evicted ranges on the way.
    fn last(&mut self, cache: &RangeCache, bounds: (Bound<&[u8]>, Bound<&[u8]>)) -> Option<Arc<Range>> {
        loop {
            let (start, number) = self.by_start.range::<[u8], _>(bounds).next_back()?;
            if let Some(range) = cache.map.get(number) {
                return Some(range);
            }
            let gone = start.clone();
            self.by_start.remove(&gone);
        }
    }

    /// Prunes when half of the ranges may have been evicted: walks that move in one direction never revisit them.
    fn tidy(&mut self, cache: &RangeCache) {
        if self.by_start.len() > 2 * self.kept.max(TIDY_MIN) {
            self.prune(cache);
        }
    }

    fn prune(&mut self, cache: &RangeCache) {
        self.by_start.retain(|_, number| cache.map.contains(number));
        self.kept = self.by_start.len();
    }

    /// Adds a range that overlaps none. It joins the one that ends at its start if both are small.
    fn append(&mut self, cache: &RangeCache, mut range: Range) {
        let before = self.last(cache, (Bound::Unbounded, Bound::Excluded(&range.start)));
        if let Some(before) =
            before.filter(|before| before.end == range.start && before.len() + range.len() <= RANGE_BYTES)
        {
            self.remove(cache, &before.start);
            range = before.joined(&range);
        }
        self.by_start.insert(range.start.clone(), cache.add(range));
    }

    fn remove(&mut self, cache: &RangeCache, start: &Key) {
        if let Some(number) = self.by_start.remove(start) {
            cache.map.remove(&number);
        }
    }
}

impl Ranges {
    /// The range or gap at the end of `from..to` where a walk in this direction begins.
    fn find(&self, cache: &RangeCache, from: &[u8], to: &[u8], direction: Direction) -> Found {
        let mut index = self.0.lock();
        match direction {
            Direction::Ascending => {
                let before = index.last(cache, (Bound::Unbounded, Bound::Included(from)));
                if let Some(range) = before.filter(|range| &range.end[..] > from) {
                    return Found::Range(range);
                }
                let next = index.by_start.range::<[u8], _>((Bound::Excluded(from), Bound::Excluded(to))).next();
                Found::Gap(next.map_or_else(|| Key::from_slice(to), |(start, _)| start.clone()), index.changes)
            }
            Direction::Descending => match index.last(cache, (Bound::Unbounded, Bound::Excluded(to))) {
                Some(range) if &range.end[..] >= to => Found::Range(range),
                Some(range) if &range.end[..] > from => Found::Gap(range.end.clone(), index.changes),
                _ => Found::Gap(Key::from_slice(from), index.changes),
            },
        }
    }

    /// Caches a range that was read at `changes`, unless the engine has changed since.
    fn add(&self, cache: &RangeCache, mut range: Range, changes: u64) {
        let mut index = self.0.lock();
        if index.changing || index.changes != changes || range.start >= range.end {
            return;
        }
        let before = index.last(cache, (Bound::Unbounded, Bound::Excluded(&range.end)));
        // Another walk has read the same keys meanwhile.
        if before.is_some_and(|before| before.end > range.start) {
            return;
        }
        let next = index.by_start.get(&range.end).and_then(|number| cache.map.get(number));
        if let Some(next) = next.filter(|next| next.len() + range.len() <= RANGE_BYTES) {
            index.remove(cache, &next.start);
            range = range.joined(&next);
        }
        index.append(cache, range);
        index.tidy(cache);
    }

    /// Drops the index entries of evicted ranges.
    pub(super) fn prune(&self, cache: &RangeCache) {
        self.0.lock().prune(cache);
    }

    /// Applies the changes that the engine has taken, which `layers` gives for a span. It skips from change to range and back,
    /// so that a small flush does not visit every range of a large cache.
    pub(super) fn absorb<'t>(&self, cache: &RangeCache, layers: impl Fn(Span<'_>) -> Layers<'t>) {
        let mut next = {
            let mut index = self.0.lock();
            (index.changes, index.changing) = (index.changes + 1, true);
            index.by_start.keys().next().cloned()
        };
        while let Some((key, _)) = next.and_then(|start| layers(Span { start: &start, end: None }).next()) {
            let up_to_key = (Bound::Unbounded, Bound::Included(key));
            let number = self.0.lock().by_start.range::<[u8], _>(up_to_key).next_back().map(|(_, number)| *number);
            if let Some(range) = number.and_then(|number| cache.map.peek(&number)).filter(|range| key < &range.end[..])
            {
                let changed = range.changed(layers(Span { start: key, end: Some(&range.end) }));
                let mut index = self.0.lock();
                index.remove(cache, &range.start);
                if changed.len() <= 2 * RANGE_BYTES {
                    // Joined, or a drained queue would leave a row of empty ranges. The next range is not up to date yet.
                    index.append(cache, changed);
                }
            }
            let after_key = (Bound::Excluded(key), Bound::Unbounded);
            next = self.0.lock().by_start.range::<[u8], _>(after_key).next().map(|(start, _)| start.clone());
        }
        self.0.lock().changing = false;
    }
}

impl<E: Below> CachedEngine<'_, E> {
    /// Visits and caches the engine's pairs in a gap. Returns whether the walk continues.
    fn fill(&self, gap: Span<'_>, direction: Direction, changes: u64, visit: Visit<'_>) -> Result<bool, EngineError> {
        let (from, to) = (Key::from_slice(gap.start), Key::from_slice(gap.end.unwrap_or_default()));
        let mut builder = RangeBuilder {
            near: if direction == Direction::Ascending { from.clone() } else { to.clone() },
            gathered: Gathered::default(),
            direction,
            budget: Some(self.cache.map.capacity() as usize / LARGEST_PART),
            keep: &mut |range| self.ranges.add(self.cache, range, changes),
        };
        let mut goes_on = true;
        self.engine.walk(gap, direction, &mut |key, value| {
            builder.see(key, value);
            let flow = visit(key, value);
            if flow.is_break() {
                goes_on = false;
                builder.close(direction.behind(key));
            }
            flow
        })?;
        if goes_on {
            builder.close(if direction == Direction::Ascending { to } else { from });
        }
        Ok(goes_on)
    }
}

/// Divides the pairs of a walk into ranges.
struct RangeBuilder<'k> {
    /// Where the range that is being gathered begins, in the direction of the walk.
    near: Key,
    gathered: Gathered,
    direction: Direction,
    /// Bytes that the walk may still cache; `None` once they are used up.
    budget: Option<usize>,
    keep: &'k mut dyn FnMut(Range),
}

impl RangeBuilder<'_> {
    fn see(&mut self, key: &[u8], value: &Bytes) {
        let Some(budget) = self.budget else { return };
        let bytes = key.len() + value.len();
        if bytes > RANGE_BYTES || bytes > budget || self.gathered.bytes.len() + bytes > RANGE_BYTES {
            self.close(self.direction.before(key));
        }
        // An oversized pair is not cached, and is charged the bounds of the ranges beside it.
        let is_outside = bytes > RANGE_BYTES;
        self.budget = budget.checked_sub(if is_outside { RANGE_OVERHEAD_BYTES + 3 * key.len() } else { bytes });
        if self.budget.is_none() {
            return;
        }
        if is_outside {
            self.near = self.direction.behind(key);
        } else {
            self.gathered.push(key, value);
        }
    }

    /// The range ends here, and the next one begins.
    fn close(&mut self, far: Key) {
        if self.budget.is_none() {
            return;
        }
        let pairs = std::mem::take(&mut self.gathered).finish(self.direction);
        let near = std::mem::replace(&mut self.near, far.clone());
        let (start, end) = if self.direction == Direction::Ascending { (near, far) } else { (far, near) };
        (self.keep)(Range { start, end, pairs });
    }
}

impl<E: Below> Below for CachedEngine<'_, E> {
    fn walk(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let Some(end) = span.end else { return self.engine.walk(span, direction, visit) };
        let (mut from, mut to) = (Key::from_slice(span.start), Key::from_slice(end));
        let mut gaps = 0;
        while from < to {
            let far = match self.ranges.find(self.cache, &from, &to, direction) {
                Found::Range(range) => {
                    if range.pairs.visit(&from, &to, direction, visit).is_break() {
                        return Ok(());
                    }
                    if direction == Direction::Ascending { range.end.clone() } else { range.start.clone() }
                }
                Found::Gap(..) if gaps == GAPS_MAX => {
                    return self.engine.walk(Span { start: &from, end: Some(&to) }, direction, visit);
                }
                Found::Gap(far, changes) => {
                    gaps += 1;
                    let (start, end) = if direction == Direction::Ascending { (&from, &far) } else { (&far, &to) };
                    if !self.fill(Span { start, end: Some(end) }, direction, changes, visit)? {
                        return Ok(());
                    }
                    far
                }
            };
            if direction == Direction::Ascending { from = far } else { to = far }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::collections::BTreeMap;

    /// Pairs that count how often they are walked.
    struct Counted {
        pairs: BTreeMap<Vec<u8>, Bytes>,
        walks: Cell<usize>,
    }

    impl Below for &Counted {
        fn walk(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
            self.walks.set(self.walks.get() + 1);
            let mut inside = self.pairs.range(span.start.to_vec()..span.end.unwrap().to_vec());
            let _ = match direction {
                Direction::Ascending => inside.try_for_each(|(k, v)| visit(k, v)),
                Direction::Descending => inside.rev().try_for_each(|(k, v)| visit(k, v)),
            };
            Ok(())
        }
    }

    /// The keys that a walk meets, and how often it asked the engine.
    fn walked(below: &CachedEngine<'_, &Counted>, span: (&[u8], &[u8]), up: bool, most: usize) -> (Vec<u8>, usize) {
        let mut keys = Vec::new();
        let before = below.engine.walks.get();
        let direction = if up { Direction::Ascending } else { Direction::Descending };
        let span = Span { start: span.0, end: Some(span.1) };
        below
            .walk(span, direction, &mut |key, value| {
                assert_eq!(value[..], [key[0], 7]);
                keys.push(key[0]);
                if keys.len() == most { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
            .unwrap();
        (keys, below.engine.walks.get() - before)
    }

    #[test]
    fn ranges_that_left_the_cache_are_forgotten() {
        let cache = RangeCache::new(64 << 10);
        let ranges = Ranges::default();
        for i in 0..100_000u32 {
            let (start, end) = (Key::from_slice(&(2 * i).to_be_bytes()), Key::from_slice(&(2 * i + 1).to_be_bytes()));
            let mut gathered = Gathered::default();
            gathered.push(&start, &[7; 100]);
            ranges.add(&cache, Range { start, end, pairs: gathered.finish(Direction::Ascending) }, 0);
        }
        let (known, left) = (ranges.0.lock().by_start.len(), cache.map.len());
        assert!(left > 10 && known <= 2 * left.max(TIDY_MIN) + 1, "{known} are known, {left} are left");
    }

    #[test]
    fn long_names_between_large_values_count() {
        const CAPACITY: usize = 64 << 10;
        const NAME_BYTES: usize = 1000;
        let (cache, ranges) = (RangeCache::new(CAPACITY as u64), Ranges::default());
        let name = |n: u32| Key::from_iter(n.to_be_bytes().into_iter().chain([7; NAME_BYTES]));
        for i in 0..1000 {
            ranges.add(&cache, Range { start: name(2 * i), end: name(2 * i + 1), pairs: Pairs::default() }, 0);
        }
        let left = cache.map.len();
        assert!(left * 3 * NAME_BYTES <= CAPACITY, "{left} ranges are left");
    }

    #[test]
    fn what_was_read_needs_no_engine() {
        let pairs = (0..100u8).step_by(10).map(|k| (vec![k], Bytes::from(vec![k, 7]))).collect();
        let engine = Counted { pairs, walks: Cell::new(0) };
        let (cache, ranges) = (RangeCache::new(1 << 20), Ranges::default());
        let below = CachedEngine { cache: &cache, ranges: &ranges, engine: &engine };
        assert_eq!(walked(&below, (&[15], &[200]), true, 2), (vec![20, 30], 1));
        assert_eq!(walked(&below, (&[15], &[200]), true, 2), (vec![20, 30], 0));
        assert_eq!(walked(&below, (&[17], &[31]), false, 9), (vec![30, 20], 1), "who knows what is behind 30?");
        assert_eq!(walked(&below, (&[17], &[31]), false, 9), (vec![30, 20], 0));
        assert_eq!(walked(&below, (&[0], &[16]), false, 1), (vec![10], 1));
        assert_eq!(walked(&below, (&[10], &[30]), true, 9), (vec![10, 20], 0), "neighbours are one range");
        assert_eq!(walked(&below, (&[0], &[60]), true, 9), (vec![0, 10, 20, 30, 40, 50], 2), "both gaps are filled");
        assert_eq!(walked(&below, (&[0], &[60]), false, 9), (vec![50, 40, 30, 20, 10, 0], 0));
    }

    #[test]
    fn a_long_walk_leaves_only_a_part_behind() {
        let pairs = (0..=255u8).map(|k| (vec![k], Bytes::from(vec![k, 7]))).collect();
        let engine = Counted { pairs, walks: Cell::new(0) };
        let (cache, ranges) = (RangeCache::new(90 * LARGEST_PART as u64), Ranges::default());
        let below = CachedEngine { cache: &cache, ranges: &ranges, engine: &engine };
        assert_eq!(walked(&below, (&[0], &[255]), true, 999).0.len(), 255);
        assert_eq!(walked(&below, (&[0], &[30]), true, 999).1, 0);
        assert_eq!(
            walked(&below, (&[0], &[255]), true, 999),
            ((0..255).collect(), 1),
            "it begins in memory and goes on in the engine"
        );
    }
}
