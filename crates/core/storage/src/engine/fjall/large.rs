//! Bounds the memory that compaction needs for large values.
//!
//! A value is never split between blocks, and compacting the first level holds one block of each of its runs in memory. With
//! values of 32 MiB the usual eight runs take 256 MiB, and several times that when compaction falls behind. Tables do not record
//! their largest block, so ingestion notes it here. Tables from before a restart count as small.

use super::Tree;
use crate::EngineError;
use fjall::AbstractTree;
use std::ops::Range;

/// Compaction starts early when the first level's blocks would take this many times the size of a table: 64 MiB by default.
pub(super) const COMPACT_AT_TABLES: u64 = 8;

/// Ingestion waits for compaction when they would take this many times the size of a table: 96 MiB by default.
pub(super) const WAIT_AT_TABLES: u64 = 12;

/// The tables that one ingestion wrote, and its largest value.
pub(super) struct Ingested {
    pub(super) tables: Range<u64>,
    pub(super) largest_bytes: u64,
}

impl Tree {
    /// Bytes of blocks that a compaction of the first level holds at once; 0 with fewer than two runs.
    pub(super) fn compaction_bytes(&self) -> Result<u64, EngineError> {
        // Locked before the version is read, so that an ingestion that is noted is also part of the version.
        let mut ingested = self.ingested.lock();
        self.damage.contained(|| {
            let version = self.keyspace.tree.current_version();
            let runs: Vec<Vec<u64>> = version.l0().iter().map(|run| run.iter().map(|t| t.id()).collect()).collect();
            let wrote = |one: &Ingested, run: &[u64]| run.iter().any(|table| one.tables.contains(table));
            ingested.retain(|one| runs.iter().any(|run| wrote(one, run)));
            let largest =
                |run: &Vec<u64>| ingested.iter().filter(|one| wrote(one, run)).map(|one| one.largest_bytes).max();
            Ok(if runs.len() < 2 { 0 } else { runs.iter().filter_map(largest).sum() })
        })
    }
}
