//! Reading the data blocks of a long forward scan with few system calls.

use super::block::Block;
use super::format::Handle;
use super::reader::{Caching, TableFile};
use crate::EngineError;
use std::sync::Arc;

/// A scan reads ahead once it has read this many adjacent bytes from the file. Until then its blocks enter the cache.
const SEQUENTIAL_BYTES: usize = 16 << 10;
/// The window doubles up to this size. A merge holds one for each run.
const WINDOW_BYTES_MAX: usize = 64 << 10;
/// Blocks count as adjacent across an index and a filter, but not across a large value.
const GAP_BYTES_MAX: u64 = 12 << 10;

/// The readahead of one cursor in one table.
#[derive(Default)]
pub(super) struct Readahead {
    /// Stored bytes from `start` on. Each block is verified when it is used, so damage beyond a scan's end does not fail it.
    window: Vec<u8>,
    start: u64,
    /// Where the latest block from the file ends, and the bytes of the adjacent ones up to there.
    end: u64,
    sequential_bytes: usize,
}

impl Readahead {
    /// The next data block of a scan. Blocks from the window bypass the cache, so a long scan does not flush it.
    pub(super) fn block(
        &mut self,
        file: &TableFile,
        handle: Handle,
        caching: Caching,
    ) -> Result<Arc<Block>, EngineError> {
        if let Some(block) = file.cached(handle, caching) {
            return Ok(block);
        }
        let is_adjacent = handle.offset.checked_sub(self.end).is_some_and(|gap| gap <= GAP_BYTES_MAX);
        let before = if is_adjacent { self.sequential_bytes } else { 0 };
        self.end = file.end_of(handle)?;
        self.sequential_bytes = before + handle.len;
        if before < SEQUENTIAL_BYTES {
            return file.load(handle, caching);
        }
        if handle.offset < self.start || self.end > self.start + self.window.len() as u64 {
            let len = before.min(WINDOW_BYTES_MAX).max(handle.len).min((file.summary.bytes - handle.offset) as usize);
            self.window = file.owner.files.read(file.summary.number, handle.offset, len)?;
            self.start = handle.offset;
        }
        file.parse(self.window[(handle.offset - self.start) as usize..][..handle.len].to_vec(), handle.offset)
    }
}
