//! Truncating logs ahead of write sets that wait for free space.

use super::writer::LogWriter;
use super::{LogError, Record, WriteSet};
use crate::disk::Disk;
use std::collections::{BTreeMap, BTreeSet};
use stdx::ShardId;

/// The `Start` records of one shard that are written early: their count, and the last one, which supersedes the others.
type Starts = (usize, Record);

impl<D: Disk> LogWriter<D> {
    /// For a queue of write sets whose first one failed with `Full`: later sets may hold truncations that free space. Writes and syncs
    /// the `Start` records that only drop old entries, and removes them from the sets. Returns the written records: none if even they
    /// do not fit.
    ///
    /// The reordering is safe: such a record names a durable, applied entry, and the shard's waiting records concern later entries.
    ///
    /// # Errors
    /// As `append` and `sync`, `Full` apart.
    pub fn free_ahead<'s>(
        &mut self,
        waiting: impl IntoIterator<Item = &'s mut WriteSet>,
    ) -> Result<WriteSet, LogError> {
        self.sync()?;
        let mut waiting: Vec<&mut WriteSet> = waiting.into_iter().collect();
        let mut ahead = self.starts_ahead(waiting.iter().flat_map(|set| &set.records));
        let written = WriteSet { records: ahead.values().map(|(_, last)| last.clone()).collect() };
        if written.records.is_empty() {
            return Ok(written);
        }
        match self.append(&written) {
            Ok(()) => self.sync()?,
            Err(LogError::Full) => return Ok(WriteSet::default()),
            Err(error) => return Err(error),
        }
        for set in &mut waiting {
            set.records.retain(|record| match (record, ahead.get_mut(&record.shard())) {
                (Record::Start { .. }, Some((left, _))) if *left > 0 => {
                    *left -= 1;
                    false
                }
                _ => true,
            });
        }
        Ok(written)
    }

    /// Each shard's leading `Start` records, up to the first snapshot installation or `Remove`.
    fn starts_ahead<'r>(&self, records: impl Iterator<Item = &'r Record>) -> BTreeMap<ShardId, Starts> {
        let log = self.shared.read();
        let holds = |shard: ShardId, index: u64, term: u64| {
            log.groups.get(&shard).is_some_and(|group| group.fence.is_none() && group.term(index) == Some(term))
        };
        let mut ahead: BTreeMap<ShardId, Starts> = BTreeMap::new();
        let mut ended = BTreeSet::new();
        for record in records {
            let shard = record.shard();
            match record {
                Record::Start { index, term, .. } if !ended.contains(&shard) && holds(shard, *index, *term) => {
                    let count = ahead.get(&shard).map_or(0, |(count, _)| *count);
                    ahead.insert(shard, (count + 1, record.clone()));
                }
                Record::Start { .. } | Record::Remove { .. } => {
                    ended.insert(shard);
                }
                Record::Entries { .. } | Record::HardState { .. } => {}
            }
        }
        ahead
    }
}
