//! What a site adds to the merge of two of its shards, which have numbered their feeds independently.
//!
//! The source's cells arrive without their records in the feed. The target continues above both numberings, and *relists* those cells
//! under new numbers in the background. The other sites' cursors for those slots name an epoch that the target never had, so they
//! start again, as after a rollback.
//!
//! Invariants:
//! - No pull is answered for slots with a cell that is missing from the feed.
//! - Both shards have logged the branch of their leader, so the stored branches tell whether either may be an old copy.

use super::branches::Joins;
use super::cells::KeyCells;
use super::horizon::Horizon;
use super::progress::{Link, Numbering, Progress, Relisting, Slots, decode};
use super::records::{self, NUMBERING_KEY, PROGRESS_KEY, Place, TAGS, joins_range, logged_join_key};
use super::sweep::STEP_BYTES;
use crate::ctx::Ctx;
use crate::records::{Kind, damaged, slot_of_record, slots_range};
use crate::reply::Outcome;
use bytes::Bytes;
use command::SlotRange;
use prost::Message;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use storage::{EngineError, Op, View};

/// The kinds and databases of the cells of a sharded namespace, in key order.
const CELLS: [(Kind, u32); 3] = [(Kind::HeadCell, 0), (Kind::HeadCell, TAGS), (Kind::MemberCell, 0)];

/// Whether a record is a cell. A copy that is sent ahead has them as they are.
pub(crate) fn is_cell(key: &[u8]) -> bool {
    CELLS.iter().any(|(kind, _)| key.first() == Some(&(*kind as u8)))
}

/// Visits a site's records for the merge payload of a shard with these slots, until `visit` breaks.
pub(crate) fn visit_payload(
    view: &dyn View,
    slots: SlotRange,
    has_sent_cells: bool,
    visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> Result<(), EngineError> {
    let cells = CELLS.into_iter().filter(|_| !has_sent_cells).chain([(Kind::Chore, 0)]);
    let ranges =
        cells.map(|(kind, db)| slots_range(kind, db, slots)).map(|(start, end)| (start.to_vec(), end.to_vec()));
    let shared = [(PROGRESS_KEY.to_vec(), [&NUMBERING_KEY[..], &[0]].concat()), joins_range()];
    shared.into_iter().chain(ranges).try_for_each(|(start, end)| view.scan(&start, &end, visit))
}

/// Whether the shard has no cells outside its slots.
pub(crate) fn has_only_own_cells(view: &dyn View) -> Result<bool, EngineError> {
    Ok(Progress::read(view)?.is_none_or(|progress| progress.last_slot <= progress.membership.slots.end))
}

/// Notes that the cells of these slots are being copied here. They are deleted if the copy is dropped.
pub(crate) fn expect_cells(ctx: &mut Ctx<'_>, slots: SlotRange) -> Outcome<()> {
    if ctx.journal.is_recording() && ctx.staging()?.site().progress.last_slot < slots.end.into() {
        ctx.staging()?.change_progress(|progress| progress.last_slot = slots.end.into());
    }
    Ok(())
}

/// The effects by which a shard takes the records of [`visit_payload`], and then has the slots `held`.
pub(crate) fn absorb(view: &dyn View, held: SlotRange, records: Vec<(Bytes, Bytes)>) -> Result<Vec<Op>, EngineError> {
    let (cells, mut shared): (BTreeMap<_, _>, _) =
        records.into_iter().partition(|(key, _)| slot_of_record(key).is_some());
    let (mut own, theirs) = match (Progress::read(view)?, decode::<Progress>(shared.remove(&PROGRESS_KEY[..]))?) {
        (Some(own), Some(theirs)) => (own, theirs),
        (None, None) => return Ok(Vec::new()),
        _ => return Err(damaged("only one of two merging shards is part of a site")),
    };
    let (kept, gained) = (own.membership.slots, Slots { start: own.membership.slots.end + 1, end: held.end.into() });
    let mut numbering = decode::<Numbering>(view.get(&NUMBERING_KEY)?)?.unwrap_or_default();
    let their_numbering = decode::<Numbering>(shared.remove(&NUMBERING_KEY[..]))?.unwrap_or_default();
    numbering.last = numbering.last.max(their_numbering.last);

    let mut ops = Vec::from_iter(cells.into_iter().map(|(key, value)| Op::Put(key, value)));
    let joins = absorb_joins(view, shared, gained, &mut numbering, &mut ops)?;
    let united = |own: &Horizon, theirs: &Horizon| {
        let mut both = own.within(kept);
        both.inherit(&theirs.within(gained));
        joins.joins.iter().for_each(|join| both.join(*join));
        both
    };
    own.horizon = united(&own.horizon, &theirs.horizon);
    own.horizon_elsewhere = united(&own.horizon_elsewhere, &theirs.horizon_elsewhere);
    own.links = united_links(&own, &theirs, gained);
    own.branches.absorb(&theirs.branches, numbering.last);
    (own.membership.slots, own.last_slot) = (held.into(), held.end.into());
    own.relisting = Some(Relisting { slots: gained, next: Bytes::new() });
    ops.push(Op::Put(Bytes::from_static(&PROGRESS_KEY), own.encode_to_vec().into()));
    ops.push(Op::Put(Bytes::from_static(&NUMBERING_KEY), numbering.encode_to_vec().into()));
    Ok(ops)
}

/// Logs the source's joins for the gained slots that the target lacks. Returns all joins that the target then knows.
fn absorb_joins(
    view: &dyn View,
    theirs: BTreeMap<Bytes, Bytes>,
    gained: Slots,
    numbering: &mut Numbering,
    ops: &mut Vec<Op>,
) -> Result<Joins, EngineError> {
    let ((start, end), mut stored) = (joins_range(), Vec::new());
    view.scan(&start, &end, &mut |key, value| {
        stored.push((Bytes::copy_from_slice(key), value.clone()));
        ControlFlow::Continue(())
    })?;
    let parse = |value| decode::<Joins>(Some(value)).map(Option::unwrap_or_default);
    let own = stored.into_iter().map(|(key, value)| Ok((key, parse(value)?)));
    let mut known = own.collect::<Result<BTreeMap<_, _>, EngineError>>()?;
    for (key, value) in theirs {
        let (own, mut new) = (known.entry(key.clone()).or_default(), parse(value)?.joins);
        new.retain(|join| {
            join.slots.overlap(gained).is_some() && !own.joins.iter().any(|it| it.slots.covers(join.slots))
        });
        for join in &new {
            numbering.last += 1;
            ops.push(Op::Put(logged_join_key(numbering.last), join.encode_to_vec().into()));
        }
        if !new.is_empty() {
            own.joins.extend(new);
            ops.push(Op::Put(key, own.encode_to_vec().into()));
        }
    }
    Ok(Joins { joins: known.into_values().flat_map(|known| known.joins).collect() })
}

/// The target's links, with the source's cursors for the gained slots. The source's reports refer to its own feed, so they are dropped.
fn united_links(own: &Progress, theirs: &Progress, gained: Slots) -> Vec<Link> {
    let kept = own.links.iter().flat_map(|link| link.slots.without(gained).map(|slots| Link { slots, ..*link }));
    let mut links = Vec::from_iter(kept);
    for site in own.membership.peers.iter().copied() {
        let taken = theirs.links.iter().filter(|link| link.site == site);
        let before = links.len();
        links.extend(taken.filter_map(|link| Some(Link { slots: link.slots.overlap(gained)?, report: None, ..*link })));
        if links.len() == before {
            // The source's list of sites was older.
            let synced_ms = own.links.iter().filter(|link| link.site == site).map(|link| link.synced_ms).min();
            links.push(Link { site, slots: gained, synced_ms: synced_ms.unwrap_or(0), ..Link::default() });
        }
    }
    links
}

/// Gives about `max` absorbed cells a number in the feed. Returns whether it did anything.
pub(super) fn relist(ctx: &mut Ctx<'_>, max: usize) -> Outcome<bool> {
    let progress = ctx.staging()?.site().progress.clone();
    let Some(Relisting { slots, next }) = &progress.relisting else { return Ok(false) };
    // A split may have taken some of the slots since.
    let ranges = slots
        .overlap(progress.membership.slots)
        .into_iter()
        .flat_map(|own| CELLS.map(|(kind, db)| slots_range(kind, db, own.into())));
    let mut rest = None;
    for (start, end) in ranges {
        let scanned = records::scan(ctx, (&start[..]).max(next), &end, max)?;
        if !scanned.records.is_empty() {
            let left = relist_cells(ctx, &progress, scanned.records)?.or(scanned.next);
            rest = Some(Relisting { slots: *slots, next: left.unwrap_or_else(|| Bytes::copy_from_slice(&end)) });
            break;
        }
    }
    ctx.staging()?.change_progress(|progress| progress.relisting = rest);
    Ok(true)
}

/// Returns the key of the first cell that did not fit into the entry.
fn relist_cells(ctx: &mut Ctx<'_>, progress: &Progress, cells: Vec<(Bytes, Bytes)>) -> Outcome<Option<Bytes>> {
    let full = ctx.effects_bytes() + STEP_BYTES;
    for (key, _) in cells {
        if ctx.effects_bytes() > full {
            return Ok(Some(key));
        }
        let cells = KeyCells::read(ctx, progress, Place::of(&key)?)?;
        match cells.place.member_of(&key) {
            Some((collection, name)) => cells.relist_member(ctx, collection, &name)?,
            None => cells.relist(ctx)?,
        }
    }
    Ok(None)
}
