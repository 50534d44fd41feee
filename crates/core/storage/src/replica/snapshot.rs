//! A stable copy of a replica, to send to another node or to compare with other replicas.

use super::checksum::add_pair;
use super::keys::{Applied, Prefix, join};
use super::merge::{Direction, Part, Span};
use super::scan::scan_merged;
use super::store::Shared;
use super::{Frozen, Replica};
use crate::{EngineError, View, Visit};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// A replica's data at one applied index, unaffected by later applies and flushes. It pins memtables and files, so drop it soon.
pub struct ReplicaSnapshot {
    applied: Applied,
    // Oldest first.
    tables: Vec<Arc<Frozen>>,
    engine: Box<dyn View + Send + Sync>,
    prefix: Prefix,
    shared: Arc<Shared>,
}

/// A run of pairs of a snapshot, in ascending order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Chunk {
    /// Keys and values. Empty only if the snapshot has no more.
    pub pairs: Vec<(Bytes, Bytes)>,
    /// Whether the snapshot ends here.
    pub last: bool,
}

impl Replica {
    /// Takes a snapshot. Cheap: the active table is frozen, not copied, unless too many are frozen already.
    ///
    /// # Errors
    /// When the engine cannot be read.
    pub fn snapshot(&self) -> Result<ReplicaSnapshot, EngineError> {
        let mut state = self.state.write();
        state.check()?;
        // Under the lock, so that no flush can take a table away between the two.
        let engine = self.shared.engine.snapshot()?;
        let active = state.active.memory();
        let all_frozen = state.freeze();
        self.shared.move_to_frozen(active - state.active.memory());
        let mut tables = state.frozen.clone();
        if !all_frozen {
            tables.push(Arc::new(Frozen { table: state.active.clone(), applied: state.applied.clone() }));
        }
        let (applied, prefix) = (state.applied.clone(), self.prefix(&state));
        Ok(ReplicaSnapshot { applied, tables, engine, prefix, shared: self.shared.clone() })
    }
}

impl ReplicaSnapshot {
    /// The snapshot's applied position.
    #[must_use]
    pub fn applied(&self) -> &Applied {
        &self.applied
    }

    /// The pairs behind `after` (from the beginning for `None`), until keys and values exceed `max_bytes`. At least one
    /// pair, so a value larger than `max_bytes` comes alone.
    ///
    /// # Errors
    /// When the engine cannot be read.
    pub fn chunk(&self, after: Option<&[u8]>, max_bytes: usize) -> Result<Chunk, EngineError> {
        let mut chunk = Chunk { pairs: Vec::new(), last: true };
        let mut bytes = 0usize;
        self.walk(after, &mut |key, value| {
            let size = key.len() + value.len();
            if !chunk.pairs.is_empty() && bytes + size > max_bytes {
                chunk.last = false;
                return ControlFlow::Break(());
            }
            bytes += size;
            chunk.pairs.push((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        })?;
        Ok(chunk)
    }

    /// A checksum of all pairs in order: equal on all replicas of a shard at the same applied index. It reads everything.
    ///
    /// # Errors
    /// When the engine cannot be read.
    pub fn checksum(&self) -> Result<u64, EngineError> {
        let mut hash = Xxh3::new();
        self.walk(None, &mut |key, value| {
            add_pair(&mut hash, key, value);
            ControlFlow::Continue(())
        })?;
        Ok(hash.digest())
    }

    pub(super) fn walk(&self, after: Option<&[u8]>, visit: Visit<'_>) -> Result<(), EngineError> {
        // The least key greater than `after` is `after` and a zero byte.
        let start: Vec<u8> = after.map_or_else(Vec::new, |key| [key, &[0]].concat());
        self.scan_in(Span { start: &start, end: None }, Direction::Ascending, visit)
    }

    fn scan_in(&self, span: Span<'_>, direction: Direction, visit: Visit<'_>) -> Result<(), EngineError> {
        let tables = self.tables.iter().rev().map(|f| &f.table);
        let below = Part { engine: self.engine.as_ref(), prefix: self.prefix };
        scan_merged(tables, &below, span, direction, visit)
    }
}

impl View for ReplicaSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let probe = self.shared.probe(key);
        match self.tables.iter().rev().find_map(|f| f.table.get(probe)) {
            Some(slot) => Ok(slot.to_bytes()),
            None => self.engine.get(&join(self.prefix, key)),
        }
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(Span { start, end: Some(end) }, Direction::Ascending, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.scan_in(Span { start, end: Some(end) }, Direction::Descending, visit)
    }
}
