//! Splits a shard online: its leader copies the records of some slots into the log of a new shard, and hands the slots over.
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

mod conversion;
mod handoff;
mod merge;
mod size;
mod transfer;

use crate::worker::state_side::context::Context;
use merge::Merge;
use size::Rate;
use transfer::{SlotTransfer, Target};

use super::{Shard, Step};
use crate::extent::Extent;
use crate::io::{StateOutput, Task};
use bytes::Bytes;
use cluster::placement::{MERGE_BYTES_MAX, Rules};
use cluster::{AdminCommand, Control, Handoff, Layout, Work};
use command::{Fault, Scope, SlotRange};
use state::split::{self, Given};
use std::time::Duration;

use stdx::{Mono, ShardId};
use storage::Batch;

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

/// A leader's state of splits and merges, and the slots that its shard owns.
#[derive(Debug)]
pub struct Split {
    config: SplitConfig,
    /// The thresholds for a split.
    rules: Rules,
    rate: Rate,
    /// The slots in the applied state; `None` if the cluster map's apply.
    held: Option<SlotRange>,
    /// The slots have changed, and `handle_slot_change` has not run yet.
    slots_changed: bool,
    giving: Option<SlotTransfer>,
    merge: Merge,
    /// Copies begun in this term.
    copies: u64,
    /// A message for another shard, to send when the proposal with this sequence is applied.
    owed: Option<(u64, ShardId, Handoff)>,
    /// The sequence of the conversion's latest entry, until it is applied.
    conversion_step: Option<u64>,
    remind_at: Mono,
    measure_at: Mono,
}

impl Split {
    /// The state without a split or merge in progress.
    pub fn new(config: SplitConfig, rules: Rules, held: Option<SlotRange>) -> Split {
        let (remind_at, measure_at) = (Mono(0), Mono(0));
        let rate = Rate::default();
        Split {
            config,
            rules,
            rate,
            held,
            slots_changed: false,
            giving: None,
            merge: Merge::default(),
            copies: 0,
            owed: None,
            conversion_step: None,
            remind_at,
            measure_at,
        }
    }

    /// Whether evaluation is paused: slots are being handed over, or evaluations from before a handover must still be dropped.
    pub fn pauses(&self) -> bool {
        self.slots_changed || self.merge.pauses() || self.giving.as_ref().is_some_and(SlotTransfer::pauses)
    }

    /// Whether the shard has handed over all its slots. Its records must not change any more.
    pub fn is_retired(&self) -> bool {
        self.held == Some(SlotRange::NONE)
    }

    /// The slots that the applied state names.
    pub fn held(&self) -> Option<SlotRange> {
        self.held
    }

    /// Leadership ended, or began.
    pub fn rest(&mut self) {
        self.merge = Merge::default();
        (self.giving, self.owed, self.copies, self.rate) = (None, None, 0, Rate::default());
    }

    /// Records applied batches, and the slots that the shard owns after them.
    pub fn note(&mut self, batches: &[Batch], held: Option<SlotRange>) {
        self.slots_changed |= std::mem::replace(&mut self.held, held) != held;
        if let Some(giving) = &mut self.giving {
            giving.copying.note(batches);
        }
    }

    /// A proposal of this leader was applied. Returns the message that waited for it.
    pub fn applied(&mut self, sequence: u64) -> Option<(ShardId, Control)> {
        self.conversion_step.take_if(|step| *step <= sequence);
        self.owed.take_if(|(owed, ..)| *owed == sequence).map(|(_, to, message)| (to, message.into()))
    }

    /// A proposal of this leader was refused. If it was the handover, the slots stay until the next attempt.
    pub fn refused(&mut self, now: Mono) {
        self.merge.refused();
        self.giving.iter_mut().for_each(|giving| giving.refused(now));
    }
}

impl<R: Clone> Shard<R> {
    /// Returns the task if this shard owns its slots. Bounces a request for another shard, and refuses a request that
    /// assumes an unsplit shard.
    pub(super) fn admit_by_slots(&self, task: Task<R>, out: &mut Vec<StateOutput<R>>) -> Option<Task<R>> {
        let held = self.split.held;
        if held.is_none() && !self.handle.awaits_slots() {
            return Some(task);
        }
        match task.request.work.scope() {
            // Any shard of a `single` namespace can serve any request, while it owns slots.
            _ if self.handle.layout == Layout::Colocated => {
                if held.is_some_and(|held| held != SlotRange::NONE) || matches!(task.request.work, Work::Control(_)) {
                    return Some(task);
                }
                out.push(StateOutput::Bounce(task, self.leader));
            }
            Scope::Slot(slot) if !held.is_some_and(|held| held.contains(slot)) => {
                out.push(StateOutput::Bounce(task, self.leader));
            }
            Scope::Slots(slots) if held != Some(slots) => out.push(StateOutput::Bounce(task, self.leader)),
            Scope::Everything => out.push(StateOutput::Reply(task.to, Err(Fault::NotLeader { leader: None }))),
            _ => return Some(task),
        }
        None
    }

    /// Handles the acknowledgement of a part, even while evaluation is paused. Returns whether the task was one.
    pub(super) fn handle_part_ack(&mut self, task: &Task<R>, now: Mono) -> bool {
        match &task.request.work {
            Work::Control(Control::Handoff(Handoff::Ack(mark))) if self.leads() => {
                self.split.confirmed(*mark, now);
                true
            }
            _ => false,
        }
    }

    /// After the shard's slots have changed, requeues all waiting tasks, to be evaluated again or bounced.
    pub(super) fn handle_slot_change(&mut self, now: Mono) {
        if !std::mem::take(&mut self.split.slots_changed) || self.leader_state.is_none() {
            return;
        }
        (self.split.giving, self.split.rate, self.split.merge) = (None, Rate::default(), Merge::default());
        self.split.remind_at = now;
        self.reset(Vec::new(), now);
        self.watches.spoil();
    }

    /// Whether a tick may give this replica work on a split, a merge or a load report.
    pub fn has_slot_work(&self, now: Mono) -> bool {
        let trades = |extent: Extent| {
            extent.child.is_some()
                || extent.merging.is_some()
                || extent.absorbs.is_some()
                || (extent.recovered.is_some()
                    && (self.handle.layout == Layout::Sharded || extent.slots != SlotRange::ALL))
        };
        let is_sharded = self.handle.layout == Layout::Sharded;
        self.handle.layout.is_redis()
            && self.leads()
            && !self.handle.is_restoring()
            && (self.split.held.is_some()
                || self.split.pauses()
                || (is_sharded && now >= self.split.measure_at)
                || trades(self.handle.extent()))
    }

    /// Reports a shard that starts empty as formed, for which it needs only a leader.
    pub fn report_formed(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let begins_empty = || self.handle.extent().forming && self.split.held.is_none() && !self.handle.awaits_slots();
        if self.leads() && now >= self.split.remind_at && begins_empty() {
            self.split.remind_at = now + REMIND;
            out.push(StateOutput::SendControl(
                ShardId::SYSTEM,
                AdminCommand::Formed { shard: self.handle.id.0 }.into(),
            ));
        }
    }

    /// As leader, takes the next steps to match this shard's slots to the cluster map.
    ///
    /// # Errors
    /// When the engine cannot read, as everywhere here.
    pub(super) fn pursue_split(&mut self, cx: &mut Context<'_, R>) -> Step {
        if !self.has_slot_work(cx.now) {
            return Ok(());
        }
        let extent = self.handle.extent();
        if cx.now >= self.split.remind_at {
            self.drop_abandoned_copy(cx)?;
        }
        if self.reconciles(&extent, cx)? || self.handle.awaits_slots() {
            return Ok(());
        }
        let holds =
            |slots: SlotRange| self.split.held.is_none_or(|held| held.start <= slots.start && slots.end <= held.end);
        let child =
            extent.child.filter(|(_, slots)| holds(*slots)).map(|(to, slots)| Target { to, slots, merge: None });
        match child.or(self.merge_target(&extent)?) {
            Some(target) => self.give(target, cx)?,
            None => self.split.giving = None,
        }
        self.pursue_merge(&extent, cx)?;
        if cx.now >= self.split.remind_at {
            self.remind_of_merge(&extent, cx.out)?;
            self.split.remind_at = cx.now + REMIND;
            self.remind(cx)?;
        }
        // A `single` namespace is never split or merged by its load.
        if cx.now >= self.split.measure_at && self.handle.layout == Layout::Sharded {
            self.split.measure_at = cx.now + MEASURE;
            self.measure(cx.now, cx.out)?;
        }
        Ok(())
    }

    /// Repeats the messages that this shard's state implies, to the system shard and the new shard.
    fn remind(&mut self, cx: &mut Context<'_, R>) -> Step {
        let extent = self.handle.extent();
        let mut send = |command: AdminCommand| cx.out.push(StateOutput::SendControl(ShardId::SYSTEM, command.into()));
        if extent.forming && self.split.held.is_some() {
            send(AdminCommand::Formed { shard: self.handle.id.0 });
        }
        if let Some((to, _)) = extent.child
            && split::is_withheld(&self.replica.read(), to)?
        {
            send(AdminCommand::Abandon { shard: to.0 });
        }
        if self.split.held.is_none() {
            return Ok(());
        }
        let given = split::given(&self.replica.read())?;
        if let Some(Given { to, last, slots }) = given {
            let stamp_ms = self.applied.stamp_ms;
            if extent.slots.end >= slots.start {
                cx.out.push(StateOutput::SendControl(to, Handoff::Open { last, slots, stamp_ms }.into()));
            } else if self.evaluates() && self.pending.is_empty() {
                self.log_alone(split::clear_given(), Vec::new(), cx);
            }
        }
        Ok(())
    }
}
