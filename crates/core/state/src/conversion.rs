//! Prepares the only shard of a `single` namespace for a split.
//!
//! Such a shard counts its keys by database, and `RENAME` leaves a collection's Sub records in the slot of its old name. One pass over
//! the Meta records counts them by slot, and moves those collections. Its position and counts are in the leader's memory, so the next
//! leader starts again, as it does with the copy of a split. The last step logs the counts.
//!
//! Invariant: behind the position, every key's Sub records lie in its own slot, and the key is counted there.

mod relocation;

pub(crate) use relocation::Relocation;

use crate::ctx::Ctx;
use crate::env::Env;

use crate::overlay::Overlay;
use crate::proposal::{LeaderContext, ProposalBuilder};
use crate::records::{Kind, Record, System};
use crate::reply::Outcome;
use crate::sweep::{living, weight};
use bytes::Bytes;
use command::Reply;
use std::ops::ControlFlow;
use storage::{EngineError, Op, View};

/// The position behind all Meta records.
const END: [u8; 1] = [Kind::Meta as u8 + 1];
/// Counting a key takes about as long as moving so many bytes.
const KEY_BYTES: usize = 128;

/// The key of the record by which a shard of a `single` namespace counts its keys by slot.
pub(crate) const BY_SLOT_KEY: [u8; 2] = [Kind::System as u8, System::CountsBySlot as u8];
pub(crate) const BY_SLOT_VALUE: [u8; 8] = 1u64.to_be_bytes();

/// Whether a shard of a `single` namespace counts its keys by slot.
///
/// # Errors
/// When the engine cannot read.
pub fn counts_by_slot(view: &dyn View) -> Result<bool, EngineError> {
    Ok(view.get(&BY_SLOT_KEY)?.is_some())
}

/// The change after which `counts_by_slot` holds.
#[must_use]
pub fn count_by_slot() -> Op {
    Op::Put(Bytes::from_static(&BY_SLOT_KEY), Bytes::from_static(&BY_SLOT_VALUE))
}

impl Overlay {
    /// Whether this leader has completed a conversion.
    #[must_use]
    pub fn is_converted(&self) -> bool {
        self.numbers.conversion.as_deref() == Some(&END)
    }

    /// Gives up a conversion, so that `RENAME` moves no records again.
    pub fn end_conversion(&mut self) {
        (self.numbers.conversion, self.numbers.relocation) = (None, None);
    }
}

impl ProposalBuilder {
    /// Takes a step that moves about `bytes`.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn convert(&mut self, on: &mut LeaderContext<'_>, env: Env, bytes: usize) -> Result<(), EngineError> {
        self.run(on, env, |ctx| step(ctx, bytes).map(|()| Reply::Null)).map(drop)
    }
}

fn step(ctx: &mut Ctx<'_>, bytes: usize) -> Outcome<()> {
    let is_counted = ctx.counts_by_slot()?;
    let numbers = &mut ctx.staging()?.overlay.numbers;
    if numbers.conversion.is_none() && !is_counted {
        numbers.counts.retain(|(_, slot), _| slot.is_none());
    }
    let mut begun = numbers.relocation.take();
    let from = numbers.conversion.clone().unwrap_or(Bytes::from_static(&[Kind::Meta as u8]));
    let (mut page, mut visited, mut next) = (Vec::new(), 0, Bytes::from_static(&END));
    ctx.scan(&from, &END, &mut |key, value| {
        if visited > bytes / KEY_BYTES {
            next = Bytes::copy_from_slice(key);
            return ControlFlow::Break(());
        }
        visited += weight(key.len() + value.len());
        page.push((Bytes::copy_from_slice(key), value.clone()));
        ControlFlow::Continue(())
    })?;
    let effects_before = ctx.effects_bytes();
    for (key, value) in page {
        ctx.staging()?.overlay.numbers.conversion = Some(key.clone());
        if ctx.effects_bytes() > effects_before + bytes {
            return Ok(());
        }
        let (Some(name), record) = (living(ctx, &key[1..])?, Record::decode(&value)?) else { continue };
        if let Some(home) = record.home()?.filter(|home| home.slot != name.slot())
            && let Some(unfinished) = relocation::step(ctx, (&name, &record, home), begun.take(), bytes)?
        {
            ctx.staging()?.overlay.numbers.relocation = Some(unfinished);
            return Ok(());
        }
        if !is_counted {
            ctx.staging()?.adjust_unlogged(name.keyspace(), Some(name.slot()), 1);
        }
    }
    let staging = ctx.staging()?;
    staging.overlay.numbers.conversion = Some(next);
    if staging.overlay.is_converted() && !is_counted {
        staging.start_counting_by_slot()?;
    }
    Ok(())
}
