//! Reading a string in any of its forms.

use super::chunked::{Chunked, Visit};
use super::detached::Detached;
use super::spilled::{Form, Header};
use crate::ctx::{Ctx, string_head, typed};
use crate::records::{Flags, Name, Record, Type};
use crate::reply::Outcome;
use bytes::Bytes;
use std::ops::{ControlFlow, Range};

/// The value of a string key.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Plain(Bytes),
    Detached(Detached),
    Chunked(Chunked),
}

impl Default for Value {
    fn default() -> Value {
        Value::Plain(Bytes::new())
    }
}

impl Value {
    /// The string in a record; `WRONGTYPE` for another type.
    pub(crate) fn of(name: &Name, record: Record) -> Outcome<Value> {
        let record = typed(record, Type::String)?;
        Ok(match Header::decode(&record)? {
            None => Value::Plain(record.body),
            Some((Header { home, len, form: Form::Detached, .. }, patches)) => {
                Value::Detached(Detached::new(name, home, len, patches))
            }
            Some((header, _)) => Value::Chunked(Chunked::of(name, header)),
        })
    }

    /// The string under a key of the connection's database. A detached one is loaded, since it may be visited many times.
    pub(crate) fn read(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<Option<Value>> {
        let name = ctx.name(user)?;
        Ok(match ctx.read(&name)?.map(|record| Value::of(&name, record)).transpose()? {
            Some(value @ Value::Detached(_)) => Some(Value::Plain(value.into_bytes(ctx)?)),
            value => value,
        })
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Value::Plain(bytes) => bytes.len(),
            Value::Detached(detached) => detached.len(),
            Value::Chunked(chunked) => chunked.len,
        }
    }

    /// Visits parts of `range` in order. Omitted bytes are zeros, as are bytes past the end.
    pub(crate) fn each(&self, ctx: &Ctx<'_>, range: Range<usize>, visit: Visit<'_>) -> Outcome<()> {
        let range = range.start..range.end.min(self.len());
        match self {
            _ if range.is_empty() => Ok(()),
            Value::Plain(bytes) => {
                let _ = visit(range.start, &bytes[range]);
                Ok(())
            }
            Value::Detached(detached) => {
                let _ = visit(range.start, &detached.slice(ctx, range)?);
                Ok(())
            }
            Value::Chunked(chunked) => chunked.each(ctx, range, visit),
        }
    }

    /// Copies the bytes from `at` on into `zeros`.
    pub(crate) fn copy_to(&self, ctx: &Ctx<'_>, at: usize, zeros: &mut [u8]) -> Outcome<()> {
        self.each(ctx, at..at + zeros.len(), &mut |from, bytes| {
            zeros[from - at..][..bytes.len()].copy_from_slice(bytes);
            ControlFlow::Continue(())
        })
    }

    /// The bytes of `range`, which must lie inside the string.
    pub(crate) fn slice(&self, ctx: &Ctx<'_>, range: Range<usize>) -> Outcome<Bytes> {
        match self {
            Value::Plain(bytes) => return Ok(bytes.slice(range)),
            Value::Detached(detached) => return detached.slice(ctx, range),
            Value::Chunked(chunked) => ctx.charge(range.len().saturating_sub(chunked.stored))?,
        }
        let mut bytes = vec![0; range.len()];
        self.copy_to(ctx, range.start, &mut bytes)?;
        Ok(bytes.into())
    }

    /// The whole string.
    pub(crate) fn into_bytes(self, ctx: &Ctx<'_>) -> Outcome<Bytes> {
        match self {
            Value::Plain(bytes) => Ok(bytes),
            Value::Detached(_) | Value::Chunked(_) => self.slice(ctx, 0..self.len()),
        }
    }
}

/// The whole string in a record; `WRONGTYPE` for another type.
pub(crate) fn load(ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<Bytes> {
    if record.head.flags.has(Flags::SPILLED) {
        return Value::of(name, record)?.into_bytes(ctx);
    }
    Ok(typed(record, Type::String)?.body)
}

/// A record that can still be read after its key is deleted. A detached string's fragment goes with the key, so it is loaded.
pub(crate) fn outlasting(ctx: &Ctx<'_>, name: &Name, record: Record) -> Outcome<Record> {
    let Some(string) = Detached::decode(name, &record)? else { return Ok(record) };
    Ok(Record { head: string_head(record.head.expire_ms), body: string.slice(ctx, 0..string.len())? })
}

/// The whole string under a key of the connection's database.
pub(crate) fn read(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<Option<Bytes>> {
    let name = ctx.name(user)?;
    // `Ctx::read`, inlined: GET then moves no `Record`.
    let record = ctx.read_uncounted(&name)?;
    ctx.count_lookup(record.is_some());
    match record {
        Some(Record { head, body }) if head.kind == Type::String && !head.flags.has(Flags::SPILLED) => Ok(Some(body)),
        Some(record) => load(ctx, &name, record).map(Some),
        None => Ok(None),
    }
}
