//! Memory limits and storage quotas. At its limit, a namespace evicts keys or refuses to grow.
//!
//! ```text
//!   CONFIG SET ─▶ Budget, a record of the shard ◀─ each change of a record (Staging::weigh)
//!                   │ exceeded
//!   a command that may write ─▶ victims: a sample of keys, least valuable first ─▶ deletes in the same log entry
//! ```
//!
//! The shards of a `single` namespace share one limit, and evict within `rations`.
//!
//! Invariants: only a leader evicts, and evictions are logged as deletes; one command evicts a bounded number of keys;
//! without a limit or a storage quota nothing is counted.

mod accesses;
mod adopted;
mod budget;
mod policy;
mod rations;
mod samples;
mod victims;

pub use accesses::Accesses;
pub(crate) use adopted::{Adopted, count_adopted};
pub use budget::Budget;
pub use policy::Policy;
pub use rations::{Candidates, Others, Ration, Rule, divide};

pub(crate) use accesses::{Usage, Used};
pub(crate) use budget::BUDGET_KEY;
pub(crate) use victims::Victims;

use crate::ctx::{Access, Ctx};
use crate::env::Env;
use crate::keys::parts_bytes;
use crate::notifications::Event;
use crate::overlay::{Hit, Merged};
use crate::proposal::{LeaderContext, ProposalBuilder};
use crate::records::{Name, Record};
use crate::reply::{Outcome, fail, fail_with};
use crate::staging::{Staging, cached};
use crate::sweep::has_garbage;
use bytes::Bytes;
use command::{Command, Flag, Reply, SlotRange};
use storage::EngineError;

/// The most keys that one command evicts. If that is not enough, the command still runs, and the next one continues.
const EVICTED_MAX: usize = 64;

/// The same bound in bytes of effects, which keys with long names reach first.
const EVICTED_BYTES_MAX: usize = 4 << 20;

/// The most records of the expiry index that one command skips: those of hashes in which only fields expire. The next
/// search resumes after them. At this limit a command still runs if it has evicted a key, as at `EVICTED_MAX`.
/// Otherwise it is refused, because there may be no key to evict.
const SKIPPED_MAX: usize = 200;

/// Records that are counted at once when a limit is set, so that a small namespace knows its size immediately.
const COUNTED_AT_ONCE: usize = 10_000;

/// A shard reports candidates once its namespace has filled this percentage of its limit.
const NEARLY_FULL_PERCENT: u64 = 75;

/// Sub-records that are sampled to estimate a collection's size.
const PARTS_READ: usize = 16;

/// The error for a `denyoom` command when the namespace is at `maxmemory`.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The same when the namespace is at its storage quota.
const OVER_QUOTA: &str = "OOM the namespace has reached its storage quota; reads and deletes still work";

/// Scripts that Redis would let write beyond `maxmemory` may exceed a storage quota by this part (1/n) of it, plus `OVERDRAFT_BYTES`.
/// Queue libraries need that to finish jobs, but it must not be a way around the quota.
const OVERDRAFT_PART: u64 = 10;
const OVERDRAFT_BYTES: u64 = 1 << 20;

impl Ctx<'_> {
    /// The bytes by which the shard exceeds its part of a storage quota, if it does.
    pub(crate) fn over_quota(&self) -> Option<u64> {
        if let Some(speculation) = &self.speculation {
            return speculation.fullness.over_quota;
        }
        let Access::Write(staging) = &self.access else { return None };
        let limit = self.env.storage_limit?;
        staging.overlay.numbers.budget.as_ref()?.size().checked_sub(limit)
    }

    /// The error line for a `denyoom` command while the shard is full. `usual` is the line for `maxmemory`.
    pub(crate) fn oom_error(&self, usual: &'static str) -> &'static str {
        if self.over_quota().is_some() { OVER_QUOTA } else { usual }
    }

    /// Whether the shard is so far over its storage quota that no script may add data.
    pub(crate) fn is_overdrawn(&self) -> bool {
        let overdraft = |limit| limit / OVERDRAFT_PART + OVERDRAFT_BYTES;
        self.over_quota().zip(self.env.storage_limit).is_some_and(|(excess, limit)| excess > overdraft(limit))
    }
}

impl Staging<'_> {
    /// The shard's budget, which is read once per term.
    #[inline]
    pub(crate) fn budget(&mut self) -> Result<&mut Budget, EngineError> {
        cached(&mut self.overlay.numbers.budget, || Budget::read(self.base))
    }

    /// Makes the budget that of the part of a namespace with these slots.
    pub(crate) fn share_budget(&mut self, slots: SlotRange) -> Result<(), EngineError> {
        let (others, budget) = (self.overlay.elsewhere, self.budget()?);
        budget.share_by(slots);
        budget.elsewhere = Some(if others.slots == slots { others } else { Others::UNKNOWN });
        Ok(())
    }

    /// The budget, to be changed and logged.
    pub(crate) fn change_budget(&mut self) -> Result<&mut Budget, EngineError> {
        storage::allow_waiting();
        self.draft.budget = true;
        self.budget()
    }

    /// Writes the budget now, because the entry may have no other change.
    fn log_budget(&mut self) -> Result<(), EngineError> {
        let record = self.change_budget()?.encode();
        self.put(Bytes::from_static(&BUDGET_KEY), record);
        Ok(())
    }

    /// Updates the data size for the change of a record. A read error is ignored here: it recurs where the value
    /// matters.
    #[inline]
    pub(crate) fn weigh(&mut self, key: &Bytes, value: Option<&Bytes>) {
        if self.overlay.numbers.budget.as_ref().is_some_and(|budget| budget.counts(key)) {
            self.weigh_counted(key, value);
        }
    }

    #[inline(never)]
    fn weigh_counted(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let old = match self.overlay.get(key) {
            Hit::Decided(_, old) => old.map(Bytes::len),
            Hit::Miss => self.base.get(key).ok().flatten().map(|old| old.len()),
        };
        self.weigh_known(key, value, old);
    }

    /// As `weigh`, with the length of the record's old value.
    pub(crate) fn weigh_known(&mut self, key: &Bytes, value: Option<&Bytes>, old_len: Option<usize>) {
        let weight = |len: Option<usize>| len.map_or(0, |len| key.len() + len);
        if let Some(budget) = self.overlay.numbers.budget.as_mut().filter(|budget| budget.counts(key)) {
            budget.change(weight(old_len), weight(value.map(Bytes::len)));
            self.draft.budget = true;
        }
    }

    /// Puts or deletes a record of a copy, whose bytes count as garbage.
    pub(crate) fn write_uncharged(&mut self, key: Bytes, value: Option<Bytes>) {
        let before = self.overlay.numbers.budget.as_ref().map_or(0, Budget::live_bytes);
        match value {
            Some(value) => self.put(key, value),
            None => self.delete(key),
        }
        self.overlay.numbers.budget.iter_mut().for_each(|budget| budget.set_live_bytes(before));
    }

    /// Counts at most `max` records that are not counted yet, when a limit was set.
    fn count_more(&mut self, max: usize) -> Result<usize, EngineError> {
        let mut budget = self.budget()?.clone();
        if budget.is_complete() {
            return Ok(0);
        }
        let counted = budget.count(&Merged::new(self.base, self.overlay), max)?;
        *self.change_budget()? = budget;
        Ok(counted)
    }
}

impl ProposalBuilder {
    /// Gives the shard this budget unless one was ever set.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn init_budget(&mut self, on: &mut LeaderContext<'_>, env: Env, budget: &Budget) -> Result<(), EngineError> {
        self.run(on, env, |ctx| {
            if ctx.get(&BUDGET_KEY)?.is_none() {
                ctx.staging()?.change_budget()?.clone_from(budget);
                ctx.staging()?.log_budget()?;
            }
            Ok(Reply::Null)
        })?;
        Ok(())
    }

    /// Samples what one of several shards could evict. `None` while its namespace has no need to know.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn sample_candidates(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
    ) -> Result<Option<Candidates>, EngineError> {
        let mut candidates = None;
        self.run(on, env, |ctx| {
            let budget = ctx.staging()?.budget()?.clone();
            let is_nearly_full =
                |others: Others| budget.size() + others.bytes >= budget.limit / 100 * NEARLY_FULL_PERCENT;
            if budget.limit > 0 && budget.policy != Policy::NoEviction && budget.elsewhere.is_some_and(is_nearly_full) {
                candidates = Some(victims::sample(ctx, &budget, SKIPPED_MAX)?);
            }
            Ok(Reply::Null)
        })?;
        Ok(candidates)
    }
}

/// Sets the budget, and counts a small namespace at once.
pub(crate) fn set_budget(ctx: &mut Ctx<'_>, budget: Budget) -> Outcome<()> {
    *ctx.staging()?.change_budget()? = budget;
    // Garbage must not be counted. If there is any, the background count starts after its deletion.
    if !has_garbage(ctx)? {
        ctx.staging()?.count_more(COUNTED_AT_ONCE)?;
    }
    Ok(ctx.staging()?.log_budget()?)
}

/// A copy of the shard's budget.
pub(crate) fn budget(ctx: &mut Ctx<'_>) -> Outcome<Budget> {
    Ok(match &mut ctx.access {
        Access::Read { view, .. } => Budget::read(*view)?,
        Access::Write(staging) => staging.budget()?.clone(),
    })
}

/// Evicts keys if needed before a command that may write. Refuses a `denyoom` command if the shard stays full.
#[inline(always)]
pub(crate) fn admit(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
    if !cmd.spec.is_readonly() && is_full_after_eviction(ctx)? && cmd.spec.flags.has(Flag::DenyOom) {
        fail(ctx.oom_error(OUT_OF_MEMORY))
    } else {
        Ok(())
    }
}

/// As `admit`, for the commands of one EXEC.
pub(crate) fn admit_all(ctx: &mut Ctx<'_>, commands: &[Command]) -> Outcome<()> {
    if !commands.iter().all(|cmd| cmd.spec.is_readonly())
        && is_full_after_eviction(ctx)?
        && commands.iter().any(|cmd| cmd.spec.flags.has(Flag::DenyOom))
    {
        return fail_with(format!("EXECABORT Transaction discarded because of: {}", ctx.oom_error(OUT_OF_MEMORY)));
    }
    Ok(())
}

#[inline(always)]
pub(crate) fn is_full_after_eviction(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    ctx.full = ctx.staging()?.budget()?.is_exceeded() && !evict(ctx, EVICTED_MAX)?;
    ctx.full |= ctx.speculation.as_ref().map_or_else(|| ctx.over_quota().is_some(), |run| run.fullness.is_full);
    Ok(ctx.full)
}

/// Evicts at most `max` keys while the shard is over its limit. Returns whether it is within the limit, or further
/// eviction, here or on other shards, can get it there.
#[inline(never)]
fn evict(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let (mut left, effects_before) = (SKIPPED_MAX, ctx.effects_bytes());
    for evicted in 0..max {
        let budget = ctx.staging()?.budget()?.clone();
        if !budget.is_exceeded() || ctx.effects_bytes().saturating_sub(effects_before) >= EVICTED_BYTES_MAX {
            return Ok(true);
        }
        let Some((name, record)) = victims::choose(ctx, &budget, &mut left)? else {
            return Ok(budget.ration().is_some() || (left == 0 && evicted > 0));
        };
        if budget.ration().is_some_and(|ration| victims::exceeds(ctx, budget.policy, &name, &record, ration.worth_max))
        {
            return Ok(true);
        }
        if crate::sites::defers_eviction(ctx)? {
            return Ok(true);
        }
        if ctx.is_locked(&name) {
            continue;
        }
        if record.expired(ctx.env.now_ms) && crate::sites::keeps_expired_keys(ctx)? {
            // Another site may have renewed it, and an eviction would delete it there.
            ctx.remove_expired(&name, &record)?;
            crate::sites::record(ctx)?;
            crate::sites::note_own_change(ctx, budget.size())?;
            continue;
        }
        ctx.vacate(&name, &record)?;
        crate::sites::record(ctx)?;
        crate::sites::note_own_change(ctx, budget.size())?;
        ctx.notify(Event::EVICTED, &name)?;
        ctx.staging()?.change_budget()?.evicted += 1;
    }
    Ok(true)
}

/// One background step, run when there is no garbage: continues the size count, and evicts. Returns how many records it
/// processed.
pub(crate) fn step(ctx: &mut Ctx<'_>, max: usize) -> Outcome<usize> {
    let (before, has_quota) = (ctx.staging()?.budget()?.clone(), ctx.env.storage_limit.is_some());
    if !before.is_counting() && !has_quota {
        return Ok(0);
    }
    ctx.staging()?.budget()?.set_has_quota(has_quota);
    let uncounted = ctx.staging()?.overlay.numbers.adopted.bytes();
    ctx.staging()?.budget()?.all_swept(uncounted);
    let counted = ctx.staging()?.count_more(max)?;
    evict(ctx, EVICTED_MAX.min(max))?;
    let after = ctx.staging()?.budget()?.clone();
    if after != before {
        ctx.staging()?.log_budget()?;
    }
    Ok(counted + (after.evicted - before.evicted) as usize)
}

/// Accounts for a collection that became garbage. Without `known_bytes`, its size is estimated.
pub(crate) fn discarded(ctx: &mut Ctx<'_>, name: &Name, record: &Record, known_bytes: Option<u64>) -> Outcome<()> {
    let staging = ctx.staging()?;
    if staging.budget()?.counts(name.record())
        && !record.home()?.is_some_and(|home| staging.overlay.numbers.adopted.remove(home.version))
    {
        let bytes = if let Some(bytes) = known_bytes { bytes } else { parts_bytes(ctx, name, record, PARTS_READ)? };
        ctx.staging()?.change_budget()?.discard(bytes);
    }
    Ok(())
}

/// Accounts for a flushed database. Its share of the bytes is estimated from its share of the keys.
pub(crate) fn flushed(ctx: &mut Ctx<'_>, db: u16) -> Outcome<()> {
    if !ctx.staging()?.budget()?.is_counting() {
        return Ok(());
    }
    let mut all = 0;
    for other in ctx.databases()? {
        all += ctx.count_keys(other)?;
    }
    let part = ctx.count_keys(db)?;
    ctx.staging()?.change_budget()?.discard_part(part, all);
    Ok(())
}
