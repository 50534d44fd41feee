//! Estimates the bytes that newer entries hide, by sampling offsets. Counts of tombstones cannot tell: a few may hide large values.

use super::block::{Block, Kind, take_length};
use super::filter_scan::FilterScan;
use super::format::Handle;
use super::reader::{Caching, TableFile};
use super::version::{Run, Table, Version, overlapping};
use crate::EngineError;
use std::sync::Arc;
use stdx::Rng;

/// Offsets of one estimate. Its standard error is at most 3 % of all bytes.
const SAMPLES: u64 = 256;

/// The hidden part of a version.
pub(super) struct Waste<'a> {
    pub(super) bytes: u64,
    /// The uppermost table that hides a sample, and its level; `None` for the first level.
    pub(super) cause: (Option<usize>, &'a Table),
}

impl Version {
    /// `None` if no sample is hidden. Samples that cannot be read count as visible.
    pub(super) fn waste(&self) -> Option<Waste<'_>> {
        let levels = self.levels.iter().enumerate().map(|(level, run)| (Some(level), run));
        let mut runs = Vec::from_iter(self.ingested.iter().map(|run| (None, run)).chain(levels));
        runs.retain(|(_, run)| !run.is_empty());
        let stride = self.tables().map(Table::bytes).sum::<u64>().div_ceil(SAMPLES).max(1);
        // One random offset in each stride, so that a regular pattern of deletions cannot hide from them.
        let mut rng = Rng::new(stride);
        let mut offsets = (0..SAMPLES).map(|sample| sample * stride + rng.below(stride)).peekable();
        let (mut start, mut causes) = (0, Vec::new());
        for (depth, (_, run)) in runs.iter().enumerate().skip(1) {
            for table in *run {
                while let Some(offset) = offsets.next_if(|offset| *offset < start + table.bytes()) {
                    let Ok(key) = table.file.key_at(offset - start) else { continue };
                    causes.extend(runs[..depth].iter().find_map(|(level, run)| Some((*level, holder(run, &key)?))));
                }
                start += table.bytes();
            }
        }
        Some(Waste { bytes: causes.len() as u64 * stride, cause: causes.into_iter().min_by_key(|(level, _)| *level)? })
    }
}

/// The table of a run whose filter has `key`.
fn holder<'a>(run: &'a Run, key: &[u8]) -> Option<&'a Table> {
    run[overlapping(run, key, key)].first().filter(|_| FilterScan::new([run]).may_contain(key))
}

impl TableFile {
    /// The key whose entry or value lies at about `offset`.
    fn key_at(&self, offset: u64) -> Result<Vec<u8>, EngineError> {
        let (_, partition) = self.child_at(&*self.block(self.root, Caching::Uncached)?, offset)?;
        let (handle, data) = self.child_at(&partition, offset)?;
        let entry = match offset.checked_sub(handle.offset) {
            Some(inside) => data.entry((inside as usize * data.len() / handle.len.max(1)).min(data.len() - 1)),
            // Large values precede the block that names them.
            None => {
                let entries = (0..data.len()).filter_map(|index| data.entry(index));
                let mut large = entries.filter(|entry| entry.kind == Kind::Large);
                large.rfind(|entry| value_offset(data.value(entry)) <= Some(offset)).or_else(|| data.entry(0))
            }
        };
        let mut key = Vec::new();
        data.copy_key(&self.well_formed(entry)?, &mut key);
        Ok(key)
    }

    /// The first child that ends behind `offset`, or the last one. A block is written after those that it points to.
    fn child_at(&self, parent: &Block, offset: u64) -> Result<(Handle, Arc<Block>), EngineError> {
        let mut index = 0;
        while index + 1 < parent.len() && self.end_of(self.child_handle(parent, index)?)? <= offset {
            index += 1;
        }
        let handle = self.child_handle(parent, index)?;
        Ok((handle, self.block(handle, Caching::Uncached)?))
    }
}

/// Where a large value begins.
fn value_offset(mut location: &[u8]) -> Option<u64> {
    take_length(&mut location)?;
    Handle::take(&mut location).map(|piece| piece.offset)
}
