//! Spans in which a memtable hides everything beneath it. They act as range tombstones, but scans find them and nothing stores them.
//!
//! A span needs no invalidation: a memtable never drops an entry, and the data visible beneath it does not change.

use super::merge::{Direction, Key};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Spans with a longer bound are not kept, because no budget counts their memory.
const BOUND_BYTES_MAX: usize = 512;

/// Disjoint spans: the end, which is excluded, by the start.
#[derive(Debug, Default)]
pub(super) struct HiddenSpans(Mutex<BTreeMap<Key, Key>>);

impl Clone for HiddenSpans {
    fn clone(&self) -> HiddenSpans {
        HiddenSpans(Mutex::new(self.0.lock().clone()))
    }
}

impl HiddenSpans {
    /// The first span that a scan of `from..to` meets.
    pub(super) fn first(&self, from: &[u8], to: &[u8], direction: Direction) -> Option<(Key, Key)> {
        let spans = self.0.lock();
        let last_up_to =
            |bound| spans.range::<[u8], _>((Unbounded, bound)).next_back().filter(|(_, end)| &end[..] > from);
        let (start, end) = match direction {
            Direction::Ascending => {
                last_up_to(Included(from)).or_else(|| spans.range::<[u8], _>((Included(from), Excluded(to))).next())
            }
            Direction::Descending => last_up_to(Excluded(to)),
        }?;
        Some((start.clone(), end.clone()))
    }

    /// Adds a span, and joins it with those that it touches.
    pub(super) fn add(&self, mut start: Key, mut end: Key) {
        assert!(start < end, "a hidden span holds keys");
        if start.len().max(end.len()) > BOUND_BYTES_MAX {
            return;
        }
        let mut spans = self.0.lock();
        while let Some((first, last)) = spans.range::<Key, _>(..=&end).next_back().filter(|(_, last)| **last >= start) {
            let first = first.clone();
            end = end.max(last.clone());
            spans.remove(&first);
            start = start.min(first);
        }
        spans.insert(start, end);
    }
}
