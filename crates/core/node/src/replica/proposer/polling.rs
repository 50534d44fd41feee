//! The view for a leader's periodic work on a keyspace, which looks up the same few records at every step.
//!
//! Many of them are absent, and the value cache keeps no absence. Such a lookup asks the engine each time, and waits for the disk
//! whenever a flush or a compaction has written a table. The range cache does keep absence, so this view scans for them.

use bytes::Bytes;
use std::cell::Cell;
use std::ops::ControlFlow;
use storage::{EngineError, ReadGuard, View, Visit};

/// A step that needs more scans has found work, and its further keys will not recur.
const SCANS_MAX: u8 = 8;

pub(super) struct PollingView<'a> {
    base: ReadGuard<'a>,
    scans: Cell<u8>,
}

impl<'a> PollingView<'a> {
    pub(super) fn new(base: ReadGuard<'a>) -> PollingView<'a> {
        PollingView { base, scans: Cell::new(0) }
    }
}

impl View for PollingView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if self.scans.get() == SCANS_MAX {
            return self.base.get(key);
        }
        // A tombstone in a memtable is scanned too, so that the absence outlasts its flush.
        if self.base.possible_miss(key, None).is_none()
            && let Some(value) = self.base.get(key)?
        {
            return Ok(Some(value));
        }
        self.scans.set(self.scans.get() + 1);
        let mut exists = false;
        self.base.scan(key, &[key, &[0]].concat(), &mut |_, _| {
            exists = true;
            ControlFlow::Continue(())
        })?;
        // The lookup fills the value cache, which takes larger records.
        if exists { self.base.get(key) } else { Ok(None) }
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.base.scan(start, end, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.base.scan_reverse(start, end, visit)
    }
}
