//! Locks on keys and on whole shards.

use super::record::{PREPARE_PREFIX, PrepareRecord, scan_records};
use crate::records::{Name, key_hash, meta_position};
use bytes::Bytes;
use command::{Command, KeyPosition, SlotRange};
use prost::Message;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};
use stdx::ShardId;
use storage::{EngineError, View};

/// Identifies one attempt of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct TransactionId {
    #[prost(uint32, tag = 1)]
    shard: u32,
    #[prost(uint64, tag = 2)]
    term: u64,
    #[prost(fixed64, tag = 3)]
    number: u64,
}

impl TransactionId {
    /// `number` must be random, because a forced recovery can repeat a term.
    #[must_use]
    pub fn new(coordinator: ShardId, term: u64, number: u64) -> TransactionId {
        TransactionId { shard: coordinator.0, term, number }
    }

    /// The shard whose log decides the transaction.
    #[must_use]
    pub fn coordinator(self) -> ShardId {
        ShardId(self.shard)
    }
}

/// What one holder locks. A key is locked in all databases. Even a set without keys conflicts with a lock on the whole shard, which
/// protects functions and settings.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LockSet {
    /// The slot and hash of each key, ascending.
    #[prost(uint64, repeated, tag = 1)]
    positions: Vec<u64>,
    /// Whether it covers the whole shard.
    #[prost(bool, tag = 2)]
    pub is_whole: bool,
    /// Whether the holder may write.
    #[prost(bool, tag = 3)]
    pub is_exclusive: bool,
}

fn position(key: &[u8]) -> u64 {
    packed(KeyPosition::of(key))
}

fn packed(KeyPosition { slot, hash }: KeyPosition) -> u64 {
    u64::from(slot.0) << 32 | u64::from(hash)
}

impl LockSet {
    /// Locks on some keys.
    pub fn of_keys<'a>(keys: impl IntoIterator<Item = &'a Bytes>, is_exclusive: bool) -> LockSet {
        let mut positions = Vec::from_iter(keys.into_iter().map(|key| position(key)));
        positions.sort_unstable();
        LockSet { positions, is_whole: false, is_exclusive }
    }

    /// A lock on the whole shard.
    #[must_use]
    pub fn whole(is_exclusive: bool) -> LockSet {
        LockSet { positions: Vec::new(), is_whole: true, is_exclusive }
    }

    /// Adds the locks of `other`.
    pub fn extend(&mut self, other: &LockSet) {
        // A script that follows a chain adds one key at a time.
        if let [position] = other.positions[..] {
            if let Err(at) = self.positions.binary_search(&position) {
                self.positions.insert(at, position);
            }
        } else if !other.positions.is_empty() {
            self.positions.extend(&other.positions);
            self.positions.sort();
            self.positions.dedup();
        }
        self.is_whole |= other.is_whole;
        self.is_exclusive |= other.is_exclusive;
    }

    /// Whether two holders cannot have these sets at once.
    #[must_use]
    pub fn conflicts_with(&self, other: &LockSet) -> bool {
        let (small, large) = if self.positions.len() < other.positions.len() { (self, other) } else { (other, self) };
        (self.is_exclusive || other.is_exclusive)
            && (self.is_whole || other.is_whole || small.positions.iter().any(|position| large.covers(*position)))
    }

    /// Whether it covers a key.
    #[must_use]
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.covers(position(key))
    }

    /// Whether it covers a key in these slots.
    #[must_use]
    pub fn reaches(&self, slots: SlotRange) -> bool {
        let first = self.positions.partition_point(|position| position >> 32 < slots.start.into());
        self.is_whole || self.positions.get(first).is_some_and(|position| position >> 32 <= slots.end.into())
    }

    fn covers(&self, position: u64) -> bool {
        self.is_whole || self.positions.binary_search(&position).is_ok()
    }
}

/// A leader's lock table. Invariant: no two holders conflict.
#[derive(Debug, Default)]
pub struct Locks {
    holders: BTreeMap<TransactionId, LockSet>,
    /// The keys whose elements are about to go to blocked commands, each with the number of its reservations.
    reserved: BTreeMap<u64, usize>,
    /// Set while a request's keys are checked as it names them: whether it may write.
    pub(super) guard: Option<bool>,
    /// The privacy backfill has stopped at a locked key.
    pub has_stopped_backfill: bool,
}

impl Locks {
    /// Whether nothing is locked or reserved.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.holders.is_empty() && self.reserved.is_empty()
    }

    /// Keeps clients from changing a key until `unreserve`. A reservation conflicts with no holder.
    pub fn reserve(&mut self, key: &[u8]) {
        *self.reserved.entry(position(key)).or_default() += 1;
    }

    /// Ends one reservation of a key.
    pub fn unreserve(&mut self, key: &[u8]) {
        if let Entry::Occupied(mut count) = self.reserved.entry(position(key)) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// The number of reservations.
    #[must_use]
    pub fn reservations(&self) -> usize {
        self.reserved.values().sum()
    }

    /// Whether `wanted` names a reserved key, and may change it. A lock on the whole shard could wait for ever, so it is exempt.
    #[must_use]
    pub fn is_reserved(&self, wanted: &LockSet) -> bool {
        let names_one = || wanted.positions.iter().any(|position| self.reserved.contains_key(position));
        wanted.is_exclusive && !wanted.is_whole && !self.reserved.is_empty() && names_one()
    }

    /// Whether a key is reserved.
    pub(super) fn has_reserved(&self, name: &Name) -> bool {
        self.reserved.contains_key(&meta_position(name.record()))
    }

    /// The holders and their locks.
    pub fn iter(&self) -> impl Iterator<Item = (&TransactionId, &LockSet)> {
        self.holders.iter()
    }

    /// Whether no holder but `own` conflicts with `wanted`.
    #[must_use]
    pub fn admits(&self, wanted: &LockSet, own: Option<TransactionId>) -> bool {
        self.holders.iter().all(|(id, held)| Some(*id) == own || !held.conflicts_with(wanted))
    }

    /// Adds to the locks of a transaction.
    pub fn acquire(&mut self, id: TransactionId, locks: &LockSet) {
        debug_assert!(self.admits(locks, Some(id)), "no two holders conflict");
        self.holders.entry(id).or_default().extend(locks);
    }

    /// Drops the locks of a transaction, and returns them.
    pub fn release(&mut self, id: TransactionId) -> LockSet {
        self.holders.remove(&id).unwrap_or_default()
    }

    /// The locks of a transaction.
    ///
    /// # Panics
    /// When it holds none.
    #[must_use]
    pub fn of(&self, id: TransactionId) -> LockSet {
        self.holders.get(&id).cloned().expect("a transaction prepares under its locks")
    }

    /// Whether a holder keeps others from reading the key or, with `writes`, from changing it.
    pub(crate) fn blocks(&self, name: &Name, writes: bool) -> bool {
        self.holders.values().any(|held| (writes || held.is_exclusive) && held.covers(meta_position(name.record())))
    }
}

/// The locks of the prepare records in a replica's applied state, for readers that bypass the worker.
#[derive(Debug, Default)]
pub struct PreparedLocks {
    by_record: RwLock<BTreeMap<Bytes, LockSet>>,
    has_any: AtomicBool,
}

impl PreparedLocks {
    pub(crate) fn read(view: &dyn View) -> Result<BTreeMap<Bytes, LockSet>, EngineError> {
        let records = scan_records::<PrepareRecord>(view, PREPARE_PREFIX)?;
        Ok(records.into_iter().map(|(key, record)| (key, record.locks)).collect())
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut BTreeMap<Bytes, LockSet>)) {
        let mut by_record = self.by_record.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut by_record);
        self.has_any.store(!by_record.is_empty(), Ordering::Release);
    }

    /// Follows a put or a delete that is being applied.
    #[inline]
    pub(crate) fn observe(&self, key: &[u8], value: Option<&Bytes>) {
        if key.starts_with(&PREPARE_PREFIX) {
            // The leader quarantines its replica when it loads a record that does not decode.
            let decode = |value: &Bytes| PrepareRecord::decode(value.clone()).map_or(LockSet::whole(true), |r| r.locks);
            self.change(|by_record| match value.map(decode) {
                Some(locks) => drop(by_record.insert(Bytes::copy_from_slice(key), locks)),
                None => drop(by_record.remove(key)),
            });
        }
    }

    /// A hash of each prepared transaction's ID.
    #[must_use]
    pub fn transactions(&self) -> Vec<u64> {
        self.by_record.read().unwrap_or_else(PoisonError::into_inner).keys().map(|key| key_hash(key).into()).collect()
    }

    /// Whether all prepare records name this coordinator. A shard's pins name the shard itself, and no other record does.
    #[must_use]
    pub fn are_all_of(&self, coordinator: ShardId) -> bool {
        let is_of = |key: &Bytes| {
            TransactionId::decode(&key[PREPARE_PREFIX.len()..]).is_ok_and(|id| id.coordinator() == coordinator)
        };
        self.is_empty() || self.by_record.read().unwrap_or_else(PoisonError::into_inner).keys().all(is_of)
    }

    /// Whether the replica has no prepare record.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Acquire)
    }

    /// Whether a prepared transaction may have changed what a read-only command sees.
    #[inline]
    #[must_use]
    pub fn blocks(&self, read: &Command) -> bool {
        !self.is_empty() && self.conflicts_with(read)
    }

    fn conflicts_with(&self, read: &Command) -> bool {
        let wanted = if read.spec.has_keys() { LockSet::of_keys(read.keys(), false) } else { LockSet::whole(false) };
        let by_record = self.by_record.read().unwrap_or_else(PoisonError::into_inner);
        by_record.values().any(|held| held.conflicts_with(&wanted))
    }

    /// The same for a read of the keys at these positions.
    pub fn blocks_any(&self, mut keys: impl Iterator<Item = KeyPosition>) -> bool {
        if self.is_empty() {
            return false;
        }
        let by_record = self.by_record.read().unwrap_or_else(PoisonError::into_inner);
        keys.any(|key| by_record.values().any(|held| held.is_exclusive && held.covers(packed(key))))
    }
}
