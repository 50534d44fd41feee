//! Sites tell each other which keys their clients use, because an eviction deletes a key in all of them.
//!
//! This is a hint between leaders. It is not logged, and not repeated when it is lost.

use crate::ctx::Ctx;
use crate::eviction::Used;
use crate::reply::Outcome;

/// Uses are reported once the shard has filled this percentage of its limit.
const REPORTED_FROM_PERCENT: u64 = 50;

/// A key that was used since the last report.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct KeyUse {
    #[prost(uint32, tag = "1")]
    db: u32,
    #[prost(fixed32, tag = "2")]
    hash: u32,
    /// Its LFU counter.
    #[prost(uint32, tag = "3")]
    frequency: u32,
}

pub(super) fn take(ctx: &mut Ctx<'_>) -> Outcome<Vec<KeyUse>> {
    let budget = ctx.staging()?.budget()?;
    let share = budget.limit / u64::from(budget.shards);
    let is_wanted = share > 0 && budget.policy.ranks_by_use() && budget.size() >= share / 100 * REPORTED_FROM_PERCENT;
    let (used, mut uses) = (ctx.accesses().take_used(is_wanted), Vec::new());
    for db in ctx.databases()?.filter(|_| !used.is_empty()) {
        let keyspace = ctx.keyspace(db)?;
        let in_db = used.iter().filter(|used| used.keyspace == keyspace);
        uses.extend(in_db.map(|used| KeyUse { db: db.into(), hash: used.hash, frequency: used.frequency.into() }));
    }
    Ok(uses)
}

pub(super) fn adopt(ctx: &mut Ctx<'_>, uses: &[KeyUse]) -> Outcome<()> {
    let databases = ctx.databases()?;
    for KeyUse { db, hash, frequency } in uses.iter().copied().filter(|used| used.db < databases.end.into()) {
        let used =
            Used { keyspace: ctx.keyspace(db as u16)?, hash, frequency: frequency.try_into().unwrap_or(u8::MAX) };
        ctx.accesses().adopt(used, ctx.env.now_ms);
    }
    Ok(())
}
