//! A map whose keys are inserted in rising order, and mostly removed in that order. Both then cost a few instructions.
//!
//! Invariants: the keys rise, the first slot has a value, and at most half of the slots, plus `SLACK`, have none.

use std::collections::VecDeque;

/// Empty slots that are not worth a pass, and the capacity that an empty map keeps.
const SLACK: usize = 1_024;

#[derive(Debug)]
pub(super) struct IdMap<T> {
    slots: VecDeque<(u64, Option<T>)>,
    len: usize,
}

impl<T> Default for IdMap<T> {
    fn default() -> IdMap<T> {
        IdMap { slots: VecDeque::new(), len: 0 }
    }
}

impl<T> IdMap<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn push(&mut self, id: u64, value: T) {
        assert!(self.slots.back().is_none_or(|(last, _)| *last < id), "IDs rise");
        self.slots.push_back((id, Some(value)));
        self.len += 1;
    }

    #[inline]
    fn position(&self, id: u64) -> Option<usize> {
        // Without gaps between the IDs, this is the place.
        let guess = usize::try_from(id.checked_sub(self.slots.front()?.0)?).unwrap_or(usize::MAX);
        if self.slots.get(guess).is_some_and(|(found, _)| *found == id) {
            return Some(guess);
        }
        self.slots.binary_search_by_key(&id, |(id, _)| *id).ok()
    }

    pub fn get(&self, id: u64) -> Option<&T> {
        self.slots[self.position(id)?].1.as_ref()
    }

    #[inline]
    pub fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        let at = self.position(id)?;
        self.slots[at].1.as_mut()
    }

    #[inline]
    pub fn remove(&mut self, id: u64) -> Option<T> {
        let value = if self.first() == Some(id) { self.slots.pop_front()?.1 } else { self.take_within(id) }?;
        self.len -= 1;
        while self.slots.front().is_some_and(|(_, value)| value.is_none()) {
            self.slots.pop_front();
        }
        if self.slots.capacity() > 4 * (self.len + SLACK) || self.slots.len() > 2 * self.len + SLACK {
            self.compact();
        }
        Some(value)
    }

    #[inline(never)]
    fn take_within(&mut self, id: u64) -> Option<T> {
        let at = self.position(id)?;
        self.slots[at].1.take()
    }

    #[cold]
    fn compact(&mut self) {
        self.slots.retain(|(_, value)| value.is_some());
        self.slots.shrink_to(2 * self.len);
    }

    /// The lowest ID.
    #[inline]
    pub fn first(&self) -> Option<u64> {
        self.slots.front().map(|(id, _)| *id)
    }

    /// The entries from `id` on, in order.
    pub fn iter_from(&self, id: u64) -> impl Iterator<Item = (u64, &T)> {
        let slots = self.slots.range(self.slots.partition_point(|(found, _)| *found < id)..);
        slots.filter_map(|(id, value)| Some((*id, value.as_ref()?)))
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.iter_from(0)
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots.iter_mut().filter_map(|(_, value)| value.as_mut())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use stdx::Rng;

    #[test]
    fn it_equals_an_ordered_map_and_stays_small_behind_an_old_entry() {
        let (mut map, mut model, mut rng, mut next) = (IdMap::default(), BTreeMap::new(), Rng::new(1), 100);
        map.push(1, 1);
        model.insert(1, 1);
        for _ in 0..20_000 {
            next += rng.range(1, 3);
            map.push(next, next);
            model.insert(next, next);
            for id in [(); 8].map(|()| next - rng.below(8)) {
                assert_eq!(map.get(id), model.get(&id));
                assert_eq!(map.remove(id), model.remove(&id));
            }
            assert_eq!((map.len(), map.first()), (model.len(), Some(1)));
            assert!(map.slots.len() <= 2 * map.len() + SLACK + 1);
        }
        assert!(map.iter_from(9_000).eq(model.range(9_000..).map(|(id, value)| (*id, value))));
        model.keys().for_each(|id| assert_eq!(map.remove(*id), Some(*id)));
        assert_eq!(map.first(), None);
    }
}
