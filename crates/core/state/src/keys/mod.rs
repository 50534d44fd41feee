//! Commands on keys of any type, and on whole databases.

mod copy;
mod database;
mod dump;
mod expire;
mod object;
mod pattern;
mod random;
mod scan;
mod settings;
mod slots;
mod sort;

use crate::ctx::Ctx;
use crate::dispatch::{Row, asks, led, reads, writes};
use crate::reply::Outcome;
use command::{Command, Reply};

pub(crate) use copy::named_by;
pub(crate) use expire::{Condition, change_expiry};
pub(crate) use object::parts_bytes;
pub(crate) use random::random_key;
pub(crate) use scan::{ScanOptions, Step, parse_cursor, scan_reply};

pub(crate) const ROWS: &[Row] = &[
    writes("del", del),
    writes("unlink", del),
    asks("exists", exists),
    reads("touch", exists),
    asks("type", kind),
    writes("expire", expire::expire),
    writes("pexpire", expire::pexpire),
    writes("expireat", expire::expireat),
    writes("pexpireat", expire::pexpireat),
    writes("persist", expire::persist),
    asks("ttl", expire::ttl),
    asks("pttl", expire::pttl),
    asks("expiretime", expire::expiretime),
    asks("pexpiretime", expire::pexpiretime),
    writes("rename", copy::rename),
    writes("renamenx", copy::renamenx),
    writes("copy", copy::copy),
    writes("move", copy::move_key),
    asks("object|encoding", object::encoding),
    asks("object|freq", object::freq),
    asks("object|idletime", object::idletime),
    asks("object|refcount", object::refcount),
    asks("memory|usage", object::memory_usage),
    reads("scan", scan::scan),
    reads("keys", scan::keys),
    reads("randomkey", random::randomkey),
    reads("dbsize", database::dbsize),
    reads("dump", dump::dump),
    writes("restore", dump::restore),
    writes("swapdb", database::swapdb),
    writes("sort", sort::sort),
    reads("sort_ro", sort::sort_ro),
    writes("flushdb", database::flushdb),
    writes("flushall", database::flushall),
    reads("select", database::select),
    led("config|set", settings::set),
    asks("config|get", settings::get),
    reads("cluster|countkeysinslot", slots::count_keys_in_slot),
    reads("cluster|getkeysinslot", slots::get_keys_in_slot),
];

fn del(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut removed = 0;
    for key in &cmd.args[1..] {
        let name = ctx.name(key)?;
        if let Some(record) = ctx.open(&name)? {
            ctx.remove(&name, &record)?;
            removed += 1;
        } else if crate::sites::keeps_expired_keys(ctx)? {
            // A revoked key must not return with another site's renewal.
            ctx.journal.deleted(&name);
        }
    }
    Ok(Reply::Integer(removed))
}

fn exists(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let mut found = 0;
    for key in &cmd.args[1..] {
        let name = ctx.name(key)?;
        found += i64::from(ctx.read(&name)?.is_some());
    }
    Ok(Reply::Integer(found))
}

fn kind(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let name = ctx.name(&cmd.args[1])?;
    Ok(Reply::Simple(ctx.read(&name)?.map_or("none", |r| r.head.kind.name()).into()))
}
