//! Namespaces that hold a limited amount of data: caches, which remove keys to make room, and others, which refuse to grow.
//!
//! ```text
//!   CONFIG SET ─▶ Budget, a record of the shard ◀─ each change of a record (Txn::weigh)
//!                   │ exceeded
//!   a command that needs room ─▶ victims: a sample of keys, the least worth first ─▶ deletes in the same log entry
//! ```
//!
//! Invariants: only a leader evicts, and what it evicts is logged as deletes; one command removes a bounded number of keys; without a
//! limit or a storage quota nothing is counted.

mod accesses;
mod budget;
mod policy;
mod samples;
mod victims;

pub use accesses::Accesses;
pub use budget::Budget;
pub use policy::Policy;

pub(crate) use accesses::Usage;
pub(crate) use budget::BUDGET_KEY;
pub(crate) use victims::Victims;

use crate::ctx::{Access, Ctx};
use crate::env::Env;
use crate::keys::parts_bytes;
use crate::notifications::Event;
use crate::overlay::{Hit, Merged};
use crate::proposal::{Leading, ProposalBuilder};
use crate::records::{Name, Record};
use crate::reply::{Outcome, fail, fail_with};
use crate::sweep::has_garbage;
use crate::txn::Txn;
use bytes::Bytes;
use command::{Command, Flag, Reply};
use storage::EngineError;

/// Keys that one command removes at most to make room. When that is not enough it is carried out all the same, and the next one goes on.
const EVICTED_MAX: usize = 64;

/// The same bound in bytes of effects, which keys with long names reach first.
const EVICTED_BYTES_MAX: usize = 4 << 20;

/// Records of the expiry index that one command passes by at most because their keys do not expire: hashes stand there for their fields.
/// The next search goes on behind them. A command that removed a key before is carried out all the same, as beyond `EVICTED_MAX`; any other
/// is refused, because there may be none to remove.
const PASSED_MAX: usize = 200;

/// Records that are counted at once when a limit is set: a small namespace knows its size from then on.
const COUNTED_AT_ONCE: usize = 10_000;

/// Parts of a collection that are read to say how much goes with it.
const PARTS_READ: usize = 16;

/// What a command that needs room is told when there is none.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The same when the namespace is at its storage quota.
const OVER_QUOTA: &str = "OOM the namespace has reached its storage quota; reads and deletes still work";

/// Scripts that Redis would let write beyond `maxmemory` may exceed a storage quota by this part (1/n) of it, plus `OVERDRAFT_BYTES`.
/// Queue libraries need that to finish jobs, but it must not be a way around the quota.
const OVERDRAFT_PART: u64 = 10;
const OVERDRAFT_BYTES: u64 = 1 << 20;

impl Ctx<'_> {
    /// The bytes by which the shard exceeds its part of a storage quota, if it does.
    fn over_quota(&self) -> Option<u64> {
        let Access::Write(txn) = &self.access else { return None };
        let limit = self.env.storage_limit?;
        txn.overlay.numbers.budget.as_ref()?.size().checked_sub(limit)
    }

    /// The reply to a command that needs room while the shard is full. `usual` is that for `maxmemory`.
    pub(crate) fn no_room(&self, usual: &'static str) -> &'static str {
        if self.over_quota().is_some() { OVER_QUOTA } else { usual }
    }

    /// Whether the shard is so far over its storage quota that no script may add data.
    pub(crate) fn is_overdrawn(&self) -> bool {
        let overdraft = |limit| limit / OVERDRAFT_PART + OVERDRAFT_BYTES;
        self.over_quota().zip(self.env.storage_limit).is_some_and(|(excess, limit)| excess > overdraft(limit))
    }
}

impl Txn<'_> {
    /// The shard's budget, which is read once in a reign.
    pub(crate) fn budget(&mut self) -> Result<&mut Budget, EngineError> {
        let budget = &mut self.overlay.numbers.budget;
        match budget {
            Some(budget) => Ok(budget),
            None => Ok(budget.insert(Budget::read(self.base)?)),
        }
    }

    /// The budget, to be changed and logged.
    pub(crate) fn change_budget(&mut self) -> Result<&mut Budget, EngineError> {
        storage::allow_waiting();
        self.draft.budget = true;
        self.budget()
    }

    /// Logs the budget where no other change may be.
    fn log_budget(&mut self) -> Result<(), EngineError> {
        let record = self.change_budget()?.encode();
        self.put(Bytes::from_static(&BUDGET_KEY), record);
        Ok(())
    }

    /// Counts what the change of a record does to the size of the data. (A read that fails here fails again where it matters.)
    pub(crate) fn weigh(&mut self, key: &Bytes, value: Option<&Bytes>) {
        if !self.overlay.numbers.budget.as_ref().is_some_and(|budget| budget.counts(key)) {
            return;
        }
        let old = match self.overlay.get(key) {
            Hit::Decided(_, old) => old.map(Bytes::len),
            Hit::Miss => self.base.get(key).ok().flatten().map(|old| old.len()),
        };
        let weight = |len: Option<usize>| len.map_or(0, |len| key.len() + len);
        if let Some(budget) = &mut self.overlay.numbers.budget {
            budget.change(weight(old), weight(value.map(Bytes::len)));
            self.draft.budget = true;
        }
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
    pub fn found_budget(&mut self, on: &mut Leading<'_>, env: Env, budget: &Budget) -> Result<(), EngineError> {
        self.run(on, env, |ctx| {
            if ctx.get(&BUDGET_KEY)?.is_none() {
                ctx.txn()?.change_budget()?.clone_from(budget);
                ctx.txn()?.log_budget()?;
            }
            Ok(Reply::Null)
        })?;
        Ok(())
    }
}

/// Sets the budget, and counts a small namespace at once.
pub(crate) fn set_budget(ctx: &mut Ctx<'_>, budget: Budget) -> Outcome<()> {
    *ctx.txn()?.change_budget()? = budget;
    // What waits for deletion is not to be counted: then the background counts after it.
    if !has_garbage(ctx)? {
        ctx.txn()?.count_more(COUNTED_AT_ONCE)?;
    }
    Ok(ctx.txn()?.log_budget()?)
}

/// The shard's budget, for whoever only asks.
pub(crate) fn budget(ctx: &mut Ctx<'_>) -> Outcome<Budget> {
    Ok(match &mut ctx.access {
        Access::Read { view, .. } => Budget::read(*view)?,
        Access::Write(txn) => txn.budget()?.clone(),
    })
}

/// Makes room where there is too much, before a command is carried out that may write. One that needs room when there is none is refused.
pub(crate) fn admit(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
    if !cmd.spec.is_readonly() && lacks_room(ctx)? && cmd.spec.flags.has(Flag::DenyOom) {
        fail(ctx.no_room(OUT_OF_MEMORY))
    } else {
        Ok(())
    }
}

/// As `admit`, for the commands of one EXEC.
pub(crate) fn admit_all(ctx: &mut Ctx<'_>, commands: &[Command]) -> Outcome<()> {
    if !commands.iter().all(|cmd| cmd.spec.is_readonly())
        && lacks_room(ctx)?
        && commands.iter().any(|cmd| cmd.spec.flags.has(Flag::DenyOom))
    {
        return fail_with(format!("EXECABORT Transaction discarded because of: {}", ctx.no_room(OUT_OF_MEMORY)));
    }
    Ok(())
}

fn lacks_room(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    ctx.full = ctx.txn()?.budget()?.is_exceeded() && !make_room(ctx, EVICTED_MAX)?;
    ctx.full |= ctx.over_quota().is_some();
    Ok(ctx.full)
}

/// Removes at most `max` keys while there is too much; whether there is room, or will be when this goes on.
fn make_room(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let (mut left, effects_before) = (PASSED_MAX, ctx.effects_bytes());
    for evicted in 0..max {
        let budget = ctx.txn()?.budget()?.clone();
        if !budget.is_exceeded() || ctx.effects_bytes().saturating_sub(effects_before) >= EVICTED_BYTES_MAX {
            return Ok(true);
        }
        let Some((name, record)) = victims::choose(ctx, &budget, &mut left)? else {
            return Ok(left == 0 && evicted > 0);
        };
        ctx.vacate(&name, &record)?;
        ctx.notify(Event::EVICTED, &name)?;
        ctx.txn()?.change_budget()?.evicted += 1;
    }
    Ok(true)
}

/// A step in the background, when nothing waits for deletion: counts what a new limit has to know, and makes room. Gives how many
/// records it dealt with.
pub(crate) fn step(ctx: &mut Ctx<'_>, max: usize) -> Outcome<usize> {
    let (before, has_quota) = (ctx.txn()?.budget()?.clone(), ctx.env.storage_limit.is_some());
    if !before.is_counting() && !has_quota {
        return Ok(0);
    }
    ctx.txn()?.budget()?.set_has_quota(has_quota);
    ctx.txn()?.budget()?.all_swept();
    let counted = ctx.txn()?.count_more(max)?;
    make_room(ctx, EVICTED_MAX.min(max))?;
    let after = ctx.txn()?.budget()?.clone();
    if after != before {
        ctx.txn()?.log_budget()?;
    }
    Ok(counted + (after.evicted - before.evicted) as usize)
}

/// A collection is left to background deletion.
pub(crate) fn discarded(ctx: &mut Ctx<'_>, name: &Name, record: &Record) -> Outcome<()> {
    if ctx.txn()?.budget()?.counts(name.record()) {
        let bytes = parts_bytes(ctx, name, record, PARTS_READ)?;
        ctx.txn()?.change_budget()?.discard(bytes);
    }
    Ok(())
}

/// A database is left to background deletion: its part of the data is taken to be its part of the keys.
pub(crate) fn flushed(ctx: &mut Ctx<'_>, db: u16) -> Outcome<()> {
    if !ctx.txn()?.budget()?.is_counting() {
        return Ok(());
    }
    let mut all = 0;
    for other in ctx.databases()? {
        all += ctx.count_keys(other)?;
    }
    let part = ctx.count_keys(db)?;
    ctx.txn()?.change_budget()?.discard_part(part, all);
    Ok(())
}
