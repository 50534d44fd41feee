//! What a connection asked for with CLIENT TRACKING ON.

use bytes::Bytes;
use std::collections::BTreeSet;

/// Which reads are noted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Noting {
    /// All.
    #[default]
    Always,
    /// Those behind CLIENT CACHING YES.
    OptIn,
    /// All but those behind CLIENT CACHING NO.
    OptOut,
}

/// See the module.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Wishes {
    /// BCAST: it is told of every key that begins with one of these, read or not. `None`: of those it read.
    pub prefixes: Option<BTreeSet<Bytes>>,
    /// Which reads are noted.
    pub noting: Noting,
    /// NOLOOP: it is not told of what it changes itself.
    pub no_loop: bool,
    /// REDIRECT: the connection that is told in its place; 0 for none.
    pub redirect: u64,
}
