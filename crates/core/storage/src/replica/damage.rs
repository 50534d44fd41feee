//! Confines a damaged table to the replicas whose keys it has lost.
//!
//! ```text
//!   Intact ── lost keys ──▶ Damaged ── its owner stops serving ──▶ Quarantined ── salvage, or no space ──▶ Discarded
//!      ▲                                                                                                      │
//!      └───────────────────────────────────── a snapshot is installed ────────────────────────────────────────┘
//! ```
//!
//! Invariants:
//! - Salvaging makes lost keys look absent, so every replica that it touches is durably `Discarded` before. Its data is then garbage.
//! - Only quarantined replicas are discarded, and only when a snapshot for one of them is complete or has found no space. Until then,
//!   putting the file back undoes the damage.
//! - A replica's record outlives its data, so its log and its vote stay valid.

use super::keys::{encode_discarded, encode_record, prefix, prefix_end, record_key};
use super::{Replica, State, Store};
use crate::{Change, DamagedTable, EngineError, Purpose};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::ShardId;

/// Why a discarded replica cannot be read.
pub(super) const DISCARDED: &str = "its damaged data was discarded";

/// An event to report to the operator. Each is reported once, with its error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// A file of the engine is damaged.
    DamagedTable(String),
    /// The repair of a replica waits for disk space.
    NoSpace(ShardId, String),
}

/// Whether a replica's live incarnation has all its keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Integrity {
    Intact,
    Damaged(String),
    Quarantined(String),
    Discarded,
}

/// The damage that a store knows of.
#[derive(Default)]
pub(super) struct Damage {
    /// Oldest first.
    tables: Vec<DamagedTable>,
    /// Counts the tables that were found.
    pub(super) findings: u64,
    /// The replicas whose snapshot has just found no space, with the error.
    space_requests: BTreeMap<ShardId, String>,
}

impl Store {
    /// Protects the engine's records, marks the replicas that damaged tables touch, and frees space for repairs. Call it regularly,
    /// but only if no earlier release can open the engine again.
    ///
    /// # Errors
    /// When the damage cannot be confined, so that the whole engine has to be replaced.
    pub fn confine_damage(&self) -> Result<Vec<Finding>, EngineError> {
        let (shared, mut found) = (&self.inner.shared, Vec::new());
        let protected = shared.engine.protect_records();
        if shared.engine.damage().is_some() {
            protected?;
            found.extend(self.examine_tables()?.into_iter().map(Finding::DamagedTable));
        }
        let requests = std::mem::take(&mut shared.damage.lock().space_requests);
        found.extend(requests.into_iter().filter_map(|(shard, why)| self.free_space_for(shard, why)));
        Ok(found)
    }

    /// Returns the errors of the tables that are new since the last call.
    fn examine_tables(&self) -> Result<Vec<String>, EngineError> {
        let shared = &self.inner.shared;
        let _exclusive = shared.maintenance.lock();
        let tables = shared.engine.damaged_tables()?;
        let mut damage = shared.damage.lock();
        let new =
            Vec::from_iter(tables.iter().filter(|table| !damage.tables.contains(table)).map(|new| new.why.clone()));
        damage.tables.clone_from(&tables);
        damage.findings += new.len() as u64;
        drop(damage);
        for table in &tables {
            let touched = self.touched_by(table);
            for replica in touched.iter().filter(|replica| replica.damage().is_none()) {
                let mut state = replica.state.write();
                if state.integrity == Integrity::Intact {
                    state.integrity = Integrity::Damaged(table.why.clone());
                }
            }
            if touched.iter().all(|replica| replica.is_discarded())
                && shared.engine.check_free_space(Purpose::Removal).is_ok()
            {
                // The next call tries again.
                let _ = self.salvage(table);
            }
        }
        Ok(new)
    }

    fn free_space_for(&self, shard: ShardId, why: String) -> Option<Finding> {
        let _exclusive = self.inner.shared.maintenance.lock();
        let replica = self.replica(shard).filter(|replica| replica.is_quarantined())?;
        let is_new = !std::mem::replace(&mut replica.state.write().lacks_space, true);
        // Garbage collection stops at damage. After a failure, the leader's next offer repeats the request.
        let _ = self.salvage_shard(shard).and_then(|()| self.discard(vec![replica]));
        is_new.then_some(Finding::NoSpace(shard, why))
    }

    fn touched_by(&self, table: &DamagedTable) -> Vec<Arc<Replica>> {
        let mut replicas = self.replicas();
        replicas.retain(|replica| {
            let prefix = replica.prefix(&replica.state.read());
            table.touches(&prefix, &prefix_end(prefix))
        });
        replicas
    }

    /// Salvages the damaged tables in a shard's key range. The caller holds the maintenance lock.
    fn salvage_shard(&self, shard: ShardId) -> Result<(), EngineError> {
        let mut tables = self.inner.shared.damage.lock().tables.clone();
        tables.retain(|table| table.touches(&record_key(shard), &prefix_end(prefix(shard, u32::MAX))));
        tables.iter().try_for_each(|table| self.salvage(table))
    }

    /// The caller holds the maintenance lock.
    fn salvage(&self, table: &DamagedTable) -> Result<(), EngineError> {
        let (shared, touched) = (&self.inner.shared, self.touched_by(table));
        if let Some(serving) = touched.iter().find(|replica| !replica.is_quarantined()) {
            return Err(EngineError::Io(format!("{}, and {} still needs it", table.why, serving.shard)));
        }
        self.discard(touched)?;
        shared.engine.salvage(table)?;
        shared.damage.lock().tables.retain(|other| other != table);
        Ok(())
    }

    /// Turns the data of replicas, sorted by shard, into garbage. The caller holds the maintenance lock.
    fn discard(&self, mut replicas: Vec<Arc<Replica>>) -> Result<(), EngineError> {
        assert!(replicas.iter().all(|replica| replica.is_quarantined()), "a replica that serves keeps its data");
        replicas.retain(|replica| !replica.is_discarded());
        if replicas.is_empty() {
            return Ok(());
        }
        let records = Vec::from_iter(replicas.iter().map(|replica| {
            let state = replica.state.read();
            (record_key(replica.shard), encode_discarded(state.incarnation, &state.applied))
        }));
        // The records come first: the log may be truncated as soon as `flushed` moves.
        let mut changes = records.iter().map(|(key, value)| Change::put(key, value));
        self.inner.shared.engine.ingest(Purpose::Removal, &mut changes)?;
        replicas.iter().for_each(|replica| replica.drop_data());
        Ok(())
    }
}

impl Replica {
    /// Why some of its keys cannot be read, if that is known.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        match &self.state.read_recursive().integrity {
            Integrity::Intact => None,
            Integrity::Damaged(why) | Integrity::Quarantined(why) => Some(why.clone()),
            Integrity::Discarded => Some(DISCARDED.into()),
        }
    }

    /// Declares that it serves nothing until a snapshot replaces its data, which may therefore be discarded.
    pub fn quarantine(&self, why: &str) {
        let mut state = self.state.write();
        if state.integrity != Integrity::Discarded {
            state.integrity = Integrity::Quarantined(why.to_owned());
        }
    }

    /// Whether it waits for such a snapshot.
    #[must_use]
    pub fn is_quarantined(&self) -> bool {
        matches!(self.state.read_recursive().integrity, Integrity::Quarantined(_) | Integrity::Discarded)
    }

    /// Declares that the snapshot which would end its quarantine does not fit. [`Store::confine_damage`] then discards its data.
    pub fn request_space(&self, why: &str) {
        self.shared.damage.lock().space_requests.insert(self.shard, why.to_owned());
    }

    /// Whether its repair has had to wait for disk space.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.state.read_recursive().lacks_space
    }

    fn is_discarded(&self) -> bool {
        self.state.read_recursive().integrity == Integrity::Discarded
    }

    fn drop_data(&self) {
        let mut state = self.state.write();
        let mut discarded = State::new(state.incarnation, &self.shared, state.applied.clone());
        (discarded.integrity, discarded.cache) = (Integrity::Discarded, state.cache.clone());
        discarded.lacks_space = state.lacks_space;
        let old = std::mem::replace(&mut *state, discarded);
        drop(state);
        self.shared.release_tables(&old);
        self.shared.add_garbage(self.shard, old.incarnation);
    }

    /// A snapshot may use the space of the old data once that is removed. Earlier, it would starve the removal.
    pub(super) fn install_purpose(&self) -> Purpose {
        let is_empty = self.is_discarded() && !self.shared.garbage.lock().has_shard(self.shard);
        if is_empty { Purpose::Repair } else { Purpose::Copy }
    }

    /// Salvages the damaged tables that reads of a new incarnation could meet. `findings` is the count from the start of the
    /// installation. The caller holds the maintenance lock.
    pub(super) fn clear_for_install(&self, findings: u64) -> Result<(), EngineError> {
        if self.shared.damage.lock().findings != findings {
            return Err(EngineError::Io("a damaged table may have held a part of the snapshot".into()));
        }
        self.shared.store.upgrade().map_or(Ok(()), |inner| Store { inner }.salvage_shard(self.shard))
    }
}

impl State {
    /// The replica's record, as the engine should have it.
    pub(super) fn record(&self) -> Bytes {
        let encode = if self.integrity == Integrity::Discarded { encode_discarded } else { encode_record };
        encode(self.incarnation, &self.flushed)
    }
}
