//! Divides the value cache. Replicas with a cache share use a partition of their own, and all others share the rest.

use super::cache::Cache;
use super::store::Store;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::ShardId;

/// A part of the value cache, and the replicas that use it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CacheShare {
    /// Its percentage of the cache.
    pub percent: u64,
    /// The shards of the replicas.
    pub shards: Vec<ShardId>,
}

/// The value caches of a store.
pub(super) struct Partitions {
    pub(super) common: Arc<Cache>,
    reserved: Mutex<Reserved>,
}

struct Reserved {
    total_bytes: u64,
    /// The percentage and the cache, by the caller's name for the share.
    caches: BTreeMap<u32, (u64, Arc<Cache>)>,
}

impl Partitions {
    pub(super) fn new(total_bytes: u64) -> Partitions {
        let reserved = Mutex::new(Reserved { total_bytes, caches: BTreeMap::new() });
        Partitions { common: Arc::new(Cache::new(total_bytes)), reserved }
    }

    pub(super) fn set_capacity(&self, total_bytes: u64) {
        self.reserved.lock().total_bytes = total_bytes;
        self.resize();
    }

    /// Evicts outside the lock, which metrics take too. Of two concurrent calls, the later one wins.
    fn resize(&self) {
        let mut applied = Vec::new();
        loop {
            let wanted = self.capacities();
            if wanted.iter().map(|(_, bytes)| *bytes).eq(applied.iter().copied()) {
                return;
            }
            wanted.iter().for_each(|(cache, bytes)| cache.set_capacity(*bytes));
            applied = wanted.into_iter().map(|(_, bytes)| bytes).collect();
        }
    }

    fn capacities(&self) -> Vec<(Arc<Cache>, u64)> {
        let reserved = self.reserved.lock();
        let part = |(percent, cache): &(u64, Arc<Cache>)| (cache.clone(), reserved.total_bytes / 100 * percent);
        let mut all: Vec<_> = reserved.caches.values().map(part).collect();
        let rest = reserved.total_bytes.saturating_sub(all.iter().map(|(_, bytes)| bytes).sum());
        all.push((self.common.clone(), rest));
        all
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Arc<Cache>> + use<> {
        self.capacities().into_iter().map(|(cache, _)| cache)
    }
}

impl Store {
    /// Gives each share its own partition of the value cache. A replica that changes its partition starts cold. Shrinking a
    /// partition evicts before this returns. The caller must hold no `ReadGuard`.
    pub fn set_cache_shares(&self, shares: &BTreeMap<u32, CacheShare>) {
        let shared = &self.inner.shared;
        let mut by_shard = BTreeMap::new();
        let mut reserved = shared.caches.reserved.lock();
        let mut before = std::mem::take(&mut reserved.caches);
        for (name, CacheShare { percent, shards }) in shares {
            let fresh = || Arc::new(Cache::new(reserved.total_bytes / 100 * percent));
            let cache = before.remove(name).map_or_else(fresh, |(_, cache)| cache);
            by_shard.extend(shards.iter().map(|shard| (*shard, cache.clone())));
            reserved.caches.insert(*name, (*percent, cache));
        }
        drop(reserved);
        shared.caches.resize();
        for replica in self.replicas() {
            let cache = by_shard.get(&replica.shard).unwrap_or(&shared.caches.common);
            let is_elsewhere = !Arc::ptr_eq(&replica.state.read().cache, cache);
            if is_elsewhere {
                // A new owner makes the replica's earlier entries in this cache unreachable.
                let mut state = replica.state.write();
                (state.owner, state.cache) = (shared.next_owner(), cache.clone());
            }
        }
    }
}
