//! Reading one applied state.

use super::keys::{Applied, join};
use super::merge::{Direction, Span, Visit};
use super::prefetch::Group;
use super::ranges::Remembered;
use super::scan::scan_merged;
use super::table::Probe;
use super::{Replica, State};
use crate::view::{abridged, only};
use crate::{EngineError, View};
use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use std::ops::ControlFlow;

/// Pairs of a scan that a reader which takes long passes under one lock: some milliseconds.
const PIECE_PAIRS: usize = if cfg!(test) { 7 } else { 16_384 };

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

    /// The same for a reader that takes long, and is itself the only one who applies: it holds the lock for single reads and
    /// pieces of scans, between which flushes have their turn. What it sees does not change by those.
    #[must_use]
    pub fn piecemeal(&self) -> impl View + '_ {
        Piecemeal(self)
    }
}

impl<'a> ReadGuard<'a> {
    /// A state of `replica`, which may be one that nobody else sees yet.
    pub(super) fn of(replica: &'a Replica, state: &'a RwLock<State>) -> ReadGuard<'a> {
        ReadGuard { replica, state: state.read() }
    }

    /// How far this state has come.
    #[must_use]
    pub fn applied(&self) -> &Applied {
        &self.state.applied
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
        let below = Remembered { cache, ranges, engine: self.replica.part(&self.state) };
        scan_merged(self.state.tables(), &below, span, direction, visit)
    }

    /// The same for the rest of a long scan, which is not to push all other ranges out of the cache.
    fn go_on(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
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
        let mut hashes = Group::from_iter(keys.iter().map(|key| self.replica.shared.probe(key).hash));
        self.state.tables().for_each(|table| table.prefetch(&mut hashes));
        self.state.cache.prefetch(self.state.owner, &hashes);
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
    /// Who visits the pairs of a scan may read, too: a writer that waits for the scan must not go first.
    fn read(&self) -> ReadGuard<'_> {
        ReadGuard { replica: self.0, state: self.0.state.read_recursive() }
    }

    fn scan_in(&self, start: &[u8], end: &[u8], direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let mut last: Option<Vec<u8>> = None;
        loop {
            let (mut left, mut reached) = (PIECE_PAIRS, None);
            let piece: Visit<'_> = &mut |key, value| {
                // Upwards a piece begins with the pair that the one before ended with.
                if last.as_deref() == Some(key) {
                    return ControlFlow::Continue(());
                }
                visit(key, value)?;
                left -= 1;
                reached = (left == 0).then(|| key.to_vec());
                if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            match (last.as_deref(), direction) {
                (None, _) => self.read().scan_in(Span { start, end: Some(end) }, direction, piece),
                (Some(start), Direction::Ascending) => {
                    self.read().go_on(Span { start, end: Some(end) }, direction, piece)
                }
                (end, Direction::Descending) => self.read().go_on(Span { start, end }, direction, piece),
            }?;
            last = reached;
            if last.is_none() {
                return Ok(());
            }
        }
    }
}

impl View for Piecemeal<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.read().get(key)
    }

    fn get_abridged(&self, key: &[u8], tag: &'static u8) -> Result<Option<Bytes>, EngineError> {
        self.read().get_abridged(key, tag)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(start, end, Direction::Ascending, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(start, end, Direction::Descending, visit)
    }
}
