//! The first placement of a new namespace's shards. It follows the planner's preferences, so that no data has to move afterwards.

use super::NamespaceId;
use crate::crowding::Crowding;
use crate::map::{ClusterMap, NodeRecord};

/// A node that may hold the namespace.
struct Candidate {
    node: u64,
    record: NodeRecord,
    /// The map does not say which nodes are down, but repair empties them. So nodes that hold nothing come last.
    is_empty: bool,
    replicas_in_pool: usize,
    replicas: usize,
    leads_in_pool: usize,
    leads: usize,
}

/// Chooses the replicas of one shard after another.
pub(crate) struct Spread {
    candidates: Vec<Candidate>,
    spans_regions: bool,
}

impl Spread {
    pub(crate) fn new(map: &ClusterMap, namespace: NamespaceId) -> Spread {
        let candidate = |node: u64| {
            let held = || map.shards.values().filter(|shard| shard.replicas.contains(&node));
            let in_pool = || held().filter(|shard| map.pool(shard.namespace) == map.pool(namespace));
            Candidate {
                node,
                record: map.nodes[&node].clone(),
                is_empty: held().next().is_none(),
                replicas_in_pool: in_pool().count(),
                replicas: held().count(),
                leads_in_pool: in_pool().filter(|shard| shard.replicas.first() == Some(&node)).count(),
                leads: held().filter(|shard| shard.replicas.first() == Some(&node)).count(),
            }
        };
        let candidates = map.topology().holders(namespace).map(candidate).collect();
        Spread { candidates, spans_regions: map.topology().spans_regions(namespace) }
    }

    /// The nodes of the next shard, its preferred leader first.
    pub(crate) fn next(&mut self, count: usize) -> Vec<u64> {
        assert!((1..=self.candidates.len()).contains(&count), "the replication factor was checked against the nodes");
        for at in 0..count {
            let (chosen, rest) = self.candidates.split_at_mut(at);
            let crowding =
                |c: &Candidate| Crowding::of(&c.record, chosen.iter().map(|other| &other.record), self.spans_regions);
            rest.sort_by_cached_key(|c| (crowding(c), c.is_empty, c.replicas_in_pool, c.replicas, c.node));
        }
        let chosen = &mut self.candidates[..count];
        chosen.sort_by_key(|c| (c.leads_in_pool, c.leads, c.node));
        chosen[0].leads_in_pool += 1;
        chosen[0].leads += 1;
        for candidate in chosen.iter_mut() {
            candidate.replicas_in_pool += 1;
            candidate.replicas += 1;
        }
        chosen.iter().map(|candidate| candidate.node).collect()
    }
}
