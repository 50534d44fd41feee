//! From cells to the visible records. That goes through the commands' own writers, so counts, indexes and notifications follow.

use super::Journal;
use super::cells::{KeyCells, Member};
use super::records::{COLLECTIONS, TAGS};
use crate::ctx::{Ctx, string_head};
use crate::env::{Env, Formats};
use crate::members::{Members, Pair, VisitMember};
use crate::notifications::Event;
use crate::records::privacy::Tag;
use crate::records::{Cap, Head, Name, Record, Type};
use crate::reply::Outcome;
use crate::subjects::tags;
use crate::sweep::weight;
use crate::{hashes, sets, strings, zsets};
use std::ops::ControlFlow;

/// Brings a key's visible records up to its head, and to the `changed` members. The head's string is loaded, or unchanged.
pub(super) fn show(ctx: &mut Ctx<'_>, cells: &KeyCells, changed: Vec<Member>) -> Outcome<()> {
    if cells.lapsed_at().is_some() {
        return Ok(());
    }
    let (env, journal) = (ctx.env, std::mem::replace(&mut ctx.journal, Journal::Merging));
    // At time 0 no writer deletes an expired key, whose deadline another site may have renewed.
    ctx.env = Env { db: cells.place.db() as u16, now_ms: 0, formats: env.formats.max(Formats::Extended), ..env };
    let shown = if cells.place.db() >= TAGS { show_tag(ctx, cells) } else { show_key(ctx, cells, changed, env.now_ms) };
    (ctx.env, ctx.journal) = (env, journal);
    shown
}

/// Notes that a shown key's deadline comes from a retention rule, if this site has the same rule.
pub(super) fn show_cap(ctx: &mut Ctx<'_>, cells: &KeyCells, cap: Cap) -> Outcome<()> {
    let has_rule = ctx.staging()?.matcher()?.max_age_ms(&cells.place.key()) == Some(cap.max_age_ms.get());
    let (name, record) = cells.record(ctx)?;
    let Some(record) = record.filter(|record| has_rule && record.head.cap != Some(cap)) else { return Ok(()) };
    let journal = std::mem::replace(&mut ctx.journal, Journal::Merging);
    let stored = ctx.store(&name, record.head.due_ms(), Head { cap: Some(cap), ..record.head }, &[&record.body]);
    ctx.journal = journal;
    stored
}

fn show_tag(ctx: &mut Ctx<'_>, cells: &KeyCells) -> Outcome<()> {
    let (Tag { subject, key }, db, matcher) =
        (Tag::decode(&cells.place.key())?, ctx.env.db, ctx.staging()?.matcher()?.clone());
    if cells.head.has_value() {
        tags::add(ctx, &matcher, &subject, db, &key)
    } else {
        tags::remove(ctx, &subject, db, &key)
    }
    .map(drop)
}

fn show_key(ctx: &mut Ctx<'_>, cells: &KeyCells, mut changed: Vec<Member>, now_ms: u64) -> Outcome<()> {
    let ((name, mut old), deadline) = (cells.record(ctx)?, cells.head.deadline());
    if let Some(gone) = old.take_if(|old| Some(old.head.kind) != cells.visible()) {
        if gone.expired(now_ms) { ctx.remove_expired(&name, &gone)? } else { ctx.remove(&name, &gone)? }
    }
    if let Some(text) = cells.loaded_text() {
        if old.clone().map(|old| strings::load(ctx, &name, old)).transpose()?.as_ref() != Some(&text) {
            strings::put(ctx, &name, old.as_ref(), string_head(deadline), &text)?;
            return ctx.notify(Event::string("set"), &name);
        }
    } else if let Some(collection) = cells.visible_collection() {
        changed.retain(|member| member.collection == collection);
        show_members(ctx, name.user(), COLLECTIONS[collection], changed)?;
    }
    let Some(record) = cells.record(ctx)?.1 else { return Ok(()) };
    let is_moved = record.head.expire_ms != deadline;
    // A backup finds the owner of Sub records by the Meta record in the same entry.
    if std::mem::take(&mut ctx.staging()?.draft.wrote_sub) || is_moved {
        let head = Head { expire_ms: deadline, cap: record.head.cap.filter(|_| !is_moved), ..record.head };
        ctx.store(&name, record.head.due_ms(), head, &[&record.body])?;
    }
    if is_moved {
        ctx.notify(Event::generic(if deadline.is_some() { "expire" } else { "persist" }), &name)?;
    }
    Ok(())
}

fn show_members(ctx: &mut Ctx<'_>, key: &[u8], kind: Type, members: Vec<Member>) -> Outcome<()> {
    // Additions come first, so that the key is not empty in between.
    let (added, removed): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.cell.has_value());
    for (members, is_added) in [(added, true), (removed, false)].into_iter().filter(|(members, _)| !members.is_empty())
    {
        let (members, event) = (members.into_iter(), |added, removed| if is_added { added } else { removed });
        match kind {
            Type::Hash => {
                hashes::assign(ctx, key, members.map(|m| (&m.name, m.cell.text())), Event::hash(event("hset", "hdel")))?
            }
            Type::Set => {
                sets::assign(ctx, key, members.map(|m| (&m.name, is_added)), Event::set(event("sadd", "srem")))?
            }
            _ => zsets::assign(
                ctx,
                key,
                members.map(|m| (&m.name, m.cell.score())),
                Event::sorted_set(event("zadd", "zrem")),
            )?,
        }
    }
    Ok(())
}

/// The number of a visible collection's members.
pub(super) fn count_members(name: &Name, record: &Record) -> Outcome<u64> {
    match record.head.kind {
        Type::Hash => hashes::fields(name, record.clone())?.count(),
        Type::Set => sets::len(name, record),
        _ => zsets::len(name, record),
    }
}

/// About `max` visible members of a collection from a position on, and the position of the next.
pub(super) fn members(
    ctx: &Ctx<'_>,
    name: &Name,
    record: &Record,
    from: u32,
    max: usize,
) -> Outcome<(Vec<Pair>, Option<u32>)> {
    let (mut found, mut taken, mut last, mut next) = (Vec::new(), 0, from, None);
    let visit: VisitMember<'_> = &mut |position, member, value| {
        if std::mem::replace(&mut last, position) != position && taken >= max {
            next = Some(position);
            return ControlFlow::Break(());
        }
        taken += weight(name.user().len() + member.len() + value.len());
        found.push((member, value));
        ControlFlow::Continue(())
    };
    match record.head.kind {
        Type::Hash => hashes::fields(name, record.clone())?.each(ctx, from, visit)?,
        Type::Set => sets::Reader::of(name, record)?.each(ctx, from, visit)?,
        _ => Members::each(&zsets::Body::of(name, record)?, ctx, from, visit)?,
    }
    Ok((found, next))
}
