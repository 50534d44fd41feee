//! Code shared by collections of names: hash fields, and members of sets and sorted sets. A spilled collection has one
//! sub-record per name, ordered by the name's hash (its *position*). That gives cursors that are valid on every
//! replica, and random sampling.
//!
//! Invariant: names are distinct, and `Spilled::count` equals the number of Member records.

mod random;
mod replicate;
mod scan;

use crate::ctx::Ctx;
use crate::env::{Env, Formats};
use crate::packed::take_varint;
use crate::parse::ReplyMeter;
use crate::records::{self, Home, KeyBuf, Name, Part, Record, damaged, successor};
use crate::reply::{Outcome, REPLY_TOO_LARGE, fail, fail_with};
use bytes::Bytes;
use command::{MAX_KEY_BYTES, MAX_VALUE_BYTES, SHORT_NAME_BYTES};
use std::ops::ControlFlow;
use stdx::codec::Put;

pub(crate) use random::{draw, random};
pub(crate) use replicate::ChangedNames;
pub(crate) use scan::scan;

/// Most members for which `all` preallocates, before it knows whether they fit into a reply.
const EXPECTED_MAX: u64 = 1 << 16;

/// A name and its value, which is empty for a set.
pub(crate) type Pair = (Bytes, Bytes);

/// The callback of [`Members::each`]. It receives each position, name and value.
pub(crate) type VisitMember<'v> = &'v mut dyn FnMut(u32, Bytes, Bytes) -> ControlFlow<()>;

/// A read view of a collection of names.
pub(crate) trait Members {
    /// The number of names.
    fn count(&self) -> Outcome<u64>;

    /// Whether `count` is exactly the number of names that `each` visits. Otherwise it is an upper bound.
    fn is_counted(&self) -> bool {
        true
    }

    /// Whether all names are in the META record.
    fn is_inline(&self) -> bool;

    /// Visits names in order with their positions, starting at `from`. Inline names are all visited, at position 0.
    fn each(&self, ctx: &Ctx<'_>, from: u32, visit: VisitMember<'_>) -> Outcome<()>;

    /// All names and values. Fails if they exceed the reply limit.
    fn all(&self, ctx: &Ctx<'_>) -> Outcome<Vec<Pair>> {
        let mut meter = ReplyMeter::default();
        let mut fits = true;
        let mut out = Vec::with_capacity(self.count()?.min(EXPECTED_MAX) as usize);
        self.each(ctx, 0, &mut |_, name, value| {
            fits = meter.fits(name.len() + value.len());
            out.push((name, value));
            if fits { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if fits { Ok(out) } else { fail(REPLY_TOO_LARGE) }
    }
}

/// A collection without its values, for replies that omit them: the values then do not count towards the reply limit.
pub(crate) struct Names<'m, M>(pub(crate) &'m M);

impl<M: Members> Members for Names<'_, M> {
    fn count(&self) -> Outcome<u64> {
        self.0.count()
    }

    fn is_counted(&self) -> bool {
        self.0.is_counted()
    }

    fn is_inline(&self) -> bool {
        self.0.is_inline()
    }

    fn each(&self, ctx: &Ctx<'_>, from: u32, visit: VisitMember<'_>) -> Outcome<()> {
        self.0.each(ctx, from, &mut |position, name, _| visit(position, name, Bytes::new()))
    }
}

/// The META body of a spilled collection.
#[derive(Clone, Debug)]
pub(crate) struct Spilled {
    pub(crate) home: Home,
    /// Key prefix of the Member records, including the part byte.
    prefix: KeyBuf,
    /// The number of names.
    pub(crate) count: u64,
}

impl Spilled {
    pub(crate) fn new(name: &Name, home: Home, count: u64) -> Spilled {
        let prefix = records::sub_prefix(name.keyspace(), home.slot, home.version);
        Spilled { home, prefix: records::sub_key(&prefix, Part::Member, &[]), count }
    }

    pub(crate) fn decode(name: &Name, record: &Record) -> Outcome<Option<Spilled>> {
        let Some(home) = record.home()? else { return Ok(None) };
        let count =
            take_varint(&mut &record.body[Home::LEN..]).ok_or_else(|| damaged("a collection without its count"))?;
        Ok(Some(Spilled::new(name, home, count)))
    }

    /// Encodes the META body.
    pub(crate) fn encode(&self) -> Vec<u8> {
        // The counts are short, and a hash appends more of them.
        let mut out = Vec::with_capacity(2 * Home::LEN);
        out.extend_from_slice(&self.home.encode());
        out.put_varint(self.count);
        out
    }

    /// The key of a name's record.
    pub(crate) fn key(&self, name: &[u8]) -> KeyBuf {
        records::joined(&[&self.prefix, &records::key_hash(name).to_be_bytes(), name])
    }

    /// The key prefix of the names with this hash.
    fn position_key(&self, hash: u32) -> KeyBuf {
        records::joined(&[&self.prefix, &hash.to_be_bytes()])
    }

    /// The position and the name inside a record's key.
    fn split<'k>(&self, key: &'k [u8]) -> (u32, &'k [u8]) {
        let rest = key.get(self.prefix.len()..).unwrap_or_default();
        match rest.split_at_checked(4) {
            Some((hash, name)) => (hash.iter().fold(0, |v, b| (v << 8) | u32::from(*b)), name),
            None => (0, &[]),
        }
    }

    /// Visits the records of names from a position on: position, name, stored value.
    pub(crate) fn each(
        &self,
        ctx: &Ctx<'_>,
        from: u32,
        mut visit: impl FnMut(u32, Bytes, &Bytes) -> Outcome<ControlFlow<()>>,
    ) -> Outcome<()> {
        ctx.try_scan(&self.position_key(from), &successor(&self.prefix), false, |key, stored| {
            let (position, name) = self.split(key);
            visit(position, Bytes::copy_from_slice(name), stored)
        })
    }
}

/// Refuses a member or field that is too long; `what` names it in the error.
pub(crate) fn check_member(env: Env, what: &str, name: &[u8]) -> Outcome<()> {
    check_length(env, what, name, MAX_VALUE_BYTES)
}

/// Refuses the name of a stream's group or consumer that is too long.
pub(crate) fn check_name(env: Env, what: &str, name: &[u8]) -> Outcome<()> {
    check_length(env, what, name, MAX_KEY_BYTES)
}

fn check_length(env: Env, what: &str, name: &[u8], limit: usize) -> Outcome<()> {
    let limit = if env.allows(Formats::LargeValues) { limit } else { SHORT_NAME_BYTES };
    if name.len() <= limit { Ok(()) } else { fail_with(format!("ERR {what} exceeds the limit of {limit} bytes")) }
}
