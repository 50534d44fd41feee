//! The logical size of a restored shard, a page at a time, as a storage quota counts it.

use crate::Budget;
use bytes::Bytes;
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// A page is read on a state thread, which also serves other shards, so it takes a few milliseconds.
const PAGE_BYTES: u64 = 4 << 20;
const PAGE_RECORDS: usize = 8_000;

/// The size of consecutive records.
#[derive(Debug, Default)]
pub struct SizePage {
    /// Their keys and values.
    pub bytes: u64,
    /// The cursor of the next page; empty after the last.
    pub next: Bytes,
}

impl SizePage {
    /// Measures a Redis shard from a cursor, which is empty at first. A complete count in the backup is one page.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn of_redis(view: &dyn View, cursor: &[u8]) -> Result<SizePage, EngineError> {
        let budget = Budget::read(view)?;
        if budget.is_counting() && budget.is_complete() {
            return Ok(SizePage { bytes: budget.live_bytes(), next: Bytes::new() });
        }
        let ((first, end), mut page, mut records) = (Budget::counted_range(), SizePage::default(), 0);
        view.scan(cursor.clamp(first, end), end, &mut |key, value| {
            if page.bytes >= PAGE_BYTES || records == PAGE_RECORDS {
                page.next = Bytes::copy_from_slice(key);
                return ControlFlow::Break(());
            }
            page.bytes += (key.len() + value.len()) as u64;
            records += 1;
            ControlFlow::Continue(())
        })?;
        Ok(page)
    }

    /// Measures an etcd shard, which knows its size.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn of_etcd(view: &dyn View) -> Result<SizePage, EngineError> {
        Ok(SizePage { bytes: crate::coordination::stored_bytes(view)?, next: Bytes::new() })
    }
}
