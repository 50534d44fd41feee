//! Splits and merges (`merge`) shards online. In a split, the leader copies the records of some slots into the log of a new shard, and hands the slots over.
//!
//! ```text
//!   old shard's leader ── Part 1, 2, 3 … ──▶ new shard's leader ─▶ its log      records, then changes to copied records
//!          │             ◀──── Ack ─────────
//!          │ evaluates nothing until its proposals are applied and the last part is acknowledged
//!          ├─▶ its log: the handover entry ─────▶ its replicas: requests for the slots are bounced
//!          └──────────── Open ─────────────▶ new shard's leader ─▶ its log: it owns the slots ─▶ Formed ─▶ cluster map
//! ```
//!
//! Invariants, which make a crash at any point safe:
//! - The last part is on a majority of the new shard's replicas before the handover entry is proposed. No write lies
//!   between the two, because another leader's entry would keep the handover out of the log.
//! - The new shard serves nothing until a leader that has applied the handover sends `Open`. By then no leader of the
//!   old shard that has not applied it can serve reads.
//! - Until the handover is committed the copy is void, and the next leader starts another.
//! - The old shard's log also decides that a split is abandoned, so the cluster map never drops a shard that owns
//!   slots.

mod handoff;
mod merge;
mod size;
#[cfg(test)]
mod tests;
mod transfer;

use super::wait_reason::WaitReasons;
use super::{Context, Proposer, Step};
use crate::extent::Extent;
use crate::io::Task;
use bytes::Bytes;
use cluster::placement::{MERGE_BYTES_MAX, Rules};
use cluster::{AdminCommand, Handoff, Layout, Work};
use command::{Fault, Scope, SlotRange};
use merge::Merge;
use size::Rate;
use state::split::{self, Given};
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::{Batch, OpRef};
use transfer::{SlotTransfer, Target};

/// How shards are split and merged.
#[derive(Clone, Copy, Debug)]
pub struct SplitConfig {
    /// Keys and values of one part of a copy, in bytes: a millisecond or two of both leaders' time.
    pub part_bytes: usize,
    /// A split is abandoned if the new shard acknowledges nothing for this long, and a merge if the neighbour is not ready.
    pub timeout: Duration,
    /// A shard that holds more, in bytes, is not merged.
    pub merge_bytes: usize,
    /// This long after a change of the cluster map, every leader has reported its load. A shard without a report is cold.
    pub measured_after: Duration,
}

impl Default for SplitConfig {
    fn default() -> Self {
        SplitConfig {
            part_bytes: 256 << 10,
            timeout: Duration::from_secs(60),
            merge_bytes: MERGE_BYTES_MAX,
            // Requests are counted for a minute.
            measured_after: Duration::from_secs(120),
        }
    }
}

/// A part that is not acknowledged within this time is resent.
const RESEND: Duration = Duration::from_secs(1);
/// The interval at which a message to another shard is repeated, until its effect is visible.
const REMIND: Duration = Duration::from_millis(100);
/// How often a leader measures its shard's load.
const MEASURE: Duration = Duration::from_secs(10);

fn encode_records(batch: &Batch) -> Bytes {
    let mut out = Vec::with_capacity(batch.size() + batch.ops.len() * 8);
    batch.encode(&mut out);
    out.into()
}

/// A leader's state of splits and merges.
#[derive(Debug)]
pub struct Resharding {
    config: SplitConfig,
    /// The thresholds for a split.
    rules: Rules,
    rate: Rate,
    giving: Option<SlotTransfer>,
    merge: Merge,
    /// Copies begun in this term.
    copies: u64,
    /// A message for another shard, to send when the proposal with this sequence is applied.
    answer: Option<(u64, ShardId, Handoff)>,
    /// The sequence of the conversion's latest entry, until it is applied.
    conversion_step: Option<u64>,
    remind_at: Mono,
    pub measure_at: Mono,
    /// A step is due, and waits for the replica to be offloaded.
    pub is_deferred: bool,
}

/// What splits and merges need from the leader's other machines.
pub struct Others<'a> {
    /// The reasons for which those stop evaluation.
    pub reasons: WaitReasons,
    /// Keeps transactions from preparing for a while, and returns whether all earlier ones are resolved and applied.
    pub quiesce: &'a mut dyn FnMut() -> bool,
}

impl Resharding {
    pub fn new(config: SplitConfig, rules: Rules, measure_at: Mono) -> Resharding {
        Resharding {
            config,
            rules,
            rate: Rate::default(),
            giving: None,
            merge: Merge::default(),
            copies: 0,
            answer: None,
            conversion_step: None,
            remind_at: Mono(0),
            measure_at,
            is_deferred: false,
        }
    }

    /// Whether evaluation is paused, because slots are being handed over.
    pub fn pauses(&self) -> bool {
        self.merge.pauses() || self.giving.as_ref().is_some_and(SlotTransfer::pauses)
    }

    fn evaluates(&self, others: &Others<'_>) -> bool {
        others.reasons.is_empty() && !self.pauses()
    }

    /// Records applied batches, which a copy under way must follow.
    pub fn note(&mut self, changes: &[OpRef<'_>]) {
        if let Some(giving) = &mut self.giving {
            giving.copying.note(changes.iter().copied());
        }
    }

    /// A proposal of this leader was applied.
    pub fn applied<R>(&mut self, sequence: u64, cx: &mut Context<'_, R>) {
        self.conversion_step.take_if(|step| *step <= sequence);
        if let Some((_, to, message)) = self.answer.take_if(|(awaited, ..)| *awaited == sequence) {
            cx.send(to, message);
        }
    }

    /// A proposal of this leader was refused. If it was the handover, the slots stay until the next attempt.
    pub fn refused(&mut self, now: Mono) {
        self.merge.refused();
        self.giving.iter_mut().for_each(|giving| giving.refused(now));
    }

    /// The applied state has other slots, which ends any split or merge.
    pub fn slots_changed(&mut self, now: Mono) {
        (self.giving, self.rate, self.merge, self.remind_at) = (None, Rate::default(), Merge::default(), now);
    }

    /// Whether there may be work on a split, a merge or a load report.
    pub fn has_work<R>(&self, cx: &Context<'_, R>) -> bool {
        let handle = cx.handle();
        let is_sharded = handle.layout == Layout::Sharded;
        let trades = |extent: Extent| {
            extent.child.is_some()
                || extent.merging.is_some()
                || extent.absorbs.is_some()
                || (extent.recovered.is_some() && (is_sharded || extent.slots != SlotRange::ALL))
        };
        handle.layout.is_redis()
            && !handle.is_restoring()
            && (cx.state.slots.is_some()
                || cx.state.has_changed_slots
                || self.pauses()
                || (is_sharded && cx.now >= self.measure_at)
                || trades(handle.extent()))
    }

    /// Reports a shard that starts empty as formed, for which it needs only a leader.
    pub fn report_formed<R>(&mut self, cx: &mut Context<'_, R>) {
        let handle = cx.handle();
        if cx.now >= self.remind_at && handle.extent().forming && cx.state.slots.is_none() && !handle.awaits_slots() {
            self.remind_at = cx.now + REMIND;
            cx.send(ShardId::SYSTEM, AdminCommand::Formed { shard: handle.id.0 });
        }
    }

    /// Takes the next steps to match this shard's slots to the cluster map.
    ///
    /// # Errors
    /// When the engine cannot read, as everywhere here.
    pub fn step<R: Clone>(
        &mut self,
        others: &mut Others<'_>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let extent = cx.handle().extent();
        if cx.now >= self.remind_at {
            merge::drop_abandoned_copy(self.evaluates(others), proposer, cx)?;
        }
        if self.merge.reconciles(&extent, others, proposer, cx)? || cx.handle().awaits_slots() {
            return Ok(());
        }
        let holds =
            |slots: SlotRange| cx.state.slots.is_none_or(|held| held.start <= slots.start && slots.end <= held.end);
        let child =
            extent.child.filter(|(_, slots)| holds(*slots)).map(|(to, slots)| Target { to, slots, merge: None });
        match child.or(self.merge.target(&extent, self.giving.as_ref(), cx.state)?) {
            Some(target) => self.give(target, others, proposer, cx)?,
            None => self.giving = None,
        }
        let may_propose = others.reasons.is_empty() && !self.giving.as_ref().is_some_and(SlotTransfer::pauses);
        self.merge.step(&extent, &self.config, may_propose, proposer, cx)?;
        if cx.now >= self.remind_at {
            merge::remind(&extent, self.evaluates(others) && merge::can_site_absorb(proposer, cx), cx)?;
            self.remind_at = cx.now + REMIND;
            remind(self.evaluates(others), proposer, cx)?;
        }
        // A `single` namespace is never split or merged by its load.
        if cx.now >= self.measure_at && cx.handle().layout == Layout::Sharded {
            self.measure_at = cx.now + MEASURE;
            self.measure(cx)?;
        }
        Ok(())
    }
}

/// Repeats the messages that a split's state implies, to the system shard and the new shard.
fn remind<R: Clone>(evaluates: bool, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Step {
    let (state, extent) = (cx.state, cx.handle().extent());
    if extent.forming && state.slots.is_some() {
        cx.send(ShardId::SYSTEM, AdminCommand::Formed { shard: state.handle.id.0 });
    }
    if let Some((to, _)) = extent.child
        && split::is_withheld(&state.store.read(), to)?
    {
        cx.send(ShardId::SYSTEM, AdminCommand::Abandon { shard: to.0 });
    }
    if state.slots.is_none() {
        return Ok(());
    }
    let Some(Given { to, last, slots }) = split::given(&state.store.read())? else { return Ok(()) };
    if extent.slots.end >= slots.start {
        cx.send(to, Handoff::Open { last, slots, stamp_ms: state.applied.stamp_ms });
    } else if evaluates && proposer.proposals.pending.is_empty() {
        proposer.propose_alone(split::clear_given(), Vec::new(), cx);
    }
    Ok(())
}

/// Whether this shard owns the task's slots.
#[inline]
pub fn owns_slots<R>(task: &Task<R>, cx: &Context<'_, R>) -> bool {
    let held = cx.state.slots;
    if held.is_none() && !cx.handle().awaits_slots() {
        return true;
    }
    match task.request.work.scope() {
        // Any shard of a `single` namespace can serve any request, while it owns slots.
        _ if cx.handle().layout == Layout::Colocated => {
            held.is_some_and(|held| held != SlotRange::NONE) || matches!(task.request.work, Work::Control(_))
        }
        Scope::Slot(slot) => held.is_some_and(|held| held.contains(slot)),
        Scope::Slots(slots) => held == Some(slots),
        Scope::Everything => false,
        Scope::Nothing => true,
    }
}

/// Returns the task if this shard owns its slots. Bounces a request for another shard, and refuses a request that
/// assumes an unsplit shard.
#[inline]
pub fn admit_by_slots<R>(task: Task<R>, cx: &mut Context<'_, R>) -> Option<Task<R>> {
    if owns_slots(&task, cx) {
        return Some(task);
    }
    if cx.handle().layout != Layout::Colocated && task.request.work.scope() == Scope::Everything {
        cx.reply(task, Err(Fault::NotLeader { leader: None }));
    } else {
        cx.bounce(task);
    }
    None
}
