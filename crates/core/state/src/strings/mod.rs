//! Strings. A small one is plain: it lies in its META record. A larger one that was written whole is `detached` into one sub-record. One
//! that is very large, or edited in place, is `chunked` into many.
//!
//! Invariant: a string is plain unless its head has `SPILLED`. Below cluster version 15, no string becomes chunked, and below 26 none
//! becomes detached.

mod chunked;
mod condition;
mod counter;
mod detached;
mod editor;
mod lcs;
mod many;
mod range;
mod replicate;
mod set;
mod spilled;
mod value;
mod whole;

use crate::ctx::{Ctx, string_head};
use crate::dispatch::{Row, reads, writes};
use crate::env::{Env, Formats};
use crate::notifications::Event;
use crate::records::{Flags, Head, Name, Record, Type};
use crate::reply::{Outcome, WRONG_TYPE, fail};
use command::{Command, MAX_STRING_BYTES, MAX_VALUE_BYTES, Reply};

pub(crate) use chunked::{Chunked, PAGE_BYTES, trimmed};
pub(crate) use detached::Detached;
pub(crate) use editor::Editor;
pub(crate) use replicate::{has_shrunk, is_remembered, replicate, replicate_patches, whole_value};
pub(crate) use spilled::{spilled_head, stored_bytes};
pub(crate) use value::{Value, load, outlasting, read};
pub(crate) use whole::{put, put_changed, put_head};

/// The longest string that stays in its META record, which each change of the string or its expiry logs whole.
const PLAIN_BYTES_MAX: usize = 4 * 1024;

pub(crate) const ROWS: &[Row] = &[
    reads("get", get),
    reads("strlen", strlen),
    writes("set", set::set),
    writes("setex", set::setex),
    writes("psetex", set::psetex),
    writes("setnx", set::setnx),
    writes("getset", |ctx, cmd| counted(ctx, cmd, set::getset)),
    writes("getdel", |ctx, cmd| counted(ctx, cmd, set::getdel)),
    writes("getex", |ctx, cmd| counted(ctx, cmd, set::getex)),
    writes("delex", condition::delex),
    writes("delifeq", condition::delifeq),
    reads("digest", condition::digest),
    reads("mget", many::mget),
    writes("mset", many::mset),
    writes("msetex", set::msetex),
    writes("msetnx", many::msetnx),
    writes("append", range::append),
    writes("setrange", range::setrange),
    reads("getrange", range::getrange),
    reads("substr", range::getrange),
    writes("incr", counter::incr),
    writes("decr", counter::decr),
    writes("incrby", counter::incrby),
    writes("decrby", counter::decrby),
    writes("incrbyfloat", counter::incrbyfloat),
    reads("lcs", lcs::lcs),
];

/// Runs a write that returns the key's value, and counts it as a keyspace hit or miss.
fn counted(ctx: &mut Ctx<'_>, cmd: &Command, run: crate::dispatch::Run) -> Outcome {
    run(ctx, cmd).inspect(|reply| ctx.count_lookup(*reply != Reply::Null))
}

fn get(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(read(ctx, &cmd.args[1])?.into())
}

fn strlen(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let name = ctx.name(&cmd.args[1])?;
    let len = ctx.read(&name)?.map(|record| Value::of(&name, record)).transpose()?.map_or(0, |value| value.len());
    Ok(Reply::Integer(len as i64))
}

/// Opens a key that must be a string or absent.
#[inline(always)]
pub(crate) fn open_string(ctx: &mut Ctx<'_>, name: &Name) -> Outcome<Option<Record>> {
    let old = ctx.open(name)?;
    if old.as_ref().is_some_and(|old| old.head.kind != Type::String) { fail(WRONG_TYPE) } else { Ok(old) }
}

/// Overwrites a string with a fresh value, keeping the expiry.
#[inline(always)]
fn store(ctx: &mut Ctx<'_>, name: &Name, old: Option<&Record>, value: &[u8], event: Event) -> Outcome<()> {
    ctx.replace(name, old, string_head(old.and_then(|r| r.head.expire_ms)), &[value])?;
    ctx.notify(event, name)
}

/// The head of a string edited in place, which OBJECT ENCODING always reports as `raw`.
pub(crate) fn edited(expire_ms: Option<u64>) -> Head {
    let plain = string_head(expire_ms);
    Head { flags: plain.flags.with(Flags::GREW), ..plain }
}

/// The longest string, in bytes.
pub(crate) fn max_len(env: Env) -> usize {
    if env.allows(Formats::LargeValues) { MAX_STRING_BYTES } else { MAX_VALUE_BYTES }
}
