//! Which tables are compacted, and into which level.
//!
//! The last level holds most of the data, and each level above it aims at an eighth of the one below. A level is used only once that
//! is at least half of the base size, so a small engine compacts its first level straight into the last one.

use super::TableOptions;
use super::version::{LEVELS, Run, Table, Version, bytes_of, overlapping};
use crate::engine::compactor::Pace;
use encryption::KeyId;

const LAST: usize = LEVELS - 1;
/// Growth from level to level.
const LEVEL_RATIO: u64 = 8;
/// The base size, in tables: about the output of one compaction of the first level. A level in use aims at twice that or more.
const BASE_TABLES: u64 = 8;
/// Ingested runs that start a compaction during writes. The more come at once, the less often the level below is rewritten.
pub(super) const BUSY_RUNS: usize = 8;
/// While large values are written, ingested runs may hold this many times the level below. Their writes are bound by the disk.
const LARGE_OVERHANG: u64 = 2;
/// The mean size of an entry from which that applies.
const LARGE_ENTRY_BYTES: u64 = 4 * 1024;
/// Ingested runs that start a compaction when nothing is written: each run costs every read a filter probe.
const CALM_RUNS: usize = 4;
/// Small ingested tables that start a compaction, even if they form few runs.
const SMALL_TABLES: usize = 32;
/// A compaction that only frees space must be able to drop this part (1/n) of its input.
const WORTH_PART: u64 = 8;
/// Fewer tombstones than this are not worth a compaction of their own.
const TOMBSTONES_MIN: u64 = 256;
/// Hidden bytes beyond this part (1/n) of all are reclaimed. Levels at their targets hide an eighth at most.
const WASTE_PART: u64 = 6;

/// Why tables are compacted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Reason {
    /// The disk is short of space, and much may be hidden by later changes.
    Space,
    /// A level exceeds its target.
    Size,
    /// A table is not sealed with the active key, or an interrupted compaction left it trimmed.
    Rewrite,
    /// Tombstones hide many entries below them.
    Tombstones,
    /// Newer entries hide a large part of all bytes.
    Waste,
    /// A purge is in progress. It plans its compactions itself.
    Purge,
}

/// Runs that are to be merged.
pub(super) struct Plan {
    /// Newest first. They include all tables of `level` in their key range.
    pub(super) inputs: Vec<Run>,
    pub(super) level: usize,
    /// Whether a table that no other input disturbs may be kept as it is.
    pub(super) may_keep_tables: bool,
}

/// Plans the compactions of one version.
pub(super) struct Policy<'a> {
    pub(super) version: &'a Version,
    pub(super) options: &'a TableOptions,
    pub(super) pace: Pace,
    pub(super) active_key: KeyId,
}

impl Policy<'_> {
    /// The compaction that is due for a reason, if any.
    pub(super) fn plan(&self, reason: Reason) -> Option<Plan> {
        match reason {
            Reason::Space => self.for_space(),
            Reason::Size => self.for_size(),
            Reason::Rewrite => self.for_rewrite(),
            Reason::Tombstones => self.for_tombstones(),
            Reason::Waste => self.for_waste(),
            Reason::Purge => None,
        }
    }

    /// Whether a plan's output is compressed. Up to the base size it is rewritten too often for that to pay. Compressed
    /// input stays compressed, because it may grow by any factor.
    pub(super) fn is_worth_compressing(&self, plan: &Plan) -> bool {
        let inputs: u64 = plan.inputs.iter().map(|run| bytes_of(run)).sum();
        inputs.max(bytes_of(&self.version.levels[LAST])) > self.base_bytes()
            || plan.inputs.iter().flatten().any(|table| table.summary().is_compressed)
    }

    /// The ingested runs if their compaction is due, plus the levels' excess over their targets.
    pub(super) fn debt_bytes(&self) -> u64 {
        let ingested = self.version.ingested.iter().map(|run| bytes_of(run)).sum();
        let excess = |level: usize| bytes_of(&self.version.levels[level]).saturating_sub(self.target_bytes(level));
        (0..LAST).map(excess).sum::<u64>() + if self.first_level_excess() >= 1.0 { ingested } else { 0 }
    }

    fn base_bytes(&self) -> u64 {
        BASE_TABLES * self.options.table_bytes
    }

    /// The size that a level above the last one aims at; 0 if it is not in use.
    fn target_bytes(&self, level: usize) -> u64 {
        let share = bytes_of(&self.version.levels[LAST]) / LEVEL_RATIO.pow((LAST - level) as u32);
        if share < self.base_bytes() / 2 { 0 } else { share.max(2 * self.base_bytes()) }
    }

    /// The level into which ingested runs go.
    fn top_level(&self) -> usize {
        (0..LAST).find(|level| !self.version.levels[*level].is_empty() || self.target_bytes(*level) > 0).unwrap_or(LAST)
    }

    fn for_space(&self) -> Option<Plan> {
        let size = |run: &Run| (run.iter().map(|table| table.summary().entries).sum(), bytes_of(run));
        let sizes = Vec::from_iter(self.version.runs().map(size));
        let total: u64 = sizes.iter().map(|(_, bytes)| bytes).sum();
        // A single tombstone may hide a large value, and writes may be waiting for just that space.
        let has_tombstones = self.version.tables().any(|table| table.summary().tombstones > 0);
        let is_due = has_tombstones || total - least_left(&sizes) > total / WORTH_PART;
        let inputs = is_due.then(|| self.version.runs().cloned().collect())?;
        Some(Plan { inputs, level: LAST, may_keep_tables: true })
    }

    /// Compacts the level that exceeds its target by the largest factor.
    fn for_size(&self) -> Option<Plan> {
        let excess = |level: usize| match (bytes_of(&self.version.levels[level]), self.target_bytes(level)) {
            (0, _) => 0.0,
            // A level that is not in use is drained.
            (bytes, 0) => 1.0 + bytes as f64 / self.base_bytes() as f64,
            (bytes, target) => bytes as f64 / target as f64,
        };
        let lower = (0..LAST).map(|level| (excess(level), level)).max_by(|a, b| a.0.total_cmp(&b.0));
        match (self.first_level_excess(), lower) {
            (first, Some((lower, level))) if lower > first.max(1.0) => {
                let run = &self.version.levels[level];
                let cost = |at: &usize| bytes_of(self.below(level, &run[*at])) * 1024 / run[*at].bytes();
                Some(self.push_down_enough(level, &run[(0..run.len()).min_by_key(cost)?..]))
            }
            (first, _) if first >= 1.0 => self.first_level(),
            _ => None,
        }
    }

    fn first_level_excess(&self) -> f64 {
        let ingested = &self.version.ingested;
        let runs = ingested.len() as f64 / if self.pace == Pace::Busy { BUSY_RUNS } else { CALM_RUNS } as f64;
        let small_bytes = self.options.small_bytes(self.options.table_bytes);
        let small = ingested.iter().flatten().filter(|table| table.bytes() < small_bytes).count();
        let bytes: u64 = ingested.iter().map(|run| bytes_of(run)).sum();
        let entries: u64 = ingested.iter().flatten().map(|table| table.summary().entries).sum();
        let overhang = if self.pace == Pace::Busy && bytes >= entries * LARGE_ENTRY_BYTES { LARGE_OVERHANG } else { 1 };
        let bytes_max = (overhang * bytes_of(&self.version.levels[self.top_level()])).max(2 * self.base_bytes());
        runs.max(small as f64 / SMALL_TABLES as f64).max(bytes as f64 / bytes_max as f64)
    }

    pub(super) fn for_rewrite(&self) -> Option<Plan> {
        let is_due = |table: &&Table| table.file.key() != self.active_key || table.is_trimmed;
        if self.version.ingested.iter().flatten().any(|table| is_due(&table)) {
            return self.first_level();
        }
        let mut levels = self.version.levels.iter().enumerate();
        let (level, table) = levels.find_map(|(level, run)| Some((level, run.iter().find(is_due)?)))?;
        Some(Plan { inputs: vec![vec![table.clone()]], level, may_keep_tables: false })
    }

    fn for_tombstones(&self) -> Option<Plan> {
        let entries = |run: &[Table]| run.iter().map(|table| table.summary().entries).sum::<u64>();
        let is_worth = |tombstones: u64, entries: u64| tombstones >= TOMBSTONES_MIN.max(entries / WORTH_PART);
        let ingested = self.version.ingested.iter().flatten().map(|table| table.summary().tombstones).sum();
        if is_worth(ingested, entries(&self.version.levels[self.top_level()])) {
            return self.first_level();
        }
        (0..LAST).find_map(|level| {
            let mut tables = self.version.levels[level].iter();
            let table = tables.find(|table| is_worth(table.summary().tombstones, entries(self.below(level, table))))?;
            Some(self.push_down(level, table))
        })
    }

    fn for_waste(&self) -> Option<Plan> {
        let total: u64 = self.version.tables().map(Table::bytes).sum();
        let bytes_min = (total / WASTE_PART).max(self.options.table_bytes / 4);
        match (total > bytes_min).then(|| self.version.waste())?.filter(|waste| waste.bytes > bytes_min)?.cause {
            (None, _) => self.first_level(),
            (Some(level), table) => Some(self.push_down(level, table)),
        }
    }

    /// The tables of the next level that a table overlaps.
    fn below(&self, level: usize, table: &Table) -> &[Table] {
        let next = &self.version.levels[level + 1];
        &next[overlapping(next, &table.first_key, table.last_key())]
    }

    pub(super) fn push_down(&self, level: usize, table: &Table) -> Plan {
        self.merge_into(level + 1, vec![vec![table.clone()]], &table.first_key, table.last_key())
    }

    /// Pushes down the first of `tables`, and as many more as fill a table of the next level.
    fn push_down_enough(&self, level: usize, tables: &[Table]) -> Plan {
        let wanted = self.options.level_table_bytes(&self.version.levels[level + 1]) - self.options.table_bytes;
        let count = (1..tables.len()).find(|count| bytes_of(&tables[..*count]) >= wanted).unwrap_or(tables.len());
        self.merge_into(level + 1, vec![tables[..count].to_vec()], &tables[0].first_key, tables[count - 1].last_key())
    }

    pub(super) fn first_level(&self) -> Option<Plan> {
        let tables = || self.version.ingested.iter().flatten();
        let (first, last) = (tables().map(|table| &table.first_key).min()?, tables().map(Table::last_key).max()?);
        Some(self.merge_into(self.top_level(), self.version.ingested.clone(), first, last))
    }

    fn merge_into(&self, level: usize, mut inputs: Vec<Run>, first: &[u8], last: &[u8]) -> Plan {
        let run = &self.version.levels[level];
        let range = overlapping(run, first, last);
        // Small neighbours are absorbed, or ascending keys would leave one small table for each compaction.
        let small_bytes = self.options.small_bytes(self.options.level_table_bytes(run));
        let is_small = |table: Option<&Table>| usize::from(table.is_some_and(|table| table.bytes() < small_bytes));
        let range = range.start - is_small(run[..range.start].last())..range.end + is_small(run.get(range.end));
        inputs.push(run[range].to_vec());
        Plan { inputs, level, may_keep_tables: true }
    }
}

/// A lower bound of the bytes left by compacting runs of these entries and bytes, newest first. Each entry hides at most one of every older run.
pub(in crate::engine) fn least_left(runs: &[(u64, u64)]) -> u64 {
    let (mut above, mut least) = (0u64, 0);
    for &(entries, bytes) in runs {
        let visible = u128::from(bytes) * u128::from(entries.saturating_sub(above)) / u128::from(entries.max(1));
        least = least.max(visible as u64);
        above = above.saturating_add(entries);
    }
    least
}
