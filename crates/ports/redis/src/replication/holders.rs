//! The nodes that have the logs of a stream's shards. The cluster map forgets a merged shard before its log is removed.

use cluster::{ClusterMap, NamespaceId};
use node::MERGED_LOG_KEPT;
use std::collections::BTreeMap;
use stdx::{Mono, NodeId, ShardId};

#[derive(Default)]
pub(super) struct Holders {
    /// Each shard's nodes, and when the cluster map last had the shard.
    shards: BTreeMap<ShardId, (Vec<NodeId>, Mono)>,
    /// The shard of slot 0, which no merge removes.
    first: Option<ShardId>,
}

impl Holders {
    /// Takes the placements of the map, and forgets the shards whose logs cannot exist any more.
    pub(super) fn update(&mut self, map: &ClusterMap, namespace: NamespaceId, now: Mono) {
        self.shards.retain(|_, (_, seen_at)| now.since(*seen_at) < MERGED_LOG_KEPT);
        for (id, record) in map.shards.iter().filter(|(_, record)| record.namespace == namespace) {
            self.shards.insert(ShardId(*id), (record.replicas.iter().copied().map(NodeId).collect(), now));
            if record.slots.start == 0 && !record.is_hidden() {
                self.first.get_or_insert(ShardId(*id));
            }
        }
    }

    /// The nodes that may still have the log of a shard that `map` has removed. There are none if the namespace was deleted or restored.
    pub(super) fn of_removed(&self, shard: ShardId, map: &ClusterMap) -> Vec<NodeId> {
        let is_merged = self.first.is_some_and(|first| !map.is_gone(first));
        self.shards.get(&shard).filter(|_| is_merged).map(|(nodes, _)| nodes.clone()).unwrap_or_default()
    }

    pub(super) fn all(&self) -> Vec<(ShardId, NodeId)> {
        self.shards.iter().flat_map(|(shard, (nodes, _))| nodes.iter().map(|node| (*shard, *node))).collect()
    }
}
