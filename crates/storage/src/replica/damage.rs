//! Confines a damaged table to the replicas whose keys it has lost.
//!
//! ```text
//!   Intact ── lost keys ──▶ Damaged ── its owner stops serving ──▶ Quarantined ── table salvaged ──▶ Discarded
//!      ▲                                                                                                │
//!      └────────────────────────────────── a snapshot is installed ─────────────────────────────────────┘
//! ```
//!
//! Invariants:
//! - Salvaging makes lost keys look absent, so every replica that it touches is durably `Discarded` before.
//! - A table that touches live data is salvaged only when all those replicas are quarantined, and a complete snapshot for one of
//!   them has arrived. Until then, putting the file back undoes the damage.

use super::keys::{encode_discarded, encode_record, prefix, prefix_end, record_key};
use super::{Replica, State, Store};
use crate::{Change, DamagedTable, EngineError, Purpose};
use bytes::Bytes;
use std::sync::Arc;

/// Why a discarded replica cannot be read.
pub(super) const DISCARDED: &str = "its data was discarded with a damaged table";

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
}

impl Store {
    /// Marks the replicas that damaged tables touch, and salvages the tables that touch none. Returns the errors of the tables
    /// that are new since the last call. Call it regularly, but only if no earlier release can open the engine again.
    ///
    /// # Errors
    /// When the damage cannot be confined, so that the whole engine has to be replaced.
    pub fn confine_damage(&self) -> Result<Vec<String>, EngineError> {
        let shared = &self.inner.shared;
        if shared.engine.damage().is_none() {
            return Ok(Vec::new());
        }
        let _exclusive = shared.maintenance.lock();
        let tables = shared.engine.damaged_tables()?;
        let mut damage = shared.damage.lock();
        let new =
            Vec::from_iter(tables.iter().filter(|table| !damage.tables.contains(table)).map(|new| new.why.clone()));
        *damage = Damage { tables: tables.clone(), findings: damage.findings + new.len() as u64 };
        drop(damage);
        for table in &tables {
            let touched = self.touched_by(table);
            for replica in touched.iter().filter(|replica| replica.damage().is_none()) {
                let mut state = replica.state.write();
                if state.integrity == Integrity::Intact {
                    state.integrity = Integrity::Damaged(table.why.clone());
                }
            }
            if touched.is_empty() && shared.engine.check_room(Purpose::State).is_ok() {
                // The next call tries again.
                let _ = self.salvage(table);
            }
        }
        Ok(new)
    }

    fn touched_by(&self, table: &DamagedTable) -> Vec<Arc<Replica>> {
        let mut replicas = self.replicas();
        replicas.retain(|replica| {
            let prefix = replica.prefix(&replica.state.read());
            table.touches(&prefix, &prefix_end(prefix))
        });
        replicas
    }

    /// The caller holds the maintenance lock.
    fn salvage(&self, table: &DamagedTable) -> Result<(), EngineError> {
        let (shared, touched) = (&self.inner.shared, self.touched_by(table));
        if let Some(serving) = touched.iter().find(|replica| !replica.is_quarantined()) {
            return Err(EngineError::Io(format!("{}, and {} still needs it", table.why, serving.shard)));
        }
        touched.iter().for_each(|replica| replica.discard());
        // Any record may be among the lost keys, so all are written again.
        let records = Vec::from_iter(self.replicas().iter().map(|r| (record_key(r.shard), r.state.read().record())));
        {
            let locals = shared.locals.lock();
            let records = records.iter().map(|(key, value)| Change::put(key, value));
            let mut changes = records.chain(locals.iter().map(|(key, value)| Change::put(key, value)));
            shared.engine.ingest(Purpose::State, &mut changes)?;
        }
        shared.engine.salvage(table)?;
        shared.damage.lock().tables.retain(|other| other != table);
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

    fn discard(&self) {
        let mut state = self.state.write();
        let mut discarded = State::new(state.incarnation, &self.shared, state.applied.clone());
        (discarded.integrity, discarded.cache) = (Integrity::Discarded, state.cache.clone());
        self.shared.forget_tables(&std::mem::replace(&mut *state, discarded));
    }

    /// Salvages the damaged tables in this shard's key range, which reads of a new incarnation could meet. `findings` is the count
    /// from the start of the installation. The caller holds the maintenance lock.
    pub(super) fn clear_for_install(&self, findings: u64) -> Result<(), EngineError> {
        let mut tables = {
            let damage = self.shared.damage.lock();
            if damage.findings != findings {
                return Err(EngineError::Io("a damaged table may have held a part of the snapshot".into()));
            }
            damage.tables.clone()
        };
        tables.retain(|table| table.touches(&record_key(self.shard), &prefix_end(prefix(self.shard, u32::MAX))));
        let Some(store) = self.shared.store.upgrade().map(|inner| Store { inner }) else { return Ok(()) };
        tables.iter().try_for_each(|table| store.salvage(table))
    }
}

impl State {
    /// The replica's record, as the engine should have it.
    pub(super) fn record(&self) -> Bytes {
        let encode = if self.integrity == Integrity::Discarded { encode_discarded } else { encode_record };
        encode(self.incarnation, &self.flushed)
    }
}
