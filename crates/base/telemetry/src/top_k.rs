//! The heaviest items of a weighted stream, in bounded memory: the Misra-Gries summary, purged by its median.

use std::collections::BTreeMap;

/// What is known of one item. Both figures are lower bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// Its total weight. It is short by at most the weight of the whole stream divided by half the capacity.
    pub weight: u64,
    /// How often it occurred.
    pub occurrences: u64,
}

/// Holds at most `CAPACITY` items.
#[derive(Clone, Debug)]
pub struct TopK<K, const CAPACITY: usize>(BTreeMap<K, Tally>);

impl<K, const CAPACITY: usize> Default for TopK<K, CAPACITY> {
    fn default() -> Self {
        TopK(BTreeMap::new())
    }
}

impl<K: Ord, const CAPACITY: usize> TopK<K, CAPACITY> {
    /// Counts one occurrence.
    pub fn add(&mut self, item: K, weight: u64) {
        let tally = self.0.entry(item).or_default();
        *tally = Tally { weight: tally.weight.saturating_add(weight), occurrences: tally.occurrences + 1 };
        if self.0.len() > CAPACITY {
            self.purge();
        }
    }

    /// The items that it holds, in their own order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, Tally)> {
        self.0.iter().map(|(item, tally)| (item, *tally))
    }

    /// Subtracts the median weight from all items, which drops at least half of them.
    fn purge(&mut self) {
        let mut weights: Vec<u64> = self.0.values().map(|tally| tally.weight).collect();
        let median = *weights.select_nth_unstable(CAPACITY / 2).1;
        self.0.retain(|_, tally| {
            tally.weight = tally.weight.saturating_sub(median);
            tally.weight > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavy_items_outlast_any_number_of_light_ones() {
        const ITEMS: u64 = 100_000;
        let mut top = TopK::<u64, 64>::default();
        for at in 0..ITEMS {
            top.add(if at % 10 == 0 { u64::MAX } else { at }, 3);
            assert!(top.iter().count() <= 64);
        }
        let (item, tally) = top.iter().max_by_key(|(_, tally)| tally.weight).unwrap();
        assert_eq!(*item, u64::MAX);
        assert!((3 * ITEMS / 10 - 3 * ITEMS / 32..=3 * ITEMS / 10).contains(&tally.weight), "{tally:?}");
    }
}
