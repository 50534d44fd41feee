//! APPEND, SETRANGE and GETRANGE.

use super::{Editor, Value, open_string, put};
use crate::ctx::{Ctx, string_head};
use crate::notifications::Event;
use crate::parse::int_arg;
use crate::reply::{Outcome, fail};
use command::{Command, Reply};

pub(super) fn append(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let name = ctx.name(&cmd.args[1])?;
    let tail = &cmd.args[2];
    let Some(old) = open_string(ctx, &name)? else {
        put(ctx, &name, None, string_head(None), tail)?;
        ctx.notify(Event::string("append"), &name)?;
        return Ok(Reply::Integer(tail.len() as i64));
    };
    let at = Value::of(&name, old.clone())?.len();
    let mut string = Editor::of(ctx, name, Some(old), at + tail.len())?;
    string.write(ctx, at, tail)?;
    string.commit(ctx, Event::string("append"))?;
    Ok(Reply::Integer((at + tail.len()) as i64))
}

pub(super) fn setrange(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let offset = int_arg(&cmd.args[2])?;
    let patch = &cmd.args[3];
    let Ok(offset) = usize::try_from(offset) else { return fail("ERR offset is out of range") };
    let name = ctx.name(&cmd.args[1])?;
    let old = open_string(ctx, &name)?;
    let len = old.clone().map(|old| Value::of(&name, old)).transpose()?.map_or(0, |value| value.len());
    if patch.is_empty() {
        return Ok(Reply::Integer(len as i64));
    }
    let end = offset.saturating_add(patch.len());
    let mut string = Editor::of(ctx, name, old, end)?;
    string.write(ctx, offset, patch)?;
    string.commit(ctx, Event::string("setrange"))?;
    Ok(Reply::Integer(end.max(len) as i64))
}

pub(super) fn getrange(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (start, end) = (int_arg(&cmd.args[2])?, int_arg(&cmd.args[3])?);
    let Some(value) = Value::read(ctx, &cmd.args[1])? else { return Ok(Reply::bulk(b"")) };
    let len = value.len() as i64;
    if start < 0 && end < 0 && start > end {
        return Ok(Reply::bulk(b""));
    }
    let from_end = |i: i64| if i < 0 { i.saturating_add(len).max(0) } else { i };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    if start > end || len == 0 {
        return Ok(Reply::bulk(b""));
    }
    Ok(Reply::Bulk(value.slice(ctx, start as usize..end as usize + 1)?))
}
