//! `View`: the read interface of every storage layer.

use bytes::Bytes;
use std::ops::ControlFlow;

/// Why stored data could not be read. Always local to this node, never a client's fault: the replica is quarantined.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EngineError {
    /// An operating system error.
    #[error("engine I/O: {0}")]
    Io(String),
    /// A checksum did not match or a record did not decode.
    #[error("engine data is damaged: {0}")]
    Damaged(String),
    /// The disk is full. Nothing changed, and the same call may succeed once space is freed.
    #[error("engine has no room: {0}")]
    Full(String),
    /// A file is intact, but the key that sealed it is missing or wrong. This never starts a rebuild.
    #[error("engine data cannot be decrypted: {0}")]
    Key(#[from] encryption::KeyError),
    /// The data is on the disk, and this thread may not wait for it. It is no failure, and never leaves [`crate::without_waiting`].
    #[error("engine data is not in memory")]
    Miss,
}

/// Shortens a value as [`View::get_abridged`] does.
pub(crate) fn abridged(value: Bytes, tag: &'static u8) -> Bytes {
    if value.first() == Some(tag) { only(tag) } else { value }
}

/// The value that consists of `tag`.
pub(crate) fn only(tag: &'static u8) -> Bytes {
    Bytes::from_static(std::slice::from_ref(tag))
}

/// A scan's callback. It receives each key and value, and breaks to end the scan.
pub type Visit<'v> = &'v mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>;

/// Ordered keys and values at one point in time. Keys are relative to one shard, except where an implementation says
/// otherwise (an engine's keys carry the shard).
pub trait View {
    /// The value under `key`.
    ///
    /// # Errors
    /// When the engine cannot read; never for an absent key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Like `get`, but a value that begins with `tag` is cut to that byte. A replica can often answer this without reading the value.
    ///
    /// # Errors
    /// As `get`.
    fn get_abridged(&self, key: &[u8], tag: &'static u8) -> Result<Option<Bytes>, EngineError> {
        Ok(self.get(key)?.map(|value| abridged(value, tag)))
    }

    /// A hint that these keys are about to be read. It does no I/O, and has no effect on any result or counter.
    fn prefetch(&self, _keys: &[&[u8]]) {}

    /// Announces that the reader will produce `bytes` that it does not read, such as the zeros of a sparse string. A view that meters
    /// its reader counts them as read.
    ///
    /// # Errors
    /// When the view stops the reader.
    fn charge(&self, _bytes: usize) -> Result<(), EngineError> {
        Ok(())
    }

    /// Visits pairs with `start <= key < end` in ascending order until `visit` breaks.
    ///
    /// # Errors
    /// When the engine cannot read.
    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError>;

    /// Visits pairs with `start <= key < end` in descending order until `visit` breaks.
    ///
    /// # Errors
    /// When the engine cannot read.
    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError>;
}
