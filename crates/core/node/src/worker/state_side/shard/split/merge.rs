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

use super::{RESEND, SplitConfig, Target, encode_records};
use crate::extent::{Absorbed, Extent};
use crate::io::StateOutput;
use crate::worker::state_side::context::Context;
use crate::worker::state_side::shard::transactions::QUIET;
use crate::worker::state_side::shard::{Shard, Step};
use cluster::{AdminCommand, Handoff, MergePayload, Merging};
use command::SlotRange;
use state::merge::{self, Receipt, Received};
use state::split::Mark;
use stdx::{Mono, ShardId};
use storage::{Batch, EngineError};

/// In a resize, a shard with more records than so many parts hold sends a copy ahead, which keeps its pause short.
const UNCOPIED_PARTS_MAX: usize = 4;

/// A leader's state of a merge, on either side of it.
#[derive(Debug, Default)]
pub struct Merge {
    halt: Option<Halt>,
    /// The merge for which it waits for the neighbour, and since when.
    waits: Option<(u32, Mono)>,
    /// The merge for which it sends a copy.
    copies_for: Option<u32>,
    /// The earliest time to resend the payload.
    resend_at: Mono,
    /// It was too large for a merge, whatever its estimated size on disk.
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

impl Merge {
    pub fn pauses(&self) -> bool {
        self.halt.is_some()
    }

    /// A proposal of this leader was refused. The neighbour's next message restarts the step.
    pub fn refused(&mut self) {
        self.halt = None;
    }
}

/// A `MergePayload` with its records decoded.
#[derive(Debug)]
pub(super) struct DecodedPayload {
    pub number: u32,
    pub stamp_ms: u64,
    pub records: Batch,
}

impl<R: Clone> Shard<R> {
    /// The neighbour is ready to absorb this shard.
    pub(super) fn handle_merge_ready(&mut self, number: u32, now: Mono, out: &mut Vec<StateOutput<R>>) -> Step {
        let extent = self.handle.extent();
        let Some(merging) = self.open_merging(&extent)?.filter(|merging| merging.number == number) else {
            return Ok(());
        };
        if self.split.merge.copies_for == Some(number) {
            return Ok(());
        }
        if !self.split.is_retired() {
            if self.quiesce(QUIET, now) && self.open_transactions()?.is_empty() {
                self.split.merge.halt = Some(Halt::Retire(number));
            }
        } else if now >= self.split.merge.resend_at
            && let Some(records) = merge::merge_payload(&self.replica.read(), extent.slots, usize::MAX)?
        {
            self.split.merge.resend_at = now + RESEND;
            let payload = MergePayload { number, stamp_ms: self.applied.stamp_ms, records: encode_records(&records) };
            out.push(StateOutput::SendControl(ShardId(merging.into), Handoff::Merge(payload).into()));
        }
        Ok(())
    }

    /// Whether its namespace is changing its number of shards.
    pub fn is_resizing(&self) -> bool {
        self.handle
            .map()
            .is_some_and(|map| map.namespaces.get(&self.handle.namespace).is_some_and(|n| n.resize.is_some()))
    }

    /// Where this shard sends a copy for a merge.
    pub(super) fn merge_target(&mut self, extent: &Extent) -> Result<Option<Target>, EngineError> {
        if let Some(giving) = self.split.giving.as_ref().filter(|_| self.split.is_retired())
            && merge::sent(&self.replica.read())? == Some(giving.mark)
        {
            self.split.merge.copies_for = None;
        }
        let merging = extent.merging.filter(|merging| self.split.merge.copies_for == Some(merging.number));
        Ok(merging.map(|Merging { into, number }| Target {
            to: ShardId(into),
            slots: extent.slots,
            merge: Some(number),
        }))
    }

    /// The neighbour cannot use the copy with this part.
    pub(super) fn restart_copy(&mut self, mark: Mark) -> Step {
        if let Some(giving) = &mut self.split.giving {
            giving.is_void |= giving.mark.is_of(mark);
        } else if merge::sent(&self.replica.read())? == Some(mark) {
            self.split.merge.copies_for = self.handle.extent().merging.map(|merging| merging.number);
        }
        Ok(())
    }

    /// Takes a part of the neighbour's copy.
    pub(super) fn receive_part(&mut self, from: ShardId, mark: Mark, part: Batch, cx: &mut Context<'_, R>) -> Step {
        let absorbed = self.open_absorbed(&self.handle.extent())?.filter(|absorbed| absorbed.shard == from);
        let Some(Absorbed { number, slots, .. }) = absorbed.filter(|_| self.rationing.is_none()) else { return Ok(()) };
        if self.split.held.is_none() {
            self.split.merge.halt = Some(Halt::RecordSlots);
            return Ok(());
        }
        let env = self.env(0, 2, cx.wall);
        let receipt = self.build(cx.rng, |builder, on| {
            builder.prove_time();
            builder.receive_part(on, env, (number, slots), mark, part)
        })?;
        let answer = match receipt {
            Receipt::Stored => Handoff::Ack(mark),
            Receipt::Busy => Handoff::Ack(Mark { part: 0, ..mark }),
            Receipt::Void => Handoff::Restart(mark),
        };
        self.split.owed = Some((self.next_sequence, from, answer));
        self.seal(cx);
        Ok(())
    }

    /// Drops the copy of a merge that its source has given up.
    pub(super) fn drop_abandoned_copy(&mut self, cx: &mut Context<'_, R>) -> Step {
        let (Some(map), Some(Received { number, .. })) = (self.handle.map(), Received::read(&self.replica.read())?)
        else {
            return Ok(());
        };
        let is_open = map.shards.values().any(|shard| shard.merging.is_some_and(|merging| merging.number == number));
        if !is_open && number < map.next_shard && self.evaluates() {
            self.drop_copy(cx);
        }
        Ok(())
    }

    fn drop_copy(&mut self, cx: &mut Context<'_, R>) {
        self.build(cx.rng, |builder, on| builder.drop_copy(on));
        self.seal(cx);
    }

    /// The neighbour has retired.
    pub(super) fn handle_merge_payload(&mut self, payload: DecodedPayload) -> Step {
        if self.open_absorbed(&self.handle.extent())?.is_some_and(|absorbed| absorbed.number == payload.number) {
            self.split.merge.halt = Some(Halt::Absorb(payload));
        }
        Ok(())
    }

    /// The merge in which this shard is to retire, unless its log has closed it: the map here may be stale.
    fn open_merging(&self, extent: &Extent) -> Result<Option<Merging>, EngineError> {
        let Some(merging) = extent.merging else { return Ok(None) };
        Ok((!merge::is_closed(&self.replica.read(), merging.number)?).then_some(merging))
    }

    /// The same for the merge in which it is to take slots.
    fn open_absorbed(&self, extent: &Extent) -> Result<Option<Absorbed>, EngineError> {
        let Some(absorbed) = extent.absorbs else { return Ok(None) };
        Ok((!merge::is_closed(&self.replica.read(), absorbed.number)?).then_some(absorbed))
    }

    /// After a recovery the shard's log may lack a split or a merge that the cluster map has, and the map wins. Returns
    /// whether that must still be logged, which blocks all other work on slots.
    pub(super) fn reconciles(&mut self, extent: &Extent, cx: &mut Context<'_, R>) -> Result<bool, EngineError> {
        let Some(number) = extent.recovered else { return Ok(false) };
        // Splits and merges from before the recovery finish first.
        let trades = [
            extent.child.map(|(child, _)| child.0),
            extent.merging.map(|m| m.number),
            extent.absorbs.map(|a| a.number),
        ];
        let is_trading = extent.forming || trades.into_iter().flatten().any(|trade| trade < number);
        if is_trading || merge::is_closed(&self.replica.read(), number)? {
            return Ok(false);
        }
        if merge::can_absorb(&self.replica.read())? {
            self.split.merge.halt = Some(Halt::Reconcile);
            if self.pending.is_empty() && self.builder.is_none() && !self.is_settling() {
                let batch = merge::reconcile(&self.replica.read(), number, extent.slots)?;
                // The entry leaves garbage, and the overlay may have cached that there is none.
                self.overlay.clear();
                self.log_alone(batch, Vec::new(), cx);
            }
        }
        Ok(true)
    }

    /// Logs the next step of a merge, if one is due.
    pub(super) fn pursue_merge(&mut self, extent: &Extent, cx: &mut Context<'_, R>) -> Step {
        let stands_still = self.pending.is_empty() && self.builder.is_none();
        let batch = match self.split.merge.halt.take_if(|halt| stands_still && !matches!(halt, Halt::Logged)) {
            Some(Halt::Retire(number)) => self.retirement(extent, number)?,
            Some(Halt::RecordSlots) if self.split.held.is_none() => {
                self.split.merge.halt = Some(Halt::Logged);
                Some(merge::record_slots(extent.slots, self.handle.has_transactions()))
            }
            Some(Halt::Absorb(payload)) => {
                // Keys that expired in the retired shard stay expired.
                self.handle.time.advance_ms(cx.wall, payload.stamp_ms);
                self.absorption(extent, payload, cx)?
            }
            Some(Halt::Logged | Halt::Reconcile | Halt::RecordSlots) | None => {
                self.decline_on_timeout(extent, cx.now)?
            }
        };
        if let Some(batch) = batch {
            self.log_alone(batch, Vec::new(), cx);
        }
        Ok(())
    }

    /// The entry by which the shard retires, or declines because it holds too much.
    fn retirement(&mut self, extent: &Extent, number: u32) -> Result<Option<Batch>, EngineError> {
        if self.open_merging(extent)?.is_none_or(|merging| merging.number != number)
            || !self.open_transactions()?.is_empty()
        {
            return Ok(None);
        }
        let SplitConfig { merge_bytes, part_bytes, .. } = self.split.config;
        let bytes_max = if self.is_resizing() { part_bytes * UNCOPIED_PARTS_MAX } else { merge_bytes };
        if merge::merge_payload(&self.replica.read(), extent.slots, bytes_max)?.is_none() {
            if self.is_resizing() {
                self.split.merge.copies_for = Some(number);
                return Ok(None);
            }
            self.split.merge.is_too_large = true;
            return Ok(Some(merge::close(number)));
        }
        self.split.merge.halt = Some(Halt::Logged);
        Ok(Some(merge::retire()))
    }

    /// The entry by which the shard absorbs a payload.
    fn absorption(
        &mut self,
        extent: &Extent,
        payload: DecodedPayload,
        cx: &mut Context<'_, R>,
    ) -> Result<Option<Batch>, EngineError> {
        let Some(absorbed) = self.open_absorbed(extent)?.filter(|absorbed| absorbed.number == payload.number) else {
            return Ok(None);
        };
        // A prepared flush must not meet keys that were written after it.
        if self.open_transactions()?.prepared.iter().any(|(_, locks)| locks.is_whole) {
            return Ok(None);
        }
        // `Ready` may have come from an earlier leader, and a flush may have followed the last part.
        let copy = merge::completed_copy(&payload.records);
        if !merge::holds_copy(&self.replica.read(), payload.number, copy)? {
            match copy {
                Some(last) => cx.out.push(StateOutput::SendControl(absorbed.shard, Handoff::Restart(last).into())),
                None if Received::read(&self.replica.read())?.is_some() => self.drop_copy(cx),
                None => {}
            }
            return Ok(None);
        }
        self.split.merge.halt = Some(Halt::Logged);
        let held = SlotRange { end: absorbed.slots.end, ..extent.slots };
        let mut batch = merge::absorb(&self.replica.read(), payload.number, held, payload.records)?;
        batch.ops.extend(self.handle.has_transactions().then(state::conversion::count_by_slot));
        Ok(Some(batch))
    }

    /// The entry by which the shard declines after a timeout in waiting for its neighbour.
    fn decline_on_timeout(&mut self, extent: &Extent, now: Mono) -> Result<Option<Batch>, EngineError> {
        let Some(Merging { number, .. }) = self.open_merging(extent)? else { return Ok(None) };
        // A shard that evaluates has no pending retirement.
        if !self.evaluates() || self.split.is_retired() || self.is_resizing() {
            return Ok(None);
        }
        let waits = &mut self.split.merge.waits;
        waits.take_if(|(waited_for, _)| *waited_for != number);
        waits.get_or_insert((number, now));
        let over = waits.take_if(|(_, since)| now.since(*since) >= self.split.config.timeout);
        Ok(over.map(|_| merge::close(number)))
    }

    /// Repeats the messages that this shard's state implies, to the system shard and the neighbour.
    pub(super) fn remind_of_merge(&self, extent: &Extent, out: &mut Vec<StateOutput<R>>) -> Step {
        let end = |shard: ShardId, number, merged| {
            StateOutput::SendControl(ShardId::SYSTEM, AdminCommand::EndMerge { shard: shard.0, number, merged }.into())
        };
        if let Some(Merging { number, .. }) = extent.merging
            && self.open_merging(extent)?.is_none()
        {
            out.push(end(self.handle.id, number, false));
        }
        let Some(Absorbed { shard, number, .. }) = extent.absorbs else { return Ok(()) };
        if self.open_absorbed(extent)?.is_none() {
            out.push(end(shard, number, true));
        } else if self.evaluates()
            && (merge::can_absorb(&self.replica.read())? || Received::read(&self.replica.read())?.is_some())
        {
            out.push(StateOutput::SendControl(shard, Handoff::Ready { number }.into()));
        }
        Ok(())
    }
}
