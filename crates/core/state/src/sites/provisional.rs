//! TTLs that a site sets before its clock is confirmed. They keep their remaining time when the clock is corrected.
//!
//! ```text
//!   a write notes its TTL beside the head cell ─▶ the leader logs the clock's step ─▶ a sweep moves the noted deadlines ─▶ feed
//! ```
//!
//! While there are such TTLs, the leader logs its time every second. Of the time between that and the next leader's, the part that
//! the new leader's node has skipped is a step. The rest is a *gap*. It counts as an outage, unless a rewind follows, which may only undo it.
//!
//! Invariants: a step moves a deadline once, and a rewind shortens no TTL. While a sweep is under way, no site deletes a key by this
//! site's time.

use super::cells::KeyCells;
use super::progress::{Progress, Slots};
use super::records::{self, Place};
use super::sweep::STEP_BYTES;
use super::{SiteTime, lapsed, visible};
use crate::ctx::Ctx;
use crate::keys;
use crate::overlay::Overlay;
use crate::records::{Head, Kind};
use crate::reply::Outcome;
use crate::staging::Staging;
use bytes::Bytes;
use command::Command;

/// A smaller gain on the monotonic clock is no step.
const STEP_MS_MIN: u64 = 3_000;
const READING_INTERVAL_MS: u64 = 1_000;

/// The note on a key whose deadline is a duration added to an unconfirmed time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ProvisionalTtl {
    /// The note holds while the key has this deadline.
    pub at_ms: u64,
    /// The number of the write in the feed.
    pub written: u64,
    /// That of the last step that has moved it, or else of the write.
    pub moved: u64,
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
    /// A recent one, by the time that the deadlines follow.
    #[prost(message, required, tag = "2")]
    reading: Reading,
    /// The steps of the sweep that is under way.
    #[prost(message, repeated, tag = "3")]
    steps: Vec<ClockStep>,
    /// The next head cell that it visits.
    #[prost(bytes = "bytes", tag = "4")]
    next: Bytes,
    #[prost(message, repeated, tag = "5")]
    gaps: Vec<ClockStep>,
}

/// A leader's clocks at one moment.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct Reading {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    monotonic_ms: u64,
    #[prost(uint64, tag = "3")]
    time_ms: u64,
}

impl Reading {
    fn of(staging: &Staging<'_>, time_ms: u64) -> Reading {
        let SiteTime { term, monotonic_ms, .. } = staging.overlay.site_time;
        Reading { term, monotonic_ms, time_ms }
    }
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
    fn after(self, step: &ClockStep, gaps: &[ClockStep]) -> ProvisionalTtl {
        let at_ms = if self.moved >= step.number {
            self.at_ms
        } else if step.to_ms < step.from_ms {
            let gaps = gaps.iter().filter(|gap| (self.written..step.number).contains(&gap.number));
            let undone_ms: u64 = gaps.map(|gap| gap.to_ms - gap.from_ms).sum();
            self.at_ms.saturating_sub((step.from_ms - step.to_ms).saturating_sub(undone_ms)).max(1)
        } else if self.at_ms < step.from_ms {
            // It stays expired. Another write of its deadline could only hit a new key of that name.
            self.at_ms
        } else {
            self.at_ms.saturating_add(step.to_ms - step.from_ms).min(i64::MAX as u64)
        };
        if at_ms == self.at_ms { self } else { ProvisionalTtl { at_ms, moved: step.number, ..self } }
    }
}

/// Tells a site that the current command has computed this deadline from a duration.
#[inline]
pub(crate) fn note_ttl(ctx: &mut Ctx<'_>, at_ms: u64) -> Outcome<()> {
    if ctx.journal.is_recording() && ctx.staging()?.overlay.site_time.is_provisional {
        let site = ctx.staging()?.site();
        let next = site.numbering.last + 1;
        site.provisional_ttls.push(ProvisionalTtl { at_ms, written: next, moved: next });
    }
    Ok(())
}

/// Corrects the keys of a command ahead of the sweep, and remembers their TTLs.
pub(super) fn begin_command(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
    let site = ctx.staging()?.site();
    site.provisional_ttls.clear();
    let first_number = site.progress.episode.as_ref().map(|episode| episode.first_number);
    if first_number.is_none() && site.first_lapsed.is_none() {
        return Ok(());
    }
    for name in keys::named_by(ctx, cmd)? {
        let mut cells = KeyCells::of_key(ctx, &name)?;
        let has_changed = lapsed::follow_clock(ctx, &mut cells)?;
        let ttl = cells.provisional_ttl().filter(|ttl| first_number.is_some_and(|first| ttl.written >= first));
        ctx.staging()?.site().provisional_ttls.extend(ttl);
        if has_changed {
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
    let ttl = site.provisional_ttls.iter().rfind(|ttl| ttl.at_ms == at_ms);
    let Some(ttl) = ttl.filter(|_| site.progress.has_current_format()) else { return Ok(()) };
    let [written, moved] = [ttl.written, ttl.moved].map(|number| number.min(site.numbering.last));
    cells.set_provisional_ttl(ProvisionalTtl { at_ms, written, moved });
    if site.progress.episode.is_none() {
        let episode = Episode { first_number: written, reading: Reading::of(staging, time_ms), ..Episode::default() };
        staging.change_progress(|progress| progress.episode = Some(episode));
    }
    Ok(())
}

/// Compares the shard's time with the monotonic clock, and logs a gap, a forward step, a reading, or the end of the episode.
pub(super) fn review(staging: &mut Staging<'_>, now_ms: u64) {
    let (now, time) = (Reading::of(staging, now_ms), staging.overlay.site_time);
    let progress = &staging.site().progress;
    let Some(last) = progress.episode.as_ref().map(|episode| episode.reading) else { return };
    let is_measured = last.term == now.term;
    let from_ms = last.time_ms + if is_measured { now.monotonic_ms.saturating_sub(last.monotonic_ms) } else { 0 };
    let has_leapt = now_ms >= from_ms + STEP_MS_MIN;
    let skipped = time.skipped.and_then(|skipped| skipped.within(from_ms, now_ms));
    if has_leapt && is_measured {
        log_step(staging, from_ms, now_ms);
    } else if let Some(step) = skipped.filter(|step| !is_measured && step.to_ms - step.from_ms >= STEP_MS_MIN) {
        log_gap(staging, from_ms, step.from_ms);
        log_step(staging, step.from_ms, step.to_ms);
        change_episode(staging, |episode| episode.reading = now);
    } else if !time.is_provisional && !time.is_disputed && !progress.is_retiming() {
        staging.change_progress(|progress| progress.episode = None);
    } else if !is_measured || now.monotonic_ms >= last.monotonic_ms + READING_INTERVAL_MS {
        log_gap(staging, from_ms, now_ms);
        change_episode(staging, |episode| episode.reading = now);
    }
}

fn log_gap(staging: &mut Staging<'_>, from_ms: u64, to_ms: u64) {
    if to_ms >= from_ms + STEP_MS_MIN {
        let gap = ClockStep { number: staging.site().next_dot().number, from_ms, to_ms };
        change_episode(staging, |episode| episode.gaps.push(gap));
    }
}

/// Starts the sweep, if there are provisional TTLs.
pub(super) fn log_step(staging: &mut Staging<'_>, from_ms: u64, to_ms: u64) {
    if staging.site().progress.episode.is_some() {
        let step = ClockStep { number: staging.site().next_dot().number, from_ms, to_ms };
        let reading = Reading::of(staging, to_ms);
        change_episode(staging, |episode| {
            episode.steps.push(step);
            (episode.reading, episode.next) = (reading, Bytes::from_static(&[Kind::HeadCell as u8]));
        });
    }
}

fn change_episode(staging: &mut Staging<'_>, change: impl FnOnce(&mut Episode)) {
    staging.change_progress(|progress| change(progress.episode.as_mut().expect("the site has provisional TTLs")));
}

/// Visits about `max` keys. Returns whether a sweep was under way.
pub(super) fn sweep(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let site = ctx.staging()?.site();
    site.provisional_ttls.clear();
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
    let is_own = old.written >= episode.first_number && progress.lists(Slots { start: slot, end: slot });
    Some(episode.steps.iter().fold(old, |ttl, step| ttl.after(step, &episode.gaps))).filter(|new| is_own && *new != old)
}
