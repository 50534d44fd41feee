//! A leader's proposed but unapplied effects, readable as if they were applied: the next command on a key is evaluated
//! against them instead of waiting for a round trip.
//!
//! Invariants:
//! - Sequences in `order` and `tombstones` never decrease, and all are ≤ `newest`.
//! - Every effect has an element in `order`, so retiring all proposals leaves no effect.
//! - `bytes` is the total size of the effects' keys and values.
//! - An effect inside a tombstone's range is newer than the tombstone.

mod effects;
mod savepoint;

use crate::coordination::Leases;
use crate::cross_shard::Locks;
use crate::directory::Keyspaces;
use crate::eviction::{Accesses, Budget, Others};
use crate::notifications::NotifyFlags;
use crate::scripting::ScriptIndex;
use crate::zsets::Outlines;
use bytes::Bytes;
use effects::{Effect, Effects, KEPT};
use savepoint::Savepoint;
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use storage::{EngineError, View, Visit};

/// Effects proposed but not applied, and the shard's cached metadata as of the last proposal.
///
/// It belongs to one leader term. `clear` it when leadership is lost, or when a proposal is abandoned before it reaches
/// the log, because all later evaluations depend on that proposal.
#[derive(Debug, Default)]
pub struct Overlay {
    effects: Effects,
    /// The hashes of keys by the proposal that wrote them, oldest first, for `retire`.
    order: VecDeque<(u64, u64)>,
    tombstones: VecDeque<Tombstone>,
    newest: u64,
    bytes: usize,
    pub(crate) numbers: Numbers,
    /// Key accesses, shared with the replica's readers. They outlive a term.
    pub(crate) accesses: Arc<Accesses>,
    /// The command being evaluated was tried on applied state before, which counted its hits and misses.
    pub repeats_read: bool,
    /// See `Budget::elsewhere`.
    pub elsewhere: Others,
    /// `RENAME` leaves a larger collection to a transaction's transfer. `None` if there are no transfers.
    pub renamed_bytes_max: Option<usize>,
    /// The locks of transactions. `clear` keeps them.
    pub locks: Locks,
    /// Set in a site. `clear` keeps it.
    pub site_time: crate::sites::SiteTime,
    /// Open savepoints, innermost last.
    savepoints: Vec<Savepoint>,
}

/// A deleted range. Effects inserted before it were removed, so an effect in its range is always later.
#[derive(Debug)]
struct Tombstone {
    sequence: u64,
    start: Bytes,
    end: Bytes,
}

/// Metadata that the leader caches between proposals. Each counter is read once per term and logged as an absolute
/// value.
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    pub(crate) keyspaces: Option<Keyspaces>,
    pub(crate) next_version: Option<u64>,
    pub(crate) next_keyspace: Option<u32>,
    /// Keys per keyspace, or per slot of it.
    pub(crate) counts: BTreeMap<(u32, Option<u16>), u64>,
    /// Whether the shard has the record `System::CountsBySlot`.
    pub(crate) counts_by_slot: Option<bool>,
    /// The next Meta record of a conversion.
    pub(crate) conversion: Option<Bytes>,
    /// The collection that the conversion is moving.
    pub(crate) relocation: Option<Box<crate::conversion::Relocation>>,
    /// No record of the expiry index is below this key, so that scans skip the tombstones at its head.
    pub(crate) expiry_head: Bytes,
    /// Candidates for eviction.
    pub(crate) victims: Option<Box<crate::eviction::Victims>>,
    /// No garbage record is below this key.
    pub(crate) garbage_head: Bytes,
    /// The value of `notify-keyspace-events`.
    pub(crate) notified: Option<NotifyFlags>,
    /// The shard's memory limit and usage.
    pub(crate) budget: Option<Budget>,
    /// The index of the script cache.
    pub(crate) scripts: Option<ScriptIndex>,
    /// The lease deadlines of an etcd namespace.
    pub(crate) leases: Option<Leases>,
    /// The cached outlines of sorted sets, which count their entries.
    pub(crate) outlines: Outlines,
    /// The collections that do not count towards the budget yet.
    pub(crate) adopted: crate::eviction::Adopted,
    /// Whether `site` was read.
    pub(crate) knows_site: bool,
    /// Set if the shard is part of an available namespace.
    pub(crate) site: Option<Box<crate::sites::Site>>,
    /// The privacy rules.
    pub(crate) matcher: Option<crate::subjects::Matcher>,
    /// Whether the shard has had a tag in this term.
    pub(crate) has_tags: Option<bool>,
    /// The progress of a retention rule in deleting old etcd keys.
    pub(crate) retention_pass: Option<crate::coordination::RetentionPass>,
    /// When this leader first found retention notes that lie in the future.
    pub(crate) future_notes_since_ms: Option<u64>,
}

/// The result of an overlay lookup.
pub(crate) enum Hit<'a> {
    /// No pending change: read the base.
    Miss,
    /// The value, or its absence, and the proposal that decided it.
    Decided(u64, Option<&'a Bytes>),
}

impl Overlay {
    /// An empty overlay.
    #[must_use]
    pub fn new() -> Overlay {
        Overlay::default()
    }

    /// An empty overlay that hashes keys with `seed`: secret, so that clients cannot choose keys that collide.
    #[must_use]
    pub fn with_hash_seed(seed: u64) -> Overlay {
        Overlay { effects: Effects::new(seed), ..Overlay::default() }
    }

    /// Records key accesses in `accesses`.
    #[must_use]
    pub fn sharing(self, accesses: Arc<Accesses>) -> Overlay {
        Overlay { accesses, ..self }
    }

    /// Drops the effects of proposals up to and including `sequence`: the base has them.
    pub fn retire(&mut self, sequence: u64) {
        if sequence >= self.newest && self.effects.is_dense() {
            self.effects.clear();
            self.order.clear();
            self.bytes = 0;
        }
        while self.order.front().is_some_and(|(s, _)| *s <= sequence) {
            if let Some((s, hash)) = self.order.pop_front()
                && let Some((key, old)) = self.effects.retire(hash, s)
            {
                self.bytes -= weight(&key, old.value.as_ref());
            }
        }
        if self.order.is_empty() {
            assert!(self.effects.is_empty(), "no effect outlives its proposal");
            assert_eq!(self.bytes, 0, "an overlay without effects holds no bytes");
            self.order.shrink_to(KEPT);
        }
        while self.tombstones.front().is_some_and(|t| t.sequence <= sequence) {
            self.tombstones.pop_front();
        }
    }

    /// Drops all effects and cached metadata.
    pub fn clear(&mut self) {
        let empty = Overlay::with_hash_seed(self.effects.seed()).sharing(Arc::clone(&self.accesses));
        *self = Overlay { locks: std::mem::take(&mut self.locks), site_time: self.site_time, ..empty };
    }

    /// Whether no effect is outstanding.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.effects.is_empty() && self.tombstones.is_empty()
    }

    /// Bytes of keys and values held, for limits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sequence of the last effect ever inserted, when some are outstanding.
    pub(crate) fn newest(&self) -> Option<u64> {
        (!self.is_empty()).then_some(self.newest)
    }

    #[inline(always)]
    pub(crate) fn get(&self, key: &[u8]) -> Hit<'_> {
        if let Some(e) = self.effects.get(key) {
            return Hit::Decided(e.sequence, e.value.as_ref());
        }
        if self.tombstones.is_empty() {
            return Hit::Miss;
        }
        match self.covering(key) {
            Some(sequence) => Hit::Decided(sequence, None),
            None => Hit::Miss,
        }
    }

    #[inline(never)]
    fn covering(&self, key: &[u8]) -> Option<u64> {
        self.tombstones.iter().rev().find(|t| t.start <= key && key < t.end).map(|t| t.sequence)
    }

    /// Records a change of proposal `sequence` at index `op` of its batch. If the same proposal changed the key before,
    /// the key keeps the index of that change, which is returned.
    pub(crate) fn insert(&mut self, sequence: u64, op: usize, key: &Bytes, value: Option<&Bytes>) -> Option<usize> {
        debug_assert!(sequence >= self.newest, "proposals change the overlay in sequence order");
        self.newest = sequence;
        self.bytes += weight(key, value);
        if let Some(savepoint) = self.savepoints.last_mut() {
            savepoint.note(sequence, key, self.effects.get(key));
        }
        let (hash, value) = (self.effects.hash(key), value.cloned());
        if let Some(e) = self.effects.get_mut(hash, key) {
            self.bytes -= weight(key, e.value.as_ref());
            e.value = value;
            if e.sequence == sequence {
                return Some(e.op);
            }
            (e.sequence, e.op) = (sequence, op);
            self.order.push_back((sequence, hash));
            return None;
        }
        self.order.push_back((sequence, hash));
        self.effects.insert(hash, key.clone(), Effect { sequence, op, value });
        None
    }

    /// Sets the batch index of `key`'s change to `op`, and returns the old index.
    pub(crate) fn renumber(&mut self, key: &[u8], op: usize) -> Option<usize> {
        self.effects.get_mut(self.effects.hash(key), key).map(|e| std::mem::replace(&mut e.op, op))
    }

    /// Records that proposal `sequence` deletes `start..end`.
    pub(crate) fn insert_range(&mut self, sequence: u64, start: Bytes, end: Bytes) {
        debug_assert!(sequence >= self.newest, "proposals change the overlay in sequence order");
        self.newest = sequence;
        let inside: Vec<Bytes> = self.effects.range(&start, &end).map(|(k, _)| k.clone()).collect();
        for key in inside {
            if let Some(savepoint) = self.savepoints.last_mut() {
                savepoint.note(sequence, &key, self.effects.get(&key));
            }
            if let Some(old) = self.effects.remove(&key) {
                self.bytes -= weight(&key, old.value.as_ref());
            }
        }
        self.tombstones.push_back(Tombstone { sequence, start, end });
    }
}

fn weight(key: &Bytes, value: Option<&Bytes>) -> usize {
    key.len() + value.map_or(0, Bytes::len)
}

/// A base view with an overlay above it.
#[derive(Clone, Copy)]
pub struct Merged<'a> {
    base: &'a dyn View,
    overlay: &'a Overlay,
}

impl<'a> Merged<'a> {
    /// `base` as it will be once everything in `overlay` is applied.
    #[must_use]
    pub fn new(base: &'a dyn View, overlay: &'a Overlay) -> Merged<'a> {
        Merged { base, overlay }
    }

    /// Merges pending effects into a scan in either direction. `before` is how a key compares with a later one.
    fn merge<'e>(
        &self,
        mut pending: std::iter::Peekable<impl Iterator<Item = (&'e Bytes, &'e Effect)>>,
        before: Ordering,
        scan: impl FnOnce(Visit<'_>) -> Result<(), EngineError>,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        let mut stopped = false;
        scan(&mut |key, value| {
            let mut decided = false;
            while let Some((k, e)) = pending.next_if(|(k, _)| k.as_ref().cmp(key) == before || k.as_ref() == key) {
                decided = k.as_ref() == key;
                if let Some(v) = &e.value
                    && visit(k, v).is_break()
                {
                    stopped = true;
                    return ControlFlow::Break(());
                }
            }
            if decided || self.overlay.covering(key).is_some() {
                return ControlFlow::Continue(());
            }
            let flow = visit(key, value);
            stopped = flow.is_break();
            flow
        })?;
        while let Some((k, e)) = pending.next().filter(|_| !stopped) {
            if let Some(v) = &e.value
                && visit(k, v).is_break()
            {
                break;
            }
        }
        Ok(())
    }
}

impl View for Merged<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.overlay.get(key) {
            Hit::Decided(_, value) => Ok(value.cloned()),
            Hit::Miss => self.base.get(key),
        }
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        if self.overlay.is_empty() {
            return self.base.scan(start, end, visit);
        }
        let pending = self.overlay.effects.range(start, end).peekable();
        self.merge(pending, Ordering::Less, |v| self.base.scan(start, end, v), visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        if self.overlay.is_empty() {
            return self.base.scan_reverse(start, end, visit);
        }
        let pending = self.overlay.effects.range(start, end).rev().peekable();
        self.merge(pending, Ordering::Greater, |v| self.base.scan_reverse(start, end, v), visit)
    }
}

#[cfg(test)]
mod tests;
