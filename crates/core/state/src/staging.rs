//! Reading and writing on a leader: the applied base, the overlay above it, and the batch that is being built.
//!
//! Invariants:
//! - Every change calls `allow_waiting` first. An evaluation that ends with a miss has changed nothing, and can
//!   restart.
//! - Savepoints nest: each `keep` or `undo` ends the innermost `save`.
//! - `sealed` ≤ the batch's length, and only changes from `sealed` on are replaced in place.

use crate::awaited::Awaited;
use crate::directory::{DATABASES, Keyspaces, read_directory};
use crate::eviction::BUDGET_KEY;
use crate::notifications::{Event, Notice, NotifyFlags};
use crate::overlay::{Hit, Merged, Overlay};
use crate::records::{self, FIRST_FLUSH_KEYSPACE, System};
use crate::touched::Touched;
use crate::watches::Watches;
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeSet;
use storage::{Batch, EngineError, Op, View, Visit, allow_waiting};

/// The entry under construction.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    pub(crate) sequence: u64,
    batch: Batch,
    size: usize,
    /// Changes written so far, coalesced ones included: tells whether a command had effects.
    pub(crate) writes: u64,
    /// Whether a Sub record was written since this was last reset.
    pub(crate) wrote_sub: bool,
    /// Whether a script has called a command that adds data since this was last reset.
    pub(crate) script_adds: bool,
    /// Changes before this index precede a range delete or a savepoint, and may not be replaced in place.
    sealed: usize,
    /// The counts to log.
    pub(crate) counts: BTreeSet<(u32, Option<u16>)>,
    version: bool,
    keyspace: bool,
    /// Messages to publish when the entry is applied.
    pub(crate) notices: Vec<Notice>,
    /// The budget changed.
    pub(crate) budget: bool,
    /// The changed keys, recorded only while client tracking is on.
    pub(crate) touched: Option<Touched>,
    /// Whether any key has changed.
    pub(crate) has_touched: bool,
    /// The entry is needed for its timestamp, even without changes.
    pub(crate) proves_time: bool,
    /// Open savepoints, innermost last.
    saved: Vec<Saved>,
}

/// The batch at a savepoint.
#[derive(Debug)]
struct Saved {
    ops: usize,
    size: usize,
    sealed: usize,
    writes: u64,
    notices: usize,
    counts: BTreeSet<(u32, Option<u16>)>,
}

/// Bytes that a change costs in an entry besides its key and value.
const OP_OVERHEAD: usize = 9;

impl Draft {
    pub(crate) fn new(sequence: u64) -> Draft {
        Draft { sequence, ..Draft::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batch.is_empty() && !self.proves_time && self.notices.is_empty()
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn reserve(&mut self, changes: usize) {
        self.batch.ops.reserve(changes);
    }

    fn push(&mut self, op: Op) {
        self.size += cost(&op);
        self.batch.ops.push(op);
    }

    /// Queues a message. It counts towards the entry's size, so that messages are bounded like changes.
    fn push_notice(&mut self, notice: Notice) {
        allow_waiting();
        self.size += OP_OVERHEAD + notice.channel.len() + notice.payload.len();
        self.notices.push(notice);
    }

    /// Whether the change at this index may be overwritten: no range delete and no savepoint follows it.
    fn is_open(&self, at: usize) -> bool {
        (self.sealed..self.batch.ops.len()).contains(&at)
    }

    /// Overwrites an earlier change of the same key: a counter that is incremented a hundred times in one entry is
    /// logged once.
    fn replace(&mut self, at: usize, op: Op) {
        debug_assert!(self.is_open(at), "a sealed change is not replaced in place");
        let slot = &mut self.batch.ops[at];
        self.size = self.size - cost(slot) + cost(&op);
        *slot = op;
    }
}

fn cost(op: &Op) -> usize {
    OP_OVERHEAD
        + match op {
            Op::Put(a, b) | Op::DeleteRange(a, b) => a.len() + b.len(),
            Op::Delete(k) => k.len(),
        }
}

/// One evaluation's access to the state.
pub(crate) struct Staging<'a> {
    pub(crate) base: &'a dyn View,
    pub(crate) overlay: &'a mut Overlay,
    pub(crate) watches: &'a mut Watches,
    pub(crate) awaited: &'a mut Awaited,
    pub(crate) draft: &'a mut Draft,
    /// The newest proposal whose effects were seen.
    pub(crate) observed: Cell<Option<u64>>,
}

impl Staging<'_> {
    /// Signals a changed key to WATCH, blocked clients and client tracking.
    #[inline]
    pub(crate) fn touch(&mut self, db: u16, key: &[u8]) {
        allow_waiting();
        self.watches.touch(db, key);
        self.awaited.touch(db, key);
        self.note(key);
    }

    /// Like `touch`, for the deletion of an expired key.
    pub(crate) fn touch_expired(&mut self, db: u16, key: &[u8]) {
        allow_waiting();
        self.watches.touch_expired(db, key);
        self.awaited.touch(db, key);
        self.note(key);
    }

    /// Signals to blocked clients and client tracking that any key of a database may change.
    pub(crate) fn touch_all(&mut self, db: u16) {
        allow_waiting();
        self.awaited.touch_all(db);
        self.note_all();
    }

    /// Makes tracking clients drop their caches.
    pub(crate) fn note_all(&mut self) {
        self.draft.has_touched = true;
        if let Some(touched) = &mut self.draft.touched {
            touched.note_all();
        }
    }

    #[inline(always)]
    fn note(&mut self, key: &[u8]) {
        self.draft.has_touched = true;
        if let Some(touched) = &mut self.draft.touched {
            touched.note(key);
        }
    }

    /// Queues a keyspace notification, if its class is enabled.
    #[inline]
    pub(crate) fn notify(&mut self, event: Event, db: u16, key: &[u8]) -> Result<(), EngineError> {
        let is_off = self.overlay.numbers.notified.is_some_and(|known| !known.is_enabled(event.class));
        if is_off { Ok(()) } else { self.notify_if_enabled(event, db, key) }
    }

    #[inline(never)]
    fn notify_if_enabled(&mut self, event: Event, db: u16, key: &[u8]) -> Result<(), EngineError> {
        let notified = self.notified()?;
        if notified.is_enabled(event.class) {
            notified.notices(event, db, key).for_each(|notice| self.draft.push_notice(notice));
        }
        Ok(())
    }

    /// Queues a script's message. It is published when the entry is applied, even if the entry has no changes.
    pub(crate) fn publish(&mut self, notice: Notice) {
        self.draft.writes += 1;
        self.draft.push_notice(notice);
    }

    /// The value of `notify-keyspace-events`.
    pub(crate) fn notified(&mut self) -> Result<NotifyFlags, EngineError> {
        if let Some(known) = self.overlay.numbers.notified {
            return Ok(known);
        }
        let known = NotifyFlags::read(self.base)?;
        self.overlay.numbers.notified = Some(known);
        Ok(known)
    }

    /// Sets `notify-keyspace-events`.
    pub(crate) fn set_notified(&mut self, notified: NotifyFlags) {
        self.put_number(&records::system_key(System::Notifications), notified.0);
        self.overlay.numbers.notified = Some(notified);
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.overlay.get(key) {
            Hit::Miss => self.base.get(key),
            Hit::Decided(sequence, value) => {
                self.observed.set(self.observed.get().max(Some(sequence)));
                Ok(value.cloned())
            }
        }
    }

    /// Like `get`, but an applied string without expiry or sub-records comes without its body.
    #[inline]
    pub(crate) fn get_to_replace(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.overlay.get(key) {
            Hit::Miss => self.base.get_abridged(key, &(records::Type::String as u8)),
            Hit::Decided(..) => self.get(key),
        }
    }

    /// Makes the reply depend on all pending proposals.
    pub(crate) fn observe_all(&self) {
        self.observed.set(self.observed.get().max(self.overlay.newest()));
    }

    /// Makes the reply depend on all pending proposals, because a scan also depends on absent keys.
    pub(crate) fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.observe_all();
        Merged::new(self.base, self.overlay).scan(start, end, visit)
    }

    /// As `scan`, in descending order.
    pub(crate) fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.observe_all();
        Merged::new(self.base, self.overlay).scan_reverse(start, end, visit)
    }

    /// Opens a savepoint, which `undo` rolls back to and `keep` releases.
    pub(crate) fn save(&mut self) {
        let draft = &mut *self.draft;
        let ops = draft.batch.ops.len();
        let counts = std::mem::take(&mut draft.counts);
        let notices = draft.notices.len();
        draft.saved.push(Saved { ops, size: draft.size, sealed: draft.sealed, writes: draft.writes, notices, counts });
        // Earlier changes must survive a rollback, so they are not replaced in place.
        draft.sealed = ops;
        self.overlay.save(ops);
    }

    /// Releases the innermost savepoint and keeps its changes.
    pub(crate) fn keep(&mut self) {
        debug_assert!(!self.draft.saved.is_empty(), "only an open savepoint is released");
        if let Some(saved) = self.draft.saved.pop() {
            let fresh = std::mem::replace(&mut self.draft.counts, saved.counts);
            self.draft.counts.extend(fresh);
            if self.draft.sealed == saved.ops {
                self.draft.sealed = saved.sealed;
                self.fold();
            }
        }
        self.overlay.keep();
    }

    /// Coalesces the changes since the innermost savepoint with earlier changes of the same keys, as `write` does
    /// without a savepoint. No range delete lies between them, so order does not matter: the last change fills each
    /// gap.
    fn fold(&mut self) {
        let draft = &mut *self.draft;
        for (key, earlier) in self.overlay.superseded(draft.sequence, draft.sealed) {
            let Some(place) = self.overlay.renumber(&key, earlier) else { continue };
            let op = draft.batch.ops.swap_remove(place);
            draft.size -= cost(&op);
            draft.replace(earlier, op);
            if let Some(Op::Put(moved, _) | Op::Delete(moved)) = draft.batch.ops.get(place) {
                self.overlay.renumber(moved, place);
            }
        }
    }

    /// Rolls back to the innermost savepoint. Watches on keys that were changed since stay dirty.
    pub(crate) fn undo(&mut self) {
        debug_assert!(!self.draft.saved.is_empty(), "only an open savepoint is rolled back");
        self.overlay.undo();
        // The reply must not wait for changes that will never be applied.
        self.observed.set(self.observed.get().min(self.overlay.newest()));
        let draft = &mut *self.draft;
        if let Some(saved) = draft.saved.pop() {
            draft.batch.ops.truncate(saved.ops);
            draft.notices.truncate(saved.notices);
            (draft.size, draft.sealed, draft.writes, draft.counts) =
                (saved.size, saved.sealed, saved.writes, saved.counts);
        }
    }

    /// The number of open savepoints.
    pub(crate) fn savepoints(&self) -> usize {
        self.draft.saved.len()
    }

    /// Rolls back until only `open` savepoints are left. An engine error leaves those of its command open.
    pub(crate) fn undo_to(&mut self, open: usize) {
        while self.savepoints() > open {
            self.undo();
        }
    }

    pub(crate) fn put(&mut self, key: Bytes, value: Bytes) {
        self.write(key, Some(value));
    }

    /// Puts a record whose key is the first `key_len` bytes. Its key and value share that allocation.
    pub(crate) fn put_joined(&mut self, record: Vec<u8>, key_len: usize) {
        let (key, value) = split_record(record, key_len);
        self.put(key, value);
    }

    pub(crate) fn delete(&mut self, key: Bytes) {
        self.write(key, None);
    }

    fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        allow_waiting();
        self.weigh(&key, value.as_ref());
        self.stage(key, value);
    }

    /// Puts or deletes a record whose present value has a known length, so that the budget need not read it.
    pub(crate) fn write_over(&mut self, key: Bytes, value: Option<Bytes>, old_len: Option<usize>) {
        allow_waiting();
        self.weigh_known(&key, value.as_ref(), old_len);
        self.stage(key, value);
    }

    #[inline(always)]
    fn stage(&mut self, key: Bytes, value: Option<Bytes>) {
        if self.overlay.numbers.relocation.is_some() {
            self.mirror(&key, value.as_ref());
        }
        let draft = &mut *self.draft;
        draft.writes += 1;
        draft.wrote_sub |= key.first() == Some(&(records::Kind::Sub as u8));
        let next = draft.batch.ops.len();
        let earlier = self.overlay.insert(draft.sequence, next, &key, value.as_ref());
        let replaced = earlier.filter(|at| draft.is_open(*at));
        if replaced != earlier {
            self.overlay.renumber(&key, next);
        }
        let op = match value {
            Some(value) => Op::Put(key, value),
            None => Op::Delete(key),
        };
        match replaced {
            Some(at) => draft.replace(at, op),
            None => draft.push(op),
        }
    }

    /// Deletes `start..end`; the caller has made sure that it holds a bounded number of keys.
    pub(crate) fn delete_range(&mut self, start: Bytes, end: Bytes) {
        allow_waiting();
        self.draft.writes += 1;
        self.overlay.insert_range(self.draft.sequence, start.clone(), end.clone());
        self.draft.push(Op::DeleteRange(start, end));
        self.draft.sealed = self.draft.batch.ops.len();
    }

    /// The keyspace of `db` as of the last proposal.
    #[inline(always)]
    pub(crate) fn keyspace(&mut self, db: u16) -> Result<u32, EngineError> {
        // Reads in a keyspace that a pending flush allocated depend on that flush.
        if let Hit::Decided(sequence, _) = self.overlay.get(&records::directory_key(db)) {
            self.observed.set(self.observed.get().max(Some(sequence)));
        }
        Ok(self.keyspaces()?.get(db))
    }

    #[inline]
    pub(crate) fn keyspaces(&mut self) -> Result<&mut Keyspaces, EngineError> {
        cached(&mut self.overlay.numbers.keyspaces, || read_directory(self.base))
    }

    /// Lists a database in the directory before anything is stored in it.
    pub(crate) fn register_database(&mut self, db: u16) -> Result<(), EngineError> {
        if db >= DATABASES && db >= self.keyspaces()?.databases() {
            self.set_keyspace(db, db.into())?;
        }
        Ok(())
    }

    fn set_keyspace(&mut self, db: u16, keyspace: u32) -> Result<(), EngineError> {
        self.keyspaces()?.set(db, keyspace);
        self.put(Bytes::copy_from_slice(&records::directory_key(db)), Bytes::copy_from_slice(&keyspace.to_be_bytes()));
        Ok(())
    }

    /// Gives `db` an empty keyspace and leaves the old one to background deletion.
    pub(crate) fn replace_keyspace(&mut self, db: u16) -> Result<(), EngineError> {
        let old = self.keyspace(db)?;
        let next = match self.overlay.numbers.next_keyspace {
            Some(n) => n,
            None => self.number(System::NextKeyspace)?.map_or(FIRST_FLUSH_KEYSPACE, |n| n as u32),
        };
        allow_waiting();
        self.overlay.numbers.next_keyspace = Some(next + 1);
        self.draft.keyspace = true;
        self.set_keyspace(db, next)?;
        self.put_garbage(records::garbage_keyspace(old));
        // Counts of the old keyspace go with its records; none may be written again.
        self.overlay.remove_counts(old);
        self.draft.counts.retain(|(keyspace, _)| *keyspace != old);
        Ok(())
    }

    /// Lets two databases exchange their keyspaces.
    pub(crate) fn swap_keyspaces(&mut self, a: u16, b: u16) -> Result<(), EngineError> {
        let (of_a, of_b) = (self.keyspace(a)?, self.keyspace(b)?);
        self.set_keyspace(a, of_b)?;
        self.set_keyspace(b, of_a)
    }

    /// Schedules background deletion of a keyspace or a collection.
    pub(crate) fn put_garbage(&mut self, key: Bytes) {
        self.put_garbage_until(key, Bytes::new());
    }

    /// Schedules background deletion of the sub-records from `start` to `end`, which are never accessed again.
    pub(crate) fn put_garbage_span(&mut self, start: &[u8], end: Bytes) {
        self.put_garbage_until(records::garbage_span(start), end);
    }

    /// Writes a garbage record.
    pub(crate) fn put_garbage_until(&mut self, key: Bytes, end: Bytes) {
        let head = &mut self.overlay.numbers.garbage_head;
        if key < *head {
            *head = key.clone();
        }
        self.put(key, end);
    }

    /// A version that no collection of this shard has or had. Collections that a merge brings may share theirs with a
    /// collection in another slot.
    pub(crate) fn allocate_version(&mut self) -> Result<u64, EngineError> {
        let version = self.next_version()?;
        self.raise_next_version(version + 1)?;
        Ok(version)
    }

    /// The version that `allocate_version` returns next.
    pub(crate) fn next_version(&mut self) -> Result<u64, EngineError> {
        let version = match self.overlay.numbers.next_version {
            Some(known) => known,
            None => self.number(System::NextVersion)?.unwrap_or(1),
        };
        Ok(*self.overlay.numbers.next_version.insert(version))
    }

    /// Rules out the versions below `next` for later allocations.
    pub(crate) fn raise_next_version(&mut self, next: u64) -> Result<(), EngineError> {
        let next = next.max(self.next_version()?);
        allow_waiting();
        (self.overlay.numbers.next_version, self.draft.version) = (Some(next), true);
        Ok(())
    }

    fn number(&self, which: System) -> Result<Option<u64>, EngineError> {
        self.get(&records::system_key(which))?.map(|v| decode_number(&v)).transpose()
    }

    /// Writes the changed counters and the budget, as absolute values.
    pub(crate) fn seal(&mut self) {
        debug_assert!(self.draft.saved.is_empty(), "every savepoint ends before its entry is sealed");
        while let Some((keyspace, slot)) = self.draft.counts.pop_first() {
            if let Some(n) = self.overlay.numbers.counts.get(&(keyspace, slot)).copied() {
                self.put_number(&records::count_key(keyspace, slot), n);
            }
        }
        if let Some(v) = self.overlay.numbers.next_version.filter(|_| self.draft.version) {
            self.put_number(&records::system_key(System::NextVersion), v);
        }
        if let Some(k) = self.overlay.numbers.next_keyspace.filter(|_| self.draft.keyspace) {
            self.put_number(&records::system_key(System::NextKeyspace), u64::from(k));
        }
        if let Some(budget) = self.overlay.numbers.budget.as_ref().filter(|_| self.draft.budget) {
            let record = budget.encode();
            self.put(Bytes::from_static(&BUDGET_KEY), record);
        }
        self.seal_numbering();
        (self.draft.version, self.draft.keyspace, self.draft.budget) = (false, false, false);
    }

    fn put_number(&mut self, key: &[u8], n: u64) {
        self.put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(&n.to_be_bytes()));
    }

    pub(crate) fn take_batch(&mut self) -> Batch {
        std::mem::take(&mut self.draft.batch)
    }
}

impl View for Staging<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Staging::get(self, key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        Staging::scan(self, start, end, visit)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        Staging::scan_reverse(self, start, end, visit)
    }
}

/// The first `key_len` bytes and the rest, which share one allocation.
#[inline]
pub(crate) fn split_record(record: impl Into<Bytes>, key_len: usize) -> (Bytes, Bytes) {
    let mut key = record.into();
    let value = key.split_off(key_len);
    (key, value)
}

/// A value that is read once per term. Only the check is inlined.
#[inline]
pub(crate) fn cached<T>(
    cell: &mut Option<T>,
    read: impl FnOnce() -> Result<T, EngineError>,
) -> Result<&mut T, EngineError> {
    #[cold]
    #[inline(never)]
    fn fill<T>(cell: &mut Option<T>, read: impl FnOnce() -> Result<T, EngineError>) -> Result<&mut T, EngineError> {
        Ok(cell.insert(read()?))
    }
    match cell {
        Some(known) => Ok(known),
        None => fill(cell, read),
    }
}

/// Decodes an eight-byte big-endian counter.
pub(crate) fn decode_number(value: &[u8]) -> Result<u64, EngineError> {
    let bytes: [u8; 8] = value.try_into().map_err(|_| records::damaged("a number is not eight bytes long"))?;
    Ok(u64::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests;
