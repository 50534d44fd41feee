//! What surrounds a command: the connection's database and protocol, the shard's layout, the frozen time.

/// How a namespace spreads its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// One shard holds every key; several databases; keys are counted per database.
    Colocated,
    /// Slots over many shards; database 0 only; keys are counted per slot.
    Sharded,
}

/// The surroundings of one evaluation. Everything a command may depend on besides state and randomness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Env {
    /// The connection's database, below `DATABASES_MAX`.
    pub db: u16,
    /// Wall-clock milliseconds since the epoch; never goes back here.
    pub now_ms: u64,
    /// The newest time stamped into the log and applied: no later leader's time lies before it. That a key has expired
    /// at a later time than this is known here only, until an entry carries it.
    pub proven_ms: u64,
    /// The namespace's layout.
    pub layout: Layout,
    /// Whether the connection speaks RESP3: a few replies nest differently.
    pub resp3: bool,
    /// Whether every node reads long keys and chunked strings (cluster version 15), so that they may be written.
    pub large_values: bool,
    /// Whether every node reads lists of several runs and ordinals of hash fields (cluster version 25), so that they may be written.
    pub extended_formats: bool,
    /// The databases that an argument may name. The connection's own database was checked by its node, whose setting may differ.
    pub databases: u16,
    /// The logical size at which this shard refuses to grow, if its namespace has a storage quota.
    pub storage_limit: Option<u64>,
}
