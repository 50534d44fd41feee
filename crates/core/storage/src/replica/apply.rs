//! Applying: the only way a replica's state changes, apart from installing a snapshot.

use super::keys::Applied;
use super::merge::{Direction, Span};
use super::prefetch::{PREFETCH_KEYS, PREFETCH_KEYS_MIN};
use super::scan::scan_merged;
use super::table::{Incoming, Probe, Table};
use super::{Replica, State};
use crate::{Batch, EngineError, OpRef};
use bytes::Bytes;
use parking_lot::RwLockUpgradableReadGuard;
use std::ops::ControlFlow;

/// So few small changes take less time under the lock than preparing them would cost.
const DIRECT_CHANGES_MAX: usize = 8;
/// The largest key and value of a small change.
const SMALL_BYTES_MAX: usize = 255;

#[inline]
fn is_small(change: &OpRef<'_>) -> bool {
    match change {
        OpRef::Put(key, value) => key.len().max(value.len()) <= SMALL_BYTES_MAX,
        OpRef::Delete(key) => key.len() <= SMALL_BYTES_MAX,
        OpRef::DeleteRange(..) => false,
    }
}

/// A change prepared outside the lock.
enum Ready<'b> {
    Set(Probe<'b>, Option<Incoming<'b>>),
    RemoveRange(&'b [u8], &'b [u8]),
}

/// Prefetches the entries of the first `PREFETCH_KEYS` changes.
fn prefetch(table: &Table, changes: &[Ready<'_>]) {
    let mut hashes = [0; PREFETCH_KEYS];
    for (hash, change) in hashes.iter_mut().zip(changes) {
        if let Ready::Set(probe, _) = change {
            *hash = probe.hash;
        }
    }
    table.prefetch(&mut hashes[..changes.len().min(PREFETCH_KEYS)]);
}

impl Replica {
    /// Applies `batches` in order and moves the replica to `applied`; readers see all of it or nothing.
    /// It waits for `ReadGuard`s of this replica, so the caller must hold none.
    ///
    /// # Errors
    /// Any error of the engine when a range must be resolved against it.
    /// Nothing has changed then.
    pub fn apply(&self, batches: &[Batch], applied: Applied) -> Result<(), EngineError> {
        self.apply_with(&Vec::from_iter(batches.iter().flatten()), &applied, false, || {})
    }

    /// As `apply`; `under_lock` runs under the write lock, so that readers see the caller's own state change atomically with the
    /// replica. It must be short. Keys that `were_looked_up` a moment ago, as by a leader, are not prefetched.
    ///
    /// # Errors
    /// As `apply`; then `under_lock` did not run.
    pub fn apply_with(
        &self,
        changes: &[OpRef<'_>],
        applied: &Applied,
        were_looked_up: bool,
        under_lock: impl FnOnce(),
    ) -> Result<(), EngineError> {
        let prefetches = !were_looked_up && changes.len() >= PREFETCH_KEYS_MIN;
        if !prefetches && changes.len() <= DIRECT_CHANGES_MAX && changes.iter().all(is_small) {
            let mut state = self.state.write();
            let insert = |table: &mut Table| {
                for change in changes {
                    match *change {
                        OpRef::Put(key, value) => table.insert(self.shared.probe(key), Some(Incoming::new(value))),
                        OpRef::Delete(key) => table.insert(self.shared.probe(key), None),
                        OpRef::DeleteRange(..) => unreachable!("a range is not small"),
                    }
                }
            };
            return self.change(&mut state, insert, applied, under_lock);
        }
        let (ready, ranges) = self.prepare(changes);
        let (mut state, resolved) = if ranges {
            // An upgradable lock: readers continue while the engine is scanned, and writers are excluded.
            let state = self.state.upgradable_read();
            state.check()?;
            let resolved = self.resolve(&state, &ready)?;
            (RwLockUpgradableReadGuard::upgrade(state), resolved)
        } else {
            (self.state.write(), Vec::new())
        };
        self.change(&mut state, |table| self.insert_all(table, ready, resolved, prefetches), applied, under_lock)
    }

    #[inline(always)]
    fn change(
        &self,
        state: &mut State,
        insert: impl FnOnce(&mut Table),
        applied: &Applied,
        under_lock: impl FnOnce(),
    ) -> Result<(), EngineError> {
        state.check()?;
        let before = state.active.memory();
        insert(&mut state.active);
        state.applied.set(applied);
        under_lock();
        self.shared.table_changed(before, state.active.memory());
        Ok(())
    }

    /// The keys that each range removes from the state before this call, one list per range in order.
    fn resolve(&self, state: &State, ready: &[Ready<'_>]) -> Result<Vec<Vec<Bytes>>, EngineError> {
        let mut resolved = Vec::new();
        for change in ready {
            if let Ready::RemoveRange(start, end) = change {
                let mut keys = Vec::new();
                let mut visit = |key: &[u8], _: &Bytes| {
                    keys.push(Bytes::copy_from_slice(key));
                    ControlFlow::Continue(())
                };
                let span = Span { start, end: Some(end) };
                scan_merged(state.tables(), &self.part(state), span, Direction::Ascending, &mut visit)?;
                resolved.push(keys);
            }
        }
        Ok(resolved)
    }

    /// Hashes keys and copies long values, outside the lock. Also returns whether a range is among the changes.
    fn prepare<'b>(&self, changes: &[OpRef<'b>]) -> (Vec<Ready<'b>>, bool) {
        let mut has_range = false;
        let prepare = |change: &OpRef<'b>| match *change {
            OpRef::Put(key, value) => Ready::Set(self.shared.probe(key), Some(Incoming::new(value))),
            OpRef::Delete(key) => Ready::Set(self.shared.probe(key), None),
            OpRef::DeleteRange(start, end) => {
                has_range = true;
                Ready::RemoveRange(start, end)
            }
        };
        (changes.iter().map(prepare).collect(), has_range)
    }

    fn insert_all(&self, table: &mut Table, ready: Vec<Ready<'_>>, resolved: Vec<Vec<Bytes>>, prefetches: bool) {
        let (mut changes, mut resolved) = (ready.into_iter(), resolved.into_iter());
        while changes.len() > 0 {
            if prefetches && changes.len() >= PREFETCH_KEYS_MIN {
                prefetch(table, changes.as_slice());
            }
            for change in changes.by_ref().take(PREFETCH_KEYS) {
                match change {
                    Ready::Set(probe, value) => table.insert(probe, value),
                    Ready::RemoveRange(start, end) => {
                        // First the keys that this call has written, then those that were visible before it.
                        table.remove_range(start, end);
                        for key in resolved.next().into_iter().flatten() {
                            table.insert(self.shared.probe(&key), None);
                        }
                    }
                }
            }
        }
    }
}
