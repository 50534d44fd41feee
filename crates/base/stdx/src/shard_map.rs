//! A map by shard ID for the path of requests: it iterates in ID order, and a lookup takes a few instructions.
//!
//! Inserting below the highest ID and removing take linear time, so it suits sets that change only with the cluster map.

use crate::ShardId;
use std::collections::BTreeMap;
use std::fmt;
use std::iter::Map;
use std::ops::Index;
use std::slice;

/// The fewest hints.
const HINTS_MIN: usize = 8;

/// See the module. Its methods are those of a `BTreeMap`.
#[derive(Clone)]
pub struct ShardMap<V> {
    /// Sorted by ID.
    entries: Vec<(ShardId, V)>,
    /// By the hash of an ID, the position of one entry with that hash. IDs that collide are found by binary search.
    hints: Vec<u32>,
}

type Iter<'a, V> = Map<slice::Iter<'a, (ShardId, V)>, fn(&'a (ShardId, V)) -> (&'a ShardId, &'a V)>;
type IterMut<'a, V> = Map<slice::IterMut<'a, (ShardId, V)>, fn(&'a mut (ShardId, V)) -> (&'a ShardId, &'a mut V)>;

impl<V> ShardMap<V> {
    /// Fibonacci hashing spreads IDs evenly, also if they have a common stride, as those of one worker do.
    #[inline]
    fn hint_of(&self, id: ShardId) -> usize {
        ((u64::from(id.0.wrapping_mul(0x9e37_79b9)) * self.hints.len() as u64) >> 32) as usize
    }

    #[inline]
    fn position(&self, id: ShardId) -> Option<usize> {
        let hint = *self.hints.get(self.hint_of(id))? as usize;
        if self.entries.get(hint).is_some_and(|(found, _)| *found == id) { Some(hint) } else { self.search(id).ok() }
    }

    #[inline(never)]
    fn search(&self, id: ShardId) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&id, |(found, _)| *found)
    }

    /// Updates the hints of the entries from a position on.
    fn rehash_from(&mut self, mut first: usize) {
        if self.hints.len() < 2 * self.entries.len() {
            (self.hints, first) = (vec![0; HINTS_MIN.max(4 * self.entries.len())], 0);
        }
        for at in first..self.entries.len() {
            let hint = self.hint_of(self.entries[at].0);
            self.hints[hint] = at as u32;
        }
    }

    /// The value of a shard.
    #[inline]
    #[must_use]
    pub fn get(&self, id: &ShardId) -> Option<&V> {
        self.entries.get(self.position(*id)?).map(|(_, value)| value)
    }

    /// The same, to be changed.
    #[inline]
    pub fn get_mut(&mut self, id: &ShardId) -> Option<&mut V> {
        let at = self.position(*id)?;
        self.entries.get_mut(at).map(|(_, value)| value)
    }

    /// Whether a shard has a value.
    #[must_use]
    pub fn contains_key(&self, id: &ShardId) -> bool {
        self.position(*id).is_some()
    }

    /// Sets the value of a shard, and returns the one before.
    pub fn insert(&mut self, id: ShardId, value: V) -> Option<V> {
        if let Some(known) = self.get_mut(&id) {
            return Some(std::mem::replace(known, value));
        }
        self.add(id, value);
        None
    }

    /// Inserts a shard that has no value, and returns its position.
    #[cold]
    fn add(&mut self, id: ShardId, value: V) -> usize {
        let at = self.entries.partition_point(|(found, _)| *found < id);
        self.entries.insert(at, (id, value));
        self.rehash_from(at);
        at
    }

    /// The value of a shard, which gets the default if it has none.
    #[inline]
    pub fn get_or_default(&mut self, id: ShardId) -> &mut V
    where
        V: Default,
    {
        let at = self.position(id).unwrap_or_else(|| self.add(id, V::default()));
        &mut self.entries[at].1
    }

    /// Takes the value of a shard out.
    pub fn remove(&mut self, id: &ShardId) -> Option<V> {
        let at = self.position(*id)?;
        let (_, value) = self.entries.remove(at);
        self.rehash_from(at);
        Some(value)
    }

    /// Keeps only the shards that `keeps` accepts.
    pub fn retain(&mut self, mut keeps: impl FnMut(&ShardId, &mut V) -> bool) {
        self.entries.retain_mut(|(id, value)| keeps(id, value));
        self.rehash_from(0);
    }

    /// The number of shards.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it has no shard.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The shards with their values, in ID order.
    pub fn iter(&self) -> Iter<'_, V> {
        self.entries.iter().map(|(id, value)| (id, value))
    }

    /// The same, to be changed.
    pub fn iter_mut(&mut self) -> IterMut<'_, V> {
        self.entries.iter_mut().map(|(id, value)| (id, value))
    }

    /// The IDs, in order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &ShardId> + Clone {
        self.entries.iter().map(|(id, _)| id)
    }

    /// The values, in ID order.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.entries.iter().map(|(_, value)| value)
    }

    /// The same, to be changed.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.entries.iter_mut().map(|(_, value)| value)
    }
}

impl<V> Default for ShardMap<V> {
    fn default() -> ShardMap<V> {
        ShardMap { entries: Vec::new(), hints: Vec::new() }
    }
}

impl<V: fmt::Debug> fmt::Debug for ShardMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<V> Index<&ShardId> for ShardMap<V> {
    type Output = V;

    fn index(&self, id: &ShardId) -> &V {
        self.get(id).expect("the shard is in the map")
    }
}

impl<V> From<BTreeMap<ShardId, V>> for ShardMap<V> {
    fn from(entries: BTreeMap<ShardId, V>) -> ShardMap<V> {
        entries.into_iter().collect()
    }
}

impl<V> FromIterator<(ShardId, V)> for ShardMap<V> {
    fn from_iter<I: IntoIterator<Item = (ShardId, V)>>(entries: I) -> ShardMap<V> {
        let mut map = ShardMap::default();
        entries.into_iter().for_each(|(id, value)| drop(map.insert(id, value)));
        map
    }
}

impl<'a, V> IntoIterator for &'a ShardMap<V> {
    type Item = (&'a ShardId, &'a V);
    type IntoIter = Iter<'a, V>;

    fn into_iter(self) -> Iter<'a, V> {
        self.iter()
    }
}

impl<'a, V> IntoIterator for &'a mut ShardMap<V> {
    type Item = (&'a ShardId, &'a mut V);
    type IntoIter = IterMut<'a, V>;

    fn into_iter(self) -> IterMut<'a, V> {
        self.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    #[test]
    fn it_agrees_with_a_btree_map() {
        for stride in [1, 4, 1 << 20] {
            let (mut map, mut model, mut rng) = (ShardMap::default(), BTreeMap::new(), Rng::new(stride));
            for step in 0..5_000 {
                let id = ShardId((rng.below(200) * stride) as u32);
                match rng.below(3) {
                    0 => assert_eq!(map.insert(id, step), model.insert(id, step)),
                    1 => assert_eq!(map.remove(&id), model.remove(&id)),
                    _ => assert_eq!(map.get(&id), model.get(&id)),
                }
                assert!(map.iter().eq(&model));
            }
        }
    }

    #[test]
    fn the_shards_of_a_worker_rarely_need_a_search() {
        for workers in 1..=16 {
            let map = ShardMap::from_iter((0..500).map(|n| (ShardId(n * workers), ())));
            let is_hinted = |id: &&ShardId| map.entries[map.hints[map.hint_of(**id)] as usize].0 == **id;
            assert!(map.keys().filter(is_hinted).count() >= 350, "{workers} workers");
        }
    }
}
