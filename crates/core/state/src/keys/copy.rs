//! RENAME, RENAMENX, COPY and MOVE.

use crate::cross_shard;
use crate::ctx::{Ctx, EFFECT_BYTES};
use crate::env::Layout;
use crate::keys::database::number as database;
use crate::notifications::Event;
use crate::parse::is;
use crate::records::{self, Head, Home, Name, Record, Type};
use crate::reply::{NO_SUCH_KEY, Outcome, SAME_OBJECT, SYNTAX, Stop, fail};
use crate::streams;
use crate::strings::{self, Detached};
use bytes::Bytes;
use command::{Command, KeyUse, MAX_VALUE_BYTES, Reply};
use std::ops::ControlFlow;

/// The largest collection that COPY or MOVE duplicates, bytes of its parts: the copy is one log entry.
const COPY_LIMIT_BYTES: usize = MAX_VALUE_BYTES;
const RENAME_TOO_LARGE: &str =
    "ERR the value is too large to move to another hash slot; give both names the same hash tag";

/// RENAME and RENAMENX. Returns whether the key was renamed; an absent source is an error.
fn rename_key(ctx: &mut Ctx<'_>, cmd: &Command, only_if_free: bool) -> Outcome<bool> {
    let (from, to) = (ctx.name(&cmd.args[1])?, ctx.name(&cmd.args[2])?);
    let Some(record) = ctx.open(&from)? else { return fail(NO_SUCH_KEY) };
    if from == to {
        return Ok(!only_if_free);
    }
    let target = ctx.open(&to)?;
    if only_if_free && target.is_some() {
        return Ok(false);
    }
    if is_copied_by_rename(ctx, &from, &record, &to)? {
        match duplicate(ctx, &from, &record, &to, target.as_ref()) {
            Err(Stop::Reply(_)) => return fail(RENAME_TOO_LARGE),
            copied => copied?,
        }
        ctx.vacate(&from, &record)?;
    } else {
        // Sub-records are found by the home in the body, not by the key's name, so they stay where they are.
        ctx.detach(&from, &record)?;
        ctx.replace(&to, target.as_ref(), record.head, &[&record.body])?;
    }
    replaced(ctx, &to, target.as_ref())?;
    ctx.notify(Event::generic("rename_from"), &from)?;
    ctx.notify(Event::generic("rename_to"), &to)?;
    Ok(true)
}

/// Whether the new key needs Sub records of its own, and the command writes them.
fn is_copied_by_rename(ctx: &mut Ctx<'_>, from: &Name, record: &Record, to: &Name) -> Outcome<bool> {
    let Some(home) = record.home()? else { return Ok(false) };
    Ok(Detached::decode(from, record)?.is_some()
        || (home.slot != to.slot() && may_be_split(ctx)? && !cross_shard::leaves_to_transfer(ctx, from, home)?))
}

/// Whether a key's Sub records must lie in its own slot.
fn may_be_split(ctx: &mut Ctx<'_>) -> Outcome<bool> {
    Ok(ctx.env.is_partial() || ctx.speculation.is_some() || ctx.staging()?.overlay.numbers.conversion.is_some())
}

pub(super) fn rename(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    rename_key(ctx, cmd, false)?;
    Ok(Reply::OK)
}

pub(super) fn renamenx(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(Reply::Integer(i64::from(rename_key(ctx, cmd, true)?)))
}

/// The options of COPY: the destination's database, and whether `REPLACE` is set.
fn copy_options(ctx: &Ctx<'_>, cmd: &Command) -> Outcome<(u16, bool)> {
    let mut db = ctx.env.db;
    let mut overwrite = false;
    let mut rest = cmd.args[3..].iter();
    while let Some(word) = rest.next() {
        if is(word, "replace") {
            overwrite = true;
        } else if is(word, "db")
            && let Some(value) = rest.next()
        {
            db = database(ctx, value)?;
        } else {
            return fail(SYNTAX);
        }
    }
    if ctx.env.layout == Layout::Sharded && db != 0 {
        return fail("ERR Copying to another database is not allowed in cluster mode");
    }
    Ok((db, overwrite))
}

/// Locates the keys that a command names. The destination of COPY may lie in another database.
pub(crate) fn named_by(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<Vec<Name>> {
    let destination_db = (cmd.spec.name == "copy").then(|| copy_options(ctx, cmd)).transpose()?.map(|(db, _)| db);
    let locate = |key: KeyUse| {
        let db = destination_db.filter(|_| key.position == 2).unwrap_or(ctx.env.db);
        ctx.name_in(db, &cmd.args[key.position])
    };
    cmd.spec.key_uses(&cmd.args).unwrap_or_default().into_iter().map(locate).collect()
}

pub(super) fn copy(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (db, overwrite) = copy_options(ctx, cmd)?;
    let (from, to) = (ctx.name(&cmd.args[1])?, ctx.name_in(db, &cmd.args[2])?);
    if from == to {
        return fail(SAME_OBJECT);
    }
    let Some(record) = ctx.read(&from)? else { return Ok(Reply::Integer(0)) };
    let target = ctx.open(&to)?;
    if target.is_some() && !overwrite {
        return Ok(Reply::Integer(0));
    }
    duplicate(ctx, &from, &record, &to, target.as_ref())?;
    replaced(ctx, &to, target.as_ref())?;
    ctx.notify(Event::generic("copy_to"), &to)?;
    Ok(Reply::Integer(1))
}

pub(super) fn move_key(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if ctx.env.layout == Layout::Sharded {
        return fail("ERR MOVE is not allowed in cluster mode");
    }
    let db = database(ctx, &cmd.args[2])?;
    if db == ctx.env.db {
        return fail(SAME_OBJECT);
    }
    let (from, to) = (ctx.name(&cmd.args[1])?, ctx.name_in(db, &cmd.args[1])?);
    let Some(record) = ctx.open(&from)? else { return Ok(Reply::Integer(0)) };
    if ctx.open(&to)?.is_some() {
        return Ok(Reply::Integer(0));
    }
    duplicate(ctx, &from, &record, &to, None)?;
    ctx.vacate(&from, &record)?;
    ctx.notify(Event::generic("move_from"), &from)?;
    ctx.notify(Event::generic("move_to"), &to)?;
    Ok(Reply::Integer(1))
}

/// Redis deletes an existing target first, and therefore publishes a `new` event.
fn replaced(ctx: &mut Ctx<'_>, to: &Name, target: Option<&Record>) -> Outcome<()> {
    target.map_or(Ok(()), |_| ctx.notify(Event::NEW, to))
}

/// Writes a copy of `record` with its expiry under `to`. Sub-records are copied one by one: they belong to a keyspace
/// and to one version.
fn duplicate(ctx: &mut Ctx<'_>, from: &Name, record: &Record, to: &Name, target: Option<&Record>) -> Outcome<()> {
    let Head { flags, .. } = record.head;
    debug_assert!(!flags.has(records::Flags::EXPIRES), "decoding moves the expiry out of the flags");
    let Some(home) = record.home()? else {
        return ctx.replace(to, target, record.head, &[&record.body]);
    };
    if let Some(string) = Detached::decode(from, record)? {
        let body = string.copy_to(ctx, to)?;
        return ctx.replace(to, target, record.head, &[&body]);
    }
    let source = records::sub_prefix(from.keyspace(), home.slot, home.version);
    let limit = match strings::stored_bytes(record)? {
        Some(stored) => {
            ctx.check_entry_size(stored)?;
            usize::MAX
        }
        None => COPY_LIMIT_BYTES,
    };
    let mut parts = sub_records(ctx, &source, limit)?;
    ctx.check_entry_size(parts.iter().map(|(suffix, value)| suffix.len() + value.len() + EFFECT_BYTES as usize).sum())?;
    if record.head.kind == Type::Stream {
        streams::retain_live(from, record, &mut parts)?;
    }
    let fresh = Home { slot: to.slot(), version: ctx.staging()?.allocate_version()? };
    let prefix = records::sub_prefix(to.keyspace(), fresh.slot, fresh.version);
    ctx.replace(to, target, record.head, &[&fresh.encode(), &record.body[Home::LEN..]])?;
    for (suffix, value) in parts {
        let mut key = Vec::with_capacity(prefix.len() + suffix.len());
        key.extend_from_slice(&prefix);
        key.extend_from_slice(&suffix);
        ctx.staging()?.put(key.into(), value);
    }
    Ok(())
}

/// All sub-records under a prefix, their keys without it.
fn sub_records(ctx: &Ctx<'_>, prefix: &[u8], limit: usize) -> Outcome<Vec<(Bytes, Bytes)>> {
    let (start, end) = records::collection_range(prefix);
    let mut parts = Vec::new();
    let mut bytes = 0;
    ctx.scan(&start, &end, &mut |key, value| {
        bytes += key.len() + value.len();
        parts.push((Bytes::copy_from_slice(&key[prefix.len()..]), value.clone()));
        if bytes > limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if bytes > limit {
        return fail("ERR Polder copies collections of at most 64 MiB in one step");
    }
    Ok(parts)
}
