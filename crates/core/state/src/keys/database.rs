//! Whole databases.

use crate::ctx::Ctx;
use crate::env::Layout;
use crate::eviction;
use crate::parse::{int_arg, integer, is};
use crate::records::{Name, Record};
use crate::reply::{BAD_DB, Outcome, SYNTAX, fail};
use command::{Command, Reply};

pub(super) fn dbsize(ctx: &mut Ctx<'_>, _: &Command) -> Outcome {
    let keys = ctx.count_keys(ctx.env.db)?;
    Ok(Reply::unsigned(keys))
}

/// SELECT inside a transaction: the commands after it use another database.
pub(super) fn select(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if ctx.env.layout == Layout::Sharded && int_arg(&cmd.args[1])? != 0 {
        return fail("ERR SELECT is not allowed in cluster mode");
    }
    ctx.env.db = number(ctx, &cmd.args[1])?;
    Ok(Reply::OK)
}

/// The number of an existing database.
pub(super) fn number(ctx: &Ctx<'_>, word: &[u8]) -> Outcome<u16> {
    let n = int_arg(word)?;
    if i32::try_from(n).is_err() {
        return fail("ERR value is out of range, value must between -2147483648 and 2147483647");
    }
    match u16::try_from(n) {
        Ok(db) if db < ctx.env.databases => Ok(db),
        _ => fail(BAD_DB),
    }
}

pub(super) fn flushdb(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    check_mode(cmd)?;
    flush(ctx, ctx.env.db)?;
    Ok(Reply::OK)
}

pub(super) fn flushall(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    check_mode(cmd)?;
    for db in ctx.databases()? {
        flush(ctx, db)?;
    }
    Ok(Reply::OK)
}

/// Swaps two databases by exchanging their directory entries.
pub(super) fn swapdb(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if ctx.env.layout == Layout::Sharded {
        return fail("ERR SWAPDB is not allowed in cluster mode");
    }
    let index = |word: &[u8], what| integer(word).filter(|n| i32::try_from(*n).is_ok()).map_or_else(|| fail(what), Ok);
    let first = index(&cmd.args[1], "ERR invalid first DB index")?;
    let second = index(&cmd.args[2], "ERR invalid second DB index")?;
    let (first, second) = match (u16::try_from(first), u16::try_from(second)) {
        (Ok(a), Ok(b)) if a.max(b) < ctx.env.databases => (a, b),
        _ => return fail(BAD_DB),
    };
    if first != second {
        // Watched keys that exist before or after have changed.
        touch_watched(ctx, first)?;
        touch_watched(ctx, second)?;
        ctx.staging()?.swap_keyspaces(first, second)?;
        touch_watched(ctx, first)?;
        touch_watched(ctx, second)?;
    }
    Ok(Reply::OK)
}

/// SYNC and ASYNC are the same here: either way one small entry empties the database.
fn check_mode(cmd: &Command) -> Outcome<()> {
    match &cmd.args[1..] {
        [] => Ok(()),
        [mode] if is(mode, "sync") || is(mode, "async") => Ok(()),
        _ => fail(SYNTAX),
    }
}

/// Empties a database. One that is empty already keeps its keyspace, so that repeating a flush costs nothing.
fn flush(ctx: &mut Ctx<'_>, db: u16) -> Outcome<()> {
    if ctx.count_keys(db)? == 0 {
        return crate::sites::note_empty_flush(ctx, db);
    }
    touch_watched(ctx, db)?;
    eviction::flushed(ctx, db)?;
    ctx.staging()?.replace_keyspace(db)?;
    crate::sites::note_flush(ctx, db)
}

/// Invalidates the watches on a database's existing keys, and wakes all of its blocked clients.
fn touch_watched(ctx: &mut Ctx<'_>, db: u16) -> Outcome<()> {
    let keyspace = ctx.keyspace(db)?;
    ctx.staging()?.touch_all(db);
    for key in ctx.staging()?.watches.watched_in(db) {
        let Some(value) = ctx.get(Name::new(db, keyspace, &key).record())? else { continue };
        let expired = Record::decode(&value)?.expired(ctx.env.now_ms);
        let watches = &mut ctx.staging()?.watches;
        if expired { watches.touch_expired(db, &key) } else { watches.touch(db, &key) }
    }
    Ok(())
}
