//! Weighted shuffling. Drawing k of n items costs O(k log n) and one copy of n numbers.

use stdx::Rng;

/// Weights are scaled by this and then raised to at least 1, so that items of weight 0 come last but are not lost.
const SCALE: u64 = 1 << 20;

/// Distinct items with weights.
pub(crate) struct Pool<T> {
    items: Vec<(T, u64)>,
    /// A Fenwick tree: entry `i` holds the sum of the `lowest_bit(i + 1)` weights that end with item `i`.
    sums: Vec<u64>,
    total: u64,
}

impl<T: Ord> Pool<T> {
    /// Equal items become one, with the sum of their weights.
    pub fn new(items: impl IntoIterator<Item = (T, u16)>) -> Pool<T> {
        let scaled = |(item, weight)| (item, (u64::from(weight) * SCALE).max(1));
        let mut items: Vec<(T, u64)> = items.into_iter().map(scaled).collect();
        items.sort_unstable();
        items.dedup_by(|next, kept| {
            let is_equal = next.0 == kept.0;
            kept.1 += if is_equal { next.1 } else { 0 };
            is_equal
        });
        items.shrink_to_fit();
        let mut sums: Vec<u64> = items.iter().map(|(_, weight)| *weight).collect();
        let total = sums.iter().sum();
        for at in 0..sums.len() {
            if parent(at) < sums.len() {
                sums[parent(at)] += sums[at];
            }
        }
        Pool { items, sums, total }
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Every item once. Each comes next with a probability proportional to its weight.
    pub fn shuffled(&self, rng: &mut Rng) -> impl Iterator<Item = &T> {
        let (mut sums, mut total) = (self.sums.clone(), self.total);
        self.items.iter().map(move |_| {
            let mut at = find(&sums, rng.below(total));
            let (item, weight) = &self.items[at];
            total -= weight;
            while at < sums.len() {
                sums[at] -= weight;
                at = parent(at);
            }
            item
        })
    }
}

/// The next entry whose sum includes that of entry `at`.
fn parent(at: usize) -> usize {
    at | (at + 1)
}

/// The first item at which the running sum of weights exceeds `point`.
fn find(sums: &[u64], mut point: u64) -> usize {
    let mut passed = 0;
    for step in (0..=sums.len().ilog2()).rev().map(|power| 1 << power) {
        if let Some(sum) = sums.get(passed + step - 1).filter(|sum| **sum <= point) {
            point -= sum;
            passed += step;
        }
    }
    passed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shuffle_has_every_item_once() {
        let mut rng = Rng::new(1);
        for count in 0..70 {
            let pool = Pool::new((0..count).map(|item| (item, [0, 1, 7, u16::MAX][rng.below(4) as usize])));
            let mut drawn: Vec<u32> = pool.shuffled(&mut rng).copied().collect();
            drawn.sort_unstable();
            assert_eq!(drawn, Vec::from_iter(0..count));
        }
    }

    #[test]
    fn items_come_first_in_proportion_to_their_weights() {
        let (pool, mut rng) = (Pool::new([(0, 1), (1, 0), (2, 3), (3, 2), (3, 4)]), Rng::new(2));
        let mut firsts = [0_i32; 4];
        for _ in 0..10_000 {
            let order: Vec<usize> = pool.shuffled(&mut rng).copied().collect();
            assert_eq!(order[3], 1, "weight 0 comes last");
            firsts[order[0]] += 1;
        }
        let expected = [1000, 0, 3000, 6000];
        assert!(firsts.iter().zip(expected).all(|(seen, expected)| (seen - expected).abs() < 200), "{firsts:?}");
    }
}
