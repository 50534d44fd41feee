//! A replica's applied state: what its machines may read.
//!
//! Invariants:
//! - The handle publishes `applied.index` and `is_quarantined`.
//! - A replica that `is_rebuilt`, or does not trust its log, is quarantined.

use super::Step;
use crate::shared::ShardHandle;
use crate::worker::entry::{Header, Stamp};
use bytes::Bytes;
use command::SlotRange;
use consensus::{Entry, EntryKind};
use state::Env;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::{NodeId, WallMs};
use storage::{Applied, EngineError, OpRef, Replica, View};

pub struct AppliedState {
    pub node: NodeId,
    pub handle: Arc<ShardHandle>,
    pub store: Arc<Replica>,
    pub applied: Applied,
    /// The slots that the records name; `None` if the cluster map's apply.
    pub slots: Option<SlotRange>,
    /// `slots` has changed since the replica last settled.
    pub(super) has_changed_slots: bool,
    pub is_quarantined: bool,
    /// A snapshot was installed since the replica was quarantined.
    pub(super) is_rebuilt: bool,
    /// False while the replica is rebuilt without its log.
    pub trusts_log: bool,
    /// Memberships that are not applied yet, each with the index from which it is in force.
    memberships: VecDeque<(u64, Bytes)>,
    /// The setting `databases`.
    databases: u16,
}

impl AppliedState {
    pub fn new(node: NodeId, handle: Arc<ShardHandle>, store: Arc<Replica>, databases: u16) -> AppliedState {
        let (applied, is_quarantined) = (store.applied(), handle.is_quarantined());
        handle.set_applied(applied.index);
        AppliedState {
            node,
            applied,
            slots: handle.held(),
            has_changed_slots: false,
            is_quarantined,
            is_rebuilt: false,
            trusts_log: !is_quarantined || store.is_quarantined(),
            memberships: VecDeque::new(),
            databases,
            handle,
            store,
        }
    }

    pub fn env(&self, db: u16, resp: u8, wall: WallMs) -> Env {
        let env = self.handle.env_at(db, resp, self.handle.held(), self.time_ms(wall), self.applied.stamp_ms);
        if env.allows(state::Formats::Extended) { Env { databases: self.databases, ..env } } else { env }
    }

    pub fn time_ms(&self, wall: WallMs) -> u64 {
        let time_ms = self.handle.time.advance_ms(wall, self.applied.stamp_ms);
        assert!(time_ms >= self.applied.stamp_ms, "a shard's time is never behind its log");
        time_ms
    }

    /// Reads the records. An offloaded replica holds no lock meanwhile, because a flush would wait for it, and readers for the flush.
    pub fn read<T>(&self, is_offloaded: bool, read: impl FnOnce(&dyn View) -> T) -> T {
        if is_offloaded { read(&self.store.long_read_view()) } else { read(&self.store.read()) }
    }

    /// Whether the shard has handed over all its slots. Its records must not change any more.
    pub fn is_retired(&self) -> bool {
        self.slots == Some(SlotRange::NONE)
    }

    /// A membership in force from `index` on, to be stored with the state there.
    pub(super) fn add_membership(&mut self, index: u64, encoded: Bytes) {
        self.memberships.push_back((index, encoded));
    }

    /// The entries that are not applied yet. A snapshot may have brought the replica past entries that the log delivers later.
    #[inline]
    pub(super) fn unapplied<'e>(&self, entries: &'e [Entry]) -> &'e [Entry] {
        &entries[entries.iter().take_while(|entry| entry.index <= self.applied.index).count()..]
    }

    /// Applies the next entries, and returns their changes. After a miss nothing has changed.
    #[inline]
    pub(super) fn apply<'e>(&mut self, entries: &'e [Entry], may_wait: bool) -> Result<Vec<OpRef<'e>>, EngineError> {
        // Most entries that a follower applies together have one change.
        let (mut changes, mut is_own) = (Vec::with_capacity(if entries.len() > 1 { entries.len() } else { 0 }), true);
        let (mut applied, mut is_rewound) = (self.applied.clone(), false);
        // Drop the memberships that a snapshot has superseded with its own.
        while self.memberships.front().is_some_and(|(at, _)| *at <= applied.index) {
            self.memberships.pop_front();
        }
        for entry in entries {
            assert_eq!(
                entry.index,
                applied.index + 1,
                "entries are applied one after another, none twice and none left out"
            );
            (applied.index, applied.term) = (entry.index, entry.term);
            if entry.kind == EntryKind::Normal && !entry.data.is_empty() {
                let decoded = Header::decode_with(&entry.data, &mut changes);
                let Header { proposer, stamp, .. } =
                    decoded.map_err(|e| self.diverged(format!("entry {}: {e}", entry.index)))?;
                is_own &= proposer == self.node;
                applied.stamp_ms = applied.stamp_ms.max(stamp.ms());
                if let Stamp::Rewind(time) = stamp {
                    // Readers of the earlier state still go by its stamp.
                    self.handle.time.reset();
                    (applied.stamp_ms, is_rewound) = (time.0, true);
                }
            }
        }
        let memberships = self.memberships.iter().take_while(|(at, _)| *at <= applied.index).count();
        if let Some((_, encoded)) = memberships.checked_sub(1).and_then(|last| self.memberships.get(last)) {
            applied.membership = encoded.clone();
        }
        if may_wait {
            self.read_deleted_ranges(&changes)?;
        }
        match &self.handle.local {
            Some(local) => {
                let observe = || {
                    local.directory.observe(changes.iter().copied());
                    // A rewind changes which keys have expired, so it is left out and counts as a write to all slots.
                    if self.handle.has_transactions() && !is_rewound {
                        local.writes.note(&changes, self.applied.index, applied.index);
                    }
                };
                self.store.apply_with(&changes, &applied, is_own, observe)?;
                local.streams.note(changes.iter().copied());
            }
            None => self.store.apply_with(&changes, &applied, is_own, || {})?,
        }
        if memberships > 0 {
            self.memberships.drain(..memberships);
        }
        self.advance_to(applied);
        Ok(changes)
    }

    /// Brings the keys of range deletions into memory, because applying reads them under the store's lock.
    fn read_deleted_ranges(&self, changes: &[OpRef<'_>]) -> Step {
        changes.iter().try_for_each(|change| match change {
            OpRef::DeleteRange(start, end) => {
                self.store.long_read_view().scan(start, end, &mut |_, _| ControlFlow::Continue(()))
            }
            OpRef::Put(..) | OpRef::Delete(_) => Ok(()),
        })
    }

    /// The store has reached `applied`.
    pub(super) fn advance_to(&mut self, applied: Applied) {
        self.applied = applied;
        self.handle.set_applied(self.applied.index);
        let slots = self.handle.held();
        self.has_changed_slots |= std::mem::replace(&mut self.slots, slots) != slots;
    }

    pub(super) fn check_invariants(&self) {
        let id = self.handle.id;
        assert_eq!(self.handle.applied(), self.applied.index, "{id}: the handle publishes the applied index");
        assert_eq!(self.handle.is_quarantined(), self.is_quarantined, "{id}: the handle publishes the quarantine");
        assert!(self.is_quarantined || !self.is_rebuilt, "{id}: only a quarantined replica is being rebuilt");
        assert!(self.is_quarantined || self.trusts_log, "{id}: a replica that distrusts its log serves nothing");
    }
}
