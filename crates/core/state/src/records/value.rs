//! The value of a META record: one tag byte, the expiry when there is one, and the body.

use crate::packed::take_array;
use bytes::{Buf, Bytes};
use std::num::NonZeroU64;
use storage::EngineError;

/// Set in a stored expiry that a [`Cap`] follows. No expiry has this bit.
const CAPPED: u64 = 1 << 63;

/// The type of a key, the low four bits of the tag. Persisted. 0 is never used; 15 is kept for a longer header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Type {
    /// Bytes; also HyperLogLogs and bitmaps.
    String = 1,
    /// A list.
    List = 2,
    /// A set.
    Set = 3,
    /// A sorted set.
    SortedSet = 4,
    /// A hash.
    Hash = 5,
    /// A stream.
    Stream = 6,
}

impl Type {
    /// The reply of the TYPE command.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Type::String => "string",
            Type::List => "list",
            Type::Set => "set",
            Type::SortedSet => "zset",
            Type::Hash => "hash",
            Type::Stream => "stream",
        }
    }

    /// The type in the low four bits of a tag.
    #[must_use]
    pub fn of_tag(tag: u8) -> Option<Type> {
        Some(match tag & 0x0f {
            1 => Type::String,
            2 => Type::List,
            3 => Type::Set,
            4 => Type::SortedSet,
            5 => Type::Hash,
            6 => Type::Stream,
            _ => return None,
        })
    }
}

/// The high four bits of the tag. Persisted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Flags(u8);

impl Flags {
    /// Nothing special.
    pub const NONE: Flags = Flags(0);
    /// Eight bytes of expiry follow the tag.
    pub const EXPIRES: Flags = Flags(0x80);
    /// The contents are in sub-records; the body begins with [`Home`].
    pub const SPILLED: Flags = Flags(0x40);
    /// OBJECT ENCODING names the large form: the value once exceeded a threshold, or (strings) was edited in place.
    pub const GREW: Flags = Flags(0x20);
    /// Some fields of the hash expire: [`FieldTimes`] precede the body.
    pub const FIELD_TTL: Flags = Flags(0x10);

    /// Whether all of `other` is set.
    #[must_use]
    pub fn has(self, other: Flags) -> bool {
        self.0 & other.0 == other.0
    }

    /// With `other` set.
    #[must_use]
    pub fn with(self, other: Flags) -> Flags {
        Flags(self.0 | other.0)
    }

    /// With `other` cleared.
    #[must_use]
    pub fn without(self, other: Flags) -> Flags {
        Flags(self.0 & !other.0)
    }
}

/// The header of a value: type, flags, expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Head {
    /// The type.
    pub kind: Type,
    /// Flags; `EXPIRES` and `FIELD_TTL` follow from the times when written.
    pub flags: Flags,
    /// When the key expires, milliseconds since the epoch; it is expired once the time is past it.
    pub expire_ms: Option<u64>,
    /// The expiry times of its fields, if it is a hash with expiring fields.
    pub fields: Option<FieldTimes>,
    /// Present if a retention rule has set the expiry. Only `Ctx` maintains it.
    pub cap: Option<Cap>,
}

/// What is needed to take back the expiry that a retention rule has given to a key. Needs cluster version 25.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cap {
    /// The expiry that the client has asked for; `u64::MAX` for none.
    pub own_expire_ms: u64,
    /// The rule's maximum age.
    pub max_age_ms: NonZeroU64,
}

/// When fields of a hash expire, milliseconds since the epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FieldTimes {
    /// The first of them.
    pub next_ms: u64,
    /// The last, and the hash with it; `u64::MAX` while a field does not expire.
    pub last_ms: u64,
}

impl Head {
    /// A head without times of fields.
    #[must_use]
    pub fn new(kind: Type, flags: Flags, expire_ms: Option<u64>) -> Head {
        Head { kind, flags, expire_ms, fields: None, cap: None }
    }

    /// This head with the times that the `stored` flags announce, which it takes off the front of `rest`.
    fn take_times(mut self, stored: Flags, rest: &mut &[u8]) -> Result<Head, EngineError> {
        if stored.has(Flags::EXPIRES) {
            (self.expire_ms, self.cap) = take_expiry(rest)?;
        }
        if stored.has(Flags::FIELD_TTL) {
            self.fields = Some(FieldTimes { next_ms: take_time(rest)?, last_ms: take_time(rest)? });
        }
        Ok(self)
    }

    /// The time after which the whole key has expired.
    #[must_use]
    pub fn gone_ms(&self) -> Option<u64> {
        let last = self.fields.map(|f| f.last_ms).filter(|last| *last < u64::MAX);
        [self.expire_ms, last].into_iter().flatten().min()
    }

    /// The time after which the key or its first field has expired: its time in the expiry index.
    #[must_use]
    pub fn due_ms(&self) -> Option<u64> {
        [self.expire_ms, self.fields.map(|f| f.next_ms)].into_iter().flatten().min()
    }
}

/// A decoded META value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Type, flags, expiry.
    pub head: Head,
    /// The rest, sharing the stored allocation: a string's bytes, or type-specific data.
    pub body: Bytes,
}

/// Where a spilled value's sub-records are: the first ten bytes of its body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Home {
    /// The slot of the key under which it was created; RENAME keeps it, so that it moves nothing.
    pub slot: u16,
    /// Unique in the shard.
    pub version: u64,
}

impl Home {
    /// Encoded length in bytes.
    pub const LEN: usize = 10;

    /// The ten bytes.
    #[must_use]
    pub fn encode(self) -> [u8; Home::LEN] {
        let mut out = [0; Home::LEN];
        out[..2].copy_from_slice(&self.slot.to_be_bytes());
        out[2..].copy_from_slice(&self.version.to_be_bytes());
        out
    }

    /// Reads them from the front of a body.
    ///
    /// # Errors
    /// `Damaged` when the body is too short.
    pub fn decode(body: &[u8]) -> Result<Home, EngineError> {
        let [a, b, version @ ..] =
            *body.first_chunk::<{ Home::LEN }>().ok_or_else(|| damaged("a spilled value without its home"))?;
        Ok(Home { slot: u16::from_be_bytes([a, b]), version: u64::from_be_bytes(version) })
    }
}

impl Record {
    /// Decodes a META value.
    ///
    /// # Errors
    /// `Damaged` when no writer of this version can have written it.
    pub fn decode(value: &Bytes) -> Result<Record, EngineError> {
        Record::of(value.clone())
    }

    /// As `decode`, without another reference to the value.
    #[inline(always)]
    pub(crate) fn of(mut value: Bytes) -> Result<Record, EngineError> {
        let tag = *value.first().ok_or_else(|| damaged("an empty META value"))?;
        let kind = Type::of_tag(tag).ok_or_else(|| damaged("a META value of unknown type"))?;
        let (flags, mut body) = (Flags(tag & 0xf0), &value[1..]);
        let mut head = Head::new(kind, flags.without(Flags::EXPIRES).without(Flags::FIELD_TTL), None);
        if head.flags != flags {
            head = head.take_times(flags, &mut body)?;
        }
        value.advance(value.len() - body.len());
        Ok(Record { head, body: value })
    }

    /// Whether the key is logically gone at `now_ms`.
    #[must_use]
    pub fn expired(&self, now_ms: u64) -> bool {
        self.head.gone_ms().is_some_and(|at| now_ms > at)
    }

    /// Where the sub-records are, when there are any.
    ///
    /// # Errors
    /// `Damaged` when the body is too short.
    pub fn home(&self) -> Result<Option<Home>, EngineError> {
        if self.head.flags.has(Flags::SPILLED) { Home::decode(&self.body).map(Some) } else { Ok(None) }
    }
}

fn take_expiry(rest: &mut &[u8]) -> Result<(Option<u64>, Option<Cap>), EngineError> {
    let stored = take_time(rest)?;
    if stored & CAPPED == 0 {
        return Ok((Some(stored), None));
    }
    let own_expire_ms = take_time(rest)?;
    let max_age_ms = NonZeroU64::new(take_time(rest)?).ok_or_else(|| damaged("a retention cap without an age"))?;
    Ok((Some(stored & !CAPPED), Some(Cap { own_expire_ms, max_age_ms })))
}

/// Takes a time off the front of a META value's rest.
fn take_time(rest: &mut &[u8]) -> Result<u64, EngineError> {
    take_array(rest).map(u64::from_be_bytes).ok_or_else(|| damaged("a META value cut inside its times"))
}

/// Appends a META value: the head, then the pieces of the body.
#[inline]
pub fn write_value(out: &mut Vec<u8>, head: Head, body: &[&[u8]]) {
    let mut flags = head.flags;
    if head.expire_ms.is_some() {
        flags = flags.with(Flags::EXPIRES);
    }
    if head.fields.is_some() {
        flags = flags.with(Flags::FIELD_TTL);
    }
    out.push(head.kind as u8 | flags.0);
    let mut put = |times: &[u64]| times.iter().for_each(|time| out.extend_from_slice(&time.to_be_bytes()));
    match (head.expire_ms, head.cap) {
        (Some(at), Some(cap)) => put(&[at | CAPPED, cap.own_expire_ms, cap.max_age_ms.get()]),
        (Some(at), None) => put(&[at.min(!CAPPED)]),
        (None, _) => {}
    }
    if let Some(fields) = head.fields {
        put(&[fields.next_ms, fields.last_ms]);
    }
    for piece in body {
        out.extend_from_slice(piece);
    }
}

#[cold]
pub(crate) fn damaged(what: &str) -> EngineError {
    EngineError::Damaged(what.to_owned())
}
