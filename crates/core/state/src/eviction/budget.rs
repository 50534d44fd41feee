//! A namespace's memory limit and one shard's usage, stored in one record of the shard.
//!
//! Usage is the logical size: the keys and values of Meta and Sub records. It is counted only while there is a limit or
//! a storage quota. When one is set, the shard is scanned once in bounded steps. Records below the scan position are
//! counted with each change, and the others when the scan reaches them. The record is replicated, so a new leader
//! continues.
//!
//! Invariant: `bytes` is the size of the counted records below `reached` (see `Budget::recount`).

use super::policy::Policy;
use super::rations::Others;
use crate::records::{Kind, damaged};
use crate::sweep::{POSITION_BYTES, weight};
use bytes::Bytes;
use command::{SLOT_COUNT, SlotRange};
use std::ops::ControlFlow;
use stdx::codec::{Put, Reader};
use storage::{EngineError, View};

/// The size of an empty shard, in bytes: a limit below it admits no write.
const SHARD_BYTES: u64 = 1024;

/// `maxmemory-samples` of Redis.
const SAMPLES: u8 = 5;

/// The record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Budget {
    /// `maxmemory` of the whole namespace in bytes; 0 for none.
    pub limit: u64,
    /// Shards that share it evenly.
    pub shards: u16,
    /// `maxmemory-policy`.
    pub policy: Policy,
    /// `maxmemory-samples`.
    pub samples: u8,
    /// Keys evicted so far.
    pub evicted: u64,
    /// Records counted so far, bytes.
    bytes: u64,
    /// The estimated part of `bytes` that awaits background deletion.
    waste: u64,
    /// Records before this key are counted.
    reached: Bytes,
    /// The size is counted for a storage quota, even without a limit. Needs cluster version 23.
    has_quota: bool,
    /// In a `single` namespace of several shards: what is known of the others. It is not logged.
    pub elsewhere: Option<Others>,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget {
            limit: 0,
            shards: 1,
            policy: Policy::NoEviction,
            samples: SAMPLES,
            evicted: 0,
            bytes: 0,
            waste: 0,
            reached: Bytes::new(),
            has_quota: false,
            elsewhere: None,
        }
    }
}

/// The record's key.
pub(crate) const BUDGET_KEY: [u8; 1] = [Kind::Budget as u8];

/// The range of the counted records.
const FIRST: [u8; 1] = [Kind::Meta as u8];
const END: [u8; 1] = [Kind::Expiry as u8];

impl Budget {
    /// One of `shards` shards that hold `limit` bytes together.
    #[must_use]
    pub fn new(limit: u64, shards: u16, policy: Policy) -> Budget {
        Budget { limit, shards: shards.max(1), policy, ..Budget::default() }
    }

    /// The budget of a shard; without a record there is no limit.
    ///
    /// # Errors
    /// When the engine cannot read, or the record does not decode.
    pub fn read(view: &dyn View) -> Result<Budget, EngineError> {
        view.get(&BUDGET_KEY)?.map_or_else(|| Ok(Budget::default()), Budget::decode)
    }

    pub(crate) fn decode(value: Bytes) -> Result<Budget, EngineError> {
        let cut = |_| damaged("a budget that is cut short");
        let mut r = Reader::new(value);
        let (limit, shards) = (r.varint().map_err(cut)?, r.varint().map_err(cut)?);
        let (policy, samples) = (r.u8().map_err(cut)?, r.u8().map_err(cut)?);
        Ok(Budget {
            limit,
            shards: u16::try_from(shards).ok().filter(|n| *n > 0).ok_or_else(|| damaged("a budget of no shards"))?,
            policy: Policy::of_number(policy).ok_or_else(|| damaged("a budget with an unknown policy"))?,
            samples,
            evicted: r.varint().map_err(cut)?,
            bytes: r.varint().map_err(cut)?,
            waste: r.varint().map_err(cut)?,
            reached: r.bytes().map_err(cut)?,
            has_quota: r.remaining() > 0 && r.u8().map_err(cut)? == 1,
            elsewhere: None,
        })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_varint(self.limit);
        out.put_varint(u64::from(self.shards));
        out.extend_from_slice(&[self.policy as u8, self.samples]);
        for number in [self.evicted, self.bytes, self.waste] {
            out.put_varint(number);
        }
        out.put_bytes(&self.reached);
        out.extend(self.has_quota.then_some(1));
        out.into()
    }

    /// The logical size of the shard's data, bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        SHARD_BYTES + self.live_bytes()
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.waste)
    }

    /// Marks all other bytes as garbage.
    pub(crate) fn set_live_bytes(&mut self, live: u64) {
        self.waste = self.bytes.saturating_sub(live);
    }

    /// Whether the shard must evict, or refuse to grow.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.limit > 0 && self.elsewhere.map_or_else(|| self.is_over_share(), |others| self.is_exceeded_with(others))
    }

    pub(super) fn is_over_share(&self) -> bool {
        self.size() > self.limit / u64::from(self.shards)
    }

    /// Whether the shard exceeds its share under the policy `noeviction`.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_exceeded() && self.policy == Policy::NoEviction
    }

    /// Whether the size is counted.
    #[must_use]
    pub fn is_counting(&self) -> bool {
        self.limit > 0 || self.has_quota
    }

    /// Changes the limit.
    pub(crate) fn set_limit(&mut self, limit: u64, shards: u16) {
        (self.limit, self.shards) = (limit, shards.max(1));
        self.drop_unused_count();
    }

    /// Notes whether the namespace has a storage quota.
    pub(crate) fn set_has_quota(&mut self, has_quota: bool) {
        self.has_quota = has_quota;
        self.drop_unused_count();
    }

    /// A count that misses later changes must not be continued.
    fn drop_unused_count(&mut self) {
        if !self.is_counting() {
            self.restart_count();
        }
    }

    /// The counted bytes and their real number, which are equal in a correct shard. It reads all counted records.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn recount(&self, view: &dyn View) -> Result<(u64, u64), EngineError> {
        let mut bytes = 0;
        view.scan(&FIRST, &END, &mut |key, value| {
            bytes += if self.counts(key) { key.len() + value.len() } else { 0 };
            ControlFlow::Continue(())
        })?;
        Ok((self.bytes, bytes as u64))
    }

    /// Sets the shard's share by its slots. Shares are unit fractions, so most are rounded up.
    pub(crate) fn share_by(&mut self, slots: SlotRange) {
        let width = slots.end.saturating_sub(slots.start) + 1;
        self.shards = (SLOT_COUNT + width / 8) / width;
    }

    /// Halves the shard's share, after a split.
    pub(crate) fn halve(&mut self) {
        self.shards = self.shards.saturating_mul(2);
    }

    /// Adds the share (1/`one_in`) of an absorbed shard, rounding the sum down.
    pub(crate) fn add_share(&mut self, one_in: u16) {
        let (own, other) = (u32::from(self.shards), u32::from(one_in));
        self.shards = u16::try_from((own * other).div_ceil(own + other)).unwrap_or(self.shards);
    }

    /// Restarts the count, because the shard's contents were replaced.
    pub(crate) fn count_anew(&mut self) {
        self.evicted = 0;
        self.restart_count();
    }

    /// Restarts the count, because the shard's slots have changed.
    pub(crate) fn restart_count(&mut self) {
        (self.bytes, self.waste, self.reached) = (0, 0, Bytes::new());
    }

    /// Whether a record is among those counted so far.
    pub(crate) fn counts(&self, key: &[u8]) -> bool {
        self.is_counting() && FIRST[..] <= *key && *key < self.reached[..]
    }

    /// The first key of the records that are counted, and the end of their range.
    pub(crate) fn counted_range() -> (&'static [u8], &'static [u8]) {
        (&FIRST, &END)
    }

    /// Whether everything is counted.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.is_counting() || self.reached == END[..]
    }

    /// Accounts for a record whose size changes from `old` to `new` bytes.
    pub(crate) fn change(&mut self, old: usize, new: usize) {
        self.bytes = (self.bytes + new as u64).saturating_sub(old as u64);
    }

    /// Marks about `bytes` as garbage.
    pub(crate) fn discard(&mut self, bytes: u64) {
        self.waste += bytes;
    }

    /// Marks the fraction `part / total` of the live bytes as garbage.
    pub(crate) fn discard_part(&mut self, part: u64, total: u64) {
        let live = u128::from(self.live_bytes());
        self.waste += u64::try_from(live * u128::from(part) / u128::from(total.max(1))).unwrap_or(u64::MAX);
    }

    /// Accounts for `bytes` of deleted garbage.
    pub(crate) fn swept(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.waste = self.waste.saturating_sub(bytes);
    }

    /// Resets the garbage estimate, once no garbage is left. `uncounted` bytes go on counting as garbage.
    pub(crate) fn all_swept(&mut self, uncounted: u64) {
        self.waste = self.waste.min(uncounted);
    }

    /// Counts the next `max` records of `view`, and returns how many there were.
    pub(crate) fn count(&mut self, view: &dyn View, max: usize) -> Result<usize, EngineError> {
        let start = if self.reached.is_empty() { Bytes::from_static(&FIRST) } else { self.reached.clone() };
        let (mut records, mut bytes, mut reached) = (0, 0, Bytes::from_static(&END));
        let mut previous = Vec::new();
        view.scan(&start, &END, &mut |key, value| {
            // The position is logged with every entry, so it is truncated. Keys with the same truncation are counted
            // together.
            let position = &key[..key.len().min(POSITION_BYTES)];
            if records == max && position != previous {
                reached = Bytes::copy_from_slice(position).max(start.clone());
                return ControlFlow::Break(());
            }
            position.clone_into(&mut previous);
            records = max.min(records + weight(key.len() + value.len()));
            bytes += key.len() + value.len();
            ControlFlow::Continue(())
        })?;
        self.bytes += bytes as u64;
        self.reached = reached;
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, Policy};
    use bytes::Bytes;

    #[test]
    fn golden_bytes() {
        let budget = Budget {
            limit: 300,
            shards: 16,
            policy: Policy::VolatileTtl,
            samples: 5,
            evicted: 1,
            bytes: 2,
            waste: 3,
            reached: Bytes::from_static(b"0"),
            has_quota: false,
            elsewhere: None,
        };
        let with_quota = Budget { has_quota: true, ..budget.clone() };
        assert_eq!(with_quota.encode(), [&budget.encode()[..], &[1]].concat());
        assert_eq!(Budget::decode(with_quota.encode()).unwrap(), with_quota);
        assert_eq!(budget.encode(), &b"\xac\x02\x10\x07\x05\x01\x02\x03\x010"[..]);
        assert_eq!(Budget::decode(budget.encode()), Ok(budget));
        for bad in [&b""[..], b"\x00\x00\x00\x05\x00\x00\x00\x00", b"\x00\x01\x08\x05\x00\x00\x00\x00"] {
            assert!(Budget::decode(Bytes::copy_from_slice(bad)).is_err());
        }
    }
}
