//! Moving applied state from memory to the engine.

use super::cache::{Cache, Owner};
use super::keys::{Applied, Prefix, encode_record, record_key};
use super::merge::{Layers, Span};
use super::prefetch::{PREFETCH_KEYS, load};
use super::ranges::Ranges;
use super::{Frozen, Replica, Store};
use crate::EngineError;
use crate::engine::{Change, Purpose};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A flush that removes keys may use the engine's reserve if its values have at most this many bytes.
const REMOVAL_VALUE_BYTES_MAX: usize = 1 << 20;
/// After a client's read, so many flushes of the replica cache what they write.
const CACHING_FLUSHES: u8 = 32;

/// The result of a flush.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FlushReport {
    /// Replicas whose `flushed` moved.
    pub replicas: usize,
    /// Keys set or removed.
    pub keys: usize,
    /// Bytes of their keys and values.
    pub bytes: u64,
}

/// One replica's input to a flush.
struct Portion {
    replica: Arc<Replica>,
    prefix: Prefix,
    /// Key and value of the replica's record, which holds the applied position.
    record: (Prefix, Bytes),
    owner: Owner,
    cache: Arc<Cache>,
    ranges: Arc<Ranges>,
    // Oldest first.
    tables: Vec<Arc<Frozen>>,
    applied: Applied,
    /// False if the active memtable is left out, because snapshots or failed flushes have frozen too many.
    is_whole: bool,
}

impl Replica {
    /// Notes that clients read keys here, so that they will probably read what is written next, too.
    #[inline]
    pub fn note_client_read(&self) {
        if self.caching_flushes.load(Relaxed) != CACHING_FLUSHES {
            self.caching_flushes.store(CACHING_FLUSHES, Relaxed);
        }
    }
}

impl Store {
    /// Writes all state applied before the call to the engine, and releases its memory. Applying and reading continue meanwhile; a
    /// second call waits for the first.
    ///
    /// # Errors
    /// Engine errors. Then nothing is lost: the tables stay in memory, readable, and the next call tries again.
    pub fn flush(&self) -> Result<FlushReport, EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let large_bytes = shared.large_bytes.load(Relaxed);
        let portions: Vec<Portion> = self.replicas().into_iter().filter_map(Portion::take).collect();
        if portions.is_empty() {
            return Ok(FlushReport::default());
        }
        let partial = Vec::from_iter(portions.iter().filter(|it| !it.is_whole).map(|it| Arc::clone(&it.replica)));
        let mut report = self.flush_portions(portions)?;
        // The next memtable that these replicas freeze has the rest, even if a snapshot freezes it first.
        let rest = Vec::from_iter(partial.into_iter().filter_map(Portion::take));
        if !rest.is_empty() {
            let more = self.flush_portions(rest)?;
            (report.keys, report.bytes) = (report.keys + more.keys, report.bytes + more.bytes);
        }
        shared.large_bytes.fetch_sub(large_bytes, Relaxed);
        Ok(report)
    }

    fn flush_portions(&self, portions: Vec<Portion>) -> Result<FlushReport, EngineError> {
        let report = match self.write(&portions, Purpose::State) {
            Err(EngineError::Full(_)) if is_removal(&portions) => self.write(&portions, Purpose::Removal),
            written => written,
        }?;
        for portion in portions {
            portion.update_cache();
            portion.release();
        }
        Ok(report)
    }

    fn write(&self, portions: &[Portion], purpose: Purpose) -> Result<FlushReport, EngineError> {
        let mut report = FlushReport { replicas: portions.len(), ..FlushReport::default() };
        let mut changes = portions.iter().flat_map(Portion::changes).inspect(|change| {
            report.keys += 1;
            report.bytes += (change.prefix.len() + change.key.len() + change.value.map_or(0, <[u8]>::len)) as u64;
        });
        self.inner.shared.engine.ingest(purpose, &mut changes)?;
        drop(changes);
        report.keys -= portions.len();
        Ok(report)
    }
}

fn is_removal(portions: &[Portion]) -> bool {
    let values = || portions.iter().flat_map(Portion::changes).map(|change| change.value);
    values().any(|value| value.is_none())
        && values().flatten().map(<[u8]>::len).sum::<usize>() <= REMOVAL_VALUE_BYTES_MAX
}

impl Portion {
    /// Freezes the replica's active memtable; `None` if there is nothing to flush.
    fn take(replica: Arc<Replica>) -> Option<Portion> {
        let mut state = replica.state.write();
        let active = state.active.memory();
        let all_frozen = state.freeze();
        replica.shared.move_to_frozen(active - state.active.memory());
        let applied = match state.frozen.last() {
            Some(newest) if !all_frozen => newest.applied.clone(),
            _ => state.applied.clone(),
        };
        if state.frozen.is_empty() && applied == state.flushed {
            return None;
        }
        let record = (record_key(replica.shard), encode_record(state.incarnation, &applied));
        let (prefix, owner, ranges) = (replica.prefix(&state), state.owner, Arc::clone(&state.ranges));
        let (tables, cache) = (state.frozen.clone(), state.cache.clone());
        drop(state);
        Some(Portion { replica, prefix, record, owner, cache, ranges, tables, applied, is_whole: all_frozen })
    }

    fn layers(&self, span: Span<'_>) -> Layers<'_> {
        Layers::new(self.tables.iter().rev().map(|frozen| &frozen.table), span)
    }

    /// The replica's record and its data, in the order of the engine.
    fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        let data = self.layers(Span::ALL).map(|(key, slot)| Change { prefix: &self.prefix, key, value: slot.value() });
        std::iter::once(Change::put(&self.record.0, &self.record.1)).chain(prefetched(data))
    }

    /// Updates the caches to the engine's new contents. A value is cached if it was read in its memtable, if its key was cached, or if
    /// clients read this replica and the cache has spare space. The memtables still hide these keys, so no reader can put an older
    /// value back.
    fn update_cache(&self) {
        let shared = &self.replica.shared;
        let is_read = self.replica.caching_flushes.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        let mut spare_bytes = if is_read { self.cache.spare_bytes() } else { 0 };
        // Oldest memtable first, so that newer entries win.
        for slot in self.tables.iter().flat_map(|frozen| frozen.table.slots()) {
            self.cache.update(self.owner, slot, &mut spare_bytes);
        }
        self.ranges.absorb(&shared.ranges, |span| self.layers(span));
    }

    /// Removes the flushed memtables from the replica.
    fn release(self) {
        let mut state = self.replica.state.write();
        assert!(
            state.frozen.len() >= self.tables.len()
                && self.tables.iter().zip(&state.frozen).all(|(flushed, frozen)| Arc::ptr_eq(flushed, frozen)),
            "a flush releases exactly the memtables that it wrote"
        );
        // Snapshots may have frozen more since; those come later in the list.
        let released: Vec<Arc<Frozen>> = state.frozen.drain(..self.tables.len()).collect();
        state.flushed = self.applied;
        drop(state);
        self.replica.shared.release_frozen(released.iter().map(|f| f.table.memory()).sum());
        // The tables are freed here, outside the lock: a large one takes milliseconds.
        drop((released, self.tables));
    }
}

/// The same changes, prefetched in groups: in key order they lie anywhere in memory.
fn prefetched<'a>(mut changes: impl Iterator<Item = Change<'a>>) -> impl Iterator<Item = Change<'a>> {
    let group = move || {
        let mut group = Vec::with_capacity(PREFETCH_KEYS);
        group.extend(changes.by_ref().take(PREFETCH_KEYS));
        load(group.iter().map(|change| change.key));
        load(group.iter().filter_map(|change| change.value));
        Some(group).filter(|group| !group.is_empty())
    };
    std::iter::from_fn(group).flatten()
}
