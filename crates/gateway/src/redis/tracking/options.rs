//! The options of `CLIENT TRACKING ON`.

use bytes::Bytes;
use std::collections::BTreeSet;
use stdx::NodeId;

/// Which reads are tracked.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum TrackingMode {
    /// All reads.
    #[default]
    Always,
    /// Only reads that follow `CLIENT CACHING YES`.
    OptIn,
    /// All reads except those that follow `CLIENT CACHING NO`.
    OptOut,
}

/// A connection's validated tracking options.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct TrackingOptions {
    /// `BCAST`: invalidate every key with one of these prefixes. `None`: only keys that the client has read.
    pub prefixes: Option<BTreeSet<Bytes>>,
    /// Which reads are tracked.
    pub mode: TrackingMode,
    /// `NOLOOP`: no invalidations for the client's own writes.
    pub no_loop: bool,
    /// `REDIRECT`: the client that receives the invalidations; 0 for none.
    pub redirect: u64,
    /// The node of that client, if it is another one.
    pub redirect_node: Option<NodeId>,
}
