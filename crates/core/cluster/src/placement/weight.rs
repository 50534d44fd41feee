//! Balances bytes and requests among nodes with equal shard counts. A heavy node swaps a heavy shard for a light node's light
//! shard, so the counts stay the same.
//!
//! This converges: each swap closes at least a quarter of the gap between the two nodes, and small gaps are tolerated.

use super::{Load, Planner, Step, led_by, place, swapped};
use crate::map::ShardRecord;
use crate::namespace::{Layout, NamespaceId};

/// A gap is tolerated if it is below the heavier node's total divided by this.
const TOLERATED_ONE_IN: u64 = 5;

/// The quantity to balance.
#[derive(Clone, Copy)]
enum Weight {
    /// Requests in a second, which weigh on the leader.
    Requests,
    /// Bytes, which weigh on every replica.
    Bytes,
}

impl Weight {
    fn of(self, load: &Load) -> u64 {
        match self {
            Weight::Requests => load.rate.amount,
            Weight::Bytes => load.size.amount,
        }
    }

    fn lies_on(self, shard: &ShardRecord, node: u64) -> bool {
        match self {
            Weight::Requests => shard.replicas.first() == Some(&node),
            Weight::Bytes => shard.replicas.contains(&node),
        }
    }

    /// A smaller gap is not worth an election, or a copy.
    fn gap_min(self) -> u64 {
        match self {
            Weight::Requests => 1_000,
            Weight::Bytes => 1 << 30,
        }
    }

    fn describe(self, amount: u64) -> String {
        match self {
            Weight::Requests => format!("serves {amount} requests a second"),
            Weight::Bytes => format!("holds {} MiB", amount >> 20),
        }
    }
}

impl Planner<'_> {
    /// The two steps of a swap. Leaders come first, because they move no data.
    pub(super) fn weigh(&self) -> Option<[Step; 2]> {
        let weights = [Some(Weight::Requests), (self.rules.moves_max >= 2).then_some(Weight::Bytes)];
        let mut sharded = self.map.namespaces.iter().filter(|(_, namespace)| namespace.layout == Layout::Sharded);
        sharded.find_map(|(id, _)| weights.into_iter().flatten().find_map(|weight| self.even_out(*id, weight)))
    }

    fn even_out(&self, namespace: NamespaceId, weight: Weight) -> Option<[Step; 2]> {
        let total = |node: u64| self.weighted_shards(namespace, weight, node).map(|(amount, ..)| amount).sum::<u64>();
        let able = self.usable.iter().filter(|node| self.map.topology().may_hold(**node, namespace));
        let mut nodes: Vec<(u64, u64)> = able.map(|node| (total(*node), *node)).collect();
        nodes.sort_unstable();
        let (most, heavy) = nodes.pop()?;
        let is_far = |least: u64| most - least >= weight.gap_min().max(most / TOLERATED_ONE_IN);
        nodes.into_iter().take_while(|(least, _)| is_far(*least)).find_map(|(least, light)| {
            let movable = |from: u64, to: u64| {
                let weighted_shards = self.weighted_shards(namespace, weight, from);
                weighted_shards
                    .filter_map(move |(amount, id, shard)| Some((amount, id, self.shifted(weight, shard, from, to)?)))
            };
            let gap = most - least;
            let back = movable(light, heavy).min()?;
            let gap_after = |amount: u64| gap.abs_diff(2 * amount.saturating_sub(back.0));
            let forth = movable(heavy, light).min_by_key(|(amount, ..)| gap_after(*amount))?;
            let (has, gets) = (weight.describe(most), weight.describe(least));
            let reason =
                format!("node {heavy} {has} and node {light} {gets}; they exchange shards {} and {}", forth.1, back.1);
            let step = |(_, id, replicas)| place(id, &self.map.shards[&id], replicas, reason.clone());
            (gap_after(forth.0) <= gap - gap / 4).then(|| [forth, back].map(step))
        })
    }

    /// The shards that weigh on a node, each with its weight.
    fn weighted_shards(
        &self,
        namespace: NamespaceId,
        weight: Weight,
        node: u64,
    ) -> impl Iterator<Item = (u64, u32, &ShardRecord)> {
        let own = self.map.shards_of(namespace).filter(move |(_, shard)| weight.lies_on(shard, node));
        own.map(move |(id, shard)| (self.seen.loads.get(&id.0).map_or(0, |load| weight.of(load)), id.0, shard))
    }

    /// The replicas after a shard's weight moves from `from` to `to`, if the other rules allow that.
    fn shifted(&self, weight: Weight, shard: &ShardRecord, from: u64, to: u64) -> Option<Vec<u64>> {
        if shard.moving || !self.has_majority(shard) {
            return None;
        }
        match (weight, shard.replicas.contains(&to)) {
            (Weight::Requests, true) => Some(led_by(shard, to)),
            (Weight::Bytes, false) => self.keeps_spread(shard, from, to).then(|| swapped(shard, from, to)),
            _ => None,
        }
    }
}
