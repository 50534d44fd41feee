//! Sets. A small set is inline in its META record, in insertion order. A spilled set has one sub-record per member,
//! ordered by the member's hash.
//!
//! Invariants:
//! - `count >= 1`: removing the last member deletes the key.
//! - An inline set's members cost at most `INLINE_BYTES_MAX`. A spilled set stays spilled.
//! - Without `GREW`, `count <= INTSET_ENTRIES_MAX`, and all members are integers if `count > LISTPACK_ENTRIES_MAX`.

mod algebra;
mod basic;
mod random;
mod reader;
mod replicate;
mod writer;

use crate::ctx::Ctx;
use crate::dispatch::{Row, reads, writes};
use crate::notifications::Event;
use crate::parse::integer;
use crate::records::{Flags, Name, Record};
use crate::reply::Outcome;
use bytes::Bytes;
use command::Reply;
use std::ops::ControlFlow;

pub(crate) use reader::Reader;
pub(crate) use replicate::replicate;

pub(crate) const ROWS: &[Row] = &[
    writes("sadd", basic::sadd),
    writes("srem", basic::srem),
    writes("smove", basic::smove),
    reads("scard", basic::scard),
    reads("sismember", basic::sismember),
    reads("smismember", basic::smismember),
    reads("smembers", basic::smembers),
    reads("sscan", basic::sscan),
    writes("spop", random::spop),
    reads("srandmember", random::srandmember),
    reads("sinter", algebra::sinter),
    reads("sintercard", algebra::sintercard),
    reads("sunion", algebra::sunion),
    reads("sdiff", algebra::sdiff),
    writes("sinterstore", algebra::sinterstore),
    writes("sunionstore", algebra::sunionstore),
    writes("sdiffstore", algebra::sdiffstore),
];

/// Redis' `set-max-listpack-entries`: beyond it OBJECT ENCODING says `hashtable`, unless all members are integers.
const LISTPACK_ENTRIES_MAX: u64 = 128;

/// Redis' `set-max-listpack-value`, bytes of a member.
const LISTPACK_VALUE_MAX: usize = 64;

/// Redis' `set-max-intset-entries`: beyond it OBJECT ENCODING says `hashtable` whatever the members are.
const INTSET_ENTRIES_MAX: u64 = 512;

const _: () = assert!(LISTPACK_ENTRIES_MAX < INTSET_ENTRIES_MAX);

/// Stores `members` under `user`, replacing any value. The caller has checked their lengths.
pub(crate) fn store(ctx: &mut Ctx<'_>, user: &[u8], members: &[Bytes], event: Event) -> Outcome<()> {
    let mut set = writer::Writer::replacing(ctx, user)?;
    for member in members {
        set.add(ctx, member)?;
    }
    set.commit(ctx, event)
}

/// Adds or removes each member.
pub(crate) fn assign<'m>(
    ctx: &mut Ctx<'_>,
    user: &[u8],
    members: impl Iterator<Item = (&'m Bytes, bool)>,
    event: Event,
) -> Outcome<()> {
    let mut set = writer::Writer::open(ctx, user)?;
    for (member, is_added) in members {
        if is_added { set.add(ctx, member) } else { set.remove(ctx, member) }?;
    }
    set.commit(ctx, event)
}

/// How many members a set has.
pub(crate) fn len(name: &Name, record: &Record) -> Outcome<u64> {
    Reader::of(name, record)?.len()
}

/// The reply of OBJECT ENCODING. A set without `GREW` is small enough to scan.
pub(crate) fn encoding(ctx: &Ctx<'_>, name: &Name, record: &Record) -> Outcome<&'static str> {
    if record.head.flags.has(Flags::GREW) {
        return Ok("hashtable");
    }
    Ok(if only_integers(ctx, &Reader::of(name, record)?)? { "intset" } else { "listpack" })
}

/// The reply that lists `members`. Redis keeps a small set of integers in ascending order, and applications rely on that.
fn listing(mut members: Vec<Bytes>) -> Reply {
    if members.len() as u64 <= INTSET_ENTRIES_MAX && members.iter().all(|member| integer(member).is_some()) {
        members.sort_by_cached_key(|member| integer(member));
    }
    Reply::Set(members.into_iter().map(Reply::Bulk).collect())
}

fn only_integers(ctx: &Ctx<'_>, set: &Reader) -> Outcome<bool> {
    let mut only = true;
    set.visit(ctx, 0, |_, member| {
        only = integer(&member).is_some();
        if only { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(only)
}
