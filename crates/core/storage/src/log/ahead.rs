//! Freeing space while entries wait for some.

use super::writer::LogWriter;
use super::{LogError, Record, WriteSet};
use crate::disk::Disk;
use std::collections::{BTreeMap, BTreeSet};
use stdx::ShardId;

/// Starts of one shard that go ahead: how many, and the last one, which says it for all.
type Starts = (usize, Record);

impl<D: Disk> LogWriter<D> {
    /// For write sets that wait, in order, because the first one found no room: what frees some may stand behind it.
    /// Writes and syncs the starts among them that only let go of old entries, and takes them out of the sets. Returns
    /// what it wrote, which is nothing when there is no room for as much as that.
    ///
    /// Such a start may overtake what waits: it names an entry that the log holds durably and that was applied, and
    /// whatever waits of the same shard concerns later ones.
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

    /// Of each shard the first starts, up to one that is about a snapshot, or the end of the shard's life.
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
