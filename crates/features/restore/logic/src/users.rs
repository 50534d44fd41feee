//! Reads the users out of the batches of a backup's system shard.

use crate::{Error, UserMode};
use api::RestoreUsers;
use bytes::Bytes;
use state::records::Kind;
use std::collections::BTreeMap;
use std::ops::Bound;
use storage::{Batch, EngineError, Op, View, Visit};

/// The records of the system shard. Its history is limited to 10,000 revisions, so they fit into memory.
pub struct SystemRecords {
    mode: UserMode,
    records: BTreeMap<Bytes, Bytes>,
}

impl SystemRecords {
    pub fn new(mode: UserMode) -> SystemRecords {
        SystemRecords { mode, records: BTreeMap::new() }
    }

    pub fn apply(&mut self, batch: Batch) {
        let is_needed =
            |key: &[u8]| [Kind::Head, Kind::Current, Kind::Former].iter().any(|kind| key.starts_with(&[*kind as u8]));
        for op in batch.ops {
            match op {
                // Copied, because a slice would keep the whole object of the backup in memory.
                Op::Put(key, value) if self.mode != UserMode::Skip && is_needed(&key) => {
                    self.records.insert(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
                }
                Op::Put(..) => {}
                Op::Delete(key) => drop(self.records.remove(&key)),
                Op::DeleteRange(start, end) => self.records.retain(|key, _| *key < start || *key >= end),
            }
        }
    }

    /// The users, once all batches are applied; `None` if they are left out.
    pub fn into_users(self) -> Result<Option<RestoreUsers>, Error> {
        if self.mode == UserMode::Skip {
            return Ok(None);
        }
        let users = state::restore::read_users(&self).map_err(|error| error.to_string()).and_then(|users| users);
        let users = users.map_err(|why| {
            let why = why.trim_start_matches("ERR ");
            Error::Failed(format!(
                "the backup's users cannot be read: {why}; --no-users restores the data without them"
            ))
        })?;
        Ok(Some(RestoreUsers::new(&users.encode(), self.mode == UserMode::Replace)))
    }

    fn range(&self, start: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
        self.records.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end.max(start))))
    }
}

impl View for SystemRecords {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.records.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let _ = self.range(start, end).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let _ = self.range(start, end).rev().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}
