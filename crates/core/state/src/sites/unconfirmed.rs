//! Writes in a site whose time no other site has confirmed.
//!
//! After a reboot, a cut-off site cannot tell its downtime from an error of its clock. Hiding a key too early is undone when the clock
//! is corrected. A write that took the key for absent would spread that error to all sites, so it is refused.

use super::cells::KeyCells;
use super::journal::Edit;
use crate::ctx::Ctx;
use crate::records::Name;
use crate::reply::{Outcome, fail};
use command::{Command, Group, KeyFlag, KeyUse};

const UNCONFIRMED_EXPIRY: &str = "TRYAGAIN this key has expired only by a clock that no other site has confirmed; this command wrote nothing, retry later";

const UNCONFIRMED_DATE: &str = "TRYAGAIN this deadline has passed only by a clock that no other site has confirmed; this command wrote nothing, give a TTL or retry later";

/// What a site's leader knows about its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SiteTime {
    /// The leader's term.
    pub term: u64,
    /// Its monotonic clock.
    pub monotonic_ms: u64,
    /// The time may be wrong, either way.
    pub is_provisional: bool,
    /// No majority of clocks confirms it at present.
    pub is_disputed: bool,
    /// Set while it may be far ahead.
    pub unconfirmed: Option<UnconfirmedTime>,
    /// The latest forward correction of its node's clock, which may be from before its term.
    pub skipped: Option<SkippedTime>,
}

/// Times that a clock has stepped over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SkippedTime {
    /// The time before the step.
    pub from_ms: u64,
    /// The time after it.
    pub to_ms: u64,
}

impl SkippedTime {
    /// The part between two times, if there is any.
    #[must_use]
    pub fn within(self, from_ms: u64, to_ms: u64) -> Option<SkippedTime> {
        let (from_ms, to_ms) = (self.from_ms.max(from_ms), self.to_ms.min(to_ms));
        (from_ms < to_ms).then_some(SkippedTime { from_ms, to_ms })
    }
}

/// How far a shard's time may be ahead of the true time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnconfirmedTime {
    /// At most this many milliseconds.
    pub lead_ms: u64,
    /// The shard's time when this process started. A TTL that was set since then has run for its true length.
    pub since_ms: u64,
}

/// Corrects the deadlines of the keys that a script's command names, and fails if one of them may still be alive.
pub(crate) fn check_time(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
    if ctx.journal.is_recording() {
        super::provisional::begin_command(ctx, cmd)?;
    }
    UnconfirmedTime::of(ctx)?.map_or(Ok(()), |time| time.check_sources(ctx, cmd))
}

/// Fails if a deadline that a client has named would delete its key, although it may still lie ahead.
pub(crate) fn check_date(ctx: &mut Ctx<'_>, at_ms: u64) -> Outcome<()> {
    let now_ms = ctx.env.now_ms;
    match UnconfirmedTime::of(ctx)? {
        Some(time) if (now_ms.saturating_sub(time.lead_ms)..=now_ms).contains(&at_ms) => fail(UNCONFIRMED_DATE),
        _ => Ok(()),
    }
}

impl UnconfirmedTime {
    fn of(ctx: &mut Ctx<'_>) -> Outcome<Option<UnconfirmedTime>> {
        Ok(if ctx.journal.is_recording() { ctx.staging()?.overlay.site_time.unconfirmed } else { None })
    }

    /// Fails if a command would read or change a key that may still be alive.
    pub(super) fn check_sources(self, ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
        let is_conditional = cmd.check_merges(false).is_err();
        let is_read =
            |key: &KeyUse| is_conditional || key.flags.iter().any(|flag| matches!(flag, KeyFlag::Ro | KeyFlag::Rw));
        cmd.spec.key_uses(&cmd.args).unwrap_or_default().into_iter().filter(is_read).try_for_each(|key| {
            let name = ctx.name(&cmd.args[key.position])?;
            self.check_key(ctx, &name)
        })
    }

    /// Fails if the command has created a key that may still be alive, unless it is a plain `SET`.
    pub(super) fn check(self, ctx: &mut Ctx<'_>, cmd: &Command, edit: &Edit) -> Outcome<()> {
        let is_blind = cmd.spec.group == Group::String && edit.replaces_key() && cmd.check_merges(false).is_ok();
        if is_blind || !edit.is_deleted || ctx.get(edit.name.record())?.is_none() {
            return Ok(());
        }
        self.check_key(ctx, &edit.name)
    }

    fn check_key(self, ctx: &mut Ctx<'_>, name: &Name) -> Outcome<()> {
        let (now_ms, cells) = (ctx.env.now_ms, KeyCells::of_key(ctx, name)?);
        let Some(at_ms) = cells.visible().and(cells.head.deadline()) else { return Ok(()) };
        let is_measured = (self.since_ms..=at_ms).contains(&cells.head.deadline_time());
        if (now_ms.saturating_sub(self.lead_ms)..now_ms).contains(&at_ms) && !is_measured {
            return fail(UNCONFIRMED_EXPIRY);
        }
        Ok(())
    }
}
