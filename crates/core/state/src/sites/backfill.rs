//! Gives cells to the data that a shard had before it became part of a site: that of a restored or converted namespace.
//!
//! The shard serves clients meanwhile, but exchanges nothing with other sites. So it may write a cell twice.

use super::cells::KeyCells;
use super::journal::{copy_members, kept_string, note_tag, record};
use super::progress::Backfill;
use super::records::{self, COLLECTIONS};
use super::settings;
use super::sweep::STEP_BYTES;
use crate::ctx::Ctx;
use crate::records::privacy::Tag;
use crate::records::{Kind, Name, Record};
use crate::reply::Outcome;
use crate::sweep::living;

/// Ends the backfill of an empty shard before its first command. A backfill would record that command's increment as a value, which
/// does not add up with those of other sites.
pub(super) fn skip_if_empty(ctx: &mut Ctx<'_>) -> Outcome<()> {
    let is_empty = records::scan(ctx, &[Kind::Tag as u8], &[Kind::Meta as u8 + 1], 0)?.next.is_none();
    if is_empty { step(ctx, 1).map(drop) } else { Ok(()) }
}

/// Returns whether more can be done.
pub(super) fn step(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let Some(before) = ctx.staging()?.site().progress.backfill.clone() else { return Ok(false) };
    let scanned = records::scan(ctx, (&before.next[..]).max(&[Kind::Tag as u8]), &[Kind::Meta as u8 + 1], max)?;
    let (mut after, mut obstacle) = (scanned.next.map(|next| Backfill { next, position: 0 }), None);
    let full = ctx.effects_bytes() + STEP_BYTES;
    for (key, value) in scanned.records.into_iter().filter(|(key, _)| key[0] != Kind::Transaction as u8) {
        let Some(name) = living(ctx, &key[1..])? else { continue };
        let from = if key == before.next { before.position } else { 0 };
        let rest = if ctx.effects_bytes() > full {
            Ok(Some(from))
        } else if key[0] == Kind::Tag as u8 {
            note_tag(ctx, name.db(), &Tag::decode(&value)?, true)?;
            Ok(None)
        } else {
            fill(ctx, &name, Record::decode(&value)?, from)?
        };
        if let Some(position) = rest.unwrap_or(Some(from)) {
            (after, obstacle) = (Some(Backfill { next: key, position }), rest.err());
            break;
        }
    }
    ctx.staging()?.site().obstacle = obstacle;
    if after.is_none() {
        settings::note_existing(ctx)?;
    }
    if after != Some(before) {
        ctx.staging()?.change_progress(|progress| progress.backfill = after);
    }
    Ok(obstacle.is_none())
}

/// Writes a key's cells from a position on. Returns the next position, or why the key cannot merge.
fn fill(ctx: &mut Ctx<'_>, name: &Name, visible: Record, from: u32) -> Outcome<Result<Option<u32>, &'static str>> {
    if visible.expired(ctx.env.now_ms) {
        ctx.remove_expired(name, &visible)?;
        return record(ctx).map(|()| Ok(None));
    }
    let (mut cells, dot, now) = (KeyCells::of_key(ctx, name)?, ctx.staging()?.site().next_dot(), ctx.env.now_ms);
    cells.head.set_deadline(dot, now, visible.head.expire_ms);
    let rest = match COLLECTIONS.iter().position(|kind| *kind == visible.head.kind) {
        Some(collection) => copy_members(ctx, &mut cells, dot, (collection, name, &visible), from)?,
        None => kept_string(ctx, name, visible)?.map(|kept| cells.head.set(dot, now, kept)).map(|()| None),
    };
    if rest.is_ok() {
        cells.save(ctx, None)?;
    }
    Ok(rest)
}
