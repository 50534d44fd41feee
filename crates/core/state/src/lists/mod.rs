//! Lists. A small list is inline in its META record. A spilled list has one sub-record per element, keyed by index, and
//! its META record lists the runs of consecutive indexes, so ends and positions are found without a search. A change in
//! the middle splits a run; near an end, or below cluster version 25, it shifts the shorter side instead.
//!
//! Invariants (see also `runs`):
//! - `len >= 1`: removing the last element deletes the key.
//! - An inline list's elements cost at most `INLINE_BYTES_MAX`.
//! - `Spilled::bytes` is the total length of the elements.

mod blocking;
mod body;
mod ends;
mod middle;
mod positions;
mod replicate;
mod runs;
mod splice;
mod writer;

use crate::ctx::Ctx;
use crate::dispatch::{Row, reads, writes};
use crate::inline::InlineNames;
use crate::notifications::Event;
use crate::packed::{take_array, take_varint};
use crate::records::{self, Home, KeyBuf, Name, Part, Record, damaged};
use crate::reply::Outcome;
use bytes::Bytes;
use runs::Runs;
use std::ops::ControlFlow;
use stdx::codec::Put;

pub(crate) use replicate::replicate;
pub(crate) use writer::store;

pub(crate) const ROWS: &[Row] = &[
    writes("lpush", ends::lpush),
    writes("rpush", ends::rpush),
    writes("lpushx", ends::lpushx),
    writes("rpushx", ends::rpushx),
    writes("lpop", ends::lpop),
    writes("rpop", ends::rpop),
    writes("lmpop", ends::lmpop),
    writes("lmove", ends::lmove),
    writes("rpoplpush", ends::rpoplpush),
    writes("blpop", blocking::blpop),
    writes("brpop", blocking::brpop),
    writes("blmpop", blocking::blmpop),
    writes("blmove", blocking::blmove),
    writes("brpoplpush", blocking::brpoplpush),
    reads("llen", positions::llen),
    reads("lindex", positions::lindex),
    reads("lrange", positions::lrange),
    reads("lpos", positions::lpos),
    writes("lset", middle::lset),
    writes("ltrim", middle::ltrim),
    writes("linsert", middle::linsert),
    writes("lrem", middle::lrem),
];

/// Redis' `list-max-listpack-size` of -2, in bytes. Above it OBJECT ENCODING says `quicklist`, until the list shrinks to half of it.
const LISTPACK_BYTES_MAX: u64 = 8192;

/// Listpack overhead of a short element, in bytes.
const LISTPACK_ELEMENT_BYTES: u64 = 2;

/// An end of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Side {
    Left,
    Right,
}

impl Side {
    fn pushed(self) -> Event {
        Event::list(if self == Side::Left { "lpush" } else { "rpush" })
    }

    fn popped(self) -> Event {
        Event::list(if self == Side::Left { "lpop" } else { "rpop" })
    }
}

/// The META body of a spilled list.
#[derive(Clone, Debug)]
struct Spilled {
    home: Home,
    /// Key prefix of the element records, including the part byte.
    prefix: KeyBuf,
    runs: Runs,
    /// Bytes of all elements.
    bytes: u64,
}

impl Spilled {
    fn new(name: &Name, home: Home) -> Spilled {
        let prefix = records::sub_prefix(name.keyspace(), home.slot, home.version);
        let prefix = records::sub_key(&prefix, Part::Element, &[]);
        Spilled { home, prefix, runs: Runs::default(), bytes: 0 }
    }

    fn decode(name: &Name, record: &Record) -> Outcome<Option<Spilled>> {
        let Some(home) = record.home()? else { return Ok(None) };
        let mut rest = &record.body[Home::LEN..];
        let mut index = || take_array(&mut rest).map(u64::from_be_bytes);
        let (Some(head), Some(tail), Some(bytes)) = (index(), index(), take_varint(&mut rest)) else {
            return Err(damaged("a list without its ends").into());
        };
        if head > tail {
            return Err(damaged("a list that ends before it begins").into());
        }
        Ok(Some(Spilled { runs: Runs::decode(head..tail, rest)?, bytes, ..Spilled::new(name, home) }))
    }

    fn encode(&self) -> Vec<u8> {
        /// The longest body of a dense list: home, bounds and bytes.
        const DENSE_BYTES_MAX: usize = Home::LEN + 8 + 8 + 10;
        let mut out = Vec::with_capacity(DENSE_BYTES_MAX);
        out.extend_from_slice(&self.home.encode());
        let bounds = self.runs.bounds();
        out.extend_from_slice(&bounds.start.to_be_bytes());
        out.extend_from_slice(&bounds.end.to_be_bytes());
        out.put_varint(self.bytes);
        self.runs.encode(&mut out);
        out
    }

    fn len(&self) -> u64 {
        self.runs.len()
    }

    fn key(&self, index: u64) -> KeyBuf {
        records::joined(&[&self.prefix, &index.to_be_bytes()])
    }
}

/// All elements of the list in a record. Fails if they exceed the reply limit.
pub(crate) fn all(ctx: &Ctx<'_>, name: &Name, record: &Record) -> Outcome<Vec<Bytes>> {
    let body = body::Body::of(name, Some(record))?;
    body.elements(ctx, 0..body.len(), false)
}

/// The elements from one position to another, as LRANGE reads them. With `reverse`, positions count from the right.
pub(crate) fn page(
    ctx: &Ctx<'_>,
    name: &Name,
    record: &Record,
    (first, last): (i64, i64),
    reverse: bool,
) -> Outcome<Vec<Bytes>> {
    let body = body::Body::of(name, Some(record))?;
    let (range, len) = (body.range(first, last), body.len());
    body.elements(ctx, if reverse { len - range.end..len - range.start } else { range }, reverse)
}

/// Visits the elements of the list that a record holds, from left to right.
pub(crate) fn each(
    ctx: &Ctx<'_>,
    name: &Name,
    record: &Record,
    mut visit: impl FnMut(&Bytes) -> ControlFlow<()>,
) -> Outcome<()> {
    let body = body::Body::of(name, Some(record))?;
    body.each(ctx, 0..body.len(), false, |_, element| visit(element))
}

/// How many elements a list has.
pub(crate) fn len(name: &Name, record: &Record) -> Outcome<u64> {
    match Spilled::decode(name, record)? {
        Some(spilled) => Ok(spilled.len()),
        None => Ok(InlineNames::of(record.body.clone())?.len()),
    }
}
