//! Whether two cluster maps mean the same shard by one number. Each side of a fork gives out the same numbers again.

use crate::map::{ClusterMap, ShardRecord};
use std::collections::BTreeSet;

/// Whether both maps describe a shard alike, with no change under way. Preferred leaders and settings may differ.
pub(super) fn is_same_shard(shard: u32, ours: &ClusterMap, theirs: &ClusterMap) -> bool {
    let describe = |map: &ClusterMap| {
        let record = map.shards.get(&shard).filter(|record| is_settled(record))?;
        let namespace = map.namespaces.get(&record.namespace)?;
        let replicas: BTreeSet<u64> = record.replicas.iter().copied().collect();
        let origin = (record.split_off, record.created, record.grown, record.recovered, record.restored_index);
        let owner = (record.namespace, namespace.name.clone(), namespace.generation, record.keyspace.clone());
        Some((owner, record.slots, replicas, origin))
    };
    describe(ours).is_some_and(|described| Some(described) == describe(theirs))
}

fn is_settled(record: &ShardRecord) -> bool {
    !record.moving && record.forming.is_none() && record.merging.is_none() && !record.is_hidden()
}
