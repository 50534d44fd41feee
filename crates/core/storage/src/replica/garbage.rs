//! Garbage collection of dead incarnations.
//!
//! Invariant: a replica's current incarnation is garbage only if its data was discarded.

use super::Store;
use super::damage::Integrity;
use super::keys::{PREFIX_BYTES, Prefix, prefix, prefix_end, record_key, split};
use crate::EngineError;
use crate::engine::{Change, Purpose, remove_long_keys};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use stdx::ShardId;

/// A step ends early when its keys have this many bytes.
const STEP_BYTES: usize = 16 << 20;

/// The result of one step of garbage collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GarbageReport {
    /// Keys removed.
    pub removed: usize,
    /// Whether more is left.
    pub more: bool,
}

/// Incarnations to be removed, and for each the first key that may be left.
#[derive(Default)]
pub(super) struct Garbage {
    from: BTreeMap<Prefix, Bytes>,
    /// Snapshots that are being installed. Each may yet become garbage.
    pub(super) installs: usize,
    /// Incarnations whose installation failed at the switch, so that the engine may name them as live.
    pub(super) uncertain: Vec<(ShardId, u32)>,
}

impl Garbage {
    pub(super) fn add(&mut self, prefix: Prefix) {
        self.from.entry(prefix).or_insert_with(|| Bytes::copy_from_slice(&prefix));
    }

    pub(super) fn contains(&self, prefix: Prefix) -> bool {
        self.from.contains_key(&prefix)
    }

    pub(super) fn has_shard(&self, shard: ShardId) -> bool {
        self.from.range(record_key(shard)..=prefix(shard, u32::MAX)).next().is_some()
    }
}

impl Store {
    /// Whether the engine holds only the live incarnations of replicas. Incarnations of uncertain installations become garbage.
    ///
    /// # Errors
    /// Engine errors; the call may be repeated.
    pub fn has_only_live_data(&self) -> Result<bool, EngineError> {
        let shared = &self.inner.shared;
        if !shared.garbage.lock().uncertain.is_empty() {
            self.resolve_uncertain_installs()?;
        }
        let garbage = shared.garbage.lock();
        Ok(garbage.from.is_empty() && garbage.installs == 0 && garbage.uncertain.is_empty())
    }

    /// Whether a replica reads its data under `prefix`.
    fn is_live(&self, prefix: Prefix) -> bool {
        split(&prefix).and_then(|(shard, _)| self.replica(shard)).is_some_and(|replica| {
            let state = replica.state.read_recursive();
            replica.prefix(&state) == prefix && state.integrity != Integrity::Discarded
        })
    }

    /// Writes the record of the incarnation that is in use, after which the other one can be removed.
    fn resolve_uncertain_installs(&self) -> Result<(), EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let uncertain = shared.garbage.lock().uncertain.clone();
        for (shard, incarnation) in uncertain {
            if let Some(replica) = self.replica(shard) {
                let record = replica.state.read().record();
                shared.engine.ingest(Purpose::State, &mut std::iter::once(Change::put(&record_key(shard), &record)))?;
            }
            shared.add_garbage(shard, incarnation);
            shared.garbage.lock().uncertain.retain(|install| *install != (shard, incarnation));
        }
        Ok(())
    }

    /// Removes up to `max_keys` keys of dead incarnations: replaced, removed, or never completely installed. Call it in the background
    /// while `more` is set.
    ///
    /// # Errors
    /// Engine errors; the step may be repeated.
    pub fn collect_garbage(&self, max_keys: usize) -> Result<GarbageReport, EngineError> {
        // Every failed installation leaves an incarnation, and most of those are empty.
        for _ in 1..max_keys {
            let report = self.collect_first_incarnation(max_keys)?;
            if report.removed > 0 || !report.more {
                return Ok(report);
            }
        }
        self.collect_first_incarnation(max_keys)
    }

    fn collect_first_incarnation(&self, max_keys: usize) -> Result<GarbageReport, EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let Some((prefix, from)) = shared.garbage.lock().from.first_key_value().map(|(p, f)| (*p, f.clone())) else {
            return Ok(GarbageReport::default());
        };
        assert!(!self.is_live(prefix), "garbage collection never removes a replica's live data");
        let mut keys: Vec<Bytes> = Vec::new();
        // One extra key shows whether more remain, and where to resume.
        let (mut next, mut bytes) = (None, 0);
        let scanned = shared.engine.scan(&from, &prefix_end(prefix), &mut |key, _| {
            debug_assert!(key.len() >= PREFIX_BYTES, "the range holds only keys with the prefix");
            if keys.len() == max_keys.max(1) || bytes >= STEP_BYTES {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            bytes += key.len();
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        // Fragments of a long key either fail a scan or are invisible to it.
        let remove_fragments = || remove_long_keys(shared.raw_engine.as_ref(), &prefix, &prefix_end(prefix));
        if matches!(scanned, Err(EngineError::Damaged(_))) {
            remove_fragments()?;
        }
        scanned?;
        let removed = keys.len();
        if removed > 0 {
            shared.engine.ingest(Purpose::Removal, &mut keys.iter().map(|key| Change::removal(key)))?;
        }
        if next.is_none() {
            remove_fragments()?;
        }
        let mut garbage = shared.garbage.lock();
        match next {
            Some(next) => garbage.from.insert(prefix, next),
            None => garbage.from.remove(&prefix),
        };
        Ok(GarbageReport { removed, more: !garbage.from.is_empty() })
    }
}
