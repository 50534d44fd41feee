//! The parts of a plan that hold for the whole history: the cluster's shape, and the rates of random faults.

use crate::engine::TableShape;
use crate::random::pick;
use cluster::SHARDS_DEFAULT;
use std::time::Duration;
use stdx::Rng;

/// The cluster and its limits.
#[derive(Clone, PartialEq, Debug)]
pub struct Shape {
    /// Nodes, 1 to 9.
    pub nodes: u64,
    /// Workers of each node, 1 to 3.
    pub workers: usize,
    /// Shards of the sharded namespace.
    pub shards: u16,
    /// Bytes of applied state at which a node flushes; small, so that flushes and truncation happen.
    pub flush_bytes: u64,
    /// Log bytes kept of a shard for followers that lag, more where few replicas share a log; small, so that snapshots
    /// happen.
    pub log_bytes_kept: u64,
    /// Bytes of a log segment; small, so that many are filled, freed and recycled.
    pub segment_bytes: u32,
    /// Payload of an append message.
    pub append_bytes: u64,
    /// Bytes of a chunk of a snapshot.
    pub chunk_bytes: u32,
    /// Frames that are larger are refused by the links; 0 for the real limit, without encoding each message.
    pub frame_bytes_max: usize,
    /// How far each wall clock is off, up to so many milliseconds.
    pub skew_ms_max: u64,
    /// How wrong the rate of each monotonic clock is, up to so many parts in a million.
    pub drift_ppm_max: u64,
    /// A node that is unreachable for this long is replaced.
    pub repair_after: Duration,
    /// Whether replicas are compared in the background.
    pub check: bool,
    /// Shards that hold more bytes are split; 0: none are.
    pub split_above: u64,
    /// A new shard that accepts no data for this long is abandoned.
    pub split_patience: Duration,
    /// A shard that holds more bytes declines to be merged.
    pub merge_bytes: usize,
    /// Whether the cluster merges cold shards by itself.
    pub merge_cold: bool,
    /// See `consensus::Config`.
    pub shortens_lease: bool,
    /// See `consensus::Config`.
    pub lease_reads: bool,
    /// Zones in which the nodes are; 0: they have none.
    pub zones: u64,
    /// Whether nodes forward single commands of cluster clients instead of redirecting them. A real node does so only around elections and
    /// splits, which would leave stored replies in sharded namespaces almost untested.
    pub proxies: bool,
    /// The node that learns of new shards in the wrong order, if any.
    pub late_maps: Option<u64>,
    /// See `node::ConsensusConfig`.
    pub apply_interval: Duration,
    /// The workload `renames` has long strings in place of lists.
    pub renames_strings: bool,
    /// Leaders try to hand their shards to each node that is killed.
    pub fails_transfers: bool,
    /// The faults that the messages of transactions trigger, if any.
    pub disruptions: Option<Focus>,
    /// A node makes a new data key after so many rounds of a log, and the first one turns encryption on; 0: nothing is encrypted.
    pub key_rounds: u64,
    /// The settings of the table engine; `None`: the engine is a map in memory.
    pub tables: Option<TableShape>,
}

/// The part of the protocol of transactions that is disrupted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Focus {
    /// Every step.
    All,
    /// Readers lose their locks.
    Grants,
    /// Votes are late.
    Votes,
    /// Requests for votes are late, so that granted keys expire.
    Deadlines,
    /// Coordinators are deposed without knowing it.
    Inquiries,
    /// A coordinator's shard loses its majority for longer than requests wait, and nothing else fails.
    Outages,
}

/// The rates of random faults and delays.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rates {
    /// Messages lost, one in so many; 0 none.
    pub lose_one_in: u64,
    /// Messages delivered twice, one in so many; 0 none.
    pub duplicate_one_in: u64,
    /// Messages that take long, one in so many; 0 none.
    pub delay_one_in: u64,
    /// Whether messages of one link may overtake each other.
    pub reorder: bool,
    /// Largest delay of a message.
    pub delay_max: Duration,
    /// Largest time an fsync takes; one in twenty takes that long.
    pub sync_max: Duration,
    /// Largest pause of the thread that applies; one step in 500 takes that long.
    pub apply_stall_max: Duration,
}

impl Shape {
    pub(super) fn usual() -> Shape {
        Shape {
            nodes: 3,
            workers: 1,
            shards: SHARDS_DEFAULT,
            flush_bytes: 20_000,
            log_bytes_kept: 50_000,
            segment_bytes: 64 << 10,
            append_bytes: 1 << 20,
            chunk_bytes: 2_000,
            frame_bytes_max: 0,
            skew_ms_max: 0,
            drift_ppm_max: 0,
            repair_after: Duration::from_secs(30),
            check: true,
            split_above: 0,
            split_patience: Duration::from_secs(8),
            merge_bytes: 1 << 20,
            merge_cold: false,
            shortens_lease: true,
            lease_reads: true,
            zones: 0,
            proxies: false,
            late_maps: None,
            apply_interval: Duration::ZERO,
            renames_strings: false,
            fails_transfers: false,
            disruptions: None,
            key_rounds: 0,
            tables: None,
        }
    }

    pub(super) fn draw(rng: &mut Rng) -> Shape {
        Shape {
            nodes: pick(rng, &[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7, 9]),
            workers: pick(rng, &[1, 1, 2, 3]),
            shards: pick(rng, &[1, 3, 16, 16, 16]),
            flush_bytes: rng.range(500, 20_000),
            log_bytes_kept: rng.range(2_000, 50_000),
            segment_bytes: pick(rng, &[16, 32, 64, 64]) * 1024,
            append_bytes: pick(rng, &[200, 2_000, 1 << 20, 1 << 20]),
            chunk_bytes: pick(rng, &[1_000, 5_000, 50_000]),
            frame_bytes_max: pick(rng, &[0, 0, 0, 4_000, 64_000]),
            skew_ms_max: pick(rng, &[0, 1_000, 10_000]),
            drift_ppm_max: pick(rng, &[0, 100, 500]),
            // Short enough that a node may be replaced before it returns.
            repair_after: Duration::from_secs(pick(rng, &[2, 5, 30])),
            check: false,
            split_above: pick(rng, &[0, 0, 0, 30_000]),
            // Hardly longer than it takes to create a shard, so that some splits are abandoned.
            split_patience: Duration::from_secs(pick(rng, &[2, 8])),
            merge_bytes: pick(rng, &[2_000, 1 << 20, 1 << 20]),
            merge_cold: false,
            shortens_lease: true,
            lease_reads: true,
            zones: 0,
            proxies: false,
            late_maps: None,
            apply_interval: Duration::ZERO,
            renames_strings: false,
            fails_transfers: false,
            disruptions: None,
            key_rounds: pick(rng, &[0, 0, 0, 0, 50, 400]),
            tables: None,
        }
    }
}

impl Rates {
    pub(crate) fn calm() -> Rates {
        Rates {
            lose_one_in: 0,
            duplicate_one_in: 0,
            delay_one_in: 0,
            reorder: false,
            delay_max: Duration::from_millis(1),
            sync_max: Duration::from_millis(1),
            apply_stall_max: Duration::from_millis(1),
        }
    }

    pub(super) fn draw(rng: &mut Rng) -> Rates {
        Rates {
            lose_one_in: pick(rng, &[0, 0, 200, 50, 20]),
            duplicate_one_in: pick(rng, &[0, 100, 20]),
            delay_one_in: pick(rng, &[0, 10, 10, 4]),
            reorder: rng.one_in(3),
            delay_max: Duration::from_millis(rng.range(1, 60)),
            sync_max: Duration::from_millis(rng.range(1, 20)),
            apply_stall_max: Duration::from_millis(rng.range(1, 300)),
        }
    }
}
