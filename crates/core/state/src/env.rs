//! A command's environment: the connection's database and protocol, the shard's layout, and the frozen time.

use command::SlotRange;

/// What the clients of a namespace see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// One server with several databases.
    Colocated,
    /// A Redis Cluster, with database 0 only.
    Sharded,
}

/// The record formats that every node of the cluster reads. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Formats {
    /// Those of the first release.
    Original,
    /// Long keys and chunked strings (cluster version 15).
    LargeValues,
    /// Lists of several runs, and ordinals of hash fields (cluster version 25).
    Extended,
    /// Strings in one sub-record (cluster version 26).
    DetachedStrings,
}

impl Formats {
    /// In ascending order.
    pub const ALL: [Formats; 4] =
        [Formats::Original, Formats::LargeValues, Formats::Extended, Formats::DetachedStrings];
    /// All that this release reads.
    pub const LATEST: Formats = Formats::DetachedStrings;
}

/// The inputs of one evaluation besides state and randomness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Env {
    /// The connection's database, below `DATABASES_MAX`.
    pub db: u16,
    /// Wall-clock milliseconds since the epoch; never goes back here.
    pub now_ms: u64,
    /// The newest timestamp in the applied log: no later leader's time is earlier. An expiry after this time is known
    /// only to this node until an entry carries a later stamp.
    pub proven_ms: u64,
    /// The namespace's layout.
    pub layout: Layout,
    /// The shard's part of a co-located namespace. In a sharded one requests are confined by routing, and this is `SlotRange::ALL`.
    pub slots: SlotRange,
    /// Whether the connection speaks RESP3: a few replies nest differently.
    pub resp3: bool,
    /// The formats that may be written.
    pub formats: Formats,
    /// The databases that an argument may name. The connection's own database was checked by its node, whose setting may differ.
    pub databases: u16,
    /// The logical size at which this shard refuses to grow, if its namespace has a storage quota.
    pub storage_limit: Option<u64>,
}

impl Env {
    /// Whether these formats may be written.
    #[must_use]
    pub fn allows(&self, formats: Formats) -> bool {
        self.formats >= formats
    }

    /// Whether the shard is one of several in a co-located namespace.
    pub(crate) fn is_partial(&self) -> bool {
        self.slots != SlotRange::ALL
    }

    /// The environment of work without a connection: database 0, RESP2, every format, no quota, and a time that the log proves.
    pub(crate) const fn at(now_ms: u64, layout: Layout) -> Env {
        Env {
            db: 0,
            now_ms,
            proven_ms: now_ms,
            layout,
            slots: SlotRange::ALL,
            resp3: false,
            formats: Formats::LATEST,
            databases: crate::DATABASES,
            storage_limit: None,
        }
    }
}
