//! Ranges of keys, as requests give them.

use bytes::Bytes;

/// One key, or all keys from one up to another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum KeyRange {
    /// This key.
    One(Bytes),
    /// From the first, inclusive, to the second, exclusive.
    Between(Bytes, Bytes),
    /// From this key on.
    From(Bytes),
}

impl KeyRange {
    /// The range of a request's `key` and `range_end`, where "\0" stands for the first key and for no upper bound. `None` if it is empty.
    #[must_use]
    pub fn new(key: Bytes, range_end: Bytes) -> Option<KeyRange> {
        let key = if key.is_empty() { Bytes::from_static(b"\0") } else { key };
        match &range_end[..] {
            [] => Some(KeyRange::One(key)),
            [0] => Some(KeyRange::From(key)),
            _ if range_end <= key => None,
            _ => Some(KeyRange::Between(key, range_end)),
        }
    }

    /// Its first key.
    pub(super) fn start(&self) -> &Bytes {
        let (KeyRange::One(start) | KeyRange::Between(start, _) | KeyRange::From(start)) = self;
        start
    }

    /// Whether a key is in it.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyRange::One(one) => key == one,
            KeyRange::Between(start, end) => &start[..] <= key && key < &end[..],
            KeyRange::From(start) => &start[..] <= key,
        }
    }
}
