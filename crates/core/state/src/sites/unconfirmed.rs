//! Writes in a site whose time no other site has confirmed.
//!
//! After a reboot, a cut-off site cannot tell its downtime from an error of its clock. Hiding a key too early is undone when the clock
//! is corrected. An `INCR` or `HSET` that took the key for absent would replace it in all sites, so it is refused.

use super::cells::KeyCells;
use super::journal::Edit;
use crate::ctx::Ctx;
use crate::reply::{Outcome, fail};
use command::Command;

const UNCONFIRMED_EXPIRY: &str = "TRYAGAIN this key has expired only by a clock that no other site has confirmed; nothing was written, retry later or replace the key with SET or DEL";

/// How far a shard's time may be ahead of the true time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnconfirmedTime {
    /// At most this many milliseconds.
    pub lead_ms: u64,
    /// The shard's time when this process started. A TTL that was set since then has run for its true length.
    pub since_ms: u64,
}

impl UnconfirmedTime {
    /// Fails if the command has created a key that may still be alive, unless it would have replaced that one too.
    pub(super) fn check(self, ctx: &mut Ctx<'_>, cmd: &Command, edit: &Edit) -> Outcome<()> {
        let is_blind = edit.replaces_key() && cmd.check_merges(false).is_ok();
        if is_blind || !edit.is_deleted || ctx.get(edit.name.record())?.is_none() {
            return Ok(());
        }
        let (now_ms, cells) = (ctx.env.now_ms, KeyCells::of_key(ctx, &edit.name)?);
        let Some(at_ms) = cells.visible().and(cells.head.deadline()) else { return Ok(()) };
        let is_measured = (self.since_ms..=at_ms).contains(&cells.head.deadline_time());
        if (now_ms.saturating_sub(self.lead_ms)..now_ms).contains(&at_ms) && !is_measured {
            return fail(UNCONFIRMED_EXPIRY);
        }
        Ok(())
    }
}
