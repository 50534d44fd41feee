//! Key counts. A shard logs them by database, or by slot if it can be split.
//!
//! A leader may keep the other kind in memory, without logging it: the slots behind a conversion's position, or the totals of a
//! `single` namespace's shard that logs by slot.

use crate::conversion::{self, BY_SLOT_KEY, BY_SLOT_VALUE};
use crate::ctx::{Access, Ctx};
use crate::env::Layout;
use crate::records::{self, Kind, Name};
use crate::reply::Outcome;
use crate::staging::{Staging, decode_number};
use bytes::Bytes;
use command::{Slot, SlotRange};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use storage::{EngineError, allow_waiting};

impl Ctx<'_> {
    /// Whether the shard logs its counts by slot.
    pub(crate) fn counts_by_slot(&mut self) -> Outcome<bool> {
        Ok(match &mut self.access {
            _ if self.env.layout == Layout::Sharded => true,
            Access::Read { directory, .. } => directory.counts_by_slot(),
            Access::Write(staging) => match staging.overlay.numbers.counts_by_slot {
                Some(known) => known,
                None => {
                    let known = conversion::counts_by_slot(staging)?;
                    *staging.overlay.numbers.counts_by_slot.insert(known)
                }
            },
        })
    }

    /// Counts a key that is created or deleted.
    pub(crate) fn count_change(&mut self, name: &Name, by: i64) -> Outcome<()> {
        let (keyspace, slot) = (name.keyspace(), Some(name.slot()));
        let (is_by_slot, is_partial) = (self.counts_by_slot()?, self.env.is_partial());
        let staging = self.staging()?;
        if !is_by_slot && !is_partial {
            staging.adjust(keyspace, None, by)?;
            if staging.overlay.numbers.conversion.as_ref().is_some_and(|position| name.record() < position) {
                staging.adjust_unlogged(keyspace, slot, by);
            }
            return Ok(());
        }
        if !is_by_slot {
            // The shard was created as one of several, and this is its first key.
            staging.start_counting_by_slot()?;
        }
        staging.adjust(keyspace, slot, by)?;
        if staging.overlay.numbers.counts.contains_key(&(keyspace, None)) {
            staging.adjust_unlogged(keyspace, None, by);
        }
        Ok(())
    }

    /// How many keys a database holds, expired ones that were not removed yet included.
    pub(crate) fn count_keys(&mut self, db: u16) -> Outcome<u64> {
        let keyspace = self.keyspace(db)?;
        let has_total = matches!(&self.access, Access::Write(staging) if staging.overlay.numbers.counts.contains_key(&(keyspace, None)));
        if has_total || !self.counts_by_slot()? {
            return self.count(keyspace, None);
        }
        let held = self.held()?.unwrap_or(SlotRange::ALL);
        let known: BTreeMap<u16, u64> = match &self.access {
            Access::Write(staging) => {
                staging.known_counts(keyspace).filter(|(slot, _)| held.contains(Slot(*slot))).collect()
            }
            Access::Read { .. } => BTreeMap::new(),
        };
        let ((start, end), mut total) = (records::slots_range(Kind::Count, keyspace, held), known.values().sum());
        self.try_scan(&start, &end, false, |key, value| {
            if !records::slot_of_record(key).is_some_and(|slot| known.contains_key(&slot.0)) {
                total += decode_number(value)?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let Access::Write(staging) = &mut self.access else { return Ok(total) };
        if self.env.layout == Layout::Colocated {
            staging.overlay.set_count((keyspace, None), total);
        }
        Ok(total)
    }

    /// A database's key count where that is cheap, and otherwise 1.
    pub(crate) fn size_hint(&mut self, db: u16) -> Outcome<u64> {
        let keeps_totals = self.env.layout == Layout::Colocated && matches!(self.access, Access::Write(_));
        if keeps_totals || !self.counts_by_slot()? { self.count_keys(db) } else { Ok(1) }
    }

    /// How many keys a keyspace, or one slot of it, holds.
    pub(crate) fn count(&mut self, keyspace: u32, slot: Option<u16>) -> Outcome<u64> {
        Ok(match &mut self.access {
            Access::Write(staging) => staging.count(keyspace, slot)?,
            Access::Read { view, .. } => {
                view.get(&records::count_key(keyspace, slot))?.map_or(Ok(0), |v| decode_number(&v))?
            }
        })
    }
}

impl Staging<'_> {
    /// How many keys a keyspace, or one slot of it, holds.
    pub(crate) fn count(&mut self, keyspace: u32, slot: Option<u16>) -> Result<u64, EngineError> {
        self.observe_all();
        if let Some(n) = self.overlay.numbers.counts.get(&(keyspace, slot)) {
            return Ok(*n);
        }
        let stored = self.get(&records::count_key(keyspace, slot))?.map(|v| decode_number(&v)).transpose()?;
        let n = stored.unwrap_or(0);
        self.overlay.numbers.counts.insert((keyspace, slot), n);
        Ok(n)
    }

    /// The key counts of the slots that were read or changed in this term.
    fn known_counts(&self, keyspace: u32) -> impl Iterator<Item = (u16, u64)> {
        let counts = self.overlay.numbers.counts.range((keyspace, None)..=(keyspace, Some(u16::MAX)));
        counts.filter_map(|((_, slot), n)| Some(((*slot)?, *n)))
    }

    /// Adds `by` to a key count. `seal` logs it once per entry.
    pub(crate) fn adjust(&mut self, keyspace: u32, slot: Option<u16>, by: i64) -> Result<(), EngineError> {
        let n = match self.overlay.numbers.counts.get(&(keyspace, slot)) {
            Some(n) => *n,
            None => self.count(keyspace, slot)?,
        };
        let n = n.checked_add_signed(by).ok_or_else(|| records::damaged("fewer keys are counted than exist"))?;
        allow_waiting();
        self.overlay.set_count((keyspace, slot), n);
        self.draft.counts.insert((keyspace, slot));
        Ok(())
    }

    /// Adds `by` to a count that is kept only in memory.
    pub(crate) fn adjust_unlogged(&mut self, keyspace: u32, slot: Option<u16>, by: i64) {
        let count = self.overlay.numbers.counts.get(&(keyspace, slot)).copied().unwrap_or(0);
        self.overlay.set_count((keyspace, slot), count.saturating_add_signed(by));
    }

    /// Logs the slots' counts from memory in place of those of the databases.
    pub(crate) fn start_counting_by_slot(&mut self) -> Result<(), EngineError> {
        for keyspace in self.keyspaces()?.clone().iter() {
            self.delete(Bytes::copy_from_slice(&records::count_key(keyspace, None)));
        }
        self.draft.counts = self.overlay.numbers.counts.keys().filter(|(_, slot)| slot.is_some()).copied().collect();
        self.put(Bytes::from_static(&BY_SLOT_KEY), Bytes::from_static(&BY_SLOT_VALUE));
        self.overlay.numbers.counts_by_slot = Some(true);
        Ok(())
    }
}
