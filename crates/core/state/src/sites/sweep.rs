//! A site's background work, in bounded steps: it turns markers into tombstones, collects tombstones, and joins branches.

use super::cells::{KeyCells, delete_cell};
use super::horizon::Horizon;
use super::progress::Progress;
use super::records::{self, Place, Stored, TAGS, index_start, number_of_index};
use super::{absorption, backfill, branches, lapsed, provisional, visible};
use crate::ctx::Ctx;
use crate::merge::Received;
use crate::records::{Kind, slots_range};
use crate::reply::Outcome;
use bytes::Bytes;
use command::SlotRange;
use crdt::Cell;

/// A step ends early once its entry has this many bytes.
pub(super) const STEP_BYTES: usize = 512 << 10;

/// Returns whether more is left.
pub(super) fn step(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    // The other work assumes that all records of the feed and all chores are in the shard's slots.
    if drop_foreign(ctx, max)? {
        return Ok(true);
    }
    let has_joined = branches::join_confirmed(ctx)?;
    Ok(has_joined
        | backfill::step(ctx, max)?
        | absorption::relist(ctx, max)?
        | continue_flush(ctx, max)?
        | continue_chore(ctx, max)?
        | provisional::sweep(ctx, max)?
        | lapsed::sweep(ctx, max)?
        | collect(ctx, max)?)
}

/// Deletes the cells of the slots that a split has given away, or of a dropped copy. Only sharded namespaces split, and they have one database.
fn drop_foreign(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let site = ctx.staging()?.site();
    let (last, from) = (site.progress.membership.slots.end, site.first_foreign.clone());
    if last >= site.progress.last_slot || Received::read(ctx.staging()?)?.is_some() {
        return Ok(false);
    }
    for (kind, db) in [(Kind::HeadCell, 0), (Kind::HeadCell, TAGS), (Kind::MemberCell, 0), (Kind::Chore, 0)] {
        let (start, end) = slots_range(kind, db, SlotRange { start: last as u16 + 1, ..SlotRange::ALL });
        let (scanned, staging) = (records::scan(ctx, (&start[..]).max(&from), &end, max)?, ctx.staging()?);
        for (key, value) in scanned.records {
            if kind == Kind::Chore {
                staging.delete(key)
            } else {
                delete_cell(staging, key, Stored::decode(Some(value))?.0.number)
            }
        }
        if let Some(next) = scanned.next {
            staging.site().first_foreign = next;
            return Ok(true);
        }
    }
    ctx.staging()?.site().first_foreign = Bytes::new();
    ctx.staging()?.change_progress(|progress| progress.last_slot = last);
    Ok(false)
}

fn continue_flush(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let progress = ctx.staging()?.site().progress.clone();
    let Some((db, flush)) = progress.flushes.iter().min_by_key(|(_, flush)| flush.marker) else { return Ok(false) };
    let (start, end) = slots_range(Kind::HeadCell, *db, progress.membership.slots.into());
    let (mut scanned, full) =
        (records::scan(ctx, (&start[..]).max(&flush.next), &end, max)?, ctx.effects_bytes() + STEP_BYTES);
    for (key, _) in scanned.records {
        if ctx.effects_bytes() > full {
            scanned.next = Some(key);
            break;
        }
        KeyCells::read(ctx, &progress, Place::of(&key)?)?.save(ctx, None)?;
    }
    ctx.staging()?.change_progress(|progress| match scanned.next {
        Some(next) => drop(progress.flushes.entry(*db).and_modify(|flush| flush.next = next)),
        None => drop(progress.flushes.remove(db)),
    });
    Ok(true)
}

/// Visits the next member cells of a key that was deleted, or whose hidden collection has become visible.
fn continue_chore(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let Some(first) = ctx.staging()?.site().first_chore.clone() else { return Ok(false) };
    let mut scanned = records::scan(ctx, &first, &[Kind::Chore as u8 + 1], 1)?;
    ctx.staging()?.site().first_chore = scanned.next;
    let Some((chore, from)) = scanned.records.pop() else { return Ok(false) };
    let mut cells = KeyCells::open(ctx, Place::of(&chore)?)?;
    ctx.staging()?.delete(chore);
    let live = cells.visit_members(ctx, &from, max)?;
    if cells.visible_collection().is_some() {
        visible::show(ctx, &cells, live)?;
    }
    cells.save(ctx, None)?;
    Ok(true)
}

fn collect(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let site = ctx.staging()?.site();
    let (stable, first) = (site.progress.stable_number(), site.first_tombstone.clone());
    let end = index_start(Kind::Tombstone, stable.saturating_add(1));
    let scanned = records::scan(ctx, &first, &end, max)?;
    ctx.staging()?.site().first_tombstone = scanned.next.unwrap_or(end.max(first));
    if scanned.records.is_empty() {
        return Ok(false);
    }
    let progress = ctx.staging()?.site().progress.clone();
    let mut horizon = progress.horizon.clone();
    for (index, key) in scanned.records {
        collect_cell(ctx, &progress, &mut horizon, key, number_of_index(&index), stable)?;
    }
    if progress.branches.are_enabled() && horizon != progress.horizon {
        ctx.staging()?.change_progress(|progress| progress.horizon = horizon);
    }
    Ok(true)
}

fn collect_cell(
    ctx: &mut Ctx<'_>,
    progress: &Progress,
    horizon: &mut Horizon,
    key: Bytes,
    number: u64,
    stable: u64,
) -> Outcome<()> {
    let mut cells = KeyCells::read(ctx, progress, Place::of(&key)?)?;
    let slot = cells.place.slot();
    let mut raise =
        |cell: &Cell| cell.dots().for_each(|dot| horizon.raise(dot, progress.numbered_with(dot.site, slot)));
    if let Some((collection, name)) = cells.place.member_of(&key) {
        raise(&cells.member(ctx, collection, &name)?);
        delete_cell(ctx.staging()?, key, number);
        cells.forget_member();
    }
    if !cells.has_members() && cells.visible().is_none() && cells.is_stable(stable) {
        raise(&cells.head);
        if cells.head.is_tombstone() {
            delete_cell(ctx.staging()?, cells.place.0.clone(), cells.number());
            return Ok(());
        }
        // No site can send a write any more that raced with the key's deletion.
        cells.head.remove_deadlines();
    }
    cells.save(ctx, None)
}
