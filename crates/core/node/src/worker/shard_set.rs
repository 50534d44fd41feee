//! The shards that a round has touched.

use stdx::ShardId;

/// An ordered set that keeps its allocation from round to round.
#[derive(Debug, Default)]
pub(super) struct ShardSet {
    /// In ascending order.
    shards: Vec<ShardId>,
}

impl ShardSet {
    #[inline]
    pub fn insert(&mut self, shard: ShardId) {
        match self.shards.last() {
            Some(last) if *last == shard => {}
            Some(last) if *last > shard => self.insert_before_last(shard),
            _ => self.shards.push(shard),
        }
    }

    fn insert_before_last(&mut self, shard: ShardId) {
        if let Err(at) = self.shards.binary_search(&shard) {
            self.shards.insert(at, shard);
        }
    }

    pub fn extend(&mut self, shards: impl IntoIterator<Item = ShardId>) {
        shards.into_iter().for_each(|shard| self.insert(shard));
    }

    /// Empties the set, and returns its shards in ascending order. Give the list back with `recycle`.
    #[inline]
    pub fn take(&mut self) -> Vec<ShardId> {
        std::mem::take(&mut self.shards)
    }

    #[inline]
    pub fn recycle(&mut self, mut taken: Vec<ShardId>) {
        if self.shards.is_empty() {
            taken.clear();
            self.shards = taken;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_each_shard_once_in_order_and_keeps_those_touched_meanwhile() {
        let mut set = ShardSet::default();
        set.extend([3, 3, 7, 1, 3, 5, 7].map(ShardId));
        let taken = set.take();
        assert_eq!(taken, [1, 3, 5, 7].map(ShardId));
        set.insert(ShardId(3));
        set.recycle(taken);
        assert_eq!(set.take(), [ShardId(3)]);
        assert_eq!(set.take(), []);
    }
}
