//! Merging a shard into its neighbour: the records that move, and the one entry that each shard logs.
//!
//! ```text
//!   source                                       target (its neighbour)
//!     retire: owns no slot, accepts no change
//!     merge payload: its slots' records ───────▶ absorb: the records in its own keyspace, and the joint slot range
//! ```
//!
//! A large shard sends most records ahead (`copy`). Cached scripts move with the payload. Functions do not, because every shard has them.
//! The shards of a site also join their feeds (`sites::absorption`).
//!
//! Invariants:
//! - The source owns no slot before its payload is absorbed, so no slot has two owners.
//! - The target's next collection version is ≥ the source's, so it never allocates the version of an absorbed
//!   collection.
//!
//! Not here: the sequencing of these steps (crate `node`).

mod copy;
mod moved_replies;

pub use copy::{Receipt, Received, by_database, retire_after, sent};

use crate::directory::{self, read_directory};
use crate::eviction::{BUDGET_KEY, Budget};
use crate::records::privacy::POLICY_KEY;
use crate::records::{self, Garbage, Kind, System, in_keyspace, keyspace_of_record, replies, slot_of_record};
use crate::scripting::merged_scripts;
use crate::sites;
use crate::split::{self, Mark};
use crate::staging::decode_number;
use crate::subjects::Policy;
use bytes::Bytes;
use command::SlotRange;
use copy::{RECEIVED_KEY, SENT_KEY};
use moved_replies::MovedReplies;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use stdx::ShardId;
use stdx::codec::Reader;
use storage::{Batch, EngineError, Op, View};

/// The merge payload of a shard with these slots; `None` if the shard holds more than `max_bytes`, garbage included.
///
/// # Errors
/// When the engine cannot read, as everywhere here.
pub fn merge_payload(view: &dyn View, slots: SlotRange, max_bytes: usize) -> Result<Option<Batch>, EngineError> {
    let is_copied = sent(view)?.is_some();
    let (databases, end) = if is_copied {
        (Vec::from_iter((0..).zip(read_directory(view)?.iter())), [Kind::Tag as u8])
    } else {
        (split::used_databases(view)?, [*sites::KINDS.start()])
    };
    // The payload begins with the keyspaces of the databases other than 0.
    let directory = databases[1..].iter().map(|(db, keyspace)| directory::record(*db, *keyspace));
    let (mut ops, mut bytes) = (Vec::from_iter(directory), 0);
    let (mut stored, mut outcome) = (MovedReplies::default(), Ok(()));
    view.scan(&[], &end, &mut |key, value| {
        let moves = match slot_of_record(key) {
            Some(slot) => {
                bytes += key.len() + value.len();
                slots.contains(slot) && databases.iter().any(|(_, keyspace)| keyspace_of_record(key) == Some(*keyspace))
            }
            None if replies::is_key(key) => {
                bytes += key.len() + value.len();
                match stored.admit(key, value) {
                    Ok(moved) => ops.extend(moved.map(|value| Op::Put(Bytes::copy_from_slice(key), value))),
                    Err(error) => outcome = Err(error),
                }
                false
            }
            None => [&records::system_key(System::NextVersion)[..], &BUDGET_KEY, &POLICY_KEY, &SENT_KEY].contains(&key),
        };
        ops.extend(moves.then(|| Op::Put(Bytes::copy_from_slice(key), value.clone())));
        if bytes > max_bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    outcome?;
    sites::visit_payload(view, slots, is_copied, &mut |key, value| {
        bytes += key.len() + value.len();
        ops.push(Op::Put(Bytes::copy_from_slice(key), value.clone()));
        if bytes > max_bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok((bytes <= max_bytes).then_some(Batch { ops }))
}

/// The records of a shard's cached scripts, to add to its merge payload. The cache's own limit bounds them.
///
/// # Errors
/// As `merge_payload`.
pub fn cached_scripts(view: &dyn View) -> Result<Vec<Op>, EngineError> {
    let ((start, end), mut ops) = (records::script_range(), Vec::new());
    view.scan(&start, &end, &mut |key, value| {
        ops.push(Op::Put(Bytes::copy_from_slice(key), value.clone()));
        ControlFlow::Continue(())
    })?;
    Ok(ops)
}

/// The effects of the entry after which a shard owns no slot.
#[must_use]
pub fn retire() -> Batch {
    Batch { ops: vec![split::hold(SlotRange::NONE)] }
}

/// The effects of an entry that records the slots which a shard has had since its creation.
#[must_use]
pub fn record_slots(slots: SlotRange, is_single: bool) -> Batch {
    Batch { ops: [split::hold(slots)].into_iter().chain(is_single.then(crate::conversion::count_by_slot)).collect() }
}

/// The effects of an entry after which the shard takes no part in the merge of this number, nor in earlier merges and splits.
#[must_use]
pub fn close(number: u32) -> Batch {
    split::withhold(ShardId(number))
}

/// Whether the shard's log has closed the merge of this number: by declining it or, in the target, by absorbing the
/// payload.
///
/// # Errors
/// As `merge_payload`.
pub fn is_closed(view: &dyn View, number: u32) -> Result<bool, EngineError> {
    split::is_withheld(view, ShardId(number))
}

/// Whether a shard can absorb slots: no garbage is left of slots that it gave away, which might be the same ones.
///
/// # Errors
/// As `merge_payload`.
pub fn can_absorb(view: &dyn View) -> Result<bool, EngineError> {
    Ok(garbage_of_slots(view)?.is_empty() && sites::has_only_own_cells(view)?)
}

fn garbage_of_slots(view: &dyn View) -> Result<Vec<Bytes>, EngineError> {
    let (start, (_, end)) = (records::garbage_slots(0, SlotRange { start: 0, end: 0 }), records::garbage_range());
    let mut keys = Vec::new();
    view.scan(&start, &end, &mut |key, _| {
        keys.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}

/// The last part of the copy that a merge payload completes; `None` if it has all the records.
#[must_use]
pub fn completed_copy(payload: &Batch) -> Option<Mark> {
    payload.ops.iter().find_map(|op| match op {
        Op::Put(key, value) if **key == SENT_KEY => Mark::read(&mut Reader::new(value.clone())).ok(),
        _ => None,
    })
}

/// Whether the shard holds exactly this copy outside its slots, or nothing for `None`.
///
/// # Errors
/// As `merge_payload`.
pub fn holds_copy(view: &dyn View, number: u32, last: Option<Mark>) -> Result<bool, EngineError> {
    let expected = last.map(|last| Received::expected(view, number, last)).transpose()?;
    Ok(Received::read(view)? == expected && (last.is_some() || can_absorb(view)?))
}

/// The effects of the entry by which a shard absorbs its neighbour's merge payload and then owns the slots `held`.
///
/// # Errors
/// As `merge_payload`.
pub fn absorb(view: &dyn View, number: u32, held: SlotRange, payload: Batch) -> Result<Batch, EngineError> {
    let (own_keyspaces, mut databases) = (read_directory(view)?, BTreeMap::new());
    let mut budget = Budget::read(view)?;
    let mut ops = [vec![split::hold(held)], close(number).ops, split::clear_given().ops].concat();
    let (mut policy, mut scripts, mut of_site) = (None, Vec::new(), Vec::new());
    let mut stored = MovedReplies::beside(view)?;
    for op in payload.ops {
        let Op::Put(key, value) = op else { continue };
        if let Some((db, keyspace)) = directory::decode(&key, &value) {
            databases.insert(Some(keyspace), db);
            ops.push(directory::record(db, own_keyspaces.get(db)));
        } else if *key == BUDGET_KEY {
            let theirs = Budget::decode(value)?;
            budget.add_share(theirs.shards);
            budget.evicted += theirs.evicted;
        } else if *key == records::system_key(System::NextVersion) {
            // New collections must not reuse the version of an absorbed one.
            let own = view.get(&key)?.map_or(Ok(0), |own| decode_number(&own))?;
            ops.extend((decode_number(&value)? > own).then_some(Op::Put(key, value)));
        } else if *key == SENT_KEY {
            ops.push(Op::Delete(Bytes::from_static(&RECEIVED_KEY)));
            ops.extend(garbage_of_slots(view)?.into_iter().map(Op::Delete));
        } else if *key == POLICY_KEY {
            policy = Some(value);
        } else if key.starts_with(&[Kind::Script as u8]) {
            scripts.push(Op::Put(key, value));
        } else if key.first().is_some_and(|kind| sites::KINDS.contains(kind)) {
            of_site.push((key, value));
        } else if replies::is_key(&key) {
            ops.extend(stored.admit(&key, &value)?.map(|value| Op::Put(replies::merged_key(&key, number), value)));
        } else {
            let keyspace = own_keyspaces.get(databases.get(&keyspace_of_record(&key)).copied().unwrap_or(0));
            let is_span =
                key.starts_with(&[Kind::Garbage as u8]) && matches!(Garbage::of_key(&key), Some(Garbage::Span(_)));
            // The value of a garbage span is its end key.
            let value = if is_span { in_keyspace(&value, keyspace) } else { value };
            ops.push(Op::Put(in_keyspace(&key, keyspace), value));
        }
    }
    ops.extend(sites::absorb(view, held, of_site)?);
    ops.extend(Policy::merged(view, policy.as_deref())?);
    ops.extend(merged_scripts(&cached_scripts(view)?, &scripts)?);
    if budget.is_counting() {
        budget.restart_count();
        if held == SlotRange::ALL {
            budget.share_by(held);
        }
        ops.push(Op::Put(Bytes::from_static(&BUDGET_KEY), budget.encode()));
    }
    Ok(Batch { ops })
}

/// The effects of the entry by which a shard that was recovered from one replica adopts its slots from the cluster map,
/// and closes the recovery of this number. Records in higher slots become garbage: a lost entry had given them away.
///
/// # Errors
/// As `merge_payload`.
pub fn reconcile(view: &dyn View, number: u32, slots: SlotRange) -> Result<Batch, EngineError> {
    let mut ops = [vec![split::hold(slots)], close(number).ops, split::clear_given().ops].concat();
    ops.extend(sent(view)?.map(|_| Op::Delete(Bytes::from_static(&SENT_KEY))));
    if slots.end < SlotRange::ALL.end {
        let behind = SlotRange { start: slots.end + 1, ..SlotRange::ALL };
        ops.extend(split::discard_slots(view, behind)?);
    }
    Ok(Batch { ops })
}
