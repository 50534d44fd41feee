//! Merges a page of another site's feed.

use super::cells::{Holder, KeyCells, Member, VISITED_AT_ONCE};
use super::horizon::Horizon;
use super::page::{KeyChange, Page, RetentionCap};
use super::progress::{Link, Progress};
use super::records::{COLLECTIONS, Place, TAGS};
use super::{branches, lapsed, settings, visible};
use crate::ctx::Ctx;
use crate::records::Cap;
use crate::reply::Outcome;
use bytes::Bytes;
use crdt::{Cell, Dot};
use std::sync::Arc;
use stdx::codec::Reader;

/// A link's time is logged once in such an interval even without news, so that the next leader knows the lag.
const LOGGED_SYNC_MS: u64 = 15_000;

/// The decoded cells of a key.
struct Incoming {
    place: Place,
    head: Cell,
    members: Vec<Member>,
    live_collections: u32,
    is_abridged: bool,
    cap: Option<Cap>,
}

impl Incoming {
    fn decode(change: &KeyChange) -> Option<Incoming> {
        let cell = |bytes: &Bytes| Cell::read(&mut Reader::new(bytes.clone())).ok();
        let members = change.members.iter().map(|member| {
            let collection = Some(member.collection as usize).filter(|at| *at < COLLECTIONS.len())?;
            Some(Member { collection, name: member.name.clone(), cell: cell(&member.cell)? })
        });
        let place = Place::new(change.db, change.slot.try_into().ok()?, &change.key);
        let (head, members) = (cell(&change.head)?, members.collect::<Option<_>>()?);
        Some(Incoming {
            place,
            head,
            members,
            live_collections: change.live_collections,
            is_abridged: change.is_abridged,
            cap: change.cap.and_then(RetentionCap::to_cap),
        })
    }

    /// Whether the key exists at the source without a deadline.
    fn is_persistent(&self) -> bool {
        (self.head.has_value() || self.live_collections != 0) && self.head.deadline().is_none()
    }

    /// Whether this site has the values that the page leaves out.
    fn can_be_completed(&self, ctx: &mut Ctx<'_>, progress: &Progress) -> Outcome<bool> {
        let (slot, mut head) = (self.place.slot(), self.head.clone());
        branches::apply_joins(ctx, &mut head, slot)?;
        let own = KeyCells::read(ctx, progress, self.place.clone())?.head;
        Ok(head.is_completed_by(&own, |dot| progress.horizon.covers(dot, slot)))
    }

    /// Applies the known joins, and looks for writes that this site has lost.
    fn prepare(&mut self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        for cell in self.members.iter_mut().map(|member| &mut member.cell).chain([&mut self.head]) {
            branches::apply_joins(ctx, cell, self.place.slot())?;
            cell.dots().try_for_each(|dot| branches::observe(ctx, dot))?;
        }
        Ok(())
    }
}

pub(super) fn merge_page(ctx: &mut Ctx<'_>, page: &Page) -> Outcome<bool> {
    let site = ctx.staging()?.site();
    let (progress, is_own) = (site.progress.clone(), page.asker_epoch == site.pulling_epoch());
    let is_wanted = is_own && progress.exchanges_with(page.site) && progress.membership.slots.covers(page.slots);
    let is_at_cursor =
        |link: &Link| link.site == page.site && link.slots.covers(page.slots) && link.cursor == page.from;
    let Some(at) = progress.links.iter().position(is_at_cursor).filter(|_| is_wanted) else { return Ok(false) };
    let Some(keys) = page.keys.iter().map(Incoming::decode).collect::<Option<Vec<_>>>() else { return Ok(false) };
    page.settings.iter().try_for_each(|setting| settings::merge(ctx, setting))?;
    page.joins.iter().try_for_each(|join| branches::receive_join(ctx, *join))?;
    for incoming in keys.iter().filter(|incoming| incoming.is_abridged) {
        if !incoming.can_be_completed(ctx, &progress)? {
            // The next pull asks for whole values.
            ctx.staging()?.change_progress(|progress| progress.links[at].complete = 0);
            return Ok(false);
        }
    }
    let theirs = page.horizon.joined(ctx)?;
    theirs.dots().try_for_each(|dot| branches::observe(ctx, dot))?;
    note_horizons(ctx, page, &theirs)?;
    if page.doubts_deadlines && !keys.is_empty() {
        branches::doubt_deadlines(ctx)?;
    }
    let progress = ctx.staging()?.site().progress.clone();
    keys.into_iter().try_for_each(|incoming| merge_key(ctx, &progress, page, &theirs, incoming))?;
    advance_link(ctx, at, page, &theirs)?;
    Ok(true)
}

/// Remembers what other sites have collected. The entry that moves the link logs that.
fn note_horizons(ctx: &mut Ctx<'_>, page: &Page, theirs: &Horizon) -> Outcome<()> {
    let mut known = page.horizon_elsewhere.joined(ctx)?;
    let progress = &mut ctx.staging()?.site().progress;
    known.inherit(theirs);
    known.inherit(&progress.horizon_elsewhere);
    let known = known.beyond(&progress.horizon);
    Arc::make_mut(progress).horizon_elsewhere = known;
    Ok(())
}

/// Moves the link at this position past a page whose cells are merged.
fn advance_link(ctx: &mut Ctx<'_>, at: usize, page: &Page, theirs: &Horizon) -> Outcome<()> {
    let (now_ms, staging) = (ctx.env.now_ms, ctx.staging()?);
    let site = staging.site();
    let (old, mut horizon, mut caught_up_at) =
        (site.progress.links[at], site.progress.horizon.clone(), site.progress.branches.caught_up_at);
    let mut new = Link { slots: page.slots, cursor: page.to, ..old };
    if page.is_restart {
        (new.complete, new.report) = (0, None);
    }
    if page.report.is_some() && site.progress.branches.are_enabled() {
        horizon.inherit(theirs);
        if new.report.is_none() {
            caught_up_at = site.numbering.last;
        }
    }
    if page.report.is_some() {
        new =
            Link { complete: page.to.number, report: page.report, synced_ms: page.made_ms, received_ms: now_ms, ..new };
    }
    // A report alone is not worth an entry: the next leader gets another.
    let logged = |link: Link| (link.cursor, link.complete, link.synced_ms / LOGGED_SYNC_MS);
    let is_only_report = logged(new) == logged(old) && horizon == site.progress.horizon;
    site.relays.follow(page);
    if page.site < site.progress.membership.site {
        site.evictions.note_older_site(now_ms);
    }
    let advance = |progress: &mut Progress| {
        (progress.links[at], progress.horizon, progress.branches.caught_up_at) = (new, horizon, caught_up_at);
        progress.links.extend(old.slots.without(page.slots).map(|slots| Link { slots, ..old }));
    };
    if is_only_report {
        advance(Arc::make_mut(&mut staging.site().progress))
    } else {
        staging.change_progress(advance)
    }
    Ok(())
}

/// `their_horizon` is that of the page.
fn merge_key(
    ctx: &mut Ctx<'_>,
    progress: &Progress,
    page: &Page,
    their_horizon: &Horizon,
    mut incoming: Incoming,
) -> Outcome<()> {
    incoming.prepare(ctx)?;
    let (slot, epoch) = (incoming.place.slot(), if page.asker_epoch == 0 { 0 } else { page.to.seen.epoch });
    let source_has_had = |dot| their_horizon.covers(dot, slot);
    let merge = |own: &mut Cell, theirs: &Cell| {
        // A new write must not meet the stale ones that its author has seen removed.
        own.remove_stale(theirs, source_has_had);
        // A tombstone that was collected here is not stored again, or three sites would pass it around for ever.
        let is_collected =
            *own == Cell::default() && theirs.is_tombstone() && theirs.dots().all(|dot| progress.has_seen(dot, slot));
        if !is_collected {
            own.merge(theirs, |dot| progress.horizon.covers(dot, slot));
        }
        (own == theirs).then_some(Holder::new(page.site, epoch))
    };
    let is_persistent_at_source = incoming.is_persistent();
    let mut cells = KeyCells::read(ctx, progress, incoming.place)?;
    let is_renewal = incoming.is_abridged && incoming.head.has_same_writes(&cells.head);
    if !is_renewal {
        cells.load_string(ctx)?;
    }
    if incoming.is_abridged {
        incoming.head.complete_from(&cells.head);
    }
    let (head, was_visible) = (cells.head.clone(), cells.visible_collection());
    let was_persistent = is_persistent_at_source || (cells.visible().is_some() && head.deadline().is_none());
    let was_hidden = [0, 1, 2].map(|at| cells.live(at) > 0 && Some(at) != was_visible);
    let (mut holder, mut changed) = (merge(&mut cells.head, &incoming.head), Vec::new());
    for member in incoming.members {
        let merged = cells.change_member(ctx, member.collection, &member.name, |own| merge(own, &member.cell))?;
        changed.extend(merged.map(|cell| Member { cell, ..member }));
    }
    changed.extend(remove_stale_types(ctx, &mut cells, incoming.live_collections, source_has_had)?);
    if cells.head == head && changed.is_empty() {
        return Ok(());
    }
    let is_collected = |dot| progress.horizon.covers(dot, slot) || progress.horizon_elsewhere.covers(dot, slot);
    // Only a site that has inherited the horizon can tell whether the old deadline was removed before the other one was written.
    if cells.head.has_rival_deadlines_from([&head, &incoming.head], is_collected) {
        branches::doubt_deadlines(ctx)?;
    }
    // A rolled-back site has written to a key whose deletion is collected, with its deadline. The write still has to expire.
    if let Some(deadline) = head.deadline().or(incoming.head.deadline())
        && !was_persistent
        && cells.visible().is_some()
        && cells.head.has_collected_deadlines(is_collected)
    {
        cells.head.restore_deadline(ctx.staging()?.site().next_dot(), deadline);
        holder = None;
    }
    if cells.lapsed_at().is_some() {
        changed = if cells.stays_lapsed(ctx.env.now_ms) { Vec::new() } else { lapsed::revive(ctx, &mut cells)? };
    } else if let Some(uncovered) = cells.visible_collection().filter(|at| was_hidden[*at]) {
        changed.extend(cells.visit_members(ctx, &cells.place.member_key(uncovered, &[]), VISITED_AT_ONCE)?);
    }
    visible::show(ctx, &cells, changed)?;
    if let Some(cap) = incoming.cap.filter(|_| cells.head.deadline() == incoming.head.deadline()) {
        visible::show_cap(ctx, &cells, cap)?;
    }
    // The source may not have had a retention rule yet.
    let is_unlimited = cells.place.db() < TAGS
        && cells.head.deadline().is_none()
        && ctx.staging()?.matcher()?.max_age_ms(&cells.place.key()).is_some();
    let unlimited = is_unlimited.then(|| cells.record(ctx)).transpose()?;
    cells.save(ctx, holder)?;
    let Some((name, Some(record))) = unlimited else { return Ok(()) };
    ctx.update(&name, Some(&record), record.head, &[&record.body])?;
    super::record(ctx)
}

/// Removes the stale collections that hide another type, which the next write would delete. Returns their members.
fn remove_stale_types(
    ctx: &mut Ctx<'_>,
    cells: &mut KeyCells,
    live_at_source: u32,
    source_has_had: impl Fn(Dot) -> bool,
) -> Outcome<Vec<Member>> {
    let mut removed = Vec::new();
    for at in 0..COLLECTIONS.len() {
        let hides_another = cells.visible_collection() == Some(at) && cells.live_collections().count_ones() > 1;
        if hides_another && live_at_source & (1 << at) == 0 {
            removed.extend(cells.remove_if_stale(ctx, at, &source_has_had)?);
        }
    }
    Ok(removed)
}
