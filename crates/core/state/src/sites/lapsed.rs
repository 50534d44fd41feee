//! Keys that have expired in this site, while another site may still have renewed them.
//!
//! Such a key *lapses*: its visible records are deleted, so it counts towards no limit, and only its cells keep it. The feed does not
//! change. The key returns if a merge renews it, and is deleted once every site has reported a time past its deadline.
//!
//! Invariants:
//! - A lapsed key has no visible record, one record in the index, and its whole string in its head cell.
//! - After a rewind, a lapsed key's deadline may lie ahead again. A write shows such a key first, or it would replace it in all sites.

use super::cells::{KeyCells, Member, VISITED_AT_ONCE};
use super::records::{self, Place, lapsed_end, lapsed_start, parse_lapsed};
use super::sweep::STEP_BYTES;
use super::{provisional, visible};
use crate::ctx::Ctx;
use crate::reply::Outcome;
use bytes::Bytes;

/// Ends a key's lapse, and returns the first members to show. A chore shows the others.
pub(super) fn revive(ctx: &mut Ctx<'_>, cells: &mut KeyCells) -> Outcome<Vec<Member>> {
    cells.end_lapse();
    let Some(collection) = cells.visible_collection() else { return Ok(Vec::new()) };
    cells.visit_members(ctx, &cells.place.member_key(collection, &[]), VISITED_AT_ONCE)
}

/// Brings a key up to a correction of the clock: moves a provisional deadline, and shows the key if only the wrong clock had expired it.
/// Returns whether the cells have changed; the caller then saves them.
pub(super) fn follow_clock(ctx: &mut Ctx<'_>, cells: &mut KeyCells) -> Outcome<bool> {
    if provisional::retime(ctx, cells)? {
        return Ok(true);
    }
    let is_alive = cells.lapsed_at().is_some_and(|at_ms| at_ms >= ctx.env.now_ms);
    if is_alive {
        let members = revive(ctx, cells)?;
        visible::show(ctx, cells, members)?;
    }
    Ok(is_alive)
}

/// Deletes the lapsed keys that no site has renewed, and shows those that only a wrong clock had expired. Returns whether there were any.
pub(super) fn sweep(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let (now_ms, staging) = (ctx.env.now_ms, ctx.staging()?);
    let Some(first) = staging.site().first_lapsed.clone() else { return Ok(false) };
    let horizon = lapsed_start(staging.overlay.expiry_horizon(now_ms));
    let has_deleted = visit(ctx, (&first, &horizon), max, |ctx, cells| {
        cells.delete(ctx.staging()?.site().next_dot());
        Ok(())
    })?;
    let has_revived =
        visit(ctx, (&lapsed_start(now_ms), &lapsed_end()), max, |ctx, cells| follow_clock(ctx, cells).map(drop))?;
    let next = records::scan(ctx, &first, &lapsed_end(), 0)?.next;
    ctx.staging()?.site().first_lapsed = next;
    Ok(has_deleted || has_revived)
}

/// Ends the lapse of the first keys in a range of the index.
fn visit(
    ctx: &mut Ctx<'_>,
    (start, end): (&Bytes, &Bytes),
    max: usize,
    end_lapse: impl Fn(&mut Ctx<'_>, &mut KeyCells) -> Outcome<()>,
) -> Outcome<bool> {
    let (records, full) = (records::scan(ctx, start, end, max)?.records, ctx.effects_bytes() + STEP_BYTES);
    for (index, _) in &records {
        if ctx.effects_bytes() > full {
            break;
        }
        let (at_ms, head) = parse_lapsed(index)?;
        let mut cells = KeyCells::open(ctx, Place::of(&head)?)?;
        // A split copies the whole index, and a copy for a merge may bring cells of other slots.
        if cells.lapsed_at() == Some(at_ms)
            && ctx.staging()?.site().progress.membership.slots.contains(cells.place.slot())
        {
            end_lapse(ctx, &mut cells)?;
            cells.save(ctx, None)?;
        } else {
            ctx.staging()?.delete(index.clone());
        }
    }
    Ok(!records.is_empty())
}
