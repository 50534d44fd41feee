//! Probing the filters of several runs with ascending keys, as flushes and compactions do for each tombstone.

use super::block::Block;
use super::filter::{self, KeyHash};
use super::version::{Run, Table};
use crate::EngineError;
use std::sync::Arc;

/// Keeps each run's current filter, so that most keys cost one comparison and one probe for each run.
pub(super) struct FilterScan<'a>(Vec<RunFilter<'a>>);

struct RunFilter<'a> {
    /// The tables that have not been passed.
    tables: &'a [Table],
    /// The filter for keys below `end`; `None` between tables.
    filter: Option<Arc<Block>>,
    end: Vec<u8>,
}

impl<'a> FilterScan<'a> {
    pub(super) fn new(runs: impl IntoIterator<Item = &'a Run>) -> FilterScan<'a> {
        FilterScan(runs.into_iter().map(|tables| RunFilter { tables, filter: None, end: Vec::new() }).collect())
    }

    /// Whether any run may have an entry for `key`, which must not be below an earlier one. True if a filter cannot be read.
    pub(super) fn may_contain(&mut self, key: &[u8]) -> bool {
        let hash = KeyHash::of(key);
        self.0.iter_mut().any(|run| run.may_contain(key, hash))
    }
}

impl RunFilter<'_> {
    fn may_contain(&mut self, key: &[u8], hash: KeyHash) -> bool {
        if !self.tables.is_empty() && key >= &self.end[..] && self.seek(key).is_err() {
            return true;
        }
        let Some(block) = &self.filter else { return false };
        block.entry(0).is_none_or(|bits| filter::may_contain(block.value(&bits), hash))
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.tables = &self.tables[self.tables.partition_point(|table| table.last_key() < key)..];
        (self.filter, self.end) = match self.tables.first() {
            None => (None, Vec::new()),
            Some(table) if key < &table.first_key[..] => (None, table.first_key.to_vec()),
            Some(table) => table.file.filter_of(key).map(|(filter, end)| (Some(filter), end))?,
        };
        Ok(())
    }
}
