//! Hashes. A small hash is inline in its META record, in insertion order. A spilled hash has one sub-record per field,
//! ordered by the hash of the field name. Up to the size of a listpack, `order` restores insertion order.
//!
//! Invariants:
//! - `count >= 1`, including expired fields that are not deleted yet: removing the last field deletes the key.
//! - An inline hash's pairs cost at most `INLINE_BYTES_MAX`, and none expires. A spilled hash stays spilled.
//! - Each field with an expiry has exactly one Due record, so `Schedule::count <= count`.
//! - The head has field times if and only if `Schedule::count > 0`.
//! - If the hash has a next ordinal, it lacks `GREW`, and each field's ordinal is unique and below the next one.

mod basic;
mod counter;
mod expire;
mod order;
mod reader;
mod replicate;
mod schedule;
mod stored;
mod writer;

use crate::ctx::Ctx;
use crate::dispatch::{Row, reads, writes};
use crate::inline::Inline;
use crate::members::Spilled;
use crate::notifications::Event;
use crate::open_key::OpenKey;
use crate::rdb::{HashField, Value};
use crate::records::{Name, Record};
use crate::reply::Outcome;
use bytes::Bytes;
use std::ops::ControlFlow;

pub(crate) use replicate::replicate;

pub(crate) const ROWS: &[Row] = &[
    writes("hset", basic::hset),
    writes("hmset", basic::hmset),
    writes("hsetnx", basic::hsetnx),
    writes("hdel", basic::hdel),
    reads("hget", basic::hget),
    reads("hmget", basic::hmget),
    reads("hgetall", basic::hgetall),
    reads("hkeys", basic::hkeys),
    reads("hvals", basic::hvals),
    reads("hlen", basic::hlen),
    reads("hexists", basic::hexists),
    reads("hstrlen", basic::hstrlen),
    writes("hincrby", counter::hincrby),
    writes("hincrbyfloat", counter::hincrbyfloat),
    reads("hrandfield", basic::hrandfield),
    reads("hscan", basic::hscan),
    writes("hexpire", expire::hexpire),
    writes("hpexpire", expire::hpexpire),
    writes("hexpireat", expire::hexpireat),
    writes("hpexpireat", expire::hpexpireat),
    writes("hpersist", expire::hpersist),
    reads("httl", expire::httl),
    reads("hpttl", expire::hpttl),
    reads("hexpiretime", expire::hexpiretime),
    reads("hpexpiretime", expire::hpexpiretime),
    writes("hgetdel", expire::hgetdel),
    writes("hgetex", expire::hgetex),
    writes("hsetex", expire::hsetex),
];

/// The body of a small hash.
type InlinePairs = Inline<0, true>;

/// Redis' `hash-max-listpack-entries`: beyond it OBJECT ENCODING says `hashtable`.
const LISTPACK_ENTRIES_MAX: u64 = 512;

/// Redis' `hash-max-listpack-value`, bytes of a field or a value.
const LISTPACK_VALUE_MAX: usize = 64;

/// How many fields a hash has.
pub(crate) fn field_count(name: &Name, record: &Record) -> Outcome<u64> {
    match Spilled::decode(name, record)? {
        Some(spilled) => Ok(spilled.count),
        None => Ok(InlinePairs::of(record.body.clone())?.len()),
    }
}

/// The value of a field of the hash that a record holds.
pub(crate) fn field(ctx: &Ctx<'_>, name: &Name, record: Record, field: &[u8]) -> Outcome<Option<Bytes>> {
    reader::Reader::for_fields(name, record)?.get(ctx, field)
}

/// The whole hash in a record. Fails if it exceeds the reply limit.
pub(crate) fn value(ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<Value> {
    let expires = record.head.fields.is_some();
    let hash = reader::Reader::of(ctx, name, record)?;
    let pairs = hash.pairs(ctx)?;
    if !expires {
        return Ok(Value::Hash(pairs));
    }
    let field = |(name, value): (Bytes, Bytes)| {
        let expire_ms = hash.expiry(ctx, &name)?.flatten();
        Ok(HashField { name, value, expire_ms })
    };
    Ok(Value::ExpiringHash(pairs.into_iter().map(field).collect::<Outcome<_>>()?))
}

/// Visits the unexpired fields of the hash that a record holds: name, value and expiry time.
pub(crate) fn each_field(
    ctx: &Ctx<'_>,
    name: &Name,
    record: &Record,
    mut visit: impl FnMut(&[u8], &[u8], Option<u64>),
) -> Outcome<()> {
    let Some(spilled) = Spilled::decode(name, record)? else {
        InlinePairs::of(record.body.clone())?.items()?.iter().for_each(|pair| visit(pair.name, pair.value, None));
        return Ok(());
    };
    if order::next_ordinal(record)?.is_some() {
        order::fields(ctx, &spilled)?.iter().for_each(|(field, stored)| visit(field, &stored.value, stored.expire_ms));
        return Ok(());
    }
    spilled.each(ctx, 0, |_, field, stored| {
        if let Some(stored) = stored::Stored::decode(stored)?.unexpired(ctx) {
            visit(&field, &stored.value, stored.expire_ms);
        }
        Ok(ControlFlow::Continue(()))
    })
}

/// Stores distinct fields with their values and expiries under `user`, replacing any value. Skips expired fields.
pub(crate) fn store<'f>(
    ctx: &mut Ctx<'_>,
    user: &[u8],
    fields: impl Iterator<Item = (&'f Bytes, &'f Bytes, Option<u64>)>,
    event: Event,
) -> Outcome<()> {
    let mut hash = writer::Writer::replacing(ctx, user)?;
    for (field, value, expire_ms) in fields {
        if expire_ms.is_none_or(|at| ctx.env.now_ms <= at) {
            hash.put(ctx, field, value, expire_ms)?;
        }
    }
    hash.commit(ctx, event)
}

/// Deletes at most `max` expired fields, and the key if no field is left. Returns their total `weight`, at most `max`.
pub(crate) fn remove_expired_fields(ctx: &mut Ctx<'_>, name: Name, record: Record, max: usize) -> Outcome<usize> {
    writer::Writer::of(OpenKey::of(name, Some(record)))?.remove_expired_fields(ctx, max)
}

/// Gives fields these values, and removes those without one.
pub(crate) fn assign<'f>(
    ctx: &mut Ctx<'_>,
    user: &[u8],
    fields: impl Iterator<Item = (&'f Bytes, Option<Bytes>)>,
    event: Event,
) -> Outcome<()> {
    let mut hash = writer::Writer::open(ctx, user)?;
    for (field, value) in fields {
        match value {
            Some(value) if hash.get(ctx, field)?.as_ref() == Some(&value) => {}
            Some(value) => _ = hash.set(ctx, field, &value)?,
            None => _ = hash.remove(ctx, field)?,
        }
    }
    hash.commit(ctx, event)
}

/// The fields of the hash that a record holds.
pub(crate) fn fields(name: &Name, record: Record) -> Outcome<impl crate::members::Members> {
    reader::Reader::for_fields(name, record)
}
