//! ZPOPMIN, ZPOPMAX, ZMPOP, and their blocking forms.

use super::Entry;
use super::range::{Collected, show};
use super::span::Span;
use super::writer::Writer;
use crate::ctx::Ctx;
use crate::notifications::Event;
use crate::parse::{is, mpop_args, pop_count};
use crate::records::Type;
use crate::reply::{Outcome, SYNTAX, fail};
use crate::wait::{Wait, seconds};
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::ControlFlow;

/// Takes up to `count` entries from an end of the set under `key`; none when it is absent.
fn take(ctx: &mut Ctx<'_>, key: &Bytes, highest: bool, count: u64) -> Outcome<Vec<Entry>> {
    let mut set = Writer::open(ctx, key)?;
    let mut left = count;
    let mut taken = Collected::default();
    if count > 0 {
        set.body.each(ctx, &Span::all(), highest, |entry| {
            left -= 1;
            let flow = taken.add(entry);
            if left == 0 { ControlFlow::Break(()) } else { flow }
        })?;
    }
    let taken = taken.finish()?;
    set.remove_all(ctx, &taken)?;
    set.commit(ctx, Event::sorted_set(if highest { "zpopmax" } else { "zpopmin" }))?;
    Ok(taken)
}

fn pop(ctx: &mut Ctx<'_>, cmd: &Command, highest: bool) -> Outcome {
    if cmd.args.len() > 3 {
        return fail(SYNTAX);
    }
    let count = pop_count(cmd.args.get(2))?;
    let taken = take(ctx, &cmd.args[1], highest, count.unwrap_or(1))?;
    Ok(show(taken, true, ctx.env.resp3 && count.is_some()))
}

pub(super) fn zpopmin(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    pop(ctx, cmd, false)
}

pub(super) fn zpopmax(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    pop(ctx, cmd, true)
}

/// Parses MIN or MAX: whether to pop the highest scores.
fn is_max(word: &[u8]) -> Outcome<bool> {
    match () {
        () if is(word, "max") => Ok(true),
        () if is(word, "min") => Ok(false),
        () => fail(SYNTAX),
    }
}

/// Pops up to `count` entries from the first non-empty set, and returns them with its key.
fn take_first(ctx: &mut Ctx<'_>, keys: &[Bytes], highest: bool, count: u64) -> Outcome<Option<Reply>> {
    for key in keys {
        let taken = take(ctx, key, highest, count)?;
        if !taken.is_empty() {
            return Ok(Some(Reply::Array(vec![Reply::Bulk(key.clone()), show(taken, true, true)])));
        }
    }
    Ok(None)
}

pub(super) fn zmpop(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (keys, highest, count) = mpop_args(&cmd.args[1..], is_max)?;
    Ok(take_first(ctx, keys, highest, count)?.unwrap_or(Reply::NullArray))
}

pub(super) fn bzmpop(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (keys, highest, count) = mpop_args(&cmd.args[2..], is_max)?;
    let timeout = seconds(&cmd.args[1])?;
    if let Some(taken) = take_first(ctx, keys, highest, count)? {
        return Ok(taken);
    }
    ctx.wait(Wait::for_any(keys, Type::SortedSet, timeout));
    Ok(Reply::NullArray)
}

fn pop_or_wait(ctx: &mut Ctx<'_>, cmd: &Command, highest: bool) -> Outcome {
    let last = cmd.args.len() - 1;
    let timeout = seconds(&cmd.args[last])?;
    let keys = &cmd.args[1..last];
    for key in keys {
        if let Some(Entry { score, member }) = take(ctx, key, highest, 1)?.pop() {
            return Ok(Reply::Array(vec![Reply::Bulk(key.clone()), Reply::Bulk(member), Reply::Double(score)]));
        }
    }
    ctx.wait(Wait::for_any(keys, Type::SortedSet, timeout));
    Ok(Reply::NullArray)
}

pub(super) fn bzpopmin(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    pop_or_wait(ctx, cmd, false)
}

pub(super) fn bzpopmax(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    pop_or_wait(ctx, cmd, true)
}
