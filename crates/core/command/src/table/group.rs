//! The chapter of the manual a command belongs to.

use strum::IntoStaticStr;

/// A group of commands, as `COMMAND DOCS` names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Group {
    /// Bits of strings.
    Bitmap,
    /// The Redis Cluster protocol.
    Cluster,
    /// The connection itself.
    Connection,
    /// Keys of any type, expiry.
    Generic,
    /// Positions on earth.
    Geo,
    /// Hashes.
    Hash,
    /// Approximate counting.
    HyperLogLog,
    /// Lists.
    List,
    /// Channels.
    PubSub,
    /// Scripts and functions.
    Scripting,
    /// The server.
    Server,
    /// Sets.
    Set,
    /// Sorted sets.
    #[strum(serialize = "sorted-set")]
    SortedSet,
    /// Streams.
    Stream,
    /// Strings.
    String,
    /// MULTI and what belongs to it.
    Transactions,
}

impl Group {
    /// The word clients see.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}
