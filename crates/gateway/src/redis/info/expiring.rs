//! The `expires` and `avg_ttl` of `INFO keyspace`.
//!
//! Shards keep no such figures, because every write with a time to live would pay for them. They are counted from the
//! expiry index on demand instead. Many clients send `INFO` whenever they connect, so a large count is reused for a time
//! in proportion to its cost.

use crate::context::{Context, Gateway};
use node::ShardHandle;
use parking_lot::Mutex;
use state::ExpiryCount;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::{counting_waits, without_waiting};

/// A count of up to this many keys is never reused after a write.
const ALWAYS_FRESH_MAX: u64 = 1_000;
/// How long a larger count is reused, for each key in it.
const REUSE_PER_KEY: Duration = Duration::from_micros(20);
/// The most keys that `INFO` waits for. A larger count, or one that needs the disk, is renewed in the background.
const FOREGROUND_MAX: u64 = 200_000;

/// The latest count of each local replica that `INFO` has asked about.
#[derive(Debug, Default)]
pub(crate) struct ExpiryCounts(Mutex<BTreeMap<ShardId, Cached>>);

#[derive(Clone, Debug)]
struct Cached {
    count: Arc<ExpiryCount>,
    at: Mono,
    applied: u64,
    /// The background task is to count again.
    is_wanted: bool,
}

impl ExpiryCounts {
    /// The count of a replica that has applied the log up to `index`.
    pub(super) fn get(&self, shard: &ShardHandle, index: u64, cx: Context<'_>) -> Arc<ExpiryCount> {
        if let Some(cached) = self.0.lock().get_mut(&shard.id) {
            let entries = cached.count.entries();
            let reuse = REUSE_PER_KEY * u32::try_from(entries).unwrap_or(u32::MAX);
            let is_recent = entries > ALWAYS_FRESH_MAX && cx.now.since(cached.at) < reuse;
            let is_fresh = is_recent || cached.applied == index;
            if is_fresh || entries >= FOREGROUND_MAX {
                cached.is_wanted |= !is_fresh;
                return cached.count.clone();
            }
        }
        self.renew(shard, FOREGROUND_MAX, cx)
    }

    /// Counts up to `limit` keys. The replica is locked for one read at a time.
    fn renew(&self, shard: &ShardHandle, limit: u64, cx: Context<'_>) -> Arc<ExpiryCount> {
        let applied = shard.local.as_ref().map_or(0, |local| local.replica.applied().index);
        let mut count = ExpiryCount::default();
        let mut is_complete = false;
        while let Some(local) = shard.local.as_ref().filter(|_| !is_complete && count.entries() < limit) {
            let now_ms = shard.time.read_ms(cx.wall, local.replica.applied().stamp_ms);
            // The worker meets the same failure of the engine, and quarantines the replica.
            let mut step = || count.step(&local.replica.long_read_view(), shard.held(), now_ms).unwrap_or(true);
            if limit > FOREGROUND_MAX {
                is_complete = counting_waits(step).0;
            } else if let Ok(has_ended) = without_waiting(&mut step) {
                is_complete = has_ended;
            } else if let Some(previous) = self.0.lock().get_mut(&shard.id) {
                previous.is_wanted = true;
                return previous.count.clone();
            } else {
                break;
            }
        }
        let count = Arc::new(count);
        self.0.lock().insert(shard.id, Cached { count: count.clone(), at: cx.now, applied, is_wanted: !is_complete });
        count
    }
}

impl Gateway {
    /// Renews the counts that are too large for `INFO` to wait for. This may take seconds.
    pub fn count_expiring_keys(&self, cx: Context<'_>) {
        let mut counts = self.expiry_counts.0.lock();
        counts.retain(|shard, _| cx.table.shards.contains_key(shard));
        let wanted: Vec<ShardId> = counts.iter().filter(|(_, cached)| cached.is_wanted).map(|(id, _)| *id).collect();
        drop(counts);
        for shard in wanted.iter().filter_map(|id| cx.table.shards.get(id)) {
            self.expiry_counts.renew(shard, u64::MAX, cx);
        }
    }
}
