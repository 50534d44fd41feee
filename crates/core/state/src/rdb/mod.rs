//! Values as Redis writes them into a DUMP payload (and into RDB files), so that they travel in both directions.
//!
//! ```text
//! type u8 | value | version u16 | CRC-64 of everything before it, u64          both little-endian
//! ```
//!
//! Each type is written in its plainest form: that of Redis 4.0, of 7.2 for streams, and of 7.4 for hashes whose fields
//! expire. Every form up to Redis 8.8 and Valkey 9.1 is read. The version only selects the [`Dialect`], so a payload from
//! a later release is read too if its type is known. A payload is untrusted input, and its unpacked size is limited.

mod crc;
mod file;
mod hash;
pub(crate) mod kind;
mod listpack;
mod packed;
mod parts;
mod reader;
mod stream;
mod writer;

use bytes::Bytes;
use reader::Reader;
use std::collections::BTreeSet;

pub use crate::streams::Id;
pub use crc::crc64;
pub use file::{CHUNK_BYTES, ChunkWriter, file_footer, file_header};
pub use hash::HashField;
pub use kind::{Dialect, ValueType};
pub(crate) use listpack::AMBIGUOUS_STRING_BYTES;
pub use parts::{Atom, Shape, decode_items, decode_stream_rest, shape};
pub use stream::{Consumer, Form as StreamForm, Group, Pending, Stream};
pub(crate) use stream::{NODE_BYTES, NODE_ENTRIES, encode_node};
pub use writer::{encode, encode_functions, payload, seal};

/// A value of any type. Only strings and streams may be empty.
#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    /// A string.
    String(Bytes),
    /// Elements from left to right.
    List(Vec<Bytes>),
    /// Distinct members.
    Set(Vec<Bytes>),
    /// Distinct members with their scores, none of them NaN.
    SortedSet(Vec<(f64, Bytes)>),
    /// Distinct fields with their values.
    Hash(Vec<(Bytes, Bytes)>),
    /// Distinct fields, some of which expire.
    ExpiringHash(Vec<HashField>),
    /// Entries and groups; either may be empty.
    Stream(Stream),
}

impl Value {
    /// A hash of these fields: a plain one if none of them expires.
    #[must_use]
    pub fn hash(fields: Vec<HashField>) -> Value {
        if fields.iter().any(|field| field.expire_ms.is_some()) {
            return Value::ExpiringHash(fields);
        }
        Value::Hash(fields.into_iter().map(|field| (field.name, field.value)).collect())
    }
}

/// Why a payload is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Malformed {
    /// It is too short, or its checksum is wrong.
    #[error("DUMP payload version or checksum are wrong")]
    Envelope,
    /// The value does not decode.
    #[error("Bad data format")]
    Value,
    /// The value's type is unknown, or is not served.
    #[error("Bad data format: Polder cannot read values of {0}")]
    Type(ValueType),
    /// It unpacks to more than one log entry may hold.
    #[error("the value exceeds Polder's limit of 64 MiB")]
    TooLarge,
}

/// The default version written: Redis 7.0's.
const VERSION: u16 = 10;

/// The version of streams: Redis 7.2's.
const VERSION_STREAM: u16 = 11;

/// The version of hashes whose fields expire: Redis 7.4's.
const VERSION_FIELD_EXPIRY: u16 = 12;

/// Size of the version and checksum after the value.
const FOOTER_BYTES: usize = 10;

/// The value in a DUMP payload.
///
/// # Errors
/// Whatever is wrong with it; see [`Malformed`].
pub fn decode(payload: &Bytes) -> Result<Value, Malformed> {
    let (mut reader, dialect) = open(payload)?;
    let kind = ValueType::new(dialect, reader.byte()?);
    let value = value(&mut reader, kind)?;
    if reader.is_empty() && is_sound(&value) { Ok(value) } else { Err(Malformed::Value) }
}

/// The type of the value in a DUMP payload, without checking the payload.
#[must_use]
pub fn type_of(payload: &[u8]) -> Option<ValueType> {
    let (body, footer) = payload.split_last_chunk::<FOOTER_BYTES>()?;
    Some(ValueType::new(dialect(footer), *body.first()?))
}

fn dialect(footer: &[u8]) -> Dialect {
    Dialect::of_version(u16::from_le_bytes([footer[0], footer[1]]).into())
}

/// The code of the libraries in a payload of FUNCTION DUMP.
///
/// # Errors
/// As `decode`.
pub fn decode_functions(payload: &Bytes) -> Result<Vec<Bytes>, Malformed> {
    let (mut reader, _) = open(payload)?;
    let mut codes = Vec::new();
    while !reader.is_empty() {
        if reader.byte()? != kind::FUNCTION_2 {
            return Err(Malformed::Value);
        }
        codes.push(reader.value()?);
    }
    Ok(codes)
}

/// Verifies a payload's checksum, and returns a reader of its body and its dialect.
fn open(payload: &Bytes) -> Result<(Reader, Dialect), Malformed> {
    let at = payload.len().checked_sub(FOOTER_BYTES).ok_or(Malformed::Envelope)?;
    let (body, footer) = (payload.slice(..at), &payload[at..]);

    let checksum = footer[2..].iter().rev().fold(0, |n, byte| n << 8 | u64::from(*byte));
    if checksum != crc::crc64(0, &payload[..at + 2]) {
        return Err(Malformed::Envelope);
    }
    Ok((Reader::new(body), dialect(footer)))
}

fn value(reader: &mut Reader, kind: ValueType) -> Result<Value, Malformed> {
    if let Some(form) = StreamForm::of(kind) {
        return Stream::read(reader, form).map(Value::Stream);
    }
    let number = match kind {
        ValueType::Redis(number) => number,
        ValueType::Valkey(kind::VALKEY_HASH_EXPIRING) => return hash::read_valkey(reader),
        ValueType::Valkey(_) => return Err(Malformed::Type(kind)),
    };
    Ok(match number {
        kind::STRING => Value::String(reader.value()?),
        kind::LIST => Value::List(reader.elements(1)?),
        kind::SET => Value::Set(reader.elements(1)?),
        kind::HASH => Value::Hash(pairs(reader.elements(2)?)?),
        kind::ZSET => Value::SortedSet(reader.scored(Reader::double)?),
        kind::ZSET_TEXT => Value::SortedSet(reader.scored(Reader::text_double)?),
        kind::HASH_ZIPMAP => Value::Hash(pairs(reader.packed(packed::zipmap)?)?),
        kind::LIST_ZIPLIST => Value::List(reader.packed(packed::ziplist)?),
        kind::SET_INTSET => Value::Set(reader.packed(packed::intset)?),
        kind::SET_LISTPACK => Value::Set(reader.packed(packed::listpack)?),
        kind::HASH_ZIPLIST => Value::Hash(pairs(reader.packed(packed::ziplist)?)?),
        kind::HASH_LISTPACK => Value::Hash(pairs(reader.packed(packed::listpack)?)?),
        kind::HASH_EXPIRING_EARLY => hash::read(reader, 1)?,
        kind::HASH_EXPIRING_LISTPACK_EARLY => hash::read_packed(reader)?,
        kind::HASH_EXPIRING => reader.fixed().and_then(|first| hash::read(reader, first))?,
        kind::HASH_EXPIRING_LISTPACK => reader.fixed().and_then(|_first| hash::read_packed(reader))?,
        kind::ZSET_ZIPLIST => Value::SortedSet(scores(reader.packed(packed::ziplist)?)?),
        kind::ZSET_LISTPACK => Value::SortedSet(scores(reader.packed(packed::listpack)?)?),
        kind::QUICKLIST => Value::List(reader.quicklist(false)?),
        kind::QUICKLIST_2 => Value::List(reader.quicklist(true)?),
        _ => return Err(Malformed::Type(kind)),
    })
}

fn pairs(words: Vec<Bytes>) -> Result<Vec<(Bytes, Bytes)>, Malformed> {
    if words.len() % 2 == 1 {
        return Err(Malformed::Value);
    }
    Ok(words.as_chunks::<2>().0.iter().cloned().map(Into::into).collect())
}

fn scores(words: Vec<Bytes>) -> Result<Vec<(f64, Bytes)>, Malformed> {
    let scored = |(member, score): (Bytes, Bytes)| Ok((text_score(&score)?, member));
    pairs(words)?.into_iter().map(scored).collect()
}

/// A score written as text.
fn text_score(word: &[u8]) -> Result<f64, Malformed> {
    std::str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or(Malformed::Value)
}

/// Whether a value is valid: no empty collection except a stream, no duplicates, no NaN.
fn is_sound(value: &Value) -> bool {
    fn differ<'a>(names: impl ExactSizeIterator<Item = &'a Bytes>) -> bool {
        let count = names.len();
        count > 0 && names.collect::<BTreeSet<_>>().len() == count
    }
    match value {
        Value::String(_) => true,
        Value::List(elements) => !elements.is_empty(),
        Value::Set(members) => differ(members.iter()),
        Value::SortedSet(entries) => differ(entries.iter().map(|(_, m)| m)) && entries.iter().all(|(s, _)| !s.is_nan()),
        Value::Hash(pairs) => differ(pairs.iter().map(|(field, _)| field)),
        Value::ExpiringHash(fields) => differ(fields.iter().map(|field| &field.name)),
        Value::Stream(stream) => stream.is_sound(),
    }
}

#[cfg(test)]
mod tests;
