//! Splitting a shard: the records that move with a slot range, and the entries that both shards log.
//!
//! ```text
//!   source                                               new shard
//!     records in key order, and their later changes ───▶ take: the same records, and the last part's mark
//!     give: its remaining slots, and the new owner       …
//!     (the moved records are garbage)               ───▶ open: owns the slots
//! ```
//!
//! Invariants:
//! - The copy cursor never moves back. Every change of a record below the cursor is queued, in log order.
//! - `changed_bytes` is the total size of the queued changes.
//! - The slots that the source keeps lie below those that it gives away.
//!
//! Not here: the sequencing of these steps (crate `node`).

use crate::directory::read_directory;
use crate::eviction::{BUDGET_KEY, Budget};
use crate::records::{self, KeyBuf, Kind, Name, damaged, slot_of_record, slots_range, successor};
use bytes::Bytes;
pub use command::Mark;
use command::{Slot, SlotRange, put_slots, read_slots};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use stdx::ShardId;
use stdx::codec::{DecodeError, Put, Reader};
use storage::{Batch, EngineError, Op, OpRef, View};

// The second byte of a split record's key. Persisted: never reuse one.
const HELD: u8 = 0x01;
const GIVEN: u8 = 0x02;
const WITHHELD: u8 = 0x03;
const TAKEN: u8 = 0x04;
pub(crate) const RECEIVED: u8 = 0x05;
pub(crate) const SENT: u8 = 0x06;

/// The key of the shard's slot range. Without the record, the shard was never split and the cluster map applies.
pub(crate) const HELD_KEY: [u8; 2] = [Kind::Split as u8, HELD];
const GIVEN_KEY: [u8; 2] = [Kind::Split as u8, GIVEN];
const WITHHELD_KEY: [u8; 2] = [Kind::Split as u8, WITHHELD];
const TAKEN_KEY: [u8; 2] = [Kind::Split as u8, TAKEN];

/// The most records that one part of a copy scans, including skipped ones: a few milliseconds.
const SCANNED_MAX: usize = 20_000;
/// Records that one step of emptying a shard deletes.
const CLEARED_MAX: usize = 10_000;

/// Slots that a split gave away. The record stays until all nodes route them to the new shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Given {
    /// The new shard.
    pub to: ShardId,
    /// The last part of the copy.
    pub last: Mark,
    /// The slots.
    pub slots: SlotRange,
}

/// The progress of a copy in the shard that is being formed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Taken {
    /// The latest part.
    pub mark: Mark,
    /// Whether it completes the copy.
    pub is_last: bool,
}

pub(crate) fn read_record<T>(
    view: &dyn View,
    key: &[u8],
    read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<Option<T>, EngineError> {
    let Some(value) = view.get(key)? else { return Ok(None) };
    read(&mut Reader::new(value)).map(Some).map_err(|_| damaged("a record about a split does not decode"))
}

/// The slots that a shard owns; `None` if the cluster map applies.
///
/// # Errors
/// When the engine cannot read, as everywhere here.
pub fn held(view: &dyn View) -> Result<Option<SlotRange>, EngineError> {
    read_record(view, &HELD_KEY, read_slots)
}

/// The slots that the shard gave away, while some nodes may still route them here.
///
/// # Errors
/// As `held`.
pub fn given(view: &dyn View) -> Result<Option<Given>, EngineError> {
    view.get(&GIVEN_KEY)?.map_or(Ok(None), |value| given_after(&GIVEN_KEY, &value))
}

/// The slots that a put gives away, if its key is `GIVEN_KEY`.
pub(crate) fn given_after(key: &[u8], value: &Bytes) -> Result<Option<Given>, EngineError> {
    let read = |r: &mut Reader| {
        let to = ShardId(u32::try_from(r.varint()?).map_err(|_| DecodeError::Malformed("a shard"))?);
        Ok::<_, DecodeError>(Given { to, last: Mark::read(r)?, slots: read_slots(r)? })
    };
    let given = (*key == GIVEN_KEY).then(|| read(&mut Reader::new(value.clone())));
    given.transpose().map_err(|_| damaged("a record about a split does not decode"))
}

/// Whether the shard has logged that it will never give slots to shard `from`.
///
/// # Errors
/// As `held`.
pub fn is_withheld(view: &dyn View, from: ShardId) -> Result<bool, EngineError> {
    let latest = read_record(view, &WITHHELD_KEY, Reader::varint)?;
    Ok(latest.is_some_and(|latest| u64::from(from.0) <= latest))
}

/// The progress of the copy into a shard that is being formed.
///
/// # Errors
/// As `held`.
pub fn taken(view: &dyn View) -> Result<Option<Taken>, EngineError> {
    read_record(view, &TAKEN_KEY, |r| Ok(Taken { mark: Mark::read(r)?, is_last: r.u8()? != 0 }))
}

/// The slot range that a put writes, if its key is `HELD_KEY`.
pub(crate) fn held_after(key: &[u8], value: &Bytes) -> Option<SlotRange> {
    if *key == HELD_KEY { read_slots(&mut Reader::new(value.clone())).ok() } else { None }
}

/// Whether a record is copied with these slots: their own records, namespace-wide records, and all stored replies.
#[must_use]
pub fn goes_with(key: &[u8], slots: SlotRange) -> bool {
    if let Some(slot) = slot_of_record(key) {
        return slots.contains(slot);
    }
    let is = |kind: Kind| key.first() == Some(&(kind as u8));
    let is_shared = [
        Kind::System,
        Kind::Directory,
        Kind::Script,
        Kind::Library,
        Kind::Budget,
        Kind::Replies,
        Kind::Privacy,
        Kind::Site,
    ]
    .into_iter()
    .any(is);
    // A flushed database leaves garbage in every slot.
    is_shared || is(Kind::Garbage) && matches!(records::Garbage::of_key(key), Some(records::Garbage::Keyspace(_)))
}

/// The key to seek to after a record outside `slots`, if its kind is ordered by slot.
fn seek_target(key: &[u8], slots: SlotRange) -> Option<KeyBuf> {
    let by_slot = [Kind::Count, Kind::Meta, Kind::Sub, Kind::Tag, Kind::HeadCell, Kind::MemberCell]
        .into_iter()
        .find(|kind| key.first() == Some(&(*kind as u8)))?;
    let (slot, keyspace) = (slot_of_record(key)?, key.get(1..5)?);
    if slot > Slot(slots.end) {
        return Some(successor(&key[..5]));
    }
    let keyspace = keyspace.iter().fold(0, |number, byte| number << 8 | u32::from(*byte));
    Some(slots_range(by_slot, keyspace, slots).0)
}

/// An online copy of some slots to another shard: their records in key order, plus every later change of a record that
/// was already sent. Applying all parts in order gives the slots' state as of the last part.
#[derive(Debug)]
pub struct Copying {
    slots: SlotRange,
    /// The first key that was not sent yet; `None` when all were.
    next: Option<Bytes>,
    /// Changes of records that were already sent.
    changes: VecDeque<Op>,
    changed_bytes: usize,
    /// Whether a database was flushed or swapped since it began.
    has_remapped: bool,
}

impl Copying {
    /// A copy that has sent nothing.
    #[must_use]
    pub fn new(slots: SlotRange) -> Copying {
        Copying { slots, next: Some(Bytes::new()), changes: VecDeque::new(), changed_bytes: 0, has_remapped: false }
    }

    /// Queues the relevant changes of applied batches. The caller must pass every batch, in order.
    pub fn note<'a>(&mut self, changes: impl IntoIterator<Item = OpRef<'a>>) {
        for change in changes {
            let is_relevant = match change {
                OpRef::Put(key, _) | OpRef::Delete(key) => {
                    self.has_remapped |= key.first() == Some(&(Kind::Directory as u8));
                    self.next.as_ref().is_none_or(|next| key < &next[..]) && goes_with(key, self.slots)
                }
                // The copy holds a subset of this shard's records, so any range delete is safe to replay.
                OpRef::DeleteRange(..) => true,
            };
            if is_relevant {
                let op = change.to_op();
                self.changed_bytes += size(&op);
                self.changes.push_back(op);
            }
        }
    }

    /// The next part, with about `max_bytes`; `view` is the shard as of the latest batch that was noted.
    ///
    /// # Errors
    /// As `held`.
    pub fn part(&mut self, view: &dyn View, max_bytes: usize) -> Result<Batch, EngineError> {
        let (mut ops, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes
            && let Some(op) = self.changes.pop_front()
        {
            bytes += size(&op);
            ops.push(op);
        }
        self.changed_bytes -= bytes;
        assert!(!self.changes.is_empty() || self.changed_bytes == 0, "an empty change queue counts no bytes");
        // The scan sees newer state than any queued change, so the queue is sent first.
        if self.changes.is_empty()
            && let Some(next) = self.next.clone()
        {
            self.next = read_records(view, self.slots, &next, max_bytes.saturating_sub(bytes), &mut ops)?;
            assert!(self.next.as_ref().is_none_or(|resume| *resume >= next), "the copy cursor never moves back");
        }
        Ok(Batch { ops })
    }

    /// Whether every record was sent, so that only changes remain.
    #[must_use]
    pub fn is_through(&self) -> bool {
        self.next.is_none()
    }

    /// Whether a database was flushed or swapped since the copy began.
    #[must_use]
    pub fn has_remapped(&self) -> bool {
        self.has_remapped
    }

    /// The size of the queued changes, in bytes.
    #[must_use]
    pub fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }
}

fn size(op: &Op) -> usize {
    match op {
        Op::Put(a, b) | Op::DeleteRange(a, b) => a.len() + b.len(),
        Op::Delete(key) => key.len(),
    }
}

/// Appends about `max_bytes` of the records that move with `slots`, starting at `from`. Returns the key to resume at;
/// `None` at the end.
fn read_records(
    view: &dyn View,
    slots: SlotRange,
    from: &[u8],
    max_bytes: usize,
    ops: &mut Vec<Op>,
) -> Result<Option<Bytes>, EngineError> {
    let end = records::REDIS_END;
    let (mut from, mut bytes, mut scanned) = (KeyBuf::from_slice(from), 0, 0);
    loop {
        let (mut next, mut is_full) = (None, false);
        view.scan(&from, &end, &mut |key, value| {
            is_full = bytes >= max_bytes || scanned >= SCANNED_MAX;
            if is_full {
                next = Some(KeyBuf::from_slice(key));
                return ControlFlow::Break(());
            }
            scanned += 1;
            if goes_with(key, slots) {
                bytes += key.len() + value.len();
                ops.push(Op::Put(Bytes::copy_from_slice(key), value.clone()));
                return ControlFlow::Continue(());
            }
            next = seek_target(key, slots);
            if next.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        match next {
            Some(next) if !is_full => from = next,
            next => return Ok(next.map(|next| Bytes::copy_from_slice(&next))),
        }
    }
}

/// The effects of the entry by which a shard gives slots away and keeps `left`. Their records become garbage.
///
/// # Errors
/// As `held`.
pub fn give(view: &dyn View, left: SlotRange, given: &Given) -> Result<Batch, EngineError> {
    assert!(left.end < given.slots.start, "a shard keeps no slot that it gives away");
    let mut record = Vec::new();
    record.put_varint(u64::from(given.to.0));
    given.last.put(&mut record);
    put_slots(given.slots, &mut record);
    let mut ops = vec![hold(left), put(&GIVEN_KEY, record)];
    ops.extend(discard_slots(view, given.slots)?);
    let mut budget = Budget::read(view)?;
    if budget.is_counting() {
        let (mut part, mut total) = (0, 0);
        for (slot, keys) in keys_by_slot(view)? {
            total += keys;
            part += if given.slots.contains(slot) { keys } else { 0 };
        }
        budget.halve();
        // The shards of a `single` namespace add up their sizes, so too high an estimate would evict keys.
        if crate::conversion::counts_by_slot(view)? {
            budget.restart_count()
        } else {
            budget.discard_part(part, total)
        }
        ops.push(Op::Put(Bytes::from_static(&BUDGET_KEY), budget.encode()));
    }
    Ok(Batch { ops })
}

/// Deletes the `Given` record, once all nodes route the slots to the new shard.
#[must_use]
pub fn clear_given() -> Batch {
    Batch { ops: vec![Op::Delete(Bytes::from_static(&GIVEN_KEY))] }
}

/// Records that the shard will never give slots to shard `from`, nor to any with a lower number.
#[must_use]
pub fn withhold(from: ShardId) -> Batch {
    let mut latest = Vec::new();
    latest.put_varint(u64::from(from.0));
    Batch { ops: vec![put(&WITHHELD_KEY, latest)] }
}

/// A part of a copy, plus the record of its arrival.
#[must_use]
pub fn take(mut part: Batch, taken: Taken) -> Batch {
    let mut record = Vec::new();
    taken.mark.put(&mut record);
    record.put_u8(u8::from(taken.is_last));
    part.ops.push(put(&TAKEN_KEY, record));
    part
}

/// Takes a step towards an empty shard; `None` when it is empty.
///
/// # Errors
/// As `held`.
pub fn clear(view: &dyn View) -> Result<Option<Batch>, EngineError> {
    let (mut records, mut end) = (0, Bytes::from_static(&[u8::MAX]));
    view.scan(&[], &end.clone(), &mut |key, _| {
        if records >= CLEARED_MAX {
            end = Bytes::copy_from_slice(key);
            return ControlFlow::Break(());
        }
        records += crate::sweep::weight(key.len());
        ControlFlow::Continue(())
    })?;
    Ok((records > 0).then(|| Batch { ops: vec![Op::DeleteRange(Bytes::new(), end)] }))
}

/// The effects of the entry after which a newly formed shard owns its slots.
///
/// # Errors
/// As `held`.
pub fn open(view: &dyn View, slots: SlotRange) -> Result<Batch, EngineError> {
    let mut ops = vec![hold(slots), Op::Delete(Bytes::from_static(&TAKEN_KEY))];
    let mut budget = Budget::read(view)?;
    if budget.is_counting() {
        budget.halve();
        budget.count_anew();
        ops.push(Op::Put(Bytes::from_static(&BUDGET_KEY), budget.encode()));
    }
    Ok(Batch { ops })
}

/// The change that sets the shard's slot range.
pub(crate) fn hold(slots: SlotRange) -> Op {
    let mut held = Vec::new();
    put_slots(slots, &mut held);
    put(&HELD_KEY, held)
}

pub(crate) fn put(key: &'static [u8], value: Vec<u8>) -> Op {
    Op::Put(Bytes::from_static(key), value.into())
}

/// How many keys each slot has.
///
/// # Errors
/// As `held`.
pub fn keys_by_slot(view: &dyn View) -> Result<Vec<(Slot, u64)>, EngineError> {
    let mut all = BTreeMap::new();
    for (_, keyspace) in used_databases(view)? {
        let (start, end) = records::count_range(keyspace);
        view.scan(&start, &end, &mut |key, value| {
            if let Some(slot) = slot_of_record(key) {
                *all.entry(slot).or_default() += value.as_ref().try_into().map_or(0, u64::from_be_bytes);
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(all.into_iter().collect())
}

/// Database 0 and every other one that has records, with their keyspaces.
pub(crate) fn used_databases(view: &dyn View) -> Result<Vec<(u16, u32)>, EngineError> {
    let keyspaces = read_directory(view)?;
    let mut stored = BTreeSet::from([keyspaces.get(0)]);
    for kind in [Kind::Count, Kind::Tag] {
        let mut from = Some(KeyBuf::from_slice(&[kind as u8]));
        while let Some(start) = from.take() {
            view.scan(&start, &[kind as u8 + 1], &mut |key, _| {
                stored.extend(records::keyspace_of_record(key));
                from = key.get(..5).map(successor);
                ControlFlow::Break(())
            })?;
        }
    }
    Ok((0..).zip(keyspaces.iter()).filter(|(_, keyspace)| stored.contains(keyspace)).collect())
}

/// The Garbage records for slots that another shard owns.
pub(crate) fn discard_slots(view: &dyn View, slots: SlotRange) -> Result<Vec<Op>, EngineError> {
    let discard = |(_, keyspace)| Op::Put(records::garbage_slots(keyspace, slots), Bytes::new());
    Ok(used_databases(view)?.into_iter().map(discard).collect())
}

/// The ranges of the Meta and Sub records in some slots.
///
/// # Errors
/// As `held`.
pub fn ranges(view: &dyn View, slots: SlotRange) -> Result<Vec<(KeyBuf, KeyBuf)>, EngineError> {
    let of_database = |(_, keyspace)| [Kind::Meta, Kind::Sub].map(|kind| slots_range(kind, keyspace, slots));
    Ok(used_databases(view)?.into_iter().flat_map(of_database).collect())
}

/// Whether a key's slot is among `held`.
pub(crate) fn holds(held: Option<SlotRange>, name: &Name) -> bool {
    held.is_none_or(|held| held.contains(Slot(name.slot())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use storage::MemEngine;

    #[test]
    fn golden_bytes() {
        let slots = SlotRange { start: 300, end: 16_383 };
        let mark = Mark { term: 7, copy: 1, part: 300 };
        let given = Given { to: ShardId(19), last: mark, slots };
        let view = MemEngine::new();
        let batch = give(&view, SlotRange { start: 0, end: 299 }, &given).unwrap();
        let (taken, withheld) = (take(Batch::default(), Taken { mark, is_last: true }), withhold(ShardId(300)));
        let all: BTreeMap<&[u8], &[u8]> = batch
            .ops
            .iter()
            .chain(&taken.ops)
            .chain(&withheld.ops)
            .map(|op| if let Op::Put(key, value) = op { (&key[..], &value[..]) } else { panic!("{op:?}") })
            .collect();
        let expected: [(&[u8], &[u8]); 5] = [
            (b"\x04\x04\x00\x00\x00\x00\x01\x2c\x3f\xff", b""),
            (b"\x09\x01", b"\x00\xab\x02"),
            (b"\x09\x02", b"\x13\x07\x01\xac\x02\xac\x02\xff\x7f"),
            (b"\x09\x03", b"\xac\x02"),
            (b"\x09\x04", b"\x07\x01\xac\x02\x01"),
        ];
        assert_eq!(all, BTreeMap::from(expected));
    }
}
