//! Merges a page of another site's feed.

use super::cells::{KeyCells, Member, VISITED_AT_ONCE};
use super::page::{KeyChange, Page};
use super::progress::{Link, Progress, Slots};
use super::records::{COLLECTIONS, Place, TAGS};
use super::{settings, visible};
use crate::ctx::Ctx;
use crate::reply::Outcome;
use bytes::Bytes;
use crdt::Cell;
use std::sync::Arc;
use stdx::codec::Reader;

/// The decoded cells of a key.
struct Incoming {
    place: Place,
    head: Cell,
    members: Vec<Member>,
}

impl Incoming {
    fn decode(change: &KeyChange) -> Option<Incoming> {
        let cell = |bytes: &Bytes| Cell::read(&mut Reader::new(bytes.clone())).ok();
        let members = change.members.iter().map(|member| {
            let collection = Some(member.collection as usize).filter(|at| *at < COLLECTIONS.len())?;
            Some(Member { collection, name: member.name.clone(), cell: cell(&member.cell)? })
        });
        let place = Place::new(change.db, change.slot.try_into().ok()?, &change.key);
        Some(Incoming { place, head: cell(&change.head)?, members: members.collect::<Option<_>>()? })
    }
}

pub(super) fn merge_page(ctx: &mut Ctx<'_>, page: &Page) -> Outcome<bool> {
    let progress = ctx.txn()?.site().progress.clone();
    let is_wanted = progress.exchanges_with(page.site) && progress.membership.slots.covers(page.slots);
    let is_at_cursor =
        |link: &Link| link.site == page.site && link.slots.covers(page.slots) && link.cursor == page.from;
    let Some(at) = progress.links.iter().position(is_at_cursor).filter(|_| is_wanted) else { return Ok(false) };
    let Some(keys) = page.keys.iter().map(Incoming::decode).collect::<Option<Vec<_>>>() else { return Ok(false) };
    page.settings.iter().try_for_each(|setting| settings::merge(ctx, setting))?;
    keys.into_iter().try_for_each(|incoming| merge_key(ctx, &progress, page, incoming))?;

    let (old, now_ms, txn) = (progress.links[at], ctx.env.now_ms, ctx.txn()?);
    let mut new = Link { slots: page.slots, cursor: page.to, ..old };
    if page.report.is_some() {
        new =
            Link { complete: page.to.number, report: page.report, synced_ms: page.made_ms, received_ms: now_ms, ..new };
    }
    let advance = |progress: &mut Progress| {
        let below = page.slots.start.checked_sub(1).map(|end| Slots { start: 0, end });
        let others = below.into_iter().chain([Slots { start: page.slots.end + 1, end: u32::MAX }]);
        progress.links[at] = new;
        progress.links.extend(others.filter_map(|slots| Some(Link { slots: slots.overlap(old.slots)?, ..old })));
    };
    // A report alone is not worth an entry: the next leader gets another.
    if (new.cursor, new.complete) == (old.cursor, old.complete) {
        advance(Arc::make_mut(&mut txn.site().progress))
    } else {
        txn.change_progress(advance)
    }
    Ok(true)
}

fn merge_key(ctx: &mut Ctx<'_>, progress: &Progress, page: &Page, incoming: Incoming) -> Outcome<()> {
    let merge = |own: &mut Cell, theirs: &Cell| {
        // A tombstone that was collected here is not stored again, or three sites would pass it around for ever.
        let is_collected = *own == Cell::default()
            && theirs.is_tombstone()
            && theirs.dots().all(|dot| progress.has_seen(dot, page.slots));
        if !is_collected {
            own.merge(theirs);
        }
        (own == theirs).then_some(page.site)
    };
    let mut cells = KeyCells::read(ctx, progress, incoming.place)?;
    cells.load_string(ctx)?;
    let (head, was_visible) = (cells.head.clone(), cells.visible_collection());
    let was_hidden = [0, 1, 2].map(|at| cells.live(at) > 0 && Some(at) != was_visible);
    let (holder, mut changed) = (merge(&mut cells.head, &incoming.head), Vec::new());
    for member in incoming.members {
        let merged = cells.change_member(ctx, member.collection, &member.name, |own| merge(own, &member.cell))?;
        changed.extend(merged.map(|cell| Member { cell, ..member }));
    }
    if cells.head == head && changed.is_empty() {
        return Ok(());
    }
    if let Some(uncovered) = cells.visible_collection().filter(|at| was_hidden[*at]) {
        changed.extend(cells.visit_members(ctx, &cells.place.member_key(uncovered, &[]), VISITED_AT_ONCE)?);
    }
    visible::show(ctx, &cells, changed)?;
    // The source may not have had a retention rule yet.
    let is_unlimited = cells.place.db() < TAGS
        && cells.head.deadline().is_none()
        && ctx.txn()?.matcher()?.max_age_ms(&cells.place.key()).is_some();
    let unlimited = is_unlimited.then(|| cells.record(ctx)).transpose()?;
    cells.save(ctx, holder)?;
    let Some((name, Some(record))) = unlimited else { return Ok(()) };
    ctx.update(&name, Some(&record), record.head, &[&record.body])?;
    super::record(ctx)
}
