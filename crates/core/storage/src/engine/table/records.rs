//! The manifest's copy of all records: the few keys that a node needs to start and to vote.
//!
//! The copy changes in the same commit as the tables, so it is never stale, and point reads of records use it alone.

use super::tree::Tree;
use super::version::Version;
use crate::{EngineError, View};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

pub(super) type Records = BTreeMap<Bytes, Bytes>;
/// A record's key and value; `None` removes it.
pub(super) type RecordChange = (Bytes, Option<Bytes>);

/// See [`crate::Engine::protect_records`].
#[inline]
pub(super) fn is_record(key: &[u8]) -> bool {
    matches!(key, [_, _, _, _, 0, 0, 0, 0, ..])
}

impl Tree {
    /// See [`crate::Engine::protect_records`].
    pub(super) fn protect_records(&self) -> Result<(), EngineError> {
        if self.current().records.is_some() {
            return Ok(());
        }
        let _no_ingestion = self.ingesting.lock();
        let records = Arc::new(self.current().scan_records()?);
        self.commit(|version| version.records = version.records.take().or(Some(records)))?;
        self.files.set_repairable(self.options.is_replicated);
        Ok(())
    }
}

impl Version {
    pub(super) fn change_records(&mut self, changes: Vec<RecordChange>) {
        let Some(records) = &mut self.records else { return };
        for (key, value) in changes {
            match value {
                Some(value) => Arc::make_mut(records).insert(key, value),
                None => Arc::make_mut(records).remove(&key),
            };
        }
    }

    /// Reads the records from the tables, and seeks past the data between them.
    fn scan_records(&self) -> Result<Records, EngineError> {
        let (mut records, mut next) = (Records::new(), Some(0u32));
        while let Some(owner) = next.take() {
            self.scan(&(u64::from(owner) << 32).to_be_bytes(), &[0xff; 5], &mut |key, value| {
                if is_record(key) {
                    records.insert(Bytes::copy_from_slice(key), value.clone());
                } else if let Some(head) = key.first_chunk() {
                    next = ((u64::from_be_bytes(*head) >> 32) as u32).checked_add(1);
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })?;
        }
        Ok(records)
    }
}
