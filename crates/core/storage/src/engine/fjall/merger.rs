//! Which tables are merged, and when.
//!
//! | while | tables of the first level that start a merge | tables, and with them levels | because |
//! |---|---|---|---|
//! | somebody writes | 8 | `table_bytes` | what a merge finds in the next level is written again: the more comes at once, the less often |
//! | nobody does | 4 | the same levels | each table costs every read something |
//! | values are large | 2 | the same levels | a merge holds a block of each run in memory: see `large` |
//! | the disk is short of room | 2 | half as large | hidden values give their room back, and a merge writes before it deletes |
//!
//! While a replica is copied here, merges wait as long as readers lose nothing by it: its parts come in order, so that all of them are one run, and
//! merging each few of them anew would take as long as copying does.
//!
//! The sizes of levels grow from the first one down, whatever the last one holds. So the level above that may be nearly as large, and hide as
//! much. Where room is short, what exceeds an eighth of the last level goes down into it: more is not worth it, because the fewer tables there
//! are, the more of the last level each one meets.
//!
//! When that is done, or finds no room, and the disk is still short of room, all tables are merged into one run: whatever is hidden by later changes is gone
//! then. This is tried when there may be enough of that, and what stays may fit into what is free. Nobody needs to write for it.

use super::Tree;
use super::large::COMPACT_AT_TABLES;
use crate::EngineError;
use crate::engine::compactor::{Pace, Round};
use fjall::AbstractTree;
use fjall::compaction::Leveled;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Tables in the first level that start a merge while somebody writes.
const BUSY_TABLES: u8 = 8;
/// The same when nobody does.
const CALM_TABLES: u8 = 4;
/// The same when its values are large.
const LARGE_TABLES: u8 = 2;
/// The same when the disk is short of room.
const SCARCE_TABLES: u8 = 2;
/// A copy is over, or slow enough to be merged as it comes, when nothing of it came for so long.
const COPY_PAUSE: Duration = Duration::from_secs(1);
/// Bytes of a copy that may wait in the first level. They are merged in one step, behind which flushes pile up: for a few seconds.
const COPY_BYTES_MAX: u64 = 1 << 30;
/// Growth from level to level.
const LEVEL_RATIO: f32 = 8.0;
/// With this one the lowest level that has another one below it is emptied first.
const SINKING_RATIO: f32 = 1.0 / 64.0;
/// Where room is short, the last level but one holds this part (1/n) of the last one at most.
const HIDING_PART: u64 = 8;
/// After a merge that found no room, none is tried for so long while somebody writes, unless there is a quarter more room before. Each may
/// write as much as is free, in vain; but tables pile up meanwhile, and what they hide may be enough by then.
const BUSY_PAUSE: Duration = Duration::from_secs(10);
/// The same when nobody does: nothing changes by itself.
const CALM_PAUSE: Duration = Duration::from_secs(1000);
/// All tables are merged when more than this part (1/n) of them may be hidden by later changes: so each byte is written n times more for it at
/// most.
const WORTH_PART: u64 = 8;

/// The strategy of a tree whose second level holds `tables` tables of `table_bytes`, and each further one `ratio` times as many.
fn leveled(tables: u8, table_bytes: u64, ratio: f32) -> Leveled {
    Leveled::default()
        .with_l0_threshold(tables)
        .with_table_target_size(table_bytes)
        .with_level_ratio_policy(vec![ratio])
}

/// Merges the tables of a tree.
pub(super) struct Merger {
    pub(super) tree: Tree,
    /// Bytes of one table.
    pub(super) table_bytes: u64,
    /// Free bytes below which the disk is short of room.
    pub(super) scarce_bytes: u64,
    /// Free bytes below which nothing is merged: the attempt alone would fill the disk.
    pub(super) least_bytes: u64,
    /// The free bytes with which a merge failed, and when.
    pub(super) failed: Option<(u64, Instant)>,
}

impl Merger {
    /// Merges once, if there is something to merge.
    ///
    /// # Errors
    /// Of the engine; `Full` when there is no room to merge in. Another round may succeed.
    pub(super) fn round(&mut self, pace: Pace) -> Result<Round, EngineError> {
        // Best effort: the merge says what is wrong.
        let _ = self.tree.damage.contained(|| self.tree.forget_old_versions());
        let free = self.tree.file_system()?.free;
        if free >= self.scarce_bytes {
            self.failed = None;
            if self.tree.compaction_bytes()? >= self.table_bytes.saturating_mul(COMPACT_AT_TABLES) {
                let table_bytes = self.table_bytes * u64::from(BUSY_TABLES / LARGE_TABLES);
                return self.tree.merge(leveled(LARGE_TABLES, table_bytes, LEVEL_RATIO));
            }
            let is_copying = self.tree.copied_at.lock().is_some_and(|at| at.elapsed() < COPY_PAUSE);
            if is_copying && self.tree.first_level()?.can_wait(free - self.scarce_bytes) {
                return Ok(Round::Idle);
            }
            return self.tree.merge(match pace {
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
        if is_in_vain(self.failed, pause, free, Instant::now()) {
            return Ok(Round::Idle);
        }
        let result = self.make_room(free);
        if let Err(EngineError::Full(_)) = result {
            self.failed = Some((free, Instant::now()));
        }
        result
    }

    fn make_room(&self, free: u64) -> Result<Round, EngineError> {
        // Best effort: then what a snapshot kept is merged, but stays.
        let _ = self.tree.raise_line();
        let runs = || self.tree.damage.contained(|| Ok(self.tree.runs()));
        let ratio = if hides_much(&runs()?) { SINKING_RATIO } else { LEVEL_RATIO };
        let table_bytes = self.table_bytes / 2;
        let step = self.tree.merge(leveled(SCARCE_TABLES, table_bytes, ratio));
        if !matches!(step, Ok(Round::Idle) | Err(EngineError::Full(_))) {
            return step;
        }
        let runs = runs()?;
        let (all, least) = (runs.iter().map(|(_, bytes)| bytes).sum::<u64>(), least_left(&runs));
        if least.saturating_add(self.least_bytes) > free || all - least <= all / WORTH_PART {
            return step;
        }
        self.tree.watched(|watermark| Ok(self.tree.keyspace.tree.major_compact(table_bytes, watermark)?))
    }
}

/// Whether a merge failed for lack of room less than a `pause` ago, and there is about as little as then.
fn is_in_vain(failed: Option<(u64, Instant)>, pause: Duration, free: u64, now: Instant) -> bool {
    failed.is_some_and(|(then, at)| now.duration_since(at) < pause && free < then.saturating_add(then / 4))
}

/// The entries and bytes of tables that do not overlap.
type RunSize = (u64, u64);

/// Whether the last run but one is so large that it may hide much of the last one.
fn hides_much(runs: &[RunSize]) -> bool {
    matches!(runs, [.., (_, above), (_, last)] if *above > last / HIDING_PART)
}

/// The bytes that merging all runs, which come newest first, leaves at least: each entry hides at most one of every run below it.
fn least_left(runs: &[RunSize]) -> u64 {
    let (mut above, mut least) = (0u64, 0);
    for (entries, bytes) in runs {
        let seen = u128::from(*bytes) * u128::from(entries.saturating_sub(above)) / u128::from((*entries).max(1));
        least = least.max(u64::try_from(seen).unwrap_or(u64::MAX));
        above = above.saturating_add(*entries);
    }
    least
}

/// What lies in the first level.
#[derive(Clone, Copy)]
pub(super) struct FirstLevel {
    /// Groups of tables that do not overlap.
    pub(super) runs: usize,
    bytes: u64,
}

impl FirstLevel {
    /// Whether it is cheap to read, and can be merged later with so many bytes to spare: a merge writes before it deletes.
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

    /// Merges what a strategy chooses.
    fn merge(&self, strategy: Leveled) -> Result<Round, EngineError> {
        self.watched(|watermark| Ok(self.keyspace.tree.compact(Arc::new(strategy), watermark)?))
    }

    /// Runs a merge, which is told up to where nobody reads older versions, and cleans up behind it.
    fn watched(&self, merge: impl FnOnce(u64) -> Result<(), fjall::Error>) -> Result<Round, EngineError> {
        let tree = &self.keyspace.tree;
        let (before, next_table) = self.damage.contained(|| Ok((tree.current_version(), tree.next_table_id())))?;
        let result = self.damage.contained(|| {
            let watermark = self.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
            merge(watermark)?;
            let moved = tree.current_version().id() != before.id();
            if moved {
                self.merged.lock().push((self.database.visible_seqno(), Box::new(before)));
                self.delete_merged(watermark);
                self.forget_old_versions()?;
            }
            Ok(if moved { Round::Progress } else { Round::Idle })
        });
        if let Err(EngineError::Full(_) | EngineError::Io(_)) = result {
            // Best effort: the next opening deletes what stays.
            let _ = self.damage.contained(|| Ok(self.remove_unfinished(next_table)?));
        }
        result
    }

    /// Raises the line below which merges drop what is hidden. fjall does so only when an ingestion ends, and when the last one did, there
    /// may have been a snapshot. One of nothing leaves an empty file.
    fn raise_line(&self) -> Result<(), EngineError> {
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
    fn what_found_no_room_is_tried_again_later_or_with_more_room() {
        let at = Instant::now();
        let is_in_vain = |free, now| is_in_vain(Some((100, at)), BUSY_PAUSE, free, now);
        let soon = at + BUSY_PAUSE / 2;
        assert!(is_in_vain(90, soon) && is_in_vain(124, soon) && !is_in_vain(125, soon));
        assert!(!is_in_vain(90, at + BUSY_PAUSE));
    }

    #[test]
    fn a_copy_is_merged_when_it_costs_readers_or_has_grown_large() {
        let can_wait = |runs, bytes, spare_bytes| FirstLevel { runs, bytes }.can_wait(spare_bytes);
        assert!(can_wait(3, 500 << 20, u64::MAX));
        assert!(!can_wait(8, 1, u64::MAX) && !can_wait(1, COPY_BYTES_MAX, u64::MAX));
        assert!(!can_wait(3, 500 << 20, 900 << 20), "there would be no room to merge it");
    }

    #[test]
    fn a_large_level_above_the_last_one_is_not_kept_where_room_is_short() {
        assert!(hides_much(&[(1, 10), (9, 600), (9, 1000)]) && !hides_much(&[(9, 600), (1, 100), (9, 1000)]));
        assert!(!hides_much(&[(1, 10)]) && !hides_much(&[]));
    }

    #[test]
    fn what_a_merge_leaves_is_at_least_what_nothing_can_hide() {
        assert_eq!(least_left(&[]), 0);
        assert_eq!(least_left(&[(10, 1000)]), 1000);
        // Ten removals may hide ten large values, but not the eleventh.
        assert_eq!(least_left(&[(10, 300), (10, 1_000_000)]), 300);
        assert_eq!(least_left(&[(10, 300), (20, 1_000_000)]), 500_000);
        assert_eq!(least_left(&[(5, 500), (5, 500), (20, 2000)]), 1000);
    }
}
