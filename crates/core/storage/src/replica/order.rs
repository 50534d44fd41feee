//! A memtable's ordered index: a B+ tree of two levels that holds only the keys' places and first bytes.
//!
//! ```text
//!   fences             f               p
//!   leaves    a c d  │ f g k l n  │ p s t
//! ```
//!
//! A `BTreeMap` cannot look its keys up elsewhere, and with a copy of each it takes more memory than the table itself. Leaves split when
//! they are full, and are dropped when they are empty.

use super::merge::Span;
use std::cmp::Ordering;

/// Marks at which a leaf splits in a memtable of ordinary size. An insertion moves half of them, and a split half of all fences, so
/// leaves grow when there are very many.
const LEAF_MARKS: usize = if cfg!(test) { 4 } else { 64 };

/// The first 24 bytes of a key as numbers, so that most comparisons need not look it up: keys of one shard differ within those (kind, keyspace,
/// slot, hash of a key; or the version of a collection, and behind it the index of an element, the score of a member or its hash).
type Head = (u64, u64, u64);

fn head_of(key: &[u8]) -> Head {
    let mut head = [[0u8; 8]; 3];
    let n = key.len().min(24);
    head.as_flattened_mut()[..n].copy_from_slice(&key[..n]);
    let [first, second, third] = head.map(u64::from_be_bytes);
    (first, second, third)
}

/// Keys by their places, which are numbers from 0 on. No two are equal.
pub(super) trait Keys {
    /// The key at a place.
    fn key(&self, place: u32) -> &[u8];
}

/// A reference to a key.
#[derive(Clone, Copy, Debug)]
struct Mark {
    head: Head,
    place: u32,
}

impl Mark {
    fn new(keys: &impl Keys, place: u32) -> Mark {
        Mark { head: head_of(keys.key(place)), place }
    }

    /// Byte order. Short keys are padded with zeros in the head, so equal heads say nothing and the bytes decide.
    #[inline]
    fn compare<'k>(&self, keys: &impl Keys, head: Head, key: impl FnOnce() -> &'k [u8]) -> Ordering {
        self.head.cmp(&head).then_with(|| keys.key(self.place).cmp(key()))
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Order {
    /// At least one. Only the first may be empty.
    leaves: Vec<Vec<Mark>>,
    /// The first mark of each leaf but the first.
    fences: Vec<Mark>,
}

impl Order {
    /// The order of the keys at these places.
    pub(super) fn new(keys: &impl Keys, places: impl Iterator<Item = u32>) -> Order {
        let mut marks: Vec<Mark> = places.map(|place| Mark::new(keys, place)).collect();
        marks.sort_unstable_by(|a, b| a.compare(keys, b.head, || keys.key(b.place)));
        let mut leaves: Vec<Vec<Mark>> = marks.chunks(LEAF_MARKS).map(<[Mark]>::to_vec).collect();
        if leaves.is_empty() {
            leaves.push(Vec::new());
        }
        Order { fences: leaves[1..].iter().map(|leaf| leaf[0]).collect(), leaves }
    }

    /// Adds the key at a new place.
    pub(super) fn insert(&mut self, keys: &impl Keys, place: u32) {
        let (mut leaf, mut at) = self.seek(keys, keys.key(place));
        if self.leaves[leaf].len() >= LEAF_MARKS.max(self.fences.len().isqrt()) {
            let half = self.leaves[leaf].len() / 2;
            let upper = self.leaves[leaf].split_off(half);
            // With ascending keys, this leaf gets no more insertions.
            self.leaves[leaf].shrink_to_fit();
            self.fences.insert(leaf, upper[0]);
            self.leaves.insert(leaf + 1, upper);
            if at > half {
                (leaf, at) = (leaf + 1, at - half);
            }
        }
        self.leaves[leaf].insert(at, Mark::new(keys, place));
    }

    /// Removes the key at a place.
    pub(super) fn remove(&mut self, keys: &impl Keys, place: u32) {
        let (leaf, at) = self.seek(keys, keys.key(place));
        let (leaf, at) = if at == self.leaves[leaf].len() { (leaf + 1, 0) } else { (leaf, at) };
        let marks = &mut self.leaves[leaf];
        let removed = marks.remove(at);
        assert_eq!(removed.place, place, "the key is in the order");
        if marks.capacity() > 4 * (marks.len() + 1) {
            marks.shrink_to(2 * marks.len());
        }
        match (leaf.checked_sub(1), marks.first()) {
            (None, _) => {}
            (Some(fence), Some(first)) => self.fences[fence] = *first,
            (Some(fence), None) => {
                self.fences.remove(fence);
                self.leaves.remove(leaf);
            }
        }
    }

    /// The places of the keys in `span`, ascending; it must not be inverted.
    pub(super) fn range<K: Keys>(&self, keys: &K, span: Span<'_>) -> impl DoubleEndedIterator<Item = u32> + use<'_, K> {
        debug_assert!(span.end.is_none_or(|end| span.start <= end), "callers answer an inverted range themselves");
        let (first, from) = self.seek(keys, span.start);
        let behind_all = (self.fences.len(), self.leaves[self.fences.len()].len());
        let (last, to) = span.end.map_or(behind_all, |end| self.seek(keys, end));
        let part = move |leaf: usize| {
            let marks = if leaf == last { &self.leaves[leaf][..to] } else { &self.leaves[leaf] };
            if leaf == first { &marks[from..] } else { marks }
        };
        (first..=last).flat_map(part).map(|mark| mark.place)
    }

    /// The leaf, and the position in it, right behind the keys that are less than this one.
    fn seek(&self, keys: &impl Keys, key: &[u8]) -> (usize, usize) {
        let head = head_of(key);
        let is_less = |mark: &Mark| mark.compare(keys, head, || key).is_lt();
        let leaf = self.fences.partition_point(is_less);
        (leaf, self.leaves[leaf].partition_point(is_less))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    impl Keys for Vec<Vec<u8>> {
        fn key(&self, place: u32) -> &[u8] {
            &self[place as usize]
        }
    }

    /// Keys that differ around the end of a head, or only in how many zeros they end with.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        (prop::sample::select(&[0usize, 7, 22, 30][..]), prop::collection::vec(0u8..3, 0..4))
            .prop_map(|(zeros, rest)| [vec![0; zeros], rest].concat())
    }

    proptest! {
        #[test]
        fn ranges_are_in_byte_order_whenever_their_keys_came(
            keys in prop::collection::btree_set(key(), 0..60).prop_map(Vec::from_iter).prop_shuffle(),
            early in 0u32..30,
            removed in 0u32..40,
            start in key(),
            end in prop::option::of(key()),
        ) {
            let count = keys.len() as u32;
            let mut order = Order::new(&keys, 0..early.min(count));
            (early..count).for_each(|place| order.insert(&keys, place));
            (0..removed.min(count)).for_each(|place| order.remove(&keys, place));
            let span = Span { start: &start, end: end.as_deref().map(|end| end.max(&start)) };
            let is_inside = |key: &[u8]| span.start <= key && span.end.is_none_or(|end| key < end);
            let mut expected: Vec<u32> = (removed..count).filter(|place| is_inside(keys.key(*place))).collect();
            expected.sort_by_key(|place| keys.key(*place));
            prop_assert_eq!(&order.range(&keys, span).collect::<Vec<_>>(), &expected);
            prop_assert!(order.range(&keys, span).rev().eq(expected.into_iter().rev()));
        }
    }
}
