//! Receiving a snapshot beside the data it replaces.

use super::keys::{Applied, Prefix, encode_record, prefix, record_key};
use super::{ReadGuard, Replica, State};
use crate::engine::Change;
use crate::{EngineError, View};
use bytes::Bytes;
use parking_lot::RwLock;
use std::sync::Arc;

/// Bytes gathered before they are ingested: each ingestion costs a table and several syncs.
const INGEST_BYTES: usize = 8 * 1024 * 1024;

/// A snapshot that is being installed. The replica serves its old state until `finish`. Dropping this instead keeps the old state, and
/// the written data becomes garbage.
pub struct Install {
    replica: Arc<Replica>,
    incarnation: u32,
    prefix: Prefix,
    applied: Applied,
    pending: Vec<(Bytes, Bytes)>,
    pending_bytes: usize,
    last: Option<Bytes>,
    state: Progress,
    /// `Damage::findings` when it began.
    findings: u64,
}

#[derive(PartialEq, Eq)]
enum Progress {
    /// No record names the incarnation yet.
    Receiving,
    /// The switch was begun and did not end: which incarnation is live on disk is unknown until the next flush or open.
    Uncertain,
    /// The incarnation is the replica's.
    Done,
}

impl Replica {
    /// Begins to receive a snapshot that was taken at `applied`.
    ///
    /// # Errors
    /// When the replica was removed; `Full` when a snapshot does not fit.
    pub fn begin_install(self: &Arc<Self>, applied: Applied) -> Result<Install, EngineError> {
        self.state.read_recursive().check_exists()?;
        self.shared.engine.check_free_space(self.install_purpose())?;
        let incarnation = self.shared.next_incarnation(self.shard)?;
        self.shared.garbage.lock().installs += 1;
        Ok(Install {
            incarnation,
            prefix: prefix(self.shard, incarnation),
            replica: Arc::clone(self),
            applied,
            pending: Vec::new(),
            pending_bytes: 0,
            last: None,
            state: Progress::Receiving,
            findings: self.shared.damage.lock().findings,
        })
    }
}

impl Install {
    /// The last key written so far, after which the sender resumes.
    #[must_use]
    pub fn last_key(&self) -> Option<&Bytes> {
        self.last.as_ref()
    }

    /// The snapshot's applied position.
    #[must_use]
    pub fn applied(&self) -> &Applied {
        &self.applied
    }

    /// Takes the next pairs, which ascend and follow `last_key`.
    ///
    /// # Errors
    /// `Damaged` when they do not ascend; `Full` when they do not fit: then the same chunk may be written again from `last_key`. Any
    /// other engine error is final.
    pub fn write_chunk(&mut self, pairs: Vec<(Bytes, Bytes)>) -> Result<(), EngineError> {
        for (key, value) in pairs {
            if self.last.as_ref().is_some_and(|last| *last >= key) {
                return Err(EngineError::Damaged("a snapshot is not sorted".into()));
            }

            if self.pending_bytes >= INGEST_BYTES {
                self.ingest_pending()?;
            }
            self.pending_bytes += key.len() + value.len();
            self.last = Some(key.clone());
            self.pending.push((key, value));
        }
        Ok(())
    }

    /// Writes the remaining pairs and makes the snapshot the replica's state, atomically and durably. The old state is dropped,
    /// including entries applied during the installation.
    ///
    /// # Errors
    /// Engine errors; the replica keeps its old state in this process. After any but `Full`, a crash before the next successful
    /// flush may bring up either state.
    pub fn finish(self) -> Result<(), EngineError> {
        self.finish_with(|_| Ok(|| {}))
    }

    /// As `finish`; `load` reads the new state before any other reader. The closure that it returns runs under the write lock, so that
    /// readers see the caller's own state change atomically with the replica. The closure must be short.
    ///
    /// # Errors
    /// As `finish`, and those of `load`; then the closure did not run.
    pub fn finish_with<F: FnOnce()>(
        mut self,
        load: impl FnOnce(&dyn View) -> Result<F, EngineError>,
    ) -> Result<(), EngineError> {
        let replica = Arc::clone(&self.replica);
        // No flush may be under way: it would write the record of the old incarnation over ours.
        let _exclusive = replica.shared.maintenance.lock();
        replica.state.read_recursive().check_exists()?;
        let purpose = replica.install_purpose();
        replica.clear_for_install(self.findings)?;
        let record = encode_record(self.incarnation, &self.applied);
        let key = record_key(replica.shard);
        let mut changes = std::iter::once(Change::put(&key, &record)).chain(self.changes());
        let result = replica.shared.engine.ingest(purpose, &mut changes);
        drop(changes);
        if let Err(error) = result {
            // After `Full` nothing has changed, and the earlier chunks become garbage.
            if !matches!(error, EngineError::Full(_)) {
                self.state = Progress::Uncertain;
            }
            return Err(error);
        }
        self.state = Progress::Uncertain;
        let fresh = RwLock::new(State::new(self.incarnation, &replica.shared, self.applied.clone()));
        let under_lock = load(&ReadGuard::of(&replica, &fresh))?;
        self.state = Progress::Done;
        self.switch(fresh.into_inner(), under_lock);
        Ok(())
    }

    fn switch(&self, mut fresh: State, under_lock: impl FnOnce()) {
        let shared = &self.replica.shared;
        let old = {
            let mut state = self.replica.state.write();
            under_lock();
            fresh.cache = state.cache.clone();
            std::mem::replace(&mut *state, fresh)
        };
        shared.release_tables(&old);
        shared.add_garbage(self.replica.shard, old.incarnation);
        // Dropped here, outside the lock: a large table takes milliseconds to free.
        drop(old);
    }

    fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        self.pending.iter().map(|(key, value)| Change { prefix: &self.prefix, key, value: Some(value) })
    }

    fn ingest_pending(&mut self) -> Result<(), EngineError> {
        self.replica.shared.engine.ingest(self.replica.install_purpose(), &mut self.changes())?;
        self.pending.clear();
        self.pending_bytes = 0;
        Ok(())
    }
}

impl Drop for Install {
    fn drop(&mut self) {
        let mut garbage = self.replica.shared.garbage.lock();
        garbage.installs -= 1;
        match self.state {
            Progress::Receiving => garbage.add(self.prefix),
            Progress::Uncertain => garbage.uncertain.push((self.replica.shard, self.incarnation)),
            Progress::Done => {}
        }
    }
}
