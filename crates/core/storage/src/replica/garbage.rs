//! Removing incarnations that nobody will read again.

use super::Store;
use super::keys::{PREFIX_BYTES, Prefix, prefix, prefix_end, record_key};
use crate::EngineError;
use crate::engine::{Change, Purpose, remove_long_keys};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use stdx::ShardId;

/// A step ends early when its keys have this many bytes.
const STEP_BYTES: usize = 16 << 20;

/// What one step of garbage collection did.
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
    pub(super) in_doubt: Vec<(ShardId, u32)>,
}

impl Garbage {
    pub(super) fn add(&mut self, prefix: Prefix) {
        self.from.entry(prefix).or_insert_with(|| Bytes::copy_from_slice(&prefix));
    }

    pub(super) fn has_shard(&self, shard: ShardId) -> bool {
        self.from.range(record_key(shard)..=prefix(shard, u32::MAX)).next().is_some()
    }
}

impl Store {
    /// Whether the engine holds only the live incarnations of replicas. Incarnations that were left in doubt become garbage.
    ///
    /// # Errors
    /// Of the engine; the call may be repeated.
    pub fn has_only_live_data(&self) -> Result<bool, EngineError> {
        let shared = &self.inner.shared;
        if !shared.garbage.lock().in_doubt.is_empty() {
            self.resolve_doubts()?;
        }
        let garbage = shared.garbage.lock();
        Ok(garbage.from.is_empty() && garbage.installs == 0 && garbage.in_doubt.is_empty())
    }

    /// Writes the record of the incarnation that is in use, after which the other one can be removed.
    fn resolve_doubts(&self) -> Result<(), EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let in_doubt = shared.garbage.lock().in_doubt.clone();
        for (shard, incarnation) in in_doubt {
            if let Some(replica) = self.replica(shard) {
                let record = replica.state.read().record();
                shared.engine.ingest(Purpose::State, &mut std::iter::once(Change::put(&record_key(shard), &record)))?;
            }
            shared.add_garbage(shard, incarnation);
            shared.garbage.lock().in_doubt.retain(|doubt| *doubt != (shard, incarnation));
        }
        Ok(())
    }

    /// Removes up to `max_keys` keys of incarnations that are no longer, or never became, those of a replica. Call it in
    /// the background while `more` is set.
    ///
    /// # Errors
    /// Of the engine; the step may be repeated.
    pub fn collect_garbage(&self, max_keys: usize) -> Result<GarbageReport, EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let Some((prefix, from)) = shared.garbage.lock().from.first_key_value().map(|(p, f)| (*p, f.clone())) else {
            return Ok(GarbageReport::default());
        };
        let mut keys: Vec<Bytes> = Vec::new();
        // One more than wanted tells whether that was all, and where to go on.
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
