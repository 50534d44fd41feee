//! The figures of `INFO` that describe a shard's data.

use crate::ctx::Ctx;
use crate::directory::Directory;
use crate::env::Env;
use crate::eviction::{self, Budget};
use crate::read::reader;
use crate::records::{self, Record};
use crate::reply::{Outcome, Stop};
use crate::split;
use bytes::Bytes;
use command::SlotRange;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::AtomicU64;
use stdx::Rng;
use storage::{EngineError, View};

/// The entries of the expiry index that one step of a count visits.
const STEP_ENTRIES: usize = 1_000;
/// The index also lists hashes of which only fields expire. Telling them apart costs a lookup, so only this many
/// entries are checked.
const CHECKED_ENTRIES_MAX: u64 = 10_000;

/// Lookup counters of one replica since it was opened. They have their own cache line, because every read writes them.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct KeyCounters {
    /// Reads of a key that exists.
    pub hits: AtomicU64,
    /// Reads of a key that does not exist.
    pub misses: AtomicU64,
    /// Keys that were deleted because they expired.
    pub expired: AtomicU64,
    /// Distinguishes one series of counts from the next. The reader of the counters sets it.
    pub series: AtomicU64,
}

/// One line of `INFO keyspace`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DatabaseStats {
    /// The database.
    pub db: u16,
    /// Its keys.
    pub keys: u64,
    /// Its keys with a time to live.
    pub expires: u64,
    /// Their mean time to live.
    pub avg_ttl_ms: u64,
}

/// The size of a shard's data.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DataStats {
    /// Its memory limit and usage.
    pub budget: Budget,
    /// The databases that have keys, if keys were counted.
    pub databases: Vec<DatabaseStats>,
}

impl DataStats {
    /// Reads applied state. Keys are counted only if `expiring` is given.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn read(
        view: &dyn View,
        directory: &Directory,
        env: Env,
        expiring: Option<&ExpiryCount>,
    ) -> Result<DataStats, EngineError> {
        match DataStats::of(&mut reader(view, directory, env, &mut Rng::new(0)), expiring) {
            Ok(stats) => Ok(stats),
            Err(Stop::Reply(_)) => Ok(DataStats::default()),
            Err(Stop::Engine(error)) => Err(error),
        }
    }

    pub(crate) fn of(ctx: &mut Ctx<'_>, expiring: Option<&ExpiryCount>) -> Outcome<DataStats> {
        let mut stats = DataStats { budget: eviction::budget(ctx)?, databases: Vec::new() };
        let Some(expiring) = expiring else { return Ok(stats) };
        for db in ctx.databases()? {
            let keys = ctx.count_keys(db)?;
            if keys > 0 {
                let (count, deadlines) = expiring.by_keyspace.get(&ctx.keyspace(db)?).copied().unwrap_or_default();
                let mean_deadline = u64::try_from(deadlines / u128::from(count.max(1))).unwrap_or(u64::MAX);
                let avg_ttl_ms = mean_deadline.saturating_sub(ctx.env.now_ms);
                stats.databases.push(DatabaseStats { db, keys, expires: count.min(keys), avg_ttl_ms });
            }
        }
        Ok(stats)
    }
}

/// A count of the keys that have a time to live. It walks the expiry index in steps, between which the state may change.
#[derive(Clone, Debug, Default)]
pub struct ExpiryCount {
    /// The number of keys and the sum of their deadlines.
    by_keyspace: BTreeMap<u32, (u64, u128)>,
    entries: u64,
    /// Where the next step starts; `None` before the first.
    next: Option<Bytes>,
}

impl ExpiryCount {
    /// The index entries visited so far.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Counts the next entries, of the slots in `held`. Returns whether the count is complete.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn step(&mut self, view: &dyn View, held: Option<SlotRange>, now_ms: u64) -> Result<bool, EngineError> {
        // Starting at the present skips the tombstones of all keys that have expired.
        let start = self.next.take().unwrap_or_else(|| Bytes::copy_from_slice(&records::expiry_start(now_ms)));
        let mut found = Vec::new();
        view.scan(&start, &records::expiry_start(u64::MAX), &mut |key, _| {
            if found.len() == STEP_ENTRIES {
                self.next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            found.extend(
                records::locator_of_expiry(key).map(|(at, locator)| (at, records::meta_of_locator(0, locator))),
            );
            ControlFlow::Continue(())
        })?;
        for (due_ms, name) in found {
            self.entries += 1;
            let deadline = if self.entries > CHECKED_ENTRIES_MAX {
                Some(due_ms)
            } else {
                let record = view.get(name.record())?.map(|value| Record::decode(&value)).transpose()?;
                record.and_then(|record| record.head.expire_ms)
            };
            if let Some(deadline) = deadline.filter(|_| split::holds(held, &name)) {
                let (count, deadlines) = self.by_keyspace.entry(name.keyspace()).or_default();
                *count += 1;
                *deadlines += u128::from(deadline);
            }
        }
        Ok(self.next.is_none())
    }
}
