//! The reports of nodes that lack disk space for a new replica. The leader of the system shard plans by them.
//!
//! Only another attempt shows whether space has returned, and each attempt costs a copy. So a node's reports expire after a time
//! that grows with the duration of its shortage.

use cluster::ClusterMap;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// The bounds of the time for which reports count. The lower one outlasts the pause between two offers of a snapshot.
const LASTS_MIN: Duration = Duration::from_secs(8);
const LASTS_MAX: Duration = Duration::from_secs(600);
/// After this long without a report, a shortage has ended.
const ENDED: Duration = Duration::from_secs(2 * LASTS_MAX.as_secs());

/// The shortages by node.
#[derive(Debug, Default)]
pub struct Shortages(BTreeMap<u64, Shortage>);

#[derive(Debug)]
struct Shortage {
    began_at: Mono,
    reported_at: Mono,
    /// When each shard was last reported.
    shards: BTreeMap<u32, Mono>,
}

impl Shortages {
    /// Records a report.
    pub fn report(&mut self, shard: ShardId, node: NodeId, now: Mono) {
        let begun = || Shortage { began_at: now, reported_at: now, shards: BTreeMap::new() };
        let shortage = self.0.entry(node.0).or_insert_with(begun);
        shortage.reported_at = now;
        shortage.shards.insert(shard.0, now);
    }

    /// By node, the shards whose reports have not expired.
    pub fn current(&mut self, map: &ClusterMap, now: Mono) -> BTreeMap<u64, BTreeSet<u32>> {
        self.0.retain(|node, shortage| map.nodes.contains_key(node) && now.since(shortage.reported_at) < ENDED);
        let mut current = BTreeMap::new();
        for (node, shortage) in &mut self.0 {
            let lasts = (shortage.reported_at.since(shortage.began_at) / 2).clamp(LASTS_MIN, LASTS_MAX);
            let is_absent = |id: &u32| map.shards.get(id).is_some_and(|s| s.moving || !s.replicas.contains(node));
            shortage.shards.retain(|id, at| is_absent(id) && now.since(*at) < lasts);
            if !shortage.shards.is_empty() {
                current.insert(*node, shortage.shards.keys().copied().collect());
            }
        }
        current
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::{NodeRecord, bootstrap};

    #[test]
    fn reports_count_longer_as_a_shortage_lasts_and_end_when_the_replica_arrives() {
        let record = |id: u64| (id, NodeRecord::at(&format!("n{id}"), [1, 2, 3, 4, 5]));
        let mut map = bootstrap((1..=3).map(record).collect(), 1);
        map.nodes.extend([record(4)]);
        let (mut shortages, second) = (Shortages::default(), |s: u64| Mono(s * 1_000_000_000));
        for (reported, expired) in [(0, 8), (100, 150), (1_000, 1_500), (2_000, 2_600), (9_000, 9_008)] {
            shortages.current(&map, second(reported));
            shortages.report(ShardId(1), NodeId(4), second(reported));
            assert_eq!(shortages.current(&map, second(expired - 1)), BTreeMap::from([(4, [1].into())]));
            assert!(shortages.current(&map, second(expired)).is_empty());
        }
        shortages.report(ShardId(1), NodeId(3), second(9_010));
        assert!(shortages.current(&map, second(9_010)).is_empty(), "node 3 holds its replica");
    }
}
