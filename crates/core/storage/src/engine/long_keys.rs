//! Keys of any length, over an engine whose keys have at most [`MAX_ENGINE_KEY_BYTES`].
//!
//! A key that fits is stored as it is. A longer one is identified by its head (the first 256 bytes) and its SHA-256, and is
//! stored in a region behind all other keys:
//!
//! ```text
//!   REGION | 00 | head | digest               the value
//!   REGION | 01 | head | digest | piece u32   the rest of the key, in pieces
//!   REGION | 02 | head | digest               empty: the index that scans read
//! ```
//!
//! A lookup reads one record. A scan merges the ordinary keys with the index, which is ordered by head; keys with the same head
//! are ordered by [`order`]. Until an engine has held a long key, every call is passed straight through.

mod order;
mod scan;
#[cfg(test)]
mod tests;

use super::{Change, DamagedTable, Engine, MAX_ENGINE_KEY_BYTES, Purpose};
use crate::{EngineError, View, Visit};
use bytes::Bytes;
use encryption::KeyId;
use order::Orders;
use scan::Scan;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The prefix of all records of long keys. Callers' keys sort before it.
const REGION: [u8; 8] = [0xff; 8];
/// Bytes of a long key that order it without being loaded. They are repeated in the engine's block indexes, which stay in memory.
const HEAD_BYTES: usize = 256;
/// The rest of a key is cut into pieces of this size, so that no block of the engine grows with it.
const PIECE_BYTES: usize = 32 * 1024;

type Digest = [u8; 32];

/// The byte after [`REGION`]. Persisted.
#[derive(Clone, Copy)]
enum Part {
    Value = 0,
    Piece = 1,
    Index = 2,
}

impl Part {
    const ALL: [Part; 3] = [Part::Value, Part::Piece, Part::Index];

    fn key(self, head: &[u8], rest: &[u8]) -> Vec<u8> {
        [&REGION[..], &[self as u8], head, rest].concat()
    }

    /// This part's records of all long keys in `start..end`, and of those that share their head with a bound.
    fn range(self, start: &[u8], end: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let from = self.key(&start[..start.len().min(HEAD_BYTES)], &[]);
        (from, if end.len() > HEAD_BYTES { self.after(&end[..HEAD_BYTES]) } else { self.key(end, &[]) })
    }

    /// A key behind this part's records with `head`, and before those of the next head.
    fn after(self, head: &[u8]) -> Vec<u8> {
        self.key(head, &[0xff; size_of::<Digest>() + size_of::<u32>() + 1])
    }
}

/// An engine, or a snapshot of one, that accepts keys of any length.
pub(crate) struct LongKeys<V> {
    inner: V,
    /// Set before the first long key is ingested.
    in_use: Arc<AtomicBool>,
    orders: Arc<Orders>,
}

impl LongKeys<Arc<dyn Engine>> {
    /// Wraps an engine.
    pub(crate) fn open(inner: Arc<dyn Engine>) -> Result<Self, EngineError> {
        let in_use = match has_long_keys(inner.as_ref(), &[], &REGION) {
            Err(EngineError::Damaged(_)) => true,
            found => found?,
        };
        Ok(LongKeys { inner, in_use: Arc::new(AtomicBool::new(in_use)), orders: Arc::new(Orders::new()) })
    }
}

/// The prefixes under which the heads of long keys are stored.
pub(crate) fn long_key_regions() -> [Vec<u8>; 3] {
    Part::ALL.map(|part| part.key(&[], &[]))
}

/// Where the long keys in `start..end` are stored.
pub(super) fn stored_ranges(start: &[u8], end: &[u8]) -> [(Vec<u8>, Vec<u8>); 3] {
    Part::ALL.map(|part| part.range(start, end))
}

/// Removes the long keys in `start..end` from the wrapped engine without assembling them: a salvage may have left fragments.
pub(crate) fn remove_long_keys(inner: &dyn Engine, start: &[u8], end: &[u8]) -> Result<(), EngineError> {
    assert!(start.len().max(end.len()) <= HEAD_BYTES, "a bound must not divide keys that share a head");
    let mut keys = Vec::new();
    for (from, to) in stored_ranges(start, end) {
        inner.scan(&from, &to, &mut |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
    }
    if keys.is_empty() {
        return Ok(());
    }
    inner.ingest(Purpose::Removal, &mut keys.iter().map(|key| Change::removal(key)))
}

/// Whether a long key may lie in `start..end`.
fn has_long_keys(view: &dyn View, start: &[u8], end: &[u8]) -> Result<bool, EngineError> {
    let (from, to) = Part::Index.range(start, end);
    let mut found = false;
    view.scan(&from, &to, &mut |_, _| {
        found = true;
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// The engine or snapshot that [`LongKeys`] wraps.
pub(crate) trait Inner {
    fn view(&self) -> &dyn View;

    /// Runs `read` on a view that does not change meanwhile: the records of one long key are read in several calls.
    fn stable(&self, read: impl FnOnce(&dyn View) -> Result<(), EngineError>) -> Result<(), EngineError>;
}

impl Inner for Arc<dyn Engine> {
    fn view(&self) -> &dyn View {
        self.as_ref()
    }

    fn stable(&self, read: impl FnOnce(&dyn View) -> Result<(), EngineError>) -> Result<(), EngineError> {
        read(self.snapshot()?.as_ref())
    }
}

impl Inner for Box<dyn View + Send + Sync> {
    fn view(&self) -> &dyn View {
        self.as_ref()
    }

    fn stable(&self, read: impl FnOnce(&dyn View) -> Result<(), EngineError>) -> Result<(), EngineError> {
        read(self.as_ref())
    }
}

impl<V: Inner> LongKeys<V> {
    fn scan_in(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), EngineError> {
        let (view, end) = (self.inner.view(), end.min(&REGION));
        if self.in_use.load(SeqCst) && start < end && has_long_keys(view, start, end)? {
            return self.inner.stable(|view| Scan { view, orders: &self.orders, start, end, reverse }.run(visit));
        }
        if reverse { view.scan_reverse(start, end, visit) } else { view.scan(start, end, visit) }
    }
}

impl<V: Inner> View for LongKeys<V> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if key.len() <= MAX_ENGINE_KEY_BYTES {
            return self.inner.view().get(key);
        }
        if !self.in_use.load(SeqCst) {
            return Ok(None);
        }
        self.inner.view().get(&Part::Value.key(&key[..HEAD_BYTES], &Sha256::digest(key)))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(start, end, false, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(start, end, true, visit)
    }
}

/// A change of one record in [`REGION`].
type Record<'a> = (Vec<u8>, Option<&'a [u8]>);

/// The records that carry out the change of a long key.
fn records_of<'a>(change: Change<'a>, out: &mut Vec<Record<'a>>) {
    let Change { prefix, key, value } = change;
    let (head, rest) = key.split_at(HEAD_BYTES - prefix.len());
    let head = [prefix, head].concat();
    let digest = Sha256::new().chain_update(prefix).chain_update(key).finalize();
    out.push((Part::Value.key(&head, &digest), value));
    out.push((Part::Index.key(&head, &digest), value.map(|_| &[][..])));
    for (number, piece) in (0u32..).zip(rest.chunks(PIECE_BYTES)) {
        out.push((Part::Piece.key(&head, &[&digest[..], &number.to_be_bytes()].concat()), value.map(|_| piece)));
    }
}

impl Engine for LongKeys<Arc<dyn Engine>> {
    fn check_free_space(&self, purpose: Purpose) -> Result<(), EngineError> {
        self.inner.check_free_space(purpose)
    }

    fn compaction_reserve_bytes(&self) -> u64 {
        self.inner.compaction_reserve_bytes()
    }

    fn ingest(&self, purpose: Purpose, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), EngineError> {
        // The records of long keys sort last, so they are collected while the others stream through.
        let (long, sorted) = (std::cell::RefCell::new(Vec::new()), std::cell::OnceCell::new());
        let short = changes.filter(|change| {
            // A change with an oversized prefix is left for the engine to refuse.
            let fits =
                change.prefix.len() + change.key.len() <= MAX_ENGINE_KEY_BYTES || change.prefix.len() > HEAD_BYTES;
            if !fits {
                self.in_use.store(true, SeqCst);
                records_of(*change, &mut long.borrow_mut());
            }
            fits
        });
        let sort = || {
            let mut records = long.take();
            records.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            records
        };
        let last = std::iter::once_with(|| sorted.get_or_init(sort)).flatten();
        let last = last.map(|(key, value)| Change { prefix: &[], key, value: *value });
        self.inner.ingest(purpose, &mut short.map(|change| Change { ..change }).chain(last))
    }

    fn snapshot(&self) -> Result<Box<dyn View + Send + Sync>, EngineError> {
        Ok(Box::new(LongKeys {
            inner: self.inner.snapshot()?,
            in_use: self.in_use.clone(),
            orders: self.orders.clone(),
        }))
    }

    fn approximate_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        let short = self.inner.approximate_bytes(start, end.min(&REGION));
        if !self.in_use.load(SeqCst) || !has_long_keys(self.inner.as_ref(), start, end).unwrap_or(true) {
            return short;
        }
        let ranges = stored_ranges(start, end);
        short + ranges.iter().map(|(from, to)| self.inner.approximate_bytes(from, to)).sum::<u64>()
    }

    fn measured_bytes(&self, start: &[u8], end: &[u8]) -> u64 {
        let short = self.inner.measured_bytes(start, end.min(&REGION));
        if !self.in_use.load(SeqCst) || !has_long_keys(self.inner.as_ref(), start, end).unwrap_or(true) {
            return short;
        }
        let ranges = stored_ranges(start, end);
        short + ranges.iter().map(|(from, to)| self.inner.measured_bytes(from, to)).sum::<u64>()
    }

    fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        self.inner.bytes_by_key()
    }

    fn damage(&self) -> Option<String> {
        self.inner.damage()
    }

    fn protect_records(&self) -> Result<(), EngineError> {
        self.inner.protect_records()
    }

    fn protected_records(&self) -> Option<Vec<Bytes>> {
        self.inner.protected_records()
    }

    fn damaged_tables(&self) -> Result<Vec<DamagedTable>, EngineError> {
        self.inner.damaged_tables()
    }

    fn salvage(&self, table: &DamagedTable) -> Result<(), EngineError> {
        self.inner.salvage(table)
    }

    fn stats(&self) -> Option<super::EngineStats> {
        self.inner.stats()
    }

    fn check_invariants(&self) {
        self.inner.check_invariants();
    }

    fn compact(&self) {
        self.inner.compact();
    }

    fn purge(&self, id: u64) -> Result<bool, EngineError> {
        self.inner.purge(id)
    }

    fn close(&self) -> Result<(), EngineError> {
        self.inner.close()
    }
}
