//! Reading one applied state.

use super::keys::{Applied, join};
use super::merge::{Direction, Span};
use super::prefetch::PREFETCH_KEYS;
use super::ranges::CachedEngine;
use super::scan::scan_merged;
use super::table::Probe;
use super::{Replica, State};
use crate::view::{abridged, only};
use crate::waiting::{self, counting_waits, without_waiting};
use crate::{EngineError, Miss, View, Visit};
use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use std::ops::ControlFlow;

/// Pairs that a long reader scans under one lock: some milliseconds.
const PIECE_PAIRS: usize = if cfg!(test) { 7 } else { 16_384 };
/// Bytes of a range that such a reader fetches at its first miss, and at most. They double in between.
const FETCH_BYTES: (usize, usize) = (4 << 10, 1 << 20);

/// A replica at one applied state, which does not change while the guard lives. Applying waits for it, so hold it
/// for one command, and never take a second one of the same replica meanwhile: a waiting writer goes first, and both would wait
/// forever.
pub struct ReadGuard<'a> {
    replica: &'a Replica,
    state: RwLockReadGuard<'a, State>,
}

impl Replica {
    /// The state as applied so far.
    #[must_use]
    pub fn read(&self) -> ReadGuard<'_> {
        ReadGuard::of(self, &self.state)
    }

    /// A view for a long reader on the only thread that applies. It holds the lock for single reads and pieces of scans, so flushes can
    /// run in between. Those do not change its results.
    ///
    /// Inside [`counting_waits`] it releases the lock while it waits for the disk.
    #[must_use]
    pub fn long_read_view(&self) -> impl View + '_ {
        Piecemeal(self)
    }

    /// Loads a missed read into the caches: a record, or the first `range_bytes` of a range. It waits for the disk, and holds no lock.
    /// Returns the record, if it is one.
    pub fn fetch<'m>(&self, miss: &'m Miss, range_bytes: usize) -> Option<(&'m [u8], Bytes)> {
        self.fetch_with(|engine| miss.fetch(engine, range_bytes))
    }

    /// Whether a miss from [`ReadGuard::possible_miss`] really needs the disk.
    #[must_use]
    pub fn needs_disk(&self, miss: &Miss) -> bool {
        miss.needs_disk(self.shared.raw_engine.as_ref())
    }

    /// Caches the record that `read` finds, unless a write or a flush may have replaced it meanwhile.
    pub(super) fn fetch_with<'k>(
        &self,
        read: impl FnOnce(&dyn View) -> Option<(&'k [u8], Bytes)>,
    ) -> Option<(&'k [u8], Bytes)> {
        let stage = |state: &State| (state.owner, state.flushed.index);
        let before = stage(&self.state.read_recursive());
        let (key, value) = read(self.shared.raw_engine.as_ref())?;
        let state = self.state.read_recursive();
        let key = key.strip_prefix(&self.prefix(&state))?;
        let probe = self.shared.probe(key);
        if stage(&state) == before && state.check().is_ok() && state.tables().all(|table| table.get(probe).is_none()) {
            state.cache.fill(state.owner, probe, &value);
        }
        Some((key, value))
    }
}

impl<'a> ReadGuard<'a> {
    /// A state of `replica`, which may not be published yet.
    pub(super) fn of(replica: &'a Replica, state: &'a RwLock<State>) -> ReadGuard<'a> {
        ReadGuard { replica, state: state.read() }
    }

    /// The applied position of this state.
    #[must_use]
    pub fn applied(&self) -> &Applied {
        &self.state.applied
    }

    /// The miss that `get`, or `get_abridged` with `tag`, may meet. It does not ask the engine, which costs far more.
    #[must_use]
    pub fn possible_miss(&self, key: &[u8], tag: Option<u8>) -> Option<Miss> {
        let (probe, State { cache, owner, .. }) = (self.replica.shared.probe(key), &*self.state);
        let is_in_memory = self.state.tables().any(|table| table.get(probe).is_some())
            || tag.is_some_and(|tag| cache.tags.has(*owner, probe, tag))
            || cache.contains(*owner, probe);
        (!is_in_memory).then(|| Miss::of_key(&join(self.replica.prefix(&self.state), key)))
    }

    /// The value in the engine, read through the cache. See `cache` for why this is coherent.
    fn fetch(&self, probe: Probe<'_>) -> Result<Option<Bytes>, EngineError> {
        if let Some(value) = self.state.cache.get(self.state.owner, probe) {
            return Ok(Some(value));
        }
        self.state.check()?;
        let shared = &self.replica.shared;
        let value = shared.engine.get(&join(self.replica.prefix(&self.state), probe.bytes))?;
        if let Some(value) = &value {
            self.state.cache.fill(self.state.owner, probe, value);
        }
        Ok(value)
    }

    fn scan_in(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        self.state.check()?;
        let (cache, ranges) = (&self.replica.shared.ranges, &self.state.ranges);
        let below = CachedEngine { cache, ranges, engine: self.replica.part(&self.state) };
        scan_merged(self.state.tables(), &below, span, direction, visit)
    }

    /// As `scan_in`, but bypasses the range cache, so that the rest of a long scan does not evict all other ranges.
    fn scan_uncached(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        self.state.check()?;
        scan_merged(self.state.tables(), &self.replica.part(&self.state), span, direction, visit)
    }
}

impl View for ReadGuard<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let probe = self.replica.shared.probe(key);
        if let Some(slot) = self.state.tables().find_map(|table| table.get(probe)) {
            slot.touch();
            return Ok(slot.to_bytes());
        }
        self.fetch(probe)
    }

    fn get_abridged(&self, key: &[u8], tag: &'static u8) -> Result<Option<Bytes>, EngineError> {
        let probe = self.replica.shared.probe(key);
        match self.state.tables().find_map(|table| table.get(probe)) {
            Some(slot) if slot.value().and_then(<[u8]>::first) == Some(tag) => Ok(Some(only(tag))),
            Some(slot) => {
                slot.touch();
                Ok(slot.to_bytes())
            }
            None if self.state.cache.tags.has(self.state.owner, probe, *tag) => Ok(Some(only(tag))),
            None => Ok(self.fetch(probe)?.map(|value| abridged(value, tag))),
        }
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        let mut hashes = [0; PREFETCH_KEYS];
        for group in keys.chunks(PREFETCH_KEYS) {
            hashes.iter_mut().zip(group).for_each(|(hash, key)| *hash = self.replica.shared.probe(key).hash);
            let absent = self.state.tables().fold(&mut hashes[..group.len()], |hashes, table| table.prefetch(hashes));
            self.state.cache.prefetch(self.state.owner, absent);
        }
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(Span { start, end: Some(end) }, Direction::Ascending, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(Span { start, end: Some(end) }, Direction::Descending, visit)
    }
}

struct Piecemeal<'a>(&'a Replica);

impl Piecemeal<'_> {
    /// The lock is recursive: a scan's visitor may read too, and must not queue behind a writer that waits for the scan.
    fn read(&self) -> ReadGuard<'_> {
        ReadGuard { replica: self.0, state: self.0.state.read_recursive() }
    }

    /// Waits for the disk without the lock.
    fn fetch(&self, miss: &Miss, range_bytes: usize) -> Result<(), EngineError> {
        waiting::before_waiting().map(|()| drop(self.0.fetch(miss, range_bytes)))
    }

    fn look_up<T>(&self, read: impl Fn(ReadGuard<'_>) -> Result<T, EngineError>) -> Result<T, EngineError> {
        if waiting::is_counted() {
            match without_waiting(|| read(self.read())) {
                Ok(found) => return found,
                Err(miss) => self.fetch(&miss, 0)?,
            }
        }
        read(self.read())
    }

    fn scan_in(&self, start: &[u8], end: &[u8], direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let mut scan = PieceScan { view: self, start, end, direction, last: None };
        if !waiting::is_counted() {
            while scan.piece(PIECE_PAIRS, visit)?.is_continue() {}
            return Ok(());
        }
        // The visitor's own reads may wait.
        let visit: Visit<'_> = &mut |key, value| counting_waits(|| visit(key, value)).0;
        let mut fetch_bytes = FETCH_BYTES.0;
        loop {
            let flow = match without_waiting(|| scan.piece(PIECE_PAIRS, visit)) {
                Ok(flow) => flow?,
                Err(miss) => {
                    self.fetch(&scan.rest_of(miss), fetch_bytes)?;
                    fetch_bytes = FETCH_BYTES.1.min(2 * fetch_bytes);
                    // One pair may wait under the lock, so the scan advances even if no cache keeps the fetched data.
                    scan.piece(1, visit)?
                }
            };
            if flow.is_break() {
                return Ok(());
            }
        }
    }
}

/// A scan that takes the lock anew for each piece.
struct PieceScan<'a> {
    view: &'a Piecemeal<'a>,
    start: &'a [u8],
    end: &'a [u8],
    direction: Direction,
    /// The last key that was visited.
    last: Option<Vec<u8>>,
}

impl PieceScan<'_> {
    /// Visits up to `pairs` further pairs. Breaks when the scan is over. After an error it can resume after the last visited key.
    fn piece(&mut self, pairs: usize, visit: Visit<'_>) -> Result<ControlFlow<()>, EngineError> {
        let PieceScan { view, start, end, direction, .. } = *self;
        let (before, mut left) = (self.last.clone(), pairs);
        let piece: Visit<'_> = &mut |key, value| {
            // An ascending piece begins with the last pair of the previous one.
            if before.as_deref() == Some(key) {
                return ControlFlow::Continue(());
            }
            visit(key, value)?;
            key.clone_into(self.last.get_or_insert_default());
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let view = view.read();
        match (before.as_deref(), direction) {
            (None, _) => view.scan_in(Span { start, end: Some(end) }, direction, piece),
            (Some(start), Direction::Ascending) => view.scan_uncached(Span { start, end: Some(end) }, direction, piece),
            (end, Direction::Descending) => view.scan_uncached(Span { start, end }, direction, piece),
        }?;
        Ok(if left == 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    }

    /// Narrows a miss, which names the entire range of its piece, to the part not yet visited.
    fn rest_of(&self, miss: Miss) -> Miss {
        let mut ahead = PieceScan { last: self.last.clone(), ..*self };
        without_waiting(|| ahead.piece(2, &mut |_, _| ControlFlow::Continue(()))).err().unwrap_or(miss)
    }
}

impl View for Piecemeal<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.look_up(|view| view.get(key))
    }

    fn get_abridged(&self, key: &[u8], tag: &'static u8) -> Result<Option<Bytes>, EngineError> {
        self.look_up(|view| view.get_abridged(key, tag))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(start, end, Direction::Ascending, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(start, end, Direction::Descending, visit)
    }
}
