//! Nodes that have refused a new replica for lack of disk space, although they may not count as full.
//!
//! Balancing avoids such a node. Another shard may be smaller, so a replica that has no other place still tries it.

use super::Planner;
use crate::map::ShardRecord;
use crate::namespace::NamespaceId;

impl ShardRecord {
    /// The nodes that a move in progress adds.
    pub fn newcomers(&self) -> impl Iterator<Item = u64> + '_ {
        self.replicas.iter().copied().filter(|node| !self.from.is_empty() && !self.from.contains(node))
    }
}

impl Planner<'_> {
    /// The node that a shard is moving to and does not fit on.
    pub(super) fn too_small(&self, id: u32, shard: &ShardRecord) -> Option<u64> {
        shard.newcomers().find(|node| self.seen.lacks_space(*node, id))
    }

    /// The best node for one more replica, or else a node that has lacked space only for other shards.
    pub(super) fn best_or_last_resort(&self, id: u32, namespace: NamespaceId, others: &[u64]) -> Option<u64> {
        let untried = self.short_of_space.iter().copied().filter(|node| !self.seen.lacks_space(*node, id));
        self.best(namespace, others).or_else(|| self.best_of(untried, namespace, others))
    }
}
