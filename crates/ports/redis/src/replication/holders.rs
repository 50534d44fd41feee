//! The nodes that have the logs of a stream's shards. The cluster map forgets a merged shard before its log is removed.

use cluster::{ClusterMap, NamespaceId};
use node::MERGED_LOG_KEPT;
use std::collections::BTreeMap;
use stdx::{Mono, NodeId, ShardId};

/// Each shard's nodes, and when the cluster map last had the shard.
#[derive(Default)]
pub(super) struct Holders(BTreeMap<ShardId, (Vec<NodeId>, Mono)>);

impl Holders {
    /// Takes the placements of the map, and forgets the shards whose logs cannot exist any more.
    pub(super) fn update(&mut self, map: &ClusterMap, namespace: NamespaceId, now: Mono) {
        self.0.retain(|_, (_, seen_at)| now.since(*seen_at) < MERGED_LOG_KEPT);
        for (id, record) in map.shards.iter().filter(|(_, record)| record.namespace == namespace) {
            self.0.insert(ShardId(*id), (record.replicas.iter().copied().map(NodeId).collect(), now));
        }
    }

    pub(super) fn of(&self, shard: ShardId) -> Vec<NodeId> {
        self.0.get(&shard).map(|(nodes, _)| nodes.clone()).unwrap_or_default()
    }

    pub(super) fn all(&self) -> Vec<(ShardId, NodeId)> {
        self.0.iter().flat_map(|(shard, (nodes, _))| nodes.iter().map(|node| (*shard, *node))).collect()
    }
}
