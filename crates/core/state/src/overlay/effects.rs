//! An overlay's effects by key: a hash table, and an ordered index that the first scan builds.
//!
//! Nearly every command looks up single keys, several times each; few scan. The index is maintained while scans use it.
//! After as many changes without a scan as there are keys, rebuilding is cheaper, and the index is dropped.

use bytes::Bytes;
use hashbrown::HashTable;
use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::ops::Bound;
use stdx::LeadingBytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The newest proposed change of a key.
#[derive(Clone, Debug)]
pub(super) struct Effect {
    pub(super) sequence: u64,
    /// Where the change is in its proposal's batch.
    pub(super) op: usize,
    /// `None`: deleted.
    pub(super) value: Option<Bytes>,
}

#[derive(Debug)]
struct Row {
    hash: u64,
    key: Bytes,
    effect: Effect,
}

/// The capacity that an empty table keeps. Memory that a large command took beyond it is freed.
pub(super) const KEPT: usize = 1 << 16;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Effects {
    seed: u64,
    rows: HashTable<Row>,
    leading: LeadingBytes,
    ordered: OnceCell<BTreeSet<Bytes>>,
    /// Updates of the ordered index since the last scan.
    unused: Cell<usize>,
}

impl Effects {
    /// An empty table that hashes keys with `seed`.
    pub(super) fn new(seed: u64) -> Effects {
        Effects { seed, ..Effects::default() }
    }

    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&Effect> {
        if self.leading.may_contain(key) { self.find(key) } else { None }
    }

    fn find(&self, key: &[u8]) -> Option<&Effect> {
        self.rows.find(self.hash(key), |row| row.key == key).map(|row| &row.effect)
    }

    pub(super) fn get_mut(&mut self, hash: u64, key: &[u8]) -> Option<&mut Effect> {
        self.rows.find_mut(hash, |row| row.key == key).map(|row| &mut row.effect)
    }

    /// Adds a key that has no effect here.
    #[inline(always)]
    pub(super) fn insert(&mut self, hash: u64, key: Bytes, effect: Effect) {
        debug_assert!(self.get(&key).is_none(), "a key has one effect");
        self.leading.add(&key);
        if let Some(ordered) = self.order_in_use() {
            ordered.insert(key.clone());
        }
        self.rows.insert_unique(hash, Row { hash, key, effect }, |row| row.hash);
    }

    /// Removes the effect of `key`.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Effect> {
        self.remove_row(self.hash(key), |row| row.key == key).map(|row| row.effect)
    }

    /// Removes one effect of proposal `sequence` on a key with this hash. No key is compared, because a proposal retires whole.
    pub(super) fn retire(&mut self, hash: u64, sequence: u64) -> Option<(Bytes, Effect)> {
        let row = self.remove_row(hash, |row| row.hash == hash && row.effect.sequence == sequence)?;
        Some((row.key, row.effect))
    }

    fn remove_row(&mut self, hash: u64, is_it: impl FnMut(&Row) -> bool) -> Option<Row> {
        let (row, _) = self.rows.find_entry(hash, is_it).ok()?.remove();
        if self.rows.is_empty() {
            self.clear();
        } else if let Some(ordered) = self.order_in_use() {
            ordered.remove(&row.key);
        }
        Some(row)
    }

    /// Whether `clear`, which visits the whole table, is cheaper than removing each effect.
    pub(super) fn is_dense(&self) -> bool {
        self.rows.len() * 64 >= self.rows.capacity()
    }

    /// Removes all effects.
    pub(super) fn clear(&mut self) {
        if !self.rows.is_empty() {
            self.rows.clear();
        }
        (self.leading, self.ordered) = Default::default();
        self.rows.shrink_to(KEPT, |row| row.hash);
    }

    /// The ordered index for an update, unless it is absent or no longer worth maintaining.
    #[inline]
    fn order_in_use(&mut self) -> Option<&mut BTreeSet<Bytes>> {
        *self.unused.get_mut() += 1;
        if self.unused.get() > self.rows.len() {
            self.ordered = OnceCell::new();
        }
        self.ordered.get_mut()
    }

    /// The effects on keys in `start..end`, ascending; none when the range is inverted.
    pub(super) fn range<'a>(
        &'a self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&'a Bytes, &'a Effect)> + use<'a> {
        let any = start < end && self.leading.may_begin(start, Some(end));
        if any {
            self.unused.set(0);
        }
        let ordered = any.then(|| self.ordered.get_or_init(|| self.rows.iter().map(|row| row.key.clone()).collect()));
        let keys = ordered.map(|keys| keys.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end))));
        keys.into_iter().flatten().filter_map(|key| Some((key, self.get(key)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Effect, Effects, KEPT};
    use bytes::Bytes;

    #[test]
    fn keys_with_equal_hashes_retire_with_their_own_proposals() {
        let mut effects = Effects::new(1);
        for (key, sequence) in [("a", 2), ("b", 1), ("c", 1)] {
            effects.insert(7, Bytes::from(key), Effect { sequence, op: 0, value: None });
        }
        let mut retired = Vec::from_iter(std::iter::from_fn(|| effects.retire(7, 1)).map(|(key, _)| key));
        retired.sort();
        assert_eq!(retired, ["b", "c"]);
        assert!(effects.get_mut(7, b"a").is_some());
    }

    #[test]
    fn the_capacity_of_many_changes_is_freed() {
        let mut effects = Effects::new(1);
        let key = |n: usize| Bytes::copy_from_slice(&n.to_be_bytes());
        for n in 0..3 * KEPT {
            effects.insert(effects.hash(&key(n)), key(n), Effect { sequence: 1, op: n, value: None });
        }
        for n in 0..3 * KEPT {
            assert!(effects.remove(&key(n)).is_some());
        }
        assert!((KEPT..2 * KEPT).contains(&effects.rows.capacity()));
    }
}
