//! TTLs that a site sets before its clock is confirmed. They keep their remaining time when the clock is corrected.
//!
//! ```text
//!   a write notes its TTL beside the head cell ─▶ the leader logs the clock's step ─▶ a sweep moves the noted deadlines ─▶ feed
//! ```
//!
//! A leader has measured the TTLs of its own term, and moves those by the step. An older one may come from another clock. It moves back
//! only as far as it must to have started before this term.
//!
//! Invariants: a step moves a deadline once, and never makes a TTL shorter than it was set. While a sweep is under way, no site deletes
//! a key by this site's time.

use super::cells::KeyCells;
use super::progress::{Progress, Slots};
use super::records::{self, Place};
use super::sweep::STEP_BYTES;
use super::{lapsed, visible};
use crate::ctx::Ctx;
use crate::overlay::Overlay;
use crate::records::{Head, Kind};
use crate::reply::Outcome;
use crate::staging::Staging;
use bytes::Bytes;
use command::Command;
use std::mem::take;

/// The note on a key whose deadline is a duration added to an unconfirmed time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ProvisionalTtl {
    /// The note holds while the key has this deadline.
    pub at_ms: u64,
    /// A time that the same clock has shown: that of the write, or of the key's expiry.
    pub seen_ms: u64,
    /// The number in the feed of the write, or of the last step that has moved it.
    pub number: u64,
}

/// A correction of the shard's time.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct ClockStep {
    /// It applies to the TTLs below this number of the feed.
    #[prost(uint64, tag = "1")]
    number: u64,
    /// Negative if the time went back.
    #[prost(sint64, tag = "2")]
    by_ms: i64,
    /// The TTLs above this number are from the term that saw the step.
    #[prost(uint64, tag = "3")]
    term_number: u64,
    /// By the corrected time, that term had begun by then.
    #[prost(uint64, tag = "4")]
    term_began_ms: u64,
}

/// The sweep that moves deadlines.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Retiming {
    #[prost(message, repeated, tag = "1")]
    steps: Vec<ClockStep>,
    /// The next head cell to visit.
    #[prost(bytes = "bytes", tag = "2")]
    next: Bytes,
}

/// What a site's leader has measured in its term. It outlasts refused proposals.
#[derive(Debug, Default)]
pub struct Term {
    /// The feed's last number before it.
    number: Option<u64>,
    /// The time of its first sweep or step.
    began_ms: Option<u64>,
    has_provisional_ttls: bool,
    /// The steps that it has proposed.
    steps: Vec<ClockStep>,
    /// The sum of the forward steps that were refused, in milliseconds.
    unlogged_ms: i64,
    /// The current command's TTLs, and those of the keys that it may rename or copy.
    candidates: Vec<ProvisionalTtl>,
}

impl Term {
    /// The leader goes on from applied state, whose feed ends at `last`.
    pub(super) fn resume(&mut self, last: u64) {
        self.number.get_or_insert(last);
        for refused in self.steps.drain(..).filter(|step| step.number > last) {
            // A rewind is refused together with its step.
            self.began_ms = self.began_ms.map(|ms| ms.saturating_add_signed(-refused.by_ms.min(0)));
            self.unlogged_ms += refused.by_ms.max(0);
        }
    }
}

impl Overlay {
    /// Whether a step of the time may have been refused. [`ProposalBuilder::note_clock_step`](crate::ProposalBuilder) logs it again.
    #[must_use]
    pub fn may_lack_clock_step(&self) -> bool {
        self.site_term.unlogged_ms > 0 || !self.numbers.knows_site && !self.site_term.steps.is_empty()
    }
}

impl ProvisionalTtl {
    fn after(self, step: &ClockStep) -> ProvisionalTtl {
        let by_ms = match self.number {
            number if number >= step.number => 0,
            // It stays expired. Another write of its deadline could only hit a new key of that name.
            _ if step.by_ms > 0 && self.seen_ms > self.at_ms => 0,
            number if number > step.term_number => step.by_ms,
            _ => (step.term_began_ms as i64).saturating_sub_unsigned(self.seen_ms).min(0),
        };
        let moved = |ms: u64| ms.saturating_add_signed(by_ms).clamp(1, i64::MAX as u64);
        match by_ms {
            0 => self,
            _ => ProvisionalTtl { at_ms: moved(self.at_ms), seen_ms: moved(self.seen_ms), number: step.number },
        }
    }
}

/// Tells a site that the current command has computed this deadline from a duration.
#[inline]
pub(crate) fn note_ttl(ctx: &mut Ctx<'_>, at_ms: u64) -> Outcome<()> {
    if ctx.journal.is_recording() && ctx.staging()?.overlay.site_time.is_provisional {
        let (seen_ms, number) = (ctx.env.now_ms, ctx.staging()?.site().numbering.last + 1);
        term(ctx)?.candidates.push(ProvisionalTtl { at_ms, seen_ms, number });
    }
    Ok(())
}

fn term<'c>(ctx: &'c mut Ctx<'_>) -> Outcome<&'c mut Term> {
    Ok(&mut ctx.staging()?.overlay.site_term)
}

/// Corrects the keys of a command ahead of the sweep, and remembers their TTLs.
pub(super) fn begin_command(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
    let staging = ctx.staging()?;
    staging.overlay.site_term.candidates.clear();
    if !staging.overlay.site_time.is_provisional && staging.site().progress.retiming.is_none() {
        return Ok(());
    }
    for key in cmd.spec.key_uses(&cmd.args).unwrap_or_default() {
        let name = ctx.name(&cmd.args[key.position])?;
        let mut cells = KeyCells::of_key(ctx, &name)?;
        let has_moved = retime(ctx, &mut cells)?;
        term(ctx)?.candidates.extend(cells.provisional_ttl());
        if has_moved {
            cells.save(ctx, None)?;
        }
    }
    Ok(())
}

/// Notes the deadline that the current command has given a key, if it is provisional. A retention rule's limit is a TTL too.
pub(super) fn mark(ctx: &mut Ctx<'_>, cells: &mut KeyCells, head: Head) -> Outcome<()> {
    let Some(at_ms) = head.expire_ms else { return Ok(()) };
    if head.cap.is_some_and(|cap| ctx.env.now_ms.saturating_add(cap.max_age_ms.get()) == at_ms) {
        note_ttl(ctx, at_ms)?;
    }
    let Some(ttl) = term(ctx)?.candidates.iter().rfind(|ttl| ttl.at_ms == at_ms).copied() else { return Ok(()) };
    let site = ctx.staging()?.site();
    if site.progress.has_current_format() {
        cells.set_provisional_ttl(ProvisionalTtl { number: ttl.number.min(site.numbering.last), ..ttl });
        term(ctx)?.has_provisional_ttls = true;
    }
    Ok(())
}

/// Notes that a TTL which this leader has measured has run out, so that no later leader revives the key.
pub(super) fn note_expiry(ctx: &mut Ctx<'_>, cells: &mut KeyCells) -> Outcome<()> {
    let Some(ttl) = cells.provisional_ttl() else { return Ok(()) };
    if Some(ttl.number) > term(ctx)?.number && ctx.staging()?.site().progress.retiming.is_none() {
        cells.set_provisional_ttl(ProvisionalTtl { seen_ms: ttl.at_ms.saturating_add(1), ..ttl });
    }
    Ok(())
}

/// Logs that the shard's time has changed from `from_ms` to `to_ms`, after any step that was refused.
pub(super) fn note_step(ctx: &mut Ctx<'_>, from_ms: u64, to_ms: u64) -> Outcome<()> {
    let (by_ms, refused_ms) = ((to_ms as i64).saturating_sub_unsigned(from_ms), take(&mut term(ctx)?.unlogged_ms));
    let began_ms = *term(ctx)?.began_ms.get_or_insert(from_ms);
    log_step(ctx.staging()?, refused_ms, began_ms);
    log_step(ctx.staging()?, by_ms, began_ms.saturating_add_signed(by_ms));
    Ok(())
}

/// Starts the sweep, if the step can move a deadline.
fn log_step(staging: &mut Staging<'_>, by_ms: i64, term_began_ms: u64) {
    let term = &mut staging.overlay.site_term;
    term.began_ms = Some(term_began_ms);
    let (term_number, may_move) = (term.number.unwrap_or(0), by_ms < 0 || by_ms > 0 && term.has_provisional_ttls);
    if may_move && staging.site().progress.has_current_format() {
        let step = ClockStep { number: staging.site().next_dot().number, by_ms, term_number, term_began_ms };
        staging.overlay.site_term.steps.push(step);
        staging.change_progress(|progress| {
            let retiming = progress.retiming.get_or_insert_default();
            retiming.steps.push(step);
            retiming.next = Bytes::from_static(&[Kind::HeadCell as u8]);
        });
    }
}

/// Visits about `max` keys. Returns whether a sweep was under way.
pub(super) fn sweep(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let (now_ms, term) = (ctx.env.now_ms, term(ctx)?);
    term.began_ms.get_or_insert(now_ms);
    term.candidates.clear();
    let progress = ctx.staging()?.site().progress.clone();
    let Some(retiming) = &progress.retiming else { return Ok(false) };
    let mut scanned = records::scan(ctx, &retiming.next, &[Kind::HeadCell as u8 + 1], max)?;
    let full = ctx.effects_bytes() + STEP_BYTES;
    for (key, _) in scanned.records {
        if ctx.effects_bytes() > full {
            scanned.next = Some(key);
            break;
        }
        let mut cells = KeyCells::read(ctx, &progress, Place::of(&key)?)?;
        if retime(ctx, &mut cells)? {
            cells.save(ctx, None)?;
        }
    }
    let rest = scanned.next.map(|next| Retiming { next, steps: retiming.steps.clone() });
    ctx.staging()?.change_progress(|progress| progress.retiming = rest);
    Ok(true)
}

/// Moves a key's deadline by the steps that it has missed. Returns whether it has moved; the caller then saves the cells.
pub(super) fn retime(ctx: &mut Ctx<'_>, cells: &mut KeyCells) -> Outcome<bool> {
    let site = ctx.staging()?.site();
    let Some(ttl) = corrected(&site.progress, cells) else { return Ok(false) };
    let dot = site.next_dot();
    cells.load_string(ctx)?;
    cells.head.move_deadline(dot, ttl.at_ms);
    cells.set_provisional_ttl(ttl);
    let is_revived = cells.lapsed_at().is_some() && !cells.stays_lapsed(ctx.env.now_ms);
    let members = if is_revived { lapsed::revive(ctx, cells)? } else { Vec::new() };
    let cap = cells.record(ctx)?.1.and_then(|record| record.head.cap);
    visible::show(ctx, cells, members)?;
    cap.into_iter().try_for_each(|cap| visible::show_cap(ctx, cells, cap))?;
    Ok(true)
}

fn corrected(progress: &Progress, cells: &KeyCells) -> Option<ProvisionalTtl> {
    let (steps, old) = (&progress.retiming.as_ref()?.steps, cells.provisional_ttl()?);
    // The numbers of absorbed cells are from another feed.
    let slot = cells.place.slot().into();
    let is_own = progress.lists(Slots { start: slot, end: slot });
    Some(steps.iter().fold(old, ProvisionalTtl::after)).filter(|new| is_own && *new != old)
}
