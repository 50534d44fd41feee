//! Commands that set, get, delete and list hash fields.

use super::reader::Reader;
use super::writer::{Writer, check_field};
use crate::ctx::Ctx;
use crate::members;
use crate::notifications::Event;
use crate::parse::ReplyMeter;
use crate::reply::{Outcome, REPLY_TOO_LARGE, fail, wrong_arity};
use bytes::Bytes;
use command::{Command, Reply};

/// Sets the pairs. Returns the number of new fields.
fn set_pairs(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<i64> {
    if cmd.args.len() % 2 == 1 {
        return wrong_arity(cmd.spec.name);
    }
    // Validate before the first write, so that a failed command has no effects.
    cmd.args[2..].iter().step_by(2).try_for_each(|field| check_field(ctx.env, field))?;
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    let mut created = 0;
    for [field, value] in cmd.args[2..].as_chunks().0 {
        created += i64::from(hash.set(ctx, field, value)?);
    }
    hash.commit(ctx, Event::hash("hset"))?;
    Ok(created)
}

pub(super) fn hset(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(Reply::Integer(set_pairs(ctx, cmd)?))
}

pub(super) fn hmset(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    set_pairs(ctx, cmd)?;
    Ok(Reply::OK)
}

pub(super) fn hsetnx(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    if hash.get(ctx, &cmd.args[2])?.is_some() {
        return Ok(Reply::Integer(0));
    }
    hash.set(ctx, &cmd.args[2], &cmd.args[3])?;
    hash.commit(ctx, Event::hash("hset"))?;
    Ok(Reply::Integer(1))
}

pub(super) fn hdel(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    let mut removed = 0;
    for field in &cmd.args[2..] {
        removed += i64::from(hash.remove(ctx, field)?);
    }
    hash.commit(ctx, Event::hash("hdel"))?;
    Ok(Reply::Integer(removed))
}

fn field(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<Option<Bytes>> {
    match Reader::open_for_fields(ctx, &cmd.args[1])? {
        Some(hash) => hash.get(ctx, &cmd.args[2]),
        None => Ok(None),
    }
}

pub(super) fn hget(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(field(ctx, cmd)?.into())
}

pub(super) fn hexists(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(Reply::Integer(i64::from(field(ctx, cmd)?.is_some())))
}

pub(super) fn hstrlen(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(Reply::Integer(field(ctx, cmd)?.map_or(0, |v| v.len()) as i64))
}

pub(super) fn hmget(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let hash = Reader::open_for_fields(ctx, &cmd.args[1])?;
    let mut meter = ReplyMeter::default();
    let mut out = Vec::with_capacity(cmd.args.len() - 2);
    for field in &cmd.args[2..] {
        let value = match &hash {
            Some(hash) => hash.get(ctx, field)?,
            None => None,
        };
        if !meter.fits(value.as_ref().map_or(0, Bytes::len)) {
            return fail(REPLY_TOO_LARGE);
        }
        out.push(Reply::from(value));
    }
    Ok(Reply::Array(out))
}

pub(super) fn hlen(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let len = match Reader::open(ctx, &cmd.args[1])? {
        Some(hash) => hash.len()?,
        None => 0,
    };
    Ok(Reply::unsigned(len))
}

fn all(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<Vec<(Bytes, Bytes)>> {
    match Reader::open(ctx, &cmd.args[1])? {
        Some(hash) => hash.pairs(ctx),
        None => Ok(Vec::new()),
    }
}

pub(super) fn hgetall(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let pairs = all(ctx, cmd)?;
    Ok(Reply::Map(pairs.into_iter().map(|(f, v)| (Reply::Bulk(f), Reply::Bulk(v))).collect()))
}

pub(super) fn hkeys(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let Some(hash) = Reader::open(ctx, &cmd.args[1])? else { return Ok(Reply::Array(Vec::new())) };
    Ok(Reply::Array(hash.names(ctx)?.into_iter().map(Reply::Bulk).collect()))
}

pub(super) fn hvals(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(Reply::Array(all(ctx, cmd)?.into_iter().map(|(_, v)| Reply::Bulk(v)).collect()))
}

pub(super) fn hscan(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    members::scan(ctx, cmd, Reader::open, |field, value| [Reply::Bulk(field), Reply::Bulk(value)])
}

pub(super) fn hrandfield(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    members::random(ctx, cmd, Reader::open, "withvalues", Reply::Bulk)
}
