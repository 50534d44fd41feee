//! Purging: compacting until no file holds a key or value that was hidden when the purge started.
//!
//! The last level has no tombstones and one entry for each key. So a purge moves everything above it down, level by level and one
//! table at a time, and other compactions run in between. Tables of the last level that nothing overlaps are not rewritten.

use super::policy::{Plan, Policy};
use super::tree::Tree;
use super::version::{LEVELS, Table, Version};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The latest purge of a tree. It is not stored: after a restart a purge begins again.
pub(super) struct Purge {
    id: u64,
    stage: Stage,
}

enum Stage {
    /// These ingested tables must leave the first level.
    FirstLevel(BTreeSet<u64>),
    /// No level above this one has an old entry. Its own lie after `after`, up to `last`.
    Level { level: usize, after: Option<Bytes>, last: Option<Bytes> },
    /// All old entries have reached the last level. Interrupted compactions may have left trimmed tables.
    Trimmed,
    /// The files that were replaced have numbers below this one, and wait to be deleted.
    Deleting(u64),
}

impl Stage {
    fn level(level: usize, version: &Version) -> Stage {
        if level + 1 == LEVELS {
            return Stage::Trimmed;
        }
        let last = version.levels[level].last().map(|table| Bytes::copy_from_slice(table.last_key()));
        Stage::Level { level, after: None, last }
    }
}

impl Tree {
    /// See [`crate::Engine::purge`].
    pub(super) fn purge(&self, id: u64) -> bool {
        let (mut purge, version) = (self.purge.lock(), self.current());
        match purge.as_ref().filter(|purge| purge.id == id).map(|purge| &purge.stage) {
            Some(Stage::Deleting(below)) => {
                // A settled manifest has only keys of current tables.
                let Some(manifest) = self.settled_manifest() else { return false };
                let live: BTreeSet<u64> = version.tables().map(Table::number).chain([manifest]).collect();
                self.files.numbers_below(*below).is_subset(&live)
            }
            Some(_) => false,
            None => {
                let stage = Stage::FirstLevel(version.ingested.iter().flatten().map(Table::number).collect());
                *purge = Some(Purge { id, stage });
                false
            }
        }
    }

    /// The next compaction of the purge. No other compaction may be in progress.
    pub(super) fn plan_purge(&self, policy: &Policy<'_>) -> Option<Plan> {
        let (mut purge, version) = (self.purge.lock(), policy.version);
        let stage = &mut purge.as_mut()?.stage;
        loop {
            *stage = match &mut *stage {
                Stage::FirstLevel(old) => {
                    // The policy's version may be older than the purge.
                    if self.current().ingested.iter().flatten().any(|table| old.contains(&table.number())) {
                        return policy.first_level();
                    }
                    Stage::level(0, version)
                }
                Stage::Level { level, after, last } => {
                    let is_left = |table: &&Table| after.as_ref().is_none_or(|after| table.last_key() > &after[..]);
                    let next = version.levels[*level].iter().find(is_left);
                    match next.filter(|table| last.as_ref().is_some_and(|last| table.first_key <= *last)) {
                        Some(table) => return Some(policy.push_down(*level, table)),
                        None => Stage::level(*level + 1, version),
                    }
                }
                Stage::Trimmed if version.tables().any(|table| table.is_trimmed) => return policy.for_rewrite(),
                Stage::Trimmed => Stage::Deleting(self.files.take_number()),
                Stage::Deleting(_) => return None,
            };
        }
    }

    /// A compaction has moved everything up to `key` that the purge had left in `level`.
    pub(super) fn purged_up_to(&self, from: usize, key: Bytes) {
        if let Some(Purge { stage: Stage::Level { level, after, .. }, .. }) = &mut *self.purge.lock()
            && *level == from
        {
            *after = Some(key);
        }
    }
}
