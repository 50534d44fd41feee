//! One request and how it ends, in any protocol.

use std::borrow::Cow;
use std::fmt;
use std::time::Instant;

/// Bounds what is kept and shown of a server's error text.
const MESSAGE_CHARS_MAX: usize = 300;

/// What a request does with its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// `GET`, or etcd's Range.
    Read,
    /// `SET`, or etcd's Put.
    Write,
    /// `DEL`, or etcd's DeleteRange. It is never measured.
    Delete,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Operation::Read => "read",
            Operation::Write => "write",
            Operation::Delete => "delete",
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub operation: Operation,
    /// The key's number.
    pub key: u64,
    /// When it should have been sent. Latency starts here.
    pub due: Instant,
    /// When a client took it. The timeout starts here.
    pub sent: Instant,
    /// `MOVED` replies that it has followed.
    pub redirects: u8,
}

impl Request {
    /// A request that is sent when it is due.
    pub fn new(operation: Operation, key: u64, now: Instant) -> Request {
        Request { operation, key, due: now, sent: now, redirects: 0 }
    }
}

/// A request that has ended. Success says whether a read or a delete found the key; it is true for writes.
pub(crate) type Completion = (Request, Result<bool, RequestError>);

/// Why a request failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    /// What it is counted as: the server's error code, or a lower-case name such as `timeout`.
    pub kind: Cow<'static, str>,
    /// The server's or the system's text, unescaped.
    pub message: String,
    /// Whether the same request may succeed later.
    pub is_transient: bool,
}

impl RequestError {
    pub(crate) const TIMEOUT: &str = "timeout";
    pub(crate) const CONNECTION_LOST: &str = "connection lost";
    pub(crate) const CANNOT_CONNECT: &str = "cannot connect";
    pub(crate) const BAD_REPLY: &str = "bad reply";
    pub(crate) const MISSING_KEY: &str = "missing key";

    pub(crate) fn new(kind: impl Into<Cow<'static, str>>, message: &str, is_transient: bool) -> RequestError {
        RequestError { kind: kind.into(), message: message.chars().take(MESSAGE_CHARS_MAX).collect(), is_transient }
    }

    pub(crate) fn connection_lost(cause: &str) -> RequestError {
        RequestError::new(RequestError::CONNECTION_LOST, cause, true)
    }

    pub(crate) fn bad_reply(cause: &str) -> RequestError {
        RequestError::new(RequestError::BAD_REPLY, cause, false)
    }
}
