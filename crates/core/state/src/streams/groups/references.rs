//! Deleting entries with regard to the consumer groups that still refer to them: XDELEX, XACKDEL, and the `KEEPREF`,
//! `DELREF` and `ACKED` options of trimming.
//!
//! A group refers to an entry that is pending in it, or that it has not delivered yet.

use super::editor::check_effects;
use super::{Editor, Group};
use crate::ctx::Ctx;
use crate::parse::{is, ranged};
use crate::reply::{Outcome, SYNTAX, fail};
use crate::streams::id::Id;
use crate::streams::stream::Stream;
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::ControlFlow;

/// What happens to an entry that groups refer to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::streams) enum References {
    /// `KEEPREF`: it is deleted, and stays pending.
    #[default]
    Keep,
    /// `DELREF`: it is deleted, and removed from every pending list.
    Delete,
    /// `ACKED`: it stays.
    Respect,
}

impl References {
    /// The choice that an option names.
    pub(in crate::streams) fn named(word: &[u8]) -> Option<References> {
        let options = [("keepref", References::Keep), ("delref", References::Delete), ("acked", References::Respect)];
        options.into_iter().find(|(name, _)| is(word, name)).map(|(_, references)| references)
    }
}

/// The reply for one ID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deletion {
    Missing = -1,
    Deleted = 1,
    Referenced = 2,
}

/// `[KEEPREF | DELREF | ACKED] IDS count id...`, in any order.
fn parse(mut words: &[Bytes]) -> Outcome<(References, &[Bytes])> {
    let (mut references, mut ids) = (None, None);
    while let [word, rest @ ..] = words {
        words = match (References::named(word), rest) {
            (Some(named), _) if references.is_none() => {
                references = Some(named);
                rest
            }
            (_, [count, rest @ ..]) if is(word, "ids") => {
                let count = ranged(count, 1, i64::MAX, "ERR Number of IDs must be a positive integer")?;
                let Some((listed, rest)) = usize::try_from(count).ok().and_then(|n| rest.split_at_checked(n)) else {
                    return fail("ERR The `numids` parameter must match the number of arguments");
                };
                ids = Some(listed);
                rest
            }
            _ => return fail(SYNTAX),
        };
    }
    match ids {
        Some(ids) => Ok((references.unwrap_or_default(), ids)),
        None => fail("ERR IDS option is required"),
    }
}

pub(super) fn xdelex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    delete(ctx, &cmd.args[1], None, &cmd.args[2..])
}

pub(super) fn xackdel(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    delete(ctx, &cmd.args[1], Some(&cmd.args[2]), &cmd.args[3..])
}

/// Deletes entries. With a group, acknowledges and deletes only the entries that are pending in it.
fn delete(ctx: &mut Ctx<'_>, key: &[u8], group: Option<&Bytes>, words: &[Bytes]) -> Outcome {
    let stream = Stream::open(ctx, key)?;
    let (references, ids) = parse(words)?;
    let all_missing = || Ok(Reply::Array(vec![Reply::Integer(Deletion::Missing as i64); ids.len()]));
    let Some(mut stream) = stream else { return all_missing() };
    if let Some(name) = group
        && stream.group(ctx, name)?.is_none()
    {
        return all_missing();
    }
    let ids = ids.iter().map(|word| Id::arg(word)).collect::<Outcome<Vec<_>>>()?;
    let mut outcomes = release(ctx, &stream, group, references, &ids)?;
    let mut deleted = 0;
    for (id, outcome) in ids.iter().zip(&mut outcomes).filter(|(_, outcome)| **outcome == Deletion::Deleted) {
        let count = stream.delete(ctx, &[*id])?;
        deleted += count;
        if count == 0 && group.is_none() {
            *outcome = Deletion::Missing;
        }
    }
    stream.commit(ctx)?;
    if deleted > 0 {
        stream.notify(ctx, "xdel")?;
    }
    Ok(Reply::Array(outcomes.into_iter().map(|outcome| Reply::Integer(outcome as i64)).collect()))
}

/// Updates the pending lists, and decides which of the entries may be deleted.
fn release(
    ctx: &mut Ctx<'_>,
    stream: &Stream,
    acknowledger: Option<&Bytes>,
    references: References,
    ids: &[Id],
) -> Outcome<Vec<Deletion>> {
    let mut editors = match references {
        References::Keep => {
            Vec::from_iter(acknowledger.map(|name| Editor::open(stream, ctx, name)).transpose()?.flatten())
        }
        _ => Editor::all(stream, ctx)?,
    };
    let lists = if references == References::Delete { editors.len().max(1) } else { 1 };
    check_effects((ids.len() as u64).saturating_mul(lists as u64), b"")?;
    let own = editors.iter().position(|editor| Some(&editor.name) == acknowledger);
    let mut outcomes = Vec::with_capacity(ids.len());
    for id in ids.iter().copied() {
        if let Some(own) = own
            && !editors[own].acknowledge(ctx, id)?
        {
            outcomes.push(Deletion::Missing);
            continue;
        }
        if references == References::Delete {
            editors.iter_mut().try_for_each(|editor| editor.acknowledge(ctx, id).map(drop))?;
        }
        let groups = editors.iter().map(|editor| &editor.group);
        let stays = references == References::Respect && is_referenced(ctx, stream, groups, id)?;
        outcomes.push(if stays { Deletion::Referenced } else { Deletion::Deleted });
    }
    editors.into_iter().try_for_each(|editor| editor.commit(ctx))?;
    Ok(outcomes)
}

/// Whether one of the groups refers to an ID.
pub(in crate::streams) fn is_referenced<'g>(
    ctx: &Ctx<'_>,
    stream: &Stream,
    groups: impl Iterator<Item = &'g Group>,
    id: Id,
) -> Outcome<bool> {
    for group in groups {
        let may_be_pending = group.pending > 0 && id >= group.first_pending;
        if id > group.last || (may_be_pending && stream.pending(ctx, group, id)?.is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes the stream's entries up to `last` from every pending list.
pub(in crate::streams) fn acknowledge_up_to(ctx: &mut Ctx<'_>, stream: &Stream, last: Id) -> Outcome<()> {
    let mut changes = 0;
    for mut editor in Editor::all(stream, ctx)? {
        let mut ids = Vec::new();
        stream.each_pending(ctx, &editor.group, (stream.meta.first, last), false, |id, _| {
            ids.push(id);
            changes += 1;
            if check_effects(changes, b"").is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        check_effects(changes, b"")?;
        for id in ids {
            // As in Redis, an ID whose entry was deleted earlier stays pending.
            if stream.holds(ctx, id)? {
                editor.acknowledge(ctx, id)?;
            }
        }
        editor.commit(ctx)?;
    }
    Ok(())
}
