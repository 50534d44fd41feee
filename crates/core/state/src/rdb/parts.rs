//! Incremental decoding of values that are too large to decode whole: their layout, for streaming readers, and a run of
//! their items as a separate value.

use super::reader::{Read, Reader};
use super::stream::Form;
use super::writer::put_length;
use super::{Malformed, Stream, Value, ValueType, is_sound, kind, value};
use bytes::Bytes;

/// One component of an item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Atom {
    /// A number in the encoding of lengths.
    Length,
    /// A string in any of its encodings.
    String,
    /// Eight bytes: a score, or a time.
    Fixed,
    /// A score as text after a one-byte length. Lengths 253 to 255 have no text.
    TextDouble,
}

/// The layout of an encoded value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shape {
    /// A header of this many bytes, then one string: a string value or a packed collection.
    One(u64),
    /// A header of this many bytes, the item count, and the items.
    Items(u64, &'static [Atom]),
    /// A stream's nodes, as items of two strings, and its trailer.
    Stream(Form),
}

/// The layout of a type's values; `None` for an unknown type.
#[must_use]
pub fn shape(kind: ValueType) -> Option<Shape> {
    use Atom::{Fixed, Length, String, TextDouble};
    let number = match kind {
        ValueType::Redis(number) => number,
        ValueType::Valkey(kind::VALKEY_HASH_EXPIRING) => return Some(Shape::Items(0, &[String, String, Fixed])),
        ValueType::Valkey(_) => return None,
    };
    Some(match number {
        kind::STRING
        | kind::HASH_ZIPMAP
        | kind::LIST_ZIPLIST
        | kind::SET_INTSET
        | kind::ZSET_ZIPLIST
        | kind::HASH_ZIPLIST
        | kind::HASH_LISTPACK
        | kind::ZSET_LISTPACK
        | kind::SET_LISTPACK
        | kind::HASH_EXPIRING_LISTPACK_EARLY => Shape::One(0),
        kind::HASH_EXPIRING_EARLY => Shape::Items(0, &[Length, String, String]),
        // The header is the earliest field expiry.
        kind::HASH_EXPIRING_LISTPACK => Shape::One(8),
        kind::HASH_EXPIRING => Shape::Items(8, &[Length, String, String]),
        kind::LIST | kind::SET | kind::QUICKLIST => Shape::Items(0, &[String]),
        kind::HASH => Shape::Items(0, &[String, String]),
        kind::ZSET => Shape::Items(0, &[String, Fixed]),
        kind::ZSET_TEXT => Shape::Items(0, &[String, TextDouble]),
        kind::QUICKLIST_2 => Shape::Items(0, &[Length, String]),
        _ => Shape::Stream(Form::of(kind)?),
    })
}

/// Decodes `count` items of a value as a separate value: some elements, or some of a stream's entries. `head` is the
/// header before the item count.
///
/// # Errors
/// As `decode`.
pub fn decode_items(kind: ValueType, head: &[u8], count: u64, items: &Bytes) -> Result<Value, Malformed> {
    if Form::of(kind).is_some() {
        let mut reader = Reader::new(items.clone());
        let entries = Stream::read_nodes(&mut reader, count)?;
        let stream = Stream { entries, ..Stream::default() };
        return if reader.is_empty() { Ok(Value::Stream(stream)) } else { Err(Malformed::Value) };
    }
    let mut body = Vec::with_capacity(head.len() + items.len() + 9);
    body.extend_from_slice(head);
    if !matches!(shape(kind), Some(Shape::One(_))) {
        put_length(&mut body, count);
    }
    body.extend_from_slice(items);
    let mut reader = Reader::new(body.into());
    let value = value(&mut reader, kind)?;
    if reader.is_empty() && is_sound(&value) { Ok(value) } else { Err(Malformed::Value) }
}

/// Decodes the trailer after a stream's nodes, as a stream without entries.
///
/// # Errors
/// As `decode`.
pub fn decode_stream_rest(kind: ValueType, rest: &Bytes) -> Read<Stream> {
    let mut reader = Reader::new(rest.clone());
    let stream = Stream::read_without_entries(&mut reader, Form::of(kind).ok_or(Malformed::Value)?)?;
    if reader.is_empty() { Ok(stream) } else { Err(Malformed::Value) }
}
