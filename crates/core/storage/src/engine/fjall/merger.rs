//! The compaction policy for fjall: which tables are compacted, and when.
//!
//! | while | first-level tables that trigger compaction | table size, and with it level size | because |
//! |---|---|---|---|
//! | writes arrive | 8 | `table_bytes` | compaction rewrites the overlap in the next level: larger batches do so less often |
//! | idle | 4 | the same levels | each table slows every read |
//! | values are large | 2 | the same levels | compaction holds a block of each run in memory: see `large` |
//! | free space is low | 2 | half as large | hidden values free their space, and compaction writes before it deletes |
//!
//! While a snapshot is installed, compaction waits as long as reads do not suffer: its parts arrive in order and form one run, and
//! compacting every few of them would take as long as the transfer.
//!
//! Level targets grow from the first level down, regardless of the last level's size. So the level above the last may be nearly as
//! large, and hide as much. When free space is low, its excess over an eighth of the last level is pushed down. More does not pay: the
//! fewer tables remain, the more of the last level each overlaps.
//!
//! If free space is still low after that, or that does not fit, a major compaction leaves one run without hidden entries. It is tried
//! when enough may be hidden and the output may fit. It needs no writes to trigger it.

use super::Tree;
use super::large::COMPACT_AT_TABLES;
use crate::EngineError;
use crate::engine::compactor::{Pace, Round};
use crate::engine::table::least_left;
use fjall::AbstractTree;
use fjall::compaction::Leveled;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// First-level tables that trigger compaction during writes.
const BUSY_TABLES: u8 = 8;
/// The same when idle.
const CALM_TABLES: u8 = 4;
/// The same when its values are large.
const LARGE_TABLES: u8 = 2;
/// The same when free space is low.
const SCARCE_TABLES: u8 = 2;
/// After this long without a part, a snapshot transfer is over, or slow enough to be compacted as it arrives.
const COPY_PAUSE: Duration = Duration::from_secs(1);
/// Bytes of a snapshot that may wait in the first level. They are compacted in one step, which delays flushes for a few seconds.
const COPY_BYTES_MAX: u64 = 1 << 30;
/// Growth from level to level.
const LEVEL_RATIO: f32 = 8.0;
/// With this ratio, the lowest level above the last one is emptied first.
const SINKING_RATIO: f32 = 1.0 / 64.0;
/// When free space is low, the second-to-last level holds at most this part (1/n) of the last one.
const HIDING_PART: u64 = 8;
/// The backoff during writes after a compaction ran out of space, unless free space grows by a quarter. Each attempt may fill the disk
/// in vain; but tables pile up meanwhile, and may by then hide enough.
const BUSY_PAUSE: Duration = Duration::from_secs(10);
/// The same when idle, because nothing changes by itself.
const CALM_PAUSE: Duration = Duration::from_secs(1000);
/// A major compaction runs when more than this part (1/n) of all bytes may be hidden, so it adds a write amplification of at most n.
const WORTH_PART: u64 = 8;

/// The strategy of a tree whose second level holds `tables` tables of `table_bytes`, and each further one `ratio` times as many.
fn leveled(tables: u8, table_bytes: u64, ratio: f32) -> Leveled {
    Leveled::default()
        .with_l0_threshold(tables)
        .with_table_target_size(table_bytes)
        .with_level_ratio_policy(vec![ratio])
}

/// Compacts the tables of a tree.
pub(super) struct Compaction {
    pub(super) tree: Tree,
    /// Bytes of one table.
    pub(super) table_bytes: u64,
    /// Free bytes below which free space counts as low.
    pub(super) low_space_bytes: u64,
    /// Free bytes below which nothing is compacted: the attempt alone would fill the disk.
    pub(super) least_bytes: u64,
    /// The free bytes with which a compaction failed, and when.
    pub(super) failed: Option<(u64, Instant)>,
}

impl Compaction {
    /// Runs one compaction, if any is due.
    ///
    /// # Errors
    /// Engine errors; `Full` when the compaction does not fit. Another round may succeed.
    pub(super) fn round(&mut self, pace: Pace) -> Result<Round, EngineError> {
        // Best effort: the compaction reports any lasting error.
        let _ = self.tree.damage.contained(|| self.tree.release_old_versions());
        let free = self.tree.file_system()?.free;
        if free >= self.low_space_bytes {
            self.failed = None;
            if self.tree.compaction_bytes()? >= self.table_bytes.saturating_mul(COMPACT_AT_TABLES) {
                let table_bytes = self.table_bytes * u64::from(BUSY_TABLES / LARGE_TABLES);
                return self.tree.compact(leveled(LARGE_TABLES, table_bytes, LEVEL_RATIO));
            }
            let is_copying = self.tree.copied_at.lock().is_some_and(|at| at.elapsed() < COPY_PAUSE);
            if is_copying && self.tree.first_level()?.can_wait(free - self.low_space_bytes) {
                return Ok(Round::Idle);
            }
            return self.tree.compact(match pace {
                Pace::Busy => leveled(BUSY_TABLES, self.table_bytes, LEVEL_RATIO),
                // Fewer tables that are larger: the levels stay as they are.
                Pace::Calm => {
                    leveled(CALM_TABLES, self.table_bytes * u64::from(BUSY_TABLES / CALM_TABLES), LEVEL_RATIO)
                }
            });
        }
        self.tree.check_free(self.least_bytes)?;
        let pause = match pace {
            Pace::Busy => BUSY_PAUSE,
            Pace::Calm => CALM_PAUSE,
        };
        if is_backing_off(self.failed, pause, free, Instant::now()) {
            return Ok(Round::Idle);
        }
        let result = self.free_space(free);
        if let Err(EngineError::Full(_)) = result {
            self.failed = Some((free, Instant::now()));
        }
        result
    }

    fn free_space(&self, free: u64) -> Result<Round, EngineError> {
        // Best effort: on failure, entries that a snapshot pinned are compacted but not dropped.
        let _ = self.tree.raise_watermark();
        let runs = || self.tree.damage.contained(|| Ok(self.tree.runs()));
        let ratio = if hides_much(&runs()?) { SINKING_RATIO } else { LEVEL_RATIO };
        let table_bytes = self.table_bytes / 2;
        let step = self.tree.compact(leveled(SCARCE_TABLES, table_bytes, ratio));
        if !matches!(step, Ok(Round::Idle) | Err(EngineError::Full(_))) {
            return step;
        }
        let runs = runs()?;
        let (all, least) = (runs.iter().map(|(_, bytes)| bytes).sum::<u64>(), least_left(&runs));
        if least.saturating_add(self.least_bytes) > free || all - least <= all / WORTH_PART {
            return step;
        }
        self.tree.run_compaction(|watermark| Ok(self.tree.keyspace.tree.major_compact(table_bytes, watermark)?))
    }
}

/// Whether a compaction ran out of space less than `pause` ago, and free space has hardly grown since.
fn is_backing_off(failed: Option<(u64, Instant)>, pause: Duration, free: u64, now: Instant) -> bool {
    failed.is_some_and(|(then, at)| now.duration_since(at) < pause && free < then.saturating_add(then / 4))
}

/// The entries and bytes of tables that do not overlap.
type RunSize = (u64, u64);

/// Whether the last run but one is so large that it may hide much of the last one.
fn hides_much(runs: &[RunSize]) -> bool {
    matches!(runs, [.., (_, above), (_, last)] if *above > last / HIDING_PART)
}

/// The size of the first level.
#[derive(Clone, Copy)]
pub(super) struct FirstLevel {
    /// Groups of tables that do not overlap.
    pub(super) runs: usize,
    bytes: u64,
}

impl FirstLevel {
    /// Whether it is cheap to read, and can be compacted later within `spare_bytes`: compaction writes before it deletes.
    fn can_wait(self, spare_bytes: u64) -> bool {
        self.runs < usize::from(BUSY_TABLES) && self.bytes < COPY_BYTES_MAX.min(spare_bytes / 2)
    }
}

impl Tree {
    pub(super) fn first_level(&self) -> Result<FirstLevel, EngineError> {
        self.damage.contained(|| {
            let version = self.keyspace.tree.current_version();
            Ok(FirstLevel { runs: version.l0().run_count(), bytes: version.l0().size() })
        })
    }

    /// Compacts the tables that a strategy chooses.
    fn compact(&self, strategy: Leveled) -> Result<Round, EngineError> {
        self.run_compaction(|watermark| Ok(self.keyspace.tree.compact(Arc::new(strategy), watermark)?))
    }

    /// Runs a compaction with the GC watermark, below which old versions have no readers, and cleans up after it.
    fn run_compaction(&self, compact: impl FnOnce(u64) -> Result<(), fjall::Error>) -> Result<Round, EngineError> {
        let tree = &self.keyspace.tree;
        let (before, next_table) = self.damage.contained(|| Ok((tree.current_version(), tree.next_table_id())))?;
        let result = self.damage.contained(|| {
            let watermark = self.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
            compact(watermark)?;
            let moved = tree.current_version().id() != before.id();
            if moved {
                self.retired_versions.lock().push((self.database.visible_seqno(), Box::new(before)));
                self.delete_retired(watermark);
                self.release_old_versions()?;
            }
            Ok(if moved { Round::Progress } else { Round::Idle })
        });
        if let Err(EngineError::Full(_) | EngineError::Io(_)) = result {
            // Best effort: the next open deletes any leftovers.
            let _ = self.damage.contained(|| Ok(self.remove_unfinished(next_table)?));
        }
        result
    }

    /// Raises the watermark below which compaction drops hidden entries. fjall raises it only when an ingestion ends, and a snapshot
    /// may have been open during the last one. The empty ingestion used here leaves an empty file.
    fn raise_watermark(&self) -> Result<(), EngineError> {
        self.damage.contained(|| {
            let next_table = self.keyspace.tree.next_table_id();
            self.keyspace.start_ingestion()?.finish()?;
            Ok(self.remove_unfinished(next_table)?)
        })
    }

    /// All runs of tables, newest first.
    fn runs(&self) -> Vec<RunSize> {
        let version = self.keyspace.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let size = |(entries, bytes): RunSize, more: RunSize| (entries + more.0, bytes + more.1);
        runs.map(|run| run.iter().map(|t| (t.metadata.item_count, t.metadata.file_size)).fold((0, 0), size)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_that_did_not_fit_is_retried_later_or_with_more_space() {
        let at = Instant::now();
        let is_backing_off = |free, now| is_backing_off(Some((100, at)), BUSY_PAUSE, free, now);
        let soon = at + BUSY_PAUSE / 2;
        assert!(is_backing_off(90, soon) && is_backing_off(124, soon) && !is_backing_off(125, soon));
        assert!(!is_backing_off(90, at + BUSY_PAUSE));
    }

    #[test]
    fn a_copy_is_compacted_when_it_costs_readers_or_has_grown_large() {
        let can_wait = |runs, bytes, spare_bytes| FirstLevel { runs, bytes }.can_wait(spare_bytes);
        assert!(can_wait(3, 500 << 20, u64::MAX));
        assert!(!can_wait(8, 1, u64::MAX) && !can_wait(1, COPY_BYTES_MAX, u64::MAX));
        assert!(!can_wait(3, 500 << 20, 900 << 20), "there would be no room to merge it");
    }

    #[test]
    fn a_large_level_above_the_last_one_is_not_kept_when_space_is_low() {
        assert!(hides_much(&[(1, 10), (9, 600), (9, 1000)]) && !hides_much(&[(9, 600), (1, 100), (9, 1000)]));
        assert!(!hides_much(&[(1, 10)]) && !hides_much(&[]));
    }

    #[test]
    fn a_compaction_leaves_at_least_the_entries_that_cannot_be_hidden() {
        assert_eq!(least_left(&[]), 0);
        assert_eq!(least_left(&[(10, 1000)]), 1000);
        // Ten removals may hide ten large values, but not the eleventh.
        assert_eq!(least_left(&[(10, 300), (10, 1_000_000)]), 300);
        assert_eq!(least_left(&[(10, 300), (20, 1_000_000)]), 500_000);
        assert_eq!(least_left(&[(5, 500), (5, 500), (20, 2000)]), 1000);
    }
}
