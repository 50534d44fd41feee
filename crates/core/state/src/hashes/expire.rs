//! Field expiry. Records hold absolute milliseconds, whichever form the client uses.

use super::reader::Reader;
use super::writer::{Writer, check_field};
use crate::ctx::Ctx;
use crate::keys::Condition;
use crate::notifications::Event;
use crate::parse::{ReplyMeter, int_arg, is, ranged};
use crate::reply::{Outcome, REPLY_TOO_LARGE, SYNTAX, fail, invalid_expire};
use bytes::Bytes;
use command::{Command, Reply};

/// The latest time at which a field expires, as in Redis: 46 bits of milliseconds.
const EXPIRE_MS_MAX: i64 = (1 << 46) - 1;

// Per-field replies.
const NO_FIELD: Reply = Reply::Integer(-2);
const NO_EXPIRY: Reply = Reply::Integer(-1);
const UNMET: Reply = Reply::Integer(0);
const DONE: Reply = Reply::Integer(1);
const DELETED: Reply = Reply::Integer(2);

// Keyspace events.
const EXPIRES: Event = Event::hash("hexpire");
const PERSISTS: Event = Event::hash("hpersist");
const DELETES: Event = Event::hash("hdel");

const NO_FIELDS: &str = "ERR Number of fields must be a positive integer";

/// The arguments after the trailing `FIELDS count`, `width` per field. `none` is the error for a count that is not positive.
fn fields<'c>(words: &'c [Bytes], width: usize, none: &'static str) -> Outcome<&'c [Bytes]> {
    let [word, count, fields @ ..] = words else {
        return fail("ERR Mandatory argument FIELDS is missing or not at the right position");
    };
    if !is(word, "fields") {
        return fail("ERR Mandatory argument FIELDS is missing or not at the right position");
    }
    let count = ranged(count, 1, i64::MAX, none)?;
    if usize::try_from(count).ok().and_then(|count| count.checked_mul(width)) != Some(fields.len()) {
        return fail("ERR The `numfields` parameter must match the number of arguments");
    }
    Ok(fields)
}

/// Parses an expiry time given in units of `unit_ms` after `base_ms`.
fn time(cmd: &Command, word: &[u8], unit_ms: i64, base_ms: u64) -> Outcome<u64> {
    let when = int_arg(word)?;
    if when < 0 {
        return fail("ERR invalid expire time, must be >= 0");
    }
    let at = when.checked_mul(unit_ms).and_then(|ms| ms.checked_add_unsigned(base_ms));
    match at.filter(|at| *at <= EXPIRE_MS_MAX) {
        Some(at) => Ok(at.unsigned_abs()),
        None => invalid_expire(cmd.spec.name),
    }
}

/// Lets fields expire at `base_ms` plus the argument in units of `unit_ms`; a time that has passed deletes them.
fn expire(ctx: &mut Ctx<'_>, cmd: &Command, unit_ms: i64, base_ms: u64) -> Outcome {
    let at = time(cmd, &cmd.args[2], unit_ms, base_ms)?;
    let conditional = ["nx", "xx", "gt", "lt"].iter().any(|option| is(&cmd.args[3], option));
    let (options, rest) = cmd.args[3..].split_at(usize::from(conditional));
    let condition = Condition::parse(options)?;
    let fields = fields(rest, 1, "ERR Parameter `numFields` should be greater than 0")?;
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    let mut out = Vec::with_capacity(fields.len());
    for field in fields {
        let Some(current) = hash.expiry(ctx, field)? else {
            out.push(NO_FIELD);
            continue;
        };
        out.push(if !condition.allows(current, at.cast_signed()) {
            UNMET
        } else if expire_at(ctx, &mut hash, field, at)? {
            DONE
        } else {
            DELETED
        });
    }
    let [later, gone] = [DONE, DELETED].map(|answer| out.contains(&answer));
    if later && gone {
        let name = ctx.name(&cmd.args[1])?;
        ctx.notify(DELETES, &name)?;
    }
    hash.commit(ctx, if later { EXPIRES } else { DELETES })?;
    Ok(Reply::Array(out))
}

/// Sets a field's expiry. If that time has passed, deletes the field and returns false.
fn expire_at(ctx: &mut Ctx<'_>, hash: &mut Writer, field: &Bytes, at: u64) -> Outcome<bool> {
    if at <= ctx.env.now_ms {
        hash.remove(ctx, field)?;
        return Ok(false);
    }
    if let Some(value) = hash.get(ctx, field)? {
        hash.put(ctx, field, &value, Some(at))?;
    }
    Ok(true)
}

pub(super) fn hexpire(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    expire(ctx, cmd, 1000, ctx.env.now_ms)
}

pub(super) fn hpexpire(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    expire(ctx, cmd, 1, ctx.env.now_ms)
}

pub(super) fn hexpireat(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    expire(ctx, cmd, 1000, 0)
}

pub(super) fn hpexpireat(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    expire(ctx, cmd, 1, 0)
}

pub(super) fn hpersist(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let fields = fields(&cmd.args[2..], 1, NO_FIELDS)?;
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    let mut out = Vec::with_capacity(fields.len());
    for field in fields {
        out.push(match hash.expiry(ctx, field)? {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(_)) => {
                persist(ctx, &mut hash, field)?;
                DONE
            }
        });
    }
    hash.commit(ctx, PERSISTS)?;
    Ok(Reply::Array(out))
}

fn persist(ctx: &mut Ctx<'_>, hash: &mut Writer, field: &Bytes) -> Outcome<()> {
    if let Some(Some(_)) = hash.expiry(ctx, field)?
        && let Some(value) = hash.get(ctx, field)?
    {
        hash.set(ctx, field, &value)?;
    }
    Ok(())
}

/// Replies with each field's expiry time, converted by `show`.
fn ask(ctx: &mut Ctx<'_>, cmd: &Command, show: impl Fn(u64) -> u64) -> Outcome {
    let fields = fields(&cmd.args[2..], 1, NO_FIELDS)?;
    let hash = Reader::open_for_fields(ctx, &cmd.args[1])?;
    let mut out = Vec::with_capacity(fields.len());
    for field in fields {
        let expiry = match &hash {
            Some(hash) => hash.expiry(ctx, field)?,
            None => None,
        };
        out.push(match expiry {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(at)) => Reply::Integer(show(at).cast_signed()),
        });
    }
    Ok(Reply::Array(out))
}

pub(super) fn httl(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let now_ms = ctx.env.now_ms;
    ask(ctx, cmd, |at| (at - now_ms).div_ceil(1000))
}

pub(super) fn hpttl(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let now_ms = ctx.env.now_ms;
    ask(ctx, cmd, |at| at - now_ms)
}

pub(super) fn hexpiretime(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    ask(ctx, cmd, |at| at.div_ceil(1000))
}

pub(super) fn hpexpiretime(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    ask(ctx, cmd, |at| at)
}

/// What HGETEX and HSETEX do with the expiry of the fields they touch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Expiry {
    Keep,
    Never,
    At(u64),
}

/// Parses a leading expiry option, if any, and returns the remaining arguments.
fn expiry<'c>(ctx: &Ctx<'_>, cmd: &Command, words: &'c [Bytes]) -> Outcome<(Option<Expiry>, &'c [Bytes])> {
    let now_ms = ctx.env.now_ms;
    let units = [("ex", 1000, now_ms), ("px", 1, now_ms), ("exat", 1000, 0), ("pxat", 1, 0)];
    let Some(word) = words.first() else { return Ok((None, words)) };
    let Some((_, unit_ms, base_ms)) = units.into_iter().find(|(name, ..)| is(word, name)) else {
        return Ok((None, words));
    };
    let Some(number) = words.get(1) else { return fail(SYNTAX) };
    Ok((Some(Expiry::At(time(cmd, number, unit_ms, base_ms)?)), &words[2..]))
}

/// The values of `fields`. Called before any change, because they may exceed the reply limit.
fn values(ctx: &Ctx<'_>, hash: &Writer, fields: &[Bytes]) -> Outcome<Vec<Reply>> {
    let mut meter = ReplyMeter::default();
    let mut out = Vec::with_capacity(fields.len());
    for field in fields {
        let value = hash.get(ctx, field)?;
        if !meter.fits(value.as_ref().map_or(0, Bytes::len)) {
            return fail(REPLY_TOO_LARGE);
        }
        out.push(Reply::from(value));
    }
    Ok(out)
}

pub(super) fn hgetdel(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let fields = fields(&cmd.args[2..], 1, NO_FIELDS)?;
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    let mut out = values(ctx, &hash, fields)?;
    for (field, value) in fields.iter().zip(&mut out) {
        // A field that is named twice is returned only once.
        if !hash.remove(ctx, field)? {
            *value = Reply::Null;
        }
    }
    hash.commit(ctx, DELETES)?;
    Ok(Reply::Array(out))
}

pub(super) fn hgetex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (expiry, rest) = match &cmd.args[2..] {
        [word, rest @ ..] if is(word, "persist") => (Expiry::Never, rest),
        words => {
            let (expiry, rest) = expiry(ctx, cmd, words)?;
            (expiry.unwrap_or(Expiry::Keep), rest)
        }
    };
    let fields = fields(rest, 1, NO_FIELDS)?;
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    let out = values(ctx, &hash, fields)?;
    for field in fields {
        match expiry {
            Expiry::Keep => {}
            Expiry::Never => persist(ctx, &mut hash, field)?,
            Expiry::At(at) => drop(expire_at(ctx, &mut hash, field, at)?),
        }
    }
    let event = match expiry {
        Expiry::Never => PERSISTS,
        Expiry::At(at) if at <= ctx.env.now_ms => DELETES,
        Expiry::At(_) | Expiry::Keep => EXPIRES,
    };
    hash.commit(ctx, event)?;
    Ok(Reply::Array(out))
}

pub(super) fn hsetex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (wanted, rest) = match &cmd.args[2..] {
        [word, rest @ ..] if is(word, "fnx") => (Some(false), rest),
        [word, rest @ ..] if is(word, "fxx") => (Some(true), rest),
        words => (None, words),
    };
    let (expiry, rest) = match rest {
        [word, rest @ ..] if is(word, "keepttl") => (Expiry::Keep, rest),
        words => {
            let (expiry, rest) = expiry(ctx, cmd, words)?;
            (expiry.unwrap_or(Expiry::Never), rest)
        }
    };
    let fields = fields(rest, 2, NO_FIELDS)?;
    fields.iter().step_by(2).try_for_each(|field| check_field(ctx.env, field))?;
    let mut hash = Writer::open(ctx, &cmd.args[1])?;
    for [field, _] in fields.as_chunks().0 {
        let found = hash.expiry(ctx, field)?.is_some();
        if wanted.is_some_and(|wanted| found != wanted) {
            return Ok(UNMET);
        }
    }
    for [field, value] in fields.as_chunks().0 {
        match expiry {
            Expiry::Keep => hash.edit(ctx, field, value)?,
            Expiry::Never => drop(hash.set(ctx, field, value)?),
            Expiry::At(at) if at <= ctx.env.now_ms => drop(hash.remove(ctx, field)?),
            Expiry::At(at) => drop(hash.put(ctx, field, value, Some(at))?),
        }
    }
    let (expires, past) = match expiry {
        Expiry::At(at) => (at > ctx.env.now_ms, at <= ctx.env.now_ms),
        Expiry::Keep | Expiry::Never => (false, false),
    };
    hash.commit(ctx, if past { DELETES } else { Event::hash("hset") })?;
    if expires {
        let name = ctx.name(&cmd.args[1])?;
        ctx.notify(EXPIRES, &name)?;
    }
    Ok(DONE)
}
