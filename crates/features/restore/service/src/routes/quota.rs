//! Keeps the restore of a tenant's admin within the storage quotas of its namespaces.
//!
//! A backup's size says little about its logical size, so the hidden shards are measured once they are loaded.

use super::publish::{APPLY_ATTEMPTS, not_applied};
use super::{ask, for_each_shard, namespace_of};
use api::{Error, ErrorCode};
use bytes::Bytes;
use cluster::{ClusterMap, Feature, Resource, RestoreMessage, RestoreStep};
use command::Reply;
use host::Node;
use std::collections::BTreeMap;
use stdx::{ShardId, Size};

/// A restore may exceed a quota by this fraction, as one in so many: a full namespace is over its quota by its last writes.
const TOLERANCE_ONE_IN: u64 = 10;

/// Fails if a namespace of the restore is larger than its quota allows.
pub(super) async fn check(node: &Node, map: &ClusterMap, restore: u32) -> Result<(), Error> {
    if !map.cluster_version.allows(Feature::RestoreQuotas) {
        return Ok(());
    }
    let mut limited = BTreeMap::<_, Vec<ShardId>>::new();
    for (shard, record) in map.restore_shards(restore) {
        let of_namespace = map.namespace_of(shard).and_then(|id| map.namespace_limit(id, Resource::Storage));
        let of_keyspace = record.retention.quota_bytes.filter(|bytes| *bytes > 0);
        if let Some(quota) = of_namespace.into_iter().chain(of_keyspace).min() {
            limited.entry((namespace_of(map, shard), quota)).or_default().push(shard);
        }
    }
    for ((name, quota), shards) in limited {
        let bytes: u64 = for_each_shard(shards, |shard| measure(node, shard)).await?.iter().map(|(_, it)| it).sum();
        if bytes > quota.saturating_add(quota / TOLERANCE_ONE_IN) {
            let (bytes, quota) = (Size(bytes), Size(quota));
            let why = format!(
                "namespace {name:?} would hold {bytes}, and its storage quota is {quota}; \
                 ask an admin of the cluster to raise that, or to restore"
            );
            return Err(Error::new(ErrorCode::LimitExceeded, why));
        }
    }
    Ok(())
}

async fn measure(node: &Node, shard: ShardId) -> Result<u64, Error> {
    let (mut total, mut cursor) = (0, Bytes::new());
    loop {
        let (bytes, next) = page(node, shard, cursor).await?;
        (total, cursor) = (total + bytes, next);
        if cursor.is_empty() {
            return Ok(total);
        }
    }
}

/// The bytes of a page, and the next cursor.
async fn page(node: &Node, shard: ShardId, cursor: Bytes) -> Result<(u64, Bytes), Error> {
    let message = RestoreMessage { step: RestoreStep::Measure, payload: cursor };
    for _ in 0..APPLY_ATTEMPTS {
        if let Reply::Array(parts) = ask(node, shard, message.clone()).await?
            && let [Reply::Integer(bytes), Reply::Bulk(next)] = &parts[..]
        {
            return Ok((bytes.unsigned_abs(), next.clone()));
        }
    }
    Err(not_applied(shard))
}
