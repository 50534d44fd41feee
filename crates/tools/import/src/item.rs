//! The unit of transfer from a source to the target.

use bytes::Bytes;
use state::rdb::{self, StreamForm, Value};

/// A value that decodes to more bytes is sent in parts. A shard writes this much without delaying its other clients.
pub const WHOLE_BYTES_MAX: usize = if cfg!(test) { 16 * 1024 } else { 1024 * 1024 };

/// Bytes of a part, before they are unpacked.
pub const PART_BYTES: usize = WHOLE_BYTES_MAX / 4;

/// A key, or a part of one. The parts of a key follow one another, and [`Content::End`] follows them.
#[derive(Clone, PartialEq, Debug)]
pub struct Item {
    /// The number of the database.
    pub db: u32,
    /// The key.
    pub key: Bytes,
    /// What it holds.
    pub content: Content,
}

/// What a key holds.
#[derive(Clone, PartialEq, Debug)]
pub enum Content {
    /// All of it, as a DUMP payload, and when it expires, milliseconds since the epoch.
    Whole(Bytes, Option<u64>),
    /// A part, and the number of elements before it.
    Part(Value, u64),
    /// All parts are there; when the key expires, and how many elements it has.
    End(Option<u64>, u64),
    /// Nothing: the key is gone, or cannot be moved.
    Nothing,
}

impl Item {
    /// Bytes of its key and data; of a value in parts, the key counts with the last item.
    #[must_use]
    pub fn data_bytes(&self) -> usize {
        let words = |words: &[Bytes]| words.iter().map(Bytes::len).sum::<usize>();
        match &self.content {
            Content::Whole(payload, _) => self.key.len() + payload.len(),
            Content::Part(Value::String(value), _) => value.len(),
            Content::Part(Value::List(all) | Value::Set(all), _) => words(all),
            Content::Part(Value::Hash(pairs), _) => pairs.iter().map(|(field, value)| field.len() + value.len()).sum(),
            Content::Part(Value::ExpiringHash(all), _) => all.iter().map(|f| f.name.len() + f.value.len()).sum(),
            Content::Part(Value::SortedSet(all), _) => {
                all.iter().map(|(_, member)| member.len() + size_of::<f64>()).sum()
            }
            Content::Part(Value::Stream(stream), _) => stream.entries.iter().map(|(_, all)| words(all)).sum(),
            Content::End(..) => self.key.len(),
            Content::Nothing => 0,
        }
    }

    /// Whether it is a stream for which the source kept idempotency IDs.
    #[must_use]
    pub fn has_producers(&self) -> bool {
        match &self.content {
            Content::Part(Value::Stream(stream), _) => stream.had_producers,
            Content::Whole(payload, _) => {
                rdb::type_of(payload).and_then(StreamForm::of).is_some_and(|form| form >= StreamForm::Idempotent)
                    && matches!(rdb::decode(payload), Ok(Value::Stream(stream)) if stream.had_producers)
            }
            _ => false,
        }
    }

    /// Bytes that it holds in memory, about.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let words = |words: &[Bytes]| words.iter().map(|w| w.len() + size_of::<Bytes>()).sum::<usize>();
        self.key.len()
            + size_of::<Item>()
            + match &self.content {
                Content::Whole(payload, _) => payload.len(),
                Content::Part(Value::String(value), _) => value.len(),
                Content::Part(Value::List(all) | Value::Set(all), _) => words(all),
                Content::Part(Value::Hash(pairs), _) => pairs.iter().map(|(f, v)| f.len() + v.len() + 64).sum(),
                Content::Part(Value::ExpiringHash(all), _) => {
                    all.iter().map(|f| f.name.len() + f.value.len() + 80).sum()
                }
                Content::Part(Value::SortedSet(all), _) => all.iter().map(|(_, m)| m.len() + 40).sum(),
                Content::Part(Value::Stream(stream), _) => stream.entries.iter().map(|(_, all)| words(all) + 40).sum(),
                Content::End(..) | Content::Nothing => 0,
            }
    }
}

/// How many elements a part has.
#[must_use]
pub fn elements(value: &Value) -> u64 {
    (match value {
        Value::String(_) => 1,
        Value::List(all) | Value::Set(all) => all.len(),
        Value::Hash(pairs) => pairs.len(),
        Value::ExpiringHash(fields) => fields.len(),
        Value::SortedSet(all) => all.len(),
        Value::Stream(stream) => stream.entries.len(),
    }) as u64
}
