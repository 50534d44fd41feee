//! Merging a small shard into its neighbour: what of its records goes there, and the one entry of each log that says so.
//!
//! ```text
//!   the shard that ends                              its neighbour
//!     "it holds no slot"; nothing changes any more
//!     its estate: the records of its slots ────────▶ the same records in the keyspace that is in use there, and "it holds these slots, too"
//! ```
//!
//! Scripts and functions stay behind: every shard has those that were loaded. Not here: when which of it happens (crate `node`).

use crate::directory::read_directory;
use crate::eviction::{BUDGET_KEY, Budget};
use crate::records::privacy::POLICY_KEY;
use crate::records::{self, Garbage, Kind, System, in_keyspace, keyspace_of_record, replies, slot_of_record};
use crate::split;
use crate::subjects::Policy;
use crate::txn::decode_number;
use bytes::Bytes;
use command::SlotRange;
use std::ops::ControlFlow;
use stdx::ShardId;
use storage::{Batch, EngineError, Op, View};

/// Everything that the neighbour needs of a shard with these slots; `None` when the shard holds more than `max_bytes`, garbage included.
///
/// # Errors
/// When the engine cannot read, as everywhere here.
pub fn estate(view: &dyn View, slots: SlotRange, max_bytes: usize) -> Result<Option<Batch>, EngineError> {
    // A sharded namespace has one database.
    let keyspace = read_directory(view)?.get(0);
    let (mut ops, mut bytes) = (Vec::new(), 0);
    view.scan(&[], &records::REDIS_END, &mut |key, value| {
        let goes = match slot_of_record(key) {
            Some(slot) => {
                bytes += key.len() + value.len();
                slots.contains(slot) && keyspace_of_record(key) == Some(keyspace)
            }
            None if replies::is_key(key) => {
                bytes += key.len() + value.len();
                true
            }
            None => *key == records::system_key(System::NextVersion) || *key == BUDGET_KEY || *key == POLICY_KEY,
        };
        ops.extend(goes.then(|| Op::Put(Bytes::copy_from_slice(key), value.clone())));
        if bytes > max_bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok((bytes <= max_bytes).then_some(Batch { ops }))
}

/// The effects of the entry from which on a shard holds no slot.
#[must_use]
pub fn retire() -> Batch {
    Batch { ops: vec![split::hold(SlotRange::NONE)] }
}

/// The effects of an entry after which the shard takes no part in the merge of this number, nor in earlier merges and splits.
#[must_use]
pub fn close(number: u32) -> Batch {
    split::withhold(ShardId(number))
}

/// Whether the shard's log has closed the merge of this number: by declining it, or, in the neighbour, by taking the estate.
///
/// # Errors
/// As `estate`.
pub fn is_closed(view: &dyn View, number: u32) -> Result<bool, EngineError> {
    split::is_withheld(view, ShardId(number))
}

/// Whether a shard can take slots: nothing is left of those that it gave away, which might be the same ones.
///
/// # Errors
/// As `estate`.
pub fn can_absorb(view: &dyn View) -> Result<bool, EngineError> {
    let (start, (_, end)) = (records::garbage_slots(0, SlotRange { start: 0, end: 0 }), records::garbage_range());
    let mut is_clear = true;
    view.scan(&start, &end, &mut |_, _| {
        is_clear = false;
        ControlFlow::Break(())
    })?;
    Ok(is_clear)
}

/// The effects of the entry by which a shard takes its neighbour's estate, and holds the slots `held` from there on.
///
/// # Errors
/// As `estate`.
pub fn absorb(view: &dyn View, number: u32, held: SlotRange, estate: Batch) -> Result<Batch, EngineError> {
    let keyspace = read_directory(view)?.get(0);
    let mut budget = Budget::read(view)?;
    let mut ops = [vec![split::hold(held)], close(number).ops, split::forget_given().ops].concat();
    let mut policy = None;
    for op in estate.ops {
        let Op::Put(key, value) = op else { continue };
        if *key == BUDGET_KEY {
            budget.add_share(Budget::decode(value)?.shards);
        } else if *key == records::system_key(System::NextVersion) {
            // No collection that is made here from now on may have the number of one that came.
            let own = view.get(&key)?.map_or(Ok(0), |own| decode_number(&own))?;
            ops.extend((decode_number(&value)? > own).then_some(Op::Put(key, value)));
        } else if *key == POLICY_KEY {
            policy = Some(value);
        } else if replies::is_key(&key) {
            ops.push(Op::Put(replies::merged_key(&key, number), value));
        } else {
            let is_span =
                key.starts_with(&[Kind::Garbage as u8]) && matches!(Garbage::of_key(&key), Some(Garbage::Span(_)));
            // A span of garbage ends at the key that is its value.
            let value = if is_span { in_keyspace(&value, keyspace) } else { value };
            ops.push(Op::Put(in_keyspace(&key, keyspace), value));
        }
    }
    ops.extend(Policy::merged(view, policy.as_deref())?);
    if budget.is_counting() {
        budget.count_anew();
        ops.push(Op::Put(Bytes::from_static(&BUDGET_KEY), budget.encode()));
    }
    Ok(Batch { ops })
}

/// The effects of the entry by which a shard that went on from one survivor holds the slots that the cluster map says, and closes the
/// recovery of this number. What it has behind them it gave away in an entry that was lost.
///
/// # Errors
/// As `estate`.
pub fn reconcile(view: &dyn View, number: u32, slots: SlotRange) -> Result<Batch, EngineError> {
    let mut ops = [vec![split::hold(slots)], close(number).ops, split::forget_given().ops].concat();
    if slots.end < SlotRange::ALL.end {
        let behind = SlotRange { start: slots.end + 1, ..SlotRange::ALL };
        ops.push(Op::Put(records::garbage_slots(read_directory(view)?.get(0), behind), Bytes::new()));
    }
    Ok(Batch { ops })
}
