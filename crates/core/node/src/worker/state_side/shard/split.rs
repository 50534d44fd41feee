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

use crate::worker::state_side::context::Context;
use merge::Merge;
use size::Rate;

use super::transactions::QUIET;
use super::{LeaderState, Shard, Step};
use crate::extent::Extent;
use crate::io::{StateOutput, Task};
use bytes::Bytes;
use cluster::placement::{MERGE_BYTES_MAX, Rules};
use cluster::{AdminCommand, Control, Handoff, Layout, Work};
use command::{Fault, Scope, SlotRange};
use state::split::{self, Copying, Given, Mark};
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
/// It reports no load for this long after an abandoned split, which would fail again.
const AFTER_FAILURE: Duration = Duration::from_secs(600);
/// The most bytes of unsent changes. If the new shard falls further behind, the copy starts again.
const CHANGED_BYTES_MAX: usize = 64 << 20;
/// The longest that the first handover attempt pauses requests. For distant nodes it doubles with each attempt, at most
/// `PAUSES_DOUBLED` times.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSES_DOUBLED: u32 = 4;
/// The time between two attempts, as a multiple of the pause.
const PAUSES_APART: u32 = 20;
/// The split is abandoned after this many failed attempts: the old shard changes faster than the new one can follow.
const TRIES_MAX: u32 = 8;
/// A growing namespace abandons a new shard that takes no first part in this time, and tries another. A crash during its bootstrap
/// can leave it without a majority.
const FIRST_PART_TIMEOUT: Duration = Duration::from_secs(8);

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

/// A transfer of slots to another shard.
#[derive(Debug)]
struct SlotTransfer {
    to: ShardId,
    copying: Copying,
    /// The latest part.
    mark: Mark,
    /// The unacknowledged part, and when to resend it.
    sent: Option<(Control, Mono)>,
    heard_at: Mono,
    /// Failed attempts: pauses that timed out, and copies that fell behind.
    tries: u32,
    pace: Pace,
}

/// The phase of a transfer of slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pace {
    /// The shard serves requests. It may pause them from this time on.
    Used { pause_from: Mono },
    /// Nothing is evaluated, while pending proposals are applied and the last changes are sent.
    Paused { until: Mono },
    /// The last part was acknowledged.
    Complete { until: Mono },
    /// The handover entry is proposed.
    Given,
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
        self.slots_changed
            || self.merge.pauses()
            || self.giving.as_ref().is_some_and(|giving| !matches!(giving.pace, Pace::Used { .. }))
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
        self.giving.iter_mut().filter(|giving| giving.pace == Pace::Given).for_each(|giving| giving.go_on(now));
    }

    /// The new shard has acknowledged a part.
    fn confirmed(&mut self, mark: Mark, now: Mono) {
        let Some(giving) = self.giving.as_mut().filter(|giving| giving.mark.is_of(mark)) else { return };
        giving.heard_at = now;
        if mark.part == 0 {
            giving.sent.iter_mut().for_each(|(_, again_at)| *again_at = now);
        } else if giving.mark == mark && giving.sent.take().is_some() {
            let is_complete = giving.copying.is_through() && giving.copying.changed_bytes() == 0;
            if let Pace::Paused { until } = giving.pace
                && is_complete
            {
                giving.pace = Pace::Complete { until };
            }
        }
    }
}

impl SlotTransfer {
    fn new(to: ShardId, slots: SlotRange, mark: Mark, tries: u32, now: Mono) -> SlotTransfer {
        let pace = Pace::Used { pause_from: now };
        SlotTransfer { to, copying: Copying::new(slots), mark, sent: None, heard_at: now, tries, pace }
    }

    fn pause(&self) -> Duration {
        PAUSE * (1 << self.tries.min(PAUSES_DOUBLED))
    }

    /// Resumes serving, and schedules another handover attempt.
    fn go_on(&mut self, now: Mono) {
        self.pace = Pace::Used { pause_from: now + self.pause() * PAUSES_APART };
        self.tries += 1;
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
        if self.reconciles(&extent, cx)? || self.handle.awaits_slots() {
            return Ok(());
        }
        let holds =
            |slots: SlotRange| self.split.held.is_none_or(|held| held.start <= slots.start && slots.end <= held.end);
        match extent.child.filter(|(_, slots)| holds(*slots)) {
            Some((to, slots)) => self.give(to, slots, cx)?,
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

    /// Takes the next step of transferring slots to another shard.
    fn give(&mut self, to: ShardId, slots: SlotRange, cx: &mut Context<'_, R>) -> Step {
        let Some(LeaderState { term, .. }) = self.leader_state else { return Ok(()) };
        let before = self.split.giving.take().filter(|giving| giving.to == to);
        if split::is_withheld(&self.replica.read(), to)? {
            self.overlay.end_conversion();
            return Ok(());
        }
        if self.needs_conversion() && before.as_ref().is_none_or(|giving| giving.pace != Pace::Given) {
            return self.convert(to, cx);
        }
        let mut giving = match before {
            Some(giving) if giving.copying.changed_bytes() <= CHANGED_BYTES_MAX => giving,
            left_behind => {
                self.split.copies += 1;
                let tries = left_behind.map_or(0, |giving| giving.tries + 1);
                SlotTransfer::new(to, slots, Mark { term, copy: self.split.copies, part: 0 }, tries, cx.now)
            }
        };
        let is_idle = self.pending.is_empty() && self.builder.is_none();
        let is_first_part = giving.mark.part == 1 && giving.sent.is_some() && self.handle.layout == Layout::Colocated;
        let timeout = self.split.config.timeout.min(if is_first_part { FIRST_PART_TIMEOUT } else { Duration::MAX });
        match giving.pace {
            Pace::Given => {}
            Pace::Paused { until } | Pace::Complete { until } if cx.now >= until => giving.go_on(cx.now),
            Pace::Complete { .. } if self.has_prepare_records() => giving.go_on(cx.now),
            Pace::Complete { .. } => {
                assert!(is_idle && giving.copying.changed_bytes() == 0, "nothing changed since the last part left");
                let held = self.split.held.unwrap_or(self.handle.extent().slots);
                let left = SlotRange { start: held.start, end: slots.start - 1 };
                let given = Given { to, last: giving.mark, slots };
                let batch = split::give(&self.replica.read(), left, &given)?;
                self.log_alone(batch, Vec::new(), cx);
                giving.pace = Pace::Given;
            }
            Pace::Used { .. } if giving.tries >= TRIES_MAX || cx.now.since(giving.heard_at) >= timeout => {
                self.log_alone(split::withhold(to), Vec::new(), cx);
                self.split.measure_at = cx.now + AFTER_FAILURE;
                // Until that is applied another copy may begin, which has no effect.
                return Ok(());
            }
            pace => {
                if let Some((part, again_at)) = &mut giving.sent {
                    if cx.now >= *again_at {
                        *again_at = cx.now + RESEND;
                        cx.out.push(StateOutput::SendControl(to, part.clone()));
                    }
                } else if matches!(pace, Pace::Used { .. }) || is_idle {
                    self.send_part(&mut giving, cx.now, cx.out)?;
                }
            }
        }
        self.split.giving = Some(giving);
        Ok(())
    }

    /// Sends the next part of a copy, or pauses requests when little is left.
    fn send_part(&mut self, giving: &mut SlotTransfer, now: Mono, out: &mut Vec<StateOutput<R>>) -> Step {
        let part_bytes = self.split.config.part_bytes;
        let is_nearly_complete = giving.copying.is_through() && giving.copying.changed_bytes() <= part_bytes;
        if let Pace::Used { pause_from } = giving.pace
            && is_nearly_complete
        {
            if now >= pause_from && !self.draining && self.quiesce(QUIET, now) {
                giving.pace = Pace::Paused { until: now + giving.pause() };
                // Evaluated writes must be applied first.
                return Ok(());
            }
            if giving.copying.changed_bytes() == 0 {
                giving.heard_at = now;
                return Ok(());
            }
        }
        if self.defers_background() {
            self.deferred.split = true;
            return Ok(());
        }
        let batch = giving.copying.part(&self.replica.long_read_view(), part_bytes)?;
        let is_paused = matches!(giving.pace, Pace::Paused { .. });
        let is_last = is_paused && giving.copying.is_through() && giving.copying.changed_bytes() == 0;
        giving.mark.part += 1;
        let part = Control::from(Handoff::Part {
            from: self.handle.id,
            mark: giving.mark,
            is_last,
            records: encode_records(&batch),
        });
        out.push(StateOutput::SendControl(giving.to, part.clone()));
        giving.sent = Some((part, now + RESEND));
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
