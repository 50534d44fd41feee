//! TTLs that a site sets before its clock is confirmed. They keep their remaining time when the clock is corrected.
//!
//! ```text
//!   a write notes its TTL beside the head cell ─▶ the leader logs the clock's step ─▶ a sweep moves the noted deadlines ─▶ feed
//! ```
//!
//! While there are such TTLs, the leader logs its time every second. The next leader cannot tell the time without a leader from a step
//! of the clock, and takes it for one. So the TTLs stand still while the site is down.
//!
//! Invariants: a step moves a deadline once, and no TTL ends before it has run for its length. While a sweep is under way, no site
//! deletes a key by this site's time.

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

/// A smaller gain on the monotonic clock is no step.
const STEP_MS_MIN: u64 = 3_000;
const LOGGED_TIME_INTERVAL_MS: u64 = 1_000;

/// The note on a key whose deadline is a duration added to an unconfirmed time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ProvisionalTtl {
    /// The note holds while the key has this deadline.
    pub at_ms: u64,
    /// The number in the feed of the write, or of the last step that has moved it.
    pub number: u64,
}

/// A change of the shard's time.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct ClockStep {
    /// It applies to the TTLs below this number of the feed.
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, tag = "2")]
    from_ms: u64,
    #[prost(uint64, tag = "3")]
    to_ms: u64,
}

/// Lasts from a site's first provisional TTL until a majority of clocks confirms its time, and all deadlines have moved.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Episode {
    /// Notes below this number of the feed are from earlier episodes.
    #[prost(uint64, tag = "1")]
    first_number: u64,
    /// A recent time of the clock that the deadlines follow.
    #[prost(uint64, tag = "2")]
    time_ms: u64,
    /// The steps of the sweep that is under way.
    #[prost(message, repeated, tag = "3")]
    steps: Vec<ClockStep>,
    /// The next head cell that it visits.
    #[prost(bytes = "bytes", tag = "4")]
    next: Bytes,
}

/// A leader's state.
#[derive(Debug, Default)]
pub(super) struct Measurement {
    /// The monotonic clock and the shard's time at the last review, in milliseconds.
    reading: Option<(u64, u64)>,
    /// The current command's TTLs, and those of the keys that it may rename or copy.
    candidates: Vec<ProvisionalTtl>,
}

impl Progress {
    /// Whether deadlines are being moved.
    pub fn is_retiming(&self) -> bool {
        self.episode.as_ref().is_some_and(|episode| !episode.steps.is_empty())
    }
}

impl Overlay {
    /// Whether a site's leader has to call [`review_clock`](crate::ProposalBuilder::review_clock) whenever the time has changed.
    #[must_use]
    pub fn may_have_provisional_ttls(&self) -> bool {
        !self.numbers.knows_site || self.numbers.site.as_ref().is_some_and(|site| site.progress.episode.is_some())
    }
}

impl ProvisionalTtl {
    fn after(self, step: &ClockStep) -> ProvisionalTtl {
        // It stays expired. Another write of its deadline could only hit a new key of that name.
        let has_run_out = self.at_ms < step.from_ms && step.from_ms < step.to_ms;
        if self.number >= step.number || has_run_out {
            return self;
        }
        let at_ms = self.at_ms.saturating_add(step.to_ms).saturating_sub(step.from_ms);
        ProvisionalTtl { at_ms: at_ms.clamp(1, i64::MAX as u64), number: step.number }
    }
}

/// Tells a site that the current command has computed this deadline from a duration.
#[inline]
pub(crate) fn note_ttl(ctx: &mut Ctx<'_>, at_ms: u64) -> Outcome<()> {
    if ctx.journal.is_recording() && ctx.staging()?.overlay.site_time.is_provisional {
        let site = ctx.staging()?.site();
        site.measurement.candidates.push(ProvisionalTtl { at_ms, number: site.numbering.last + 1 });
    }
    Ok(())
}

/// Corrects the keys of a command ahead of the sweep, and remembers their TTLs.
pub(super) fn begin_command(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
    let site = ctx.staging()?.site();
    site.measurement.candidates.clear();
    let Some(first_number) = site.progress.episode.as_ref().map(|episode| episode.first_number) else { return Ok(()) };
    for key in cmd.spec.key_uses(&cmd.args).unwrap_or_default() {
        let name = ctx.name(&cmd.args[key.position])?;
        let mut cells = KeyCells::of_key(ctx, &name)?;
        let has_moved = retime(ctx, &mut cells)?;
        let ttl = cells.provisional_ttl().filter(|ttl| ttl.number >= first_number);
        ctx.staging()?.site().measurement.candidates.extend(ttl);
        if has_moved {
            cells.save(ctx, None)?;
        }
    }
    Ok(())
}

/// Notes the deadline that the current command has given a key, if it is provisional. A retention rule's limit is a TTL too.
pub(super) fn mark(ctx: &mut Ctx<'_>, cells: &mut KeyCells, head: Head) -> Outcome<()> {
    let (Some(at_ms), time_ms) = (head.expire_ms, ctx.env.now_ms) else { return Ok(()) };
    if head.cap.is_some_and(|cap| time_ms.saturating_add(cap.max_age_ms.get()) == at_ms) {
        note_ttl(ctx, at_ms)?;
    }
    let staging = ctx.staging()?;
    let site = staging.site();
    let ttl = site.measurement.candidates.iter().rfind(|ttl| ttl.at_ms == at_ms);
    let Some(ttl) = ttl.filter(|_| site.progress.has_current_format()) else { return Ok(()) };
    let number = ttl.number.min(site.numbering.last);
    cells.set_provisional_ttl(ProvisionalTtl { at_ms, number });
    if site.progress.episode.is_none() {
        site.measurement.reading = None;
        let episode = Episode { first_number: number, time_ms, ..Episode::default() };
        staging.change_progress(|progress| progress.episode = Some(episode));
    }
    Ok(())
}

/// Compares the shard's time with the monotonic clock, and logs a forward step, the time, or the end of the episode.
pub(super) fn review(ctx: &mut Ctx<'_>, monotonic_ms: u64) -> Outcome<()> {
    let (now_ms, staging) = (ctx.env.now_ms, ctx.staging()?);
    let may_step = staging.overlay.site_time.is_provisional || staging.overlay.site_time.is_disputed;
    let site = staging.site();
    let Some(logged_ms) = site.progress.episode.as_ref().map(|episode| episode.time_ms) else { return Ok(()) };
    let last = site.measurement.reading.replace((monotonic_ms, now_ms));
    let expected_ms = last.map_or(logged_ms, |(at, time_ms)| time_ms + monotonic_ms.saturating_sub(at));
    if now_ms >= expected_ms + STEP_MS_MIN {
        log_step(staging, expected_ms, now_ms);
    } else if !may_step && !site.progress.is_retiming() {
        staging.change_progress(|progress| progress.episode = None);
    } else if now_ms >= logged_ms + LOGGED_TIME_INTERVAL_MS {
        change_episode(staging, |episode| episode.time_ms = now_ms);
    }
    Ok(())
}

/// Starts the sweep, if there are provisional TTLs.
pub(super) fn log_step(staging: &mut Staging<'_>, from_ms: u64, to_ms: u64) {
    let site = staging.site();
    if site.progress.episode.is_some() {
        let step = ClockStep { number: site.next_dot().number, from_ms, to_ms };
        site.measurement.reading.iter_mut().for_each(|(_, time_ms)| *time_ms = to_ms);
        change_episode(staging, |episode| {
            episode.steps.push(step);
            (episode.time_ms, episode.next) = (to_ms, Bytes::from_static(&[Kind::HeadCell as u8]));
        });
    }
}

fn change_episode(staging: &mut Staging<'_>, change: impl FnOnce(&mut Episode)) {
    staging.change_progress(|progress| change(progress.episode.as_mut().expect("the site has provisional TTLs")));
}

/// Visits about `max` keys. Returns whether a sweep was under way.
pub(super) fn sweep(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let site = ctx.staging()?.site();
    site.measurement.candidates.clear();
    let progress = site.progress.clone();
    let Some(episode) = progress.episode.as_ref().filter(|_| progress.is_retiming()) else { return Ok(false) };
    let mut scanned = records::scan(ctx, &episode.next, &[Kind::HeadCell as u8 + 1], max)?;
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
    change_episode(ctx.staging()?, |episode| match scanned.next {
        Some(next) => episode.next = next,
        None => episode.steps.clear(),
    });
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
    let (episode, old) = (progress.episode.as_ref()?, cells.provisional_ttl()?);
    // The numbers of absorbed cells are from another feed.
    let slot = cells.place.slot().into();
    let is_own = old.number >= episode.first_number && progress.lists(Slots { start: slot, end: slot });
    Some(episode.steps.iter().fold(old, ProvisionalTtl::after)).filter(|new| is_own && *new != old)
}
