//! SET and its relatives: writing a whole string, with the conditions and expiries of their options.

use super::condition::Comparison;
use super::{load, open_string, put};
use crate::ctx::{Ctx, string_head};
use crate::keys::change_expiry;
use crate::notifications::Event;
use crate::parse::{int_arg, is, ranged};
use crate::reply::{Outcome, SYNTAX, fail, invalid_expire};
use crate::sites;
use bytes::Bytes;
use command::{Command, Reply};

/// Units of an expiry argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Unit {
    /// `EX`: seconds from now.
    Seconds,
    /// `PX`: milliseconds from now.
    Millis,
    /// `EXAT`: seconds since the epoch.
    SecondsAt,
    /// `PXAT`: milliseconds since the epoch.
    MillisAt,
}

impl Unit {
    fn of(word: &[u8]) -> Option<Unit> {
        [("ex", Unit::Seconds), ("px", Unit::Millis), ("exat", Unit::SecondsAt), ("pxat", Unit::MillisAt)]
            .into_iter()
            .find(|(name, _)| is(word, name))
            .map(|(_, unit)| unit)
    }
}

/// The options of SET, MSETEX and GETEX.
#[derive(Clone, Copy, Default, Debug)]
struct Options<'a> {
    if_absent: bool,
    if_present: bool,
    if_value: Option<(Comparison, &'a Bytes)>,
    get: bool,
    keep_ttl: bool,
    persist: bool,
    expire: Option<(Unit, &'a Bytes)>,
}

impl<'a> Options<'a> {
    /// Reads the words after the key (and value). `set` allows conditions, GET and KEEPTTL; otherwise PERSIST is allowed.
    fn parse(words: &'a [Bytes], set: bool) -> Outcome<Options<'a>> {
        let mut o = Options::default();
        let mut rest = words.iter();
        while let Some(word) = rest.next() {
            let lasting = o.keep_ttl || o.persist;
            if set && is(word, "nx") && !o.if_present && o.if_value.is_none() {
                o.if_absent = true;
            } else if set && is(word, "xx") && !o.if_absent && o.if_value.is_none() {
                o.if_present = true;
            } else if set && is(word, "get") {
                o.get = true;
            } else if set && is(word, "keepttl") && o.expire.is_none() {
                o.keep_ttl = true;
            } else if !set && is(word, "persist") && o.expire.is_none() {
                o.persist = true;
            } else if let Some(unit) = Unit::of(word)
                && !lasting
                && o.expire.is_none_or(|(earlier, _)| earlier == unit)
                && let Some(value) = rest.next()
            {
                o.expire = Some((unit, value));
            } else if let Some(comparison) = Comparison::named(word)
                && set
                && !(o.if_absent || o.if_present)
                && o.if_value.is_none_or(|(earlier, _)| earlier == comparison)
                && let Some(operand) = rest.next()
            {
                o.if_value = Some((comparison, operand));
            } else {
                return fail(SYNTAX);
            }
        }
        Ok(o)
    }
}

/// An expiry argument as absolute milliseconds; it must be positive and fit.
fn expire_ms(ctx: &mut Ctx<'_>, command: &str, unit: Unit, word: &[u8]) -> Outcome<u64> {
    let value = int_arg(word)?;
    let millis = match unit {
        Unit::Seconds | Unit::SecondsAt => value.checked_mul(1000),
        Unit::Millis | Unit::MillisAt => Some(value),
    };
    let at = match unit {
        Unit::Seconds | Unit::Millis => millis.and_then(|m| m.checked_add_unsigned(ctx.env.now_ms)),
        Unit::SecondsAt | Unit::MillisAt => millis,
    };
    let Some(at) = at.and_then(|at| u64::try_from(at).ok()).filter(|_| value > 0) else {
        return invalid_expire(command);
    };
    match unit {
        Unit::Seconds | Unit::Millis => sites::note_ttl(ctx, at)?,
        Unit::SecondsAt | Unit::MillisAt => sites::check_date(ctx, at)?,
    }
    Ok(at)
}

/// Writes a value; an expiry that has passed leaves the key absent instead.
fn write(ctx: &mut Ctx<'_>, key: &[u8], value: &[u8], o: Options<'_>, at: Option<u64>) -> Outcome {
    let name = ctx.name(key)?;
    let old = if o.get || o.if_value.is_some() { ctx.open(&name) } else { ctx.open_to_replace(&name) }?;
    let before = if o.get { old.clone().map(|old| load(ctx, &name, old)).transpose()?.into() } else { Reply::Null };
    if (o.if_absent && old.is_some()) || (o.if_present && old.is_none()) {
        return Ok(before);
    }
    if let Some((comparison, operand)) = o.if_value
        && !comparison.holds(old.clone().map(|old| load(ctx, &name, old)).transpose()?.as_deref(), operand)?
    {
        return Ok(before);
    }
    let is_past = at.is_some_and(|at| at <= ctx.env.now_ms);
    match &old {
        _ if !is_past => {
            let kept = old.as_ref().filter(|_| o.keep_ttl).and_then(|r| r.head.expire_ms);
            put(ctx, &name, old.as_ref(), string_head(at.or(kept)), value)?;
            if o.keep_ttl {
                ctx.journal.kept_deadline(&name);
            }
        }
        Some(old) => ctx.vacate(&name, old)?,
        None => ctx.notify(Event::NEW, &name)?,
    }
    ctx.notify(Event::string("set"), &name)?;
    if at.is_some() {
        ctx.notify(Event::generic("expire"), &name)?;
    }
    if is_past {
        ctx.notify(Event::EXPIRED, &name)?;
    }
    Ok(if o.get { before } else { Reply::OK })
}

/// As `write`, without options.
fn overwrite(ctx: &mut Ctx<'_>, key: &[u8], value: &[u8]) -> Outcome {
    let name = ctx.name(key)?;
    let old = ctx.open_to_replace(&name)?;
    put(ctx, &name, old.as_ref(), string_head(None), value)?;
    ctx.notify(Event::string("set"), &name)?;
    Ok(Reply::OK)
}

pub(super) fn set(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if let [_, key, value] = &cmd.args[..] {
        return overwrite(ctx, key, value);
    }
    let o = Options::parse(&cmd.args[3..], true)?;
    let at = o.expire.map(|(unit, word)| expire_ms(ctx, "set", unit, word)).transpose()?;
    write(ctx, &cmd.args[1], &cmd.args[2], o, at)
}

pub(super) fn msetex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let count = ranged(&cmd.args[1], 1, i32::MAX.into(), "ERR invalid numkeys value")? as usize;
    let Some((pairs, options)) = cmd.args[2..].split_at_checked(2 * count) else {
        return fail("ERR wrong number of key-value pairs");
    };
    let o = Options::parse(options, true)?;
    if o.get || o.if_value.is_some() {
        return fail(SYNTAX);
    }
    let at = o.expire.map(|(unit, word)| expire_ms(ctx, "msetex", unit, word)).transpose()?;
    for key in pairs.iter().step_by(2).filter(|_| o.if_absent || o.if_present) {
        let name = ctx.name(key)?;
        if ctx.open(&name)?.is_some() != o.if_present {
            return Ok(Reply::Integer(0));
        }
    }
    for [key, value] in pairs.as_chunks().0 {
        write(ctx, key, value, Options { keep_ttl: o.keep_ttl, ..Options::default() }, at)?;
    }
    Ok(Reply::Integer(1))
}

pub(super) fn setex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let at = expire_ms(ctx, "setex", Unit::Seconds, &cmd.args[2])?;
    write(ctx, &cmd.args[1], &cmd.args[3], Options::default(), Some(at))
}

pub(super) fn psetex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let at = expire_ms(ctx, "psetex", Unit::Millis, &cmd.args[2])?;
    write(ctx, &cmd.args[1], &cmd.args[3], Options::default(), Some(at))
}

pub(super) fn setnx(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let name = ctx.name(&cmd.args[1])?;
    if ctx.open_to_replace(&name)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    put(ctx, &name, None, string_head(None), &cmd.args[2])?;
    ctx.notify(Event::string("set"), &name)?;
    Ok(Reply::Integer(1))
}

pub(super) fn getset(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let o = Options { get: true, ..Options::default() };
    write(ctx, &cmd.args[1], &cmd.args[2], o, None)
}

pub(super) fn getdel(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let name = ctx.name(&cmd.args[1])?;
    let Some(old) = open_string(ctx, &name)? else { return Ok(Reply::Null) };
    let value = load(ctx, &name, old.clone())?;
    ctx.remove(&name, &old)?;
    Ok(Reply::Bulk(value))
}

pub(super) fn getex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let o = Options::parse(&cmd.args[2..], false)?;
    let name = ctx.name(&cmd.args[1])?;
    let Some(old) = open_string(ctx, &name)? else { return Ok(Reply::Null) };
    let at = o.expire.map(|(unit, word)| expire_ms(ctx, "getex", unit, word)).transpose()?;
    let value = load(ctx, &name, old.clone())?;
    if at.is_some_and(|at| at <= ctx.env.now_ms) {
        ctx.remove(&name, &old)?;
    } else if (o.persist && old.head.expire_ms.is_some()) || at.is_some() {
        change_expiry(ctx, &name, &old, at)?;
        ctx.notify(Event::generic(if at.is_some() { "expire" } else { "persist" }), &name)?;
    }
    Ok(Reply::Bulk(value))
}
