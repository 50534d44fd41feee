//! MGET, MSET and MSETNX.

use super::{Value, put};
use crate::ctx::{Ctx, string_head};
use crate::notifications::Event;
use crate::parse::ReplyMeter;
use crate::records::Type;
use crate::reply::{Outcome, REPLY_TOO_LARGE, fail, wrong_arity};
use bytes::Bytes;
use command::{Command, Reply};

pub(super) fn mget(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut meter = ReplyMeter::default();
    let mut out = Vec::with_capacity(cmd.args.len() - 1);
    for key in &cmd.args[1..] {
        let name = ctx.name(key)?;
        let value =
            ctx.read(&name)?.filter(|r| r.head.kind == Type::String).map(|r| Value::of(&name, r)).transpose()?;
        if !meter.fits(value.as_ref().map_or(0, Value::len)) {
            return fail(REPLY_TOO_LARGE);
        }
        out.push(Reply::from(value.map(|value| value.into_bytes(ctx)).transpose()?));
    }
    Ok(Reply::Array(out))
}

pub(super) fn mset(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if cmd.args.len().is_multiple_of(2) {
        return wrong_arity("mset");
    }
    write(ctx, &cmd.args[1..])?;
    Ok(Reply::OK)
}

pub(super) fn msetnx(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if cmd.args.len().is_multiple_of(2) {
        return wrong_arity("msetnx");
    }
    for [key, _] in cmd.args[1..].as_chunks().0 {
        let name = ctx.name(key)?;
        if ctx.read_uncounted(&name)?.is_some() {
            return Ok(Reply::Integer(0));
        }
    }
    write(ctx, &cmd.args[1..])?;
    Ok(Reply::Integer(1))
}

fn write(ctx: &mut Ctx<'_>, pairs: &[Bytes]) -> Outcome<()> {
    for [key, value] in pairs.as_chunks().0 {
        let name = ctx.name(key)?;
        let old = ctx.open_to_replace(&name)?;
        put(ctx, &name, old.as_ref(), string_head(None), value)?;
        ctx.notify(Event::string("set"), &name)?;
    }
    Ok(())
}
