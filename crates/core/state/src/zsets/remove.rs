//! ZREM and the removal of ranges.

use super::Entry;
use super::body::Body;
use super::range::{By, Form, Query};
use super::writer::{Writer, effect_bytes};
use crate::ctx::{Ctx, EFFECTS_LIMIT_BYTES};
use crate::notifications::Event;
use crate::reply::{EFFECTS_TOO_LARGE, Outcome, fail};
use command::{Command, Reply};
use std::ops::ControlFlow;

pub(super) fn zrem(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut set = Writer::open(ctx, &cmd.args[1])?;
    let mut removed = 0;
    for member in &cmd.args[2..] {
        removed += i64::from(set.remove(ctx, member)?);
    }
    set.commit(ctx, Event::sorted_set("zrem"))?;
    Ok(Reply::Integer(removed))
}

fn remove_range(ctx: &mut Ctx<'_>, cmd: &Command, by: By) -> Outcome {
    let query = Query::parse(&cmd.args[2..], Form::Fixed { by, reverse: false })?;
    let mut set = Writer::open(ctx, &cmd.args[1])?;
    let before = set.body.len();
    if query.holds_all(ctx, &set.body)? {
        set.clear();
    } else {
        let entries = removable(ctx, &query, &set.body)?;
        set.remove_all(ctx, &entries)?;
    }
    let removed = before - set.body.len();
    set.commit(ctx, Event::sorted_set(cmd.spec.name))?;
    Ok(Reply::unsigned(removed))
}

/// The entries of a range. Fails if their removal exceeds the effects limit of a log entry.
fn removable(ctx: &Ctx<'_>, query: &Query, set: &Body) -> Outcome<Vec<Entry>> {
    let is_too_much = |entries: &[Entry], bytes| bytes > EFFECTS_LIMIT_BYTES && entries.len() > 1;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    query.each(ctx, set, |entry| {
        bytes += effect_bytes(&entry);
        entries.push(entry);
        if is_too_much(&entries, bytes) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if is_too_much(&entries, bytes) { fail(EFFECTS_TOO_LARGE) } else { Ok(entries) }
}

pub(super) fn zremrangebyrank(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    remove_range(ctx, cmd, By::Rank)
}

pub(super) fn zremrangebyscore(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    remove_range(ctx, cmd, By::Score)
}

pub(super) fn zremrangebylex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    remove_range(ctx, cmd, By::Lex)
}
