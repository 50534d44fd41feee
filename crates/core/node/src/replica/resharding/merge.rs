//! Merges a shard into its neighbour while both serve requests.
//!
//! ```text
//!   retiring shard's leader ◀──────── Ready ── the neighbour's leader, repeatedly
//!          │ evaluates nothing until its proposals are applied
//!          ├─▶ its log: it owns no slot        (or: it declines, because it is too large or has timed out)
//!          └─────────────────────── Merge ───▶ evaluates nothing until its proposals are applied
//!                                                └─▶ its log: the records and their slots ─▶ EndMerge ─▶ cluster map
//! ```
//!
//! In a resize, a shard that is too large for one entry sends a copy ahead (`transfer`), and retires with its last part. If the
//! neighbour has lost that copy, the retired shard sends another.
//!
//! Invariants, which make a crash at any point safe:
//! - Only a leader that has applied the retirement entry sends the payload. The records never change after that entry,
//!   so every later leader can send the same payload.
//! - The neighbour absorbs the payload and closes the merge in one entry, so no payload is absorbed twice.
//! - The shard's replicas are removed only after the cluster map has recorded that.
//! - A shard that has declined a merge never retires for it.

use super::{Others, RESEND, SlotTransfer, SplitConfig, Target, encode_records};
use crate::extent::{Absorbed, Extent};
use crate::replica::transactions::open_transactions;
use crate::replica::{AppliedState, Context, Proposer, Step, WaitReason};
use cluster::{AdminCommand, Feature, Handoff, MergePayload, Merging};
use command::SlotRange;
use state::merge::{self, Receipt, Received};
use state::sites::Status;
use state::split::Mark;
use stdx::{Mono, ShardId};
use storage::{Batch, EngineError};

/// In a resize, a shard with more records than so many parts hold sends a copy ahead, which keeps its pause short.
const UNCOPIED_PARTS_MAX: usize = 4;

/// A leader's state of a merge, on either side of it.
#[derive(Debug, Default)]
pub struct Merge {
    halt: Option<Halt>,
    /// The merge for which the leader waits for the neighbour, and since when.
    waits: Option<(u32, Mono)>,
    /// The merge for which the leader sends a copy.
    copies_for: Option<u32>,
    /// The earliest time to resend the payload.
    resend_at: Mono,
    /// The shard was too large for a merge, whatever its estimated size on disk.
    pub is_too_large: bool,
}

/// Why nothing is evaluated.
#[derive(Debug)]
enum Halt {
    /// The shard retires for the merge with this number once no proposal is pending.
    Retire(u32),
    /// The shard absorbs a payload once no proposal is pending.
    Absorb(DecodedPayload),
    /// A shard that was never split logs its slots before it takes a copy, or it would count the copy among its keys.
    RecordSlots,
    /// The entry that does one of these is proposed.
    Logged,
    /// After a recovery, the shard is adopting the slots that the cluster map gives it.
    Reconcile,
}

/// A `MergePayload` with its records decoded.
#[derive(Debug)]
pub(super) struct DecodedPayload {
    pub number: u32,
    pub stamp_ms: u64,
    pub records: Batch,
}

impl Merge {
    pub fn pauses(&self) -> bool {
        self.halt.is_some()
    }

    /// A proposal of this leader was refused. The neighbour's next message restarts the step.
    pub fn refused(&mut self) {
        self.halt = None;
    }

    /// The neighbour is ready to absorb this shard.
    pub(super) fn neighbour_ready<R>(&mut self, number: u32, others: &mut Others<'_>, cx: &mut Context<'_, R>) -> Step {
        let (state, extent) = (cx.state, cx.handle().extent());
        let Some(merging) = open_merging(&extent, state)?.filter(|merging| merging.number == number) else {
            return Ok(());
        };
        if self.copies_for == Some(number) {
            return Ok(());
        }
        if !state.is_retired() {
            if (others.quiesce)() && open_transactions(state)?.is_empty() {
                self.halt = Some(Halt::Retire(number));
            }
        } else if cx.now >= self.resend_at
            && let Some(mut records) = merge::merge_payload(&state.store.read(), extent.slots, usize::MAX)?
        {
            if cx.handle().map().is_some_and(|map| map.cluster_version.allows(Feature::MergedScripts)) {
                records.ops.extend(merge::cached_scripts(&state.store.read())?);
            }
            self.resend_at = cx.now + RESEND;
            let payload = MergePayload { number, stamp_ms: state.applied.stamp_ms, records: encode_records(&records) };
            cx.send(ShardId(merging.into), Handoff::Merge(payload));
        }
        Ok(())
    }

    /// Where this shard sends a copy for a merge.
    pub(super) fn target(
        &mut self,
        extent: &Extent,
        giving: Option<&SlotTransfer>,
        state: &AppliedState,
    ) -> Result<Option<Target>, EngineError> {
        if let Some(giving) = giving.filter(|_| state.is_retired())
            && merge::sent(&state.store.read())? == Some(giving.mark)
        {
            self.copies_for = None;
        }
        let merging = extent.merging.filter(|merging| self.copies_for == Some(merging.number));
        Ok(merging.map(|Merging { into, number }| Target {
            to: ShardId(into),
            slots: extent.slots,
            merge: Some(number),
        }))
    }

    /// The neighbour cannot use the copy with this part.
    pub(super) fn restart_copy(&mut self, mark: Mark, giving: Option<&mut SlotTransfer>, state: &AppliedState) -> Step {
        if let Some(giving) = giving {
            giving.is_void |= giving.mark.is_of(mark);
        } else if merge::sent(&state.store.read())? == Some(mark) {
            self.copies_for = state.handle.extent().merging.map(|merging| merging.number);
        }
        Ok(())
    }

    /// Takes a part of the neighbour's copy. Returns the answer to send once the entry under construction is applied.
    pub(super) fn receive_part<R: Clone>(
        &mut self,
        from: ShardId,
        mark: Mark,
        part: Batch,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Option<Handoff>, EngineError> {
        let absorbed = open_absorbed(&cx.handle().extent(), cx.state)?.filter(|absorbed| absorbed.shard == from);
        let Some(Absorbed { number, slots, .. }) = absorbed.filter(|_| !cx.conditions.is_disk_full()) else {
            return Ok(None);
        };
        if cx.state.slots.is_none() {
            self.halt = Some(Halt::RecordSlots);
            return Ok(None);
        }
        let env = cx.env();
        let receipt = proposer.build(cx, |builder, on| {
            builder.prove_time();
            builder.receive_part(on, env, (number, slots), mark, part)
        })?;
        Ok(Some(match receipt {
            Receipt::Stored => Handoff::Ack(mark),
            Receipt::Busy => Handoff::Ack(Mark { part: 0, ..mark }),
            Receipt::Void => Handoff::Restart(mark),
        }))
    }

    pub(super) fn neighbour_retired(&mut self, payload: DecodedPayload, state: &AppliedState) -> Step {
        if open_absorbed(&state.handle.extent(), state)?.is_some_and(|absorbed| absorbed.number == payload.number) {
            self.halt = Some(Halt::Absorb(payload));
        }
        Ok(())
    }

    /// After a recovery the shard's log may lack a split or a merge that the cluster map has, and the map wins. Returns
    /// whether that must still be logged, which blocks all other work on slots.
    pub(super) fn reconciles<R: Clone>(
        &mut self,
        extent: &Extent,
        others: &Others<'_>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<bool, EngineError> {
        let Some(number) = extent.recovered else { return Ok(false) };
        // Splits and merges from before the recovery finish first.
        let trades = [
            extent.child.map(|(child, _)| child.0),
            extent.merging.map(|m| m.number),
            extent.absorbs.map(|a| a.number),
        ];
        let is_trading = extent.forming || trades.into_iter().flatten().any(|trade| trade < number);
        if is_trading || merge::is_closed(&cx.state.store.read(), number)? {
            return Ok(false);
        }
        if merge::can_absorb(&cx.state.store.read())? {
            self.halt = Some(Halt::Reconcile);
            let is_settling =
                others.reasons.has(WaitReason::RefusedProposal) || others.reasons.has(WaitReason::LongRead);
            if proposer.is_idle() && !is_settling {
                let batch = merge::reconcile(&cx.state.store.read(), number, extent.slots)?;
                // The entry leaves garbage, and the overlay may have cached that there is none.
                proposer.overlay.clear();
                proposer.propose_alone(batch, Vec::new(), cx);
            }
        }
        Ok(true)
    }

    /// Logs the next step of a merge, if one is due. `may_propose` says that nothing but a merge stops evaluation.
    pub(super) fn step<R: Clone>(
        &mut self,
        extent: &Extent,
        config: &SplitConfig,
        may_propose: bool,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let batch = match self.halt.take_if(|halt| proposer.is_idle() && !matches!(halt, Halt::Logged)) {
            Some(Halt::Retire(_)) if !is_site_ready(proposer, cx) => None,
            Some(Halt::Retire(number)) => self.retirement(extent, number, config, cx.state)?,
            Some(Halt::RecordSlots) if cx.state.slots.is_none() => {
                self.halt = Some(Halt::Logged);
                Some(merge::record_slots(extent.slots, cx.handle().has_transactions()))
            }
            Some(Halt::Absorb(payload)) => {
                // Keys that expired in the retired shard stay expired.
                cx.handle().time.advance_ms(cx.wall, payload.stamp_ms);
                self.absorption(extent, payload, proposer, cx)?
            }
            Some(Halt::Logged | Halt::Reconcile | Halt::RecordSlots) | None => {
                self.decline_on_timeout(extent, config, may_propose, cx)?
            }
        };
        if let Some(batch) = batch {
            proposer.propose_alone(batch, Vec::new(), cx);
        }
        Ok(())
    }

    /// The entry by which the shard retires, or declines because it holds too much.
    fn retirement(
        &mut self,
        extent: &Extent,
        number: u32,
        config: &SplitConfig,
        state: &AppliedState,
    ) -> Result<Option<Batch>, EngineError> {
        if open_merging(extent, state)?.is_none_or(|merging| merging.number != number)
            || !open_transactions(state)?.is_empty()
        {
            return Ok(None);
        }
        let is_resizing = state.handle.is_resizing();
        let bytes_max = if is_resizing { config.part_bytes * UNCOPIED_PARTS_MAX } else { config.merge_bytes };
        if merge::merge_payload(&state.store.read(), extent.slots, bytes_max)?.is_none() {
            if is_resizing {
                self.copies_for = Some(number);
                return Ok(None);
            }
            self.is_too_large = true;
            return Ok(Some(merge::close(number)));
        }
        self.halt = Some(Halt::Logged);
        Ok(Some(merge::retire()))
    }

    /// The entry by which the shard absorbs a payload.
    fn absorption<R: Clone>(
        &mut self,
        extent: &Extent,
        payload: DecodedPayload,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Result<Option<Batch>, EngineError> {
        let (state, store) = (cx.state, &cx.state.store);
        let Some(absorbed) = open_absorbed(extent, state)?.filter(|absorbed| absorbed.number == payload.number) else {
            return Ok(None);
        };
        // A prepared flush must not meet keys that were written after it.
        if open_transactions(state)?.prepared.iter().any(|(_, locks)| locks.is_whole) {
            return Ok(None);
        }
        if !can_site_absorb(proposer, cx) {
            return Ok(None);
        }
        // `Ready` may have come from an earlier leader, and a flush may have followed the last part.
        let copy = merge::completed_copy(&payload.records);
        if !merge::holds_copy(&store.read(), payload.number, copy)? {
            match copy {
                Some(last) => cx.send(absorbed.shard, Handoff::Restart(last)),
                None if Received::read(&store.read())?.is_some() => drop_copy(proposer, cx),
                None => {}
            }
            return Ok(None);
        }
        self.halt = Some(Halt::Logged);
        let held = SlotRange { end: absorbed.slots.end, ..extent.slots };
        let mut batch = merge::absorb(&store.read(), payload.number, held, payload.records)?;
        batch.ops.extend(state.handle.has_transactions().then(state::conversion::count_by_slot));
        Ok(Some(batch))
    }

    /// The entry by which the shard declines after a timeout in waiting for its neighbour.
    fn decline_on_timeout<R>(
        &mut self,
        extent: &Extent,
        config: &SplitConfig,
        may_propose: bool,
        cx: &Context<'_, R>,
    ) -> Result<Option<Batch>, EngineError> {
        let Some(Merging { number, .. }) = open_merging(extent, cx.state)? else { return Ok(None) };
        // A shard that evaluates has no pending retirement.
        if !may_propose || self.pauses() || cx.state.is_retired() || cx.handle().is_resizing() {
            return Ok(None);
        }
        self.waits.take_if(|(waited_for, _)| *waited_for != number);
        self.waits.get_or_insert((number, cx.now));
        let over = self.waits.take_if(|(_, since)| cx.now.since(*since) >= config.timeout);
        Ok(over.map(|_| merge::close(number)))
    }
}

/// Whether a shard that is part of a site can retire. A merge that nobody has asked for also waits for the other sites.
pub(super) fn is_site_ready<R>(proposer: &Proposer<R>, cx: &Context<'_, R>) -> bool {
    site_allows(proposer, cx, |status| {
        status.can_merge_shards() && (status.is_confirmed() || cx.handle().is_resizing())
    })
}

/// Whether a shard that is part of a site can take slots. It never waits for other sites, because their source may have retired.
pub(super) fn can_site_absorb<R>(proposer: &Proposer<R>, cx: &Context<'_, R>) -> bool {
    site_allows(proposer, cx, Status::can_merge_shards)
}

fn site_allows<R>(proposer: &Proposer<R>, cx: &Context<'_, R>, allows: impl Fn(&Status) -> bool) -> bool {
    let is_site = || cx.handle().map().is_some_and(|map| map.sites(cx.handle().namespace).is_some());
    proposer.overlay.site_status().map_or_else(|| !is_site(), |status| allows(&status))
}

/// The merge in which this shard is to retire, unless its log has closed it: the map here may be stale.
fn open_merging(extent: &Extent, state: &AppliedState) -> Result<Option<Merging>, EngineError> {
    let Some(merging) = extent.merging else { return Ok(None) };
    Ok((!merge::is_closed(&state.store.read(), merging.number)?).then_some(merging))
}

/// The same for the merge in which this shard is to take slots.
fn open_absorbed(extent: &Extent, state: &AppliedState) -> Result<Option<Absorbed>, EngineError> {
    let Some(absorbed) = extent.absorbs else { return Ok(None) };
    Ok((!merge::is_closed(&state.store.read(), absorbed.number)?).then_some(absorbed))
}

/// Drops the copy of a merge that its source has given up.
pub(super) fn drop_abandoned_copy<R: Clone>(
    evaluates: bool,
    proposer: &mut Proposer<R>,
    cx: &mut Context<'_, R>,
) -> Step {
    let (Some(map), Some(Received { number, .. })) = (cx.handle().map(), Received::read(&cx.state.store.read())?)
    else {
        return Ok(());
    };
    let is_open = map.shards.values().any(|shard| shard.merging.is_some_and(|merging| merging.number == number));
    if !is_open && number < map.next_shard && evaluates {
        drop_copy(proposer, cx);
    }
    Ok(())
}

fn drop_copy<R: Clone>(proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) {
    proposer.build(cx, |builder, on| builder.drop_copy(on));
    proposer.seal(cx);
}

/// Repeats the messages that a merge's state implies, to the system shard and the neighbour.
pub(super) fn remind<R>(extent: &Extent, is_ready: bool, cx: &mut Context<'_, R>) -> Step {
    let (state, store) = (cx.state, &cx.state.store);
    let end = |shard: ShardId, number, merged| AdminCommand::EndMerge { shard: shard.0, number, merged };
    if let Some(Merging { number, .. }) = extent.merging
        && open_merging(extent, state)?.is_none()
    {
        cx.send(ShardId::SYSTEM, end(state.handle.id, number, false));
    }
    let Some(Absorbed { shard, number, .. }) = extent.absorbs else { return Ok(()) };
    if open_absorbed(extent, state)?.is_none() {
        cx.send(ShardId::SYSTEM, end(shard, number, true));
    } else if is_ready && (merge::can_absorb(&store.read())? || Received::read(&store.read())?.is_some()) {
        cx.send(shard, Handoff::Ready { number });
    }
    Ok(())
}
