//! Savepoints, which roll back part of an entry under construction: a script or an EXEC that exceeds its limits leaves
//! no effects. An EXEC may contain scripts, so savepoints nest. The innermost one keeps an undo log, and passes it to
//! the enclosing one when it is released.

use super::Overlay;
use super::effects::Effect;
use crate::directory::Keyspaces;
use crate::eviction::Budget;
use crate::notifications::NotifyFlags;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The undo log and the overlay's counters at a savepoint.
#[derive(Debug)]
pub(super) struct Savepoint {
    /// The batch index of the first change after the savepoint.
    op: usize,
    /// The previous effect of each changed key.
    effects: Vec<(Bytes, Option<Effect>)>,
    counts: BTreeMap<(u32, Option<u16>), Option<u64>>,
    keyspaces: Option<Keyspaces>,
    budget: Option<Budget>,
    notified: Option<NotifyFlags>,
    site: Option<crate::sites::Saved>,
    order: usize,
    tombstones: usize,
    newest: u64,
    bytes: usize,
}

impl Savepoint {
    /// Logs the current `effect` of `key` before proposal `sequence` changes it.
    pub(super) fn note(&mut self, sequence: u64, key: &Bytes, effect: Option<&Effect>) {
        // Changes before the savepoint are not replaced in place, so a change from `op` on is already in the undo log.
        if effect.is_none_or(|e| e.sequence != sequence || e.op < self.op) {
            self.effects.push((key.clone(), effect.cloned()));
        }
    }
}

impl Overlay {
    /// Opens a savepoint. The next change has index `op` in its batch.
    pub(crate) fn save(&mut self, op: usize) {
        self.savepoints.push(Savepoint {
            op,
            effects: Vec::new(),
            counts: BTreeMap::new(),
            keyspaces: self.numbers.keyspaces.clone(),
            budget: self.numbers.budget.clone(),
            notified: self.numbers.notified,
            site: self.numbers.site.as_ref().map(|site| site.save()),
            order: self.order.len(),
            tombstones: self.tombstones.len(),
            newest: self.newest,
            bytes: self.bytes,
        });
    }

    /// The keys changed since the innermost savepoint that proposal `sequence` had already changed at index `first` or
    /// later, with those indexes.
    pub(crate) fn superseded(&self, sequence: u64, first: usize) -> Vec<(Bytes, usize)> {
        let noted = self.savepoints.last().into_iter().flat_map(|saved| &saved.effects);
        let before = noted.filter_map(|(key, effect)| Some((key, effect.as_ref()?)));
        before.filter(|(_, e)| e.sequence == sequence && e.op >= first).map(|(key, e)| (key.clone(), e.op)).collect()
    }

    /// Releases the innermost savepoint. An enclosing one can still undo its changes.
    pub(crate) fn keep(&mut self) {
        let Some(kept) = self.savepoints.pop() else { return };
        let Some(outer) = self.savepoints.last_mut() else { return };
        for (key, effect) in kept.effects {
            outer.note(self.newest, &key, effect.as_ref());
        }
        for (at, count) in kept.counts {
            outer.counts.entry(at).or_insert(count);
        }
    }

    /// Rolls back to the innermost savepoint. Allocated versions and keyspaces stay allocated.
    pub(crate) fn undo(&mut self) {
        let Some(saved) = self.savepoints.pop() else { return };
        for (key, effect) in saved.effects.into_iter().rev() {
            let hash = self.effects.hash(&key);
            match (effect, self.effects.get_mut(hash, &key)) {
                (Some(old), Some(cell)) => *cell = old,
                (Some(old), None) => self.effects.insert(hash, key, old),
                (None, _) => drop(self.effects.remove(&key)),
            }
        }
        for (at, count) in saved.counts {
            match count {
                Some(n) => drop(self.numbers.counts.insert(at, n)),
                None => drop(self.numbers.counts.remove(&at)),
            }
        }
        self.numbers.keyspaces = saved.keyspaces;
        self.numbers.budget = saved.budget;
        self.numbers.notified = saved.notified;
        if let Some((site, saved)) = self.numbers.site.as_mut().zip(saved.site) {
            site.undo(saved);
        }
        // These are rebuilt from the records on demand.
        (self.numbers.scripts, self.numbers.outlines, self.numbers.counts_by_slot) = Default::default();
        self.order.truncate(saved.order);
        self.tombstones.truncate(saved.tombstones);
        self.newest = saved.newest;
        self.bytes = saved.bytes;
    }

    /// Sets a count.
    pub(crate) fn set_count(&mut self, at: (u32, Option<u16>), n: u64) {
        let old = self.numbers.counts.insert(at, n);
        if let Some(saved) = self.savepoints.last_mut() {
            saved.counts.entry(at).or_insert(old);
        }
    }

    /// Drops the cached counts of a keyspace.
    pub(crate) fn remove_counts(&mut self, keyspace: u32) {
        let gone = self.numbers.counts.range((keyspace, None)..=(keyspace, Some(u16::MAX)));
        let gone: Vec<_> = gone.map(|(at, n)| (*at, *n)).collect();
        for (at, n) in gone {
            self.numbers.counts.remove(&at);
            if let Some(saved) = self.savepoints.last_mut() {
                saved.counts.entry(at).or_insert(Some(n));
            }
        }
    }
}
