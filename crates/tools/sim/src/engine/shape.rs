//! Which seeds run the table engine, and what they draw for it. It has a random stream of its own.

use crate::fault::Kind;
use crate::plan::{Load, LoadKind, Plan};
use crate::random::pick;
use cluster::ClusterVersion;
use stdx::Rng;
use storage::TableOptions;

/// From this seed on, all but the multiples of four run the table engine. Lower seeds run the engine in memory.
pub const FIRST_TABLE_SEED: u64 = 1_000_000_000_000_000;
const IN_MEMORY_ONE_IN: u64 = 4;
/// Separates the random stream of the table engine from the rest of the plan.
const STREAM: u64 = 0x7461_626c_6573;
/// One of these seeds in this many has no power cuts that aim at the engine's writes.
const NO_CUTS_ONE_IN: u64 = 4;
/// One in this many has a client with keys that are too long for the engine.
const LONG_KEYS_ONE_IN: u64 = 8;
/// The disk's reserve for applied state, and the free space below which compaction frees some. A full disk has up to 25 KB free.
const RESERVE_BYTES: u64 = 8 << 10;
const SCARCE_BYTES: u64 = 64 << 10;

/// The table engine's settings in a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TableShape {
    /// Bytes of a table; small, so that compactions take several steps and levels fill.
    pub table_bytes: u64,
    /// Bytes of the block cache. Above 128 KiB its evictions would depend on the machine's number of cores.
    pub block_cache_bytes: u64,
    /// Whether tables are compressed.
    pub compression: bool,
    /// Ticks between two rounds of compaction. With many, ingestions have to wait for it.
    pub round_ticks: u64,
}

impl TableShape {
    pub(super) fn options(self) -> TableOptions {
        TableOptions {
            block_cache_bytes: self.block_cache_bytes,
            table_bytes: self.table_bytes,
            // So that the tables of the last level grow.
            level_tables: 8,
            compression: self.compression,
            group_bytes: TableOptions::STORE_GROUP_BYTES,
            reserve_bytes: RESERVE_BYTES,
            low_space_bytes: SCARCE_BYTES,
            // The atlas damages only what other nodes have, and any other damage breaks an invariant.
            is_replicated: true,
            ..TableOptions::default()
        }
    }
}

impl Plan {
    /// Puts the cluster on the table engine if `seed` says so, with the faults and clients that only this engine has.
    pub(crate) fn draw_engine(&mut self, seed: u64) {
        if seed < FIRST_TABLE_SEED || seed.is_multiple_of(IN_MEMORY_ONE_IN) {
            return;
        }
        let rng = &mut Rng::new(seed ^ STREAM);
        self.shape.tables = Some(TableShape {
            table_bytes: pick(rng, &[1 << 10, 4 << 10, 32 << 10]),
            block_cache_bytes: pick(rng, &[32 << 10, 128 << 10]),
            compression: pick(rng, &[false, true, true]),
            round_ticks: pick(rng, &[1, 4, 16]),
        });
        if !rng.one_in(NO_CUTS_ONE_IN) {
            self.draw_series(&[Kind::PowerCut], rng);
            self.faults.sort_by_key(|fault| fault.at);
        }
        if rng.one_in(LONG_KEYS_ONE_IN) && self.layer.is_none() && self.upkeep.begins == ClusterVersion::LATEST {
            // One such key exceeds the small frames, and the size at which a shard is split.
            (self.shape.frame_bytes_max, self.shape.split_above) = (0, 0);
            self.workloads.push(Load { kind: LoadKind::LongKeys, seed: rng.next_u64(), clients: 1 });
        }
    }
}
