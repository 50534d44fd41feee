//! Replies, independent of the protocol version that will carry them.

use bytes::Bytes;
use std::borrow::Cow;

/// What a client is told. The RESP3 shapes are primary; the RESP2 encoder flattens them by its own rules.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// A status line such as `OK`.
    Simple(Cow<'static, str>),
    /// An error line with its code first, such as `ERR syntax error`; one line, no CR or LF.
    Error(Cow<'static, str>),
    /// A signed integer.
    Integer(i64),
    /// A binary-safe string.
    Bulk(Bytes),
    /// No value (`$-1` in RESP2, `_` in RESP3).
    Null,
    /// No array (`*-1` in RESP2, `_` in RESP3), as an aborted EXEC answers.
    NullArray,
    /// An ordered sequence.
    Array(Vec<Reply>),
    /// Pairs in order (a flat array in RESP2).
    Map(Vec<(Reply, Reply)>),
    /// A set (an array in RESP2).
    Set(Vec<Reply>),
    /// A double (a bulk string in RESP2).
    Double(f64),
    /// A boolean (`:1` or `:0` in RESP2).
    Boolean(bool),
    /// Text with a three-letter format such as `txt` (a bulk string in RESP2).
    Verbatim([u8; 3], Bytes),
    /// Out-of-band data (an array in RESP2).
    Push(Vec<Reply>),
}

impl Reply {
    /// The status `OK`.
    pub const OK: Reply = Reply::Simple(Cow::Borrowed("OK"));

    /// Bytes it takes, roughly: for bounds on memory.
    #[inline]
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        16 + match self {
            Reply::Bulk(b) | Reply::Verbatim(_, b) => b.len(),
            Reply::Simple(s) | Reply::Error(s) => s.len(),
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => size_of_items(items),
            Reply::Map(pairs) => size_of_pairs(pairs),
            _ => 0,
        }
    }

    /// An estimate of the heap memory that it holds: unlike `size_bytes`, with the slot and allocation of each element.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        const ELEMENT_BYTES: usize = size_of::<Reply>() + 32;
        match self {
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
                items.iter().map(|item| ELEMENT_BYTES + item.memory_bytes()).sum()
            }
            Reply::Map(pairs) => {
                pairs.iter().map(|(k, v)| 2 * ELEMENT_BYTES + k.memory_bytes() + v.memory_bytes()).sum()
            }
            scalar => scalar.size_bytes(),
        }
    }

    /// An error line known at compile time.
    #[must_use]
    pub const fn error(line: &'static str) -> Reply {
        Reply::Error(Cow::Borrowed(line))
    }

    /// A binary-safe string copied from `bytes`.
    #[must_use]
    pub fn bulk(bytes: &[u8]) -> Reply {
        Reply::Bulk(Bytes::copy_from_slice(bytes))
    }

    /// A length, count or index as an integer, at most `i64::MAX`.
    #[must_use]
    pub fn unsigned(n: impl TryInto<i64>) -> Reply {
        Reply::Integer(n.try_into().unwrap_or(i64::MAX))
    }

    /// Whether this is an error line.
    #[must_use]
    pub fn is_error(&self) -> bool {
        matches!(self, Reply::Error(_))
    }
}

fn size_of_items(items: &[Reply]) -> usize {
    items.iter().map(Reply::size_bytes).sum()
}

fn size_of_pairs(pairs: &[(Reply, Reply)]) -> usize {
    pairs.iter().map(|(key, value)| key.size_bytes() + value.size_bytes()).sum()
}

impl From<Bytes> for Reply {
    fn from(b: Bytes) -> Reply {
        Reply::Bulk(b)
    }
}

impl From<i64> for Reply {
    fn from(v: i64) -> Reply {
        Reply::Integer(v)
    }
}

impl From<Option<Bytes>> for Reply {
    #[inline]
    fn from(v: Option<Bytes>) -> Reply {
        if let Some(bytes) = v { Reply::Bulk(bytes) } else { Reply::Null }
    }
}
