//! Splitting a shard while it is used: its leader copies what goes with the slots into the log of a new shard, and gives them away.
//!
//! ```text
//!   old shard's leader ── Part 1, 2, 3 … ──▶ new shard's leader ─▶ its log      records, and what changed of those that left
//!          │             ◀──── Ack ─────────
//!          │ evaluates nothing until all it proposed is applied, the last part is confirmed, and
//!          ├─▶ its log: the slots are not its own any more ─────▶ its replicas: requests for them go elsewhere
//!          └──────────── Open ─────────────▶ new shard's leader ─▶ its log: it holds the slots ─▶ Formed ─▶ cluster map
//! ```
//!
//! Why nothing is lost, whoever fails when: the last part is on a majority of the new shard's replicas before the entry that gives the
//! slots away is proposed, and nothing lies between the two, because an entry of another leader would keep that one out of the log. The
//! new shard serves nothing before a leader that has applied this entry says so; and no leader of the old one that has not can serve
//! reads by then. Until that entry is committed the copy is worth nothing, and the next leader makes another one.
//!
//! Whether a shard gives slots to another one or never will is decided in its log as well, so the cluster map forgets no shard that has some.

mod merge;
mod size;

use merge::{Inheritance, Merge};
use size::Rate;

use super::{LeaderState, Shard, Step};
use crate::io::{StateOutput, Task};
use crate::shared::Extent;
use bytes::Bytes;
use cluster::Work;
use cluster::placement::{MERGE_BYTES_MAX, Rules};
use cluster::{AdminCommand, Control, Handoff, Layout};
use command::{Fault, Reply, Scope, SlotRange};
use state::split::{self, Copying, Given, Mark, Taken};
use std::time::Duration;
use stdx::codec::Reader;
use stdx::{Mono, Rng, ShardId, WallMs};
use storage::{Batch, EngineError};

/// How shards are split and merged.
#[derive(Clone, Copy, Debug)]
pub struct SplitConfig {
    /// Keys and values of one part of a copy, in bytes: a millisecond or two of both leaders' time.
    pub part_bytes: usize,
    /// A new shard that takes nothing for so long is given up, and so is a merge for which the neighbour is not ready.
    pub patience: Duration,
    /// A shard that holds more, in bytes, is not merged.
    pub merge_bytes: usize,
    /// So long after the cluster map changed every leader has measured its shard and said so: one that nobody spoke of is cold.
    pub measured_after: Duration,
}

impl Default for SplitConfig {
    fn default() -> Self {
        SplitConfig {
            part_bytes: 256 << 10,
            patience: Duration::from_secs(60),
            merge_bytes: MERGE_BYTES_MAX,
            // Requests are counted for a minute.
            measured_after: Duration::from_secs(120),
        }
    }
}

/// A part that is not confirmed within this time is sent again.
const RESEND: Duration = Duration::from_secs(1);
/// What others must know is said so often, until it shows that they do.
const REMIND: Duration = Duration::from_millis(100);
/// How often a leader looks whether its shard has too much.
const MEASURE: Duration = Duration::from_secs(10);
/// For so long it says nothing of that after a split was given up, which would fail again.
const AFTER_FAILURE: Duration = Duration::from_secs(600);
/// Changes that wait to be sent, in bytes. A shard that takes them more slowly than they come is sent another copy.
const CHANGED_BYTES_MAX: usize = 64 << 20;
/// At the first attempt requests wait for so long at most while the slots are given away. Each further one may take twice as long, up to
/// 2^n times, for nodes that are far apart.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSES_DOUBLED: u32 = 4;
/// Between two attempts requests do not wait for so many times as long.
const PAUSES_APART: u32 = 20;
/// So many attempts fail before the new shard is given up: the old one changes faster than it can follow.
const TRIES_MAX: u32 = 8;

const MALFORMED: Reply = Reply::error("ERR the records of a split or merge do not decode");

fn encode_records(batch: &Batch) -> Bytes {
    let mut out = Vec::with_capacity(batch.size() + batch.ops.len() * 8);
    batch.encode(&mut out);
    out.into()
}

fn decode_records(records: Bytes) -> Option<Batch> {
    let mut r = Reader::new(records);
    Batch::decode(&mut r).ok().filter(|_| r.finish().is_ok())
}

/// What a leader does about splits, and which slots its shard holds.
#[derive(Debug)]
pub struct Split {
    config: SplitConfig,
    /// They say what is too much.
    rules: Rules,
    rate: Rate,
    /// As applied; `None` when that is what the cluster map says.
    held: Option<SlotRange>,
    /// It holds others than before.
    regrouped: bool,
    giving: Option<Giving>,
    merge: Merge,
    /// Copies begun in this reign.
    copies: u64,
    /// What another shard is told when the proposal of this sequence is applied.
    owed: Option<(u64, ShardId, Handoff)>,
    remind_at: Mono,
    measure_at: Mono,
}

/// Slots on their way to another shard.
#[derive(Debug)]
struct Giving {
    to: ShardId,
    copying: Copying,
    /// The latest part.
    mark: Mark,
    /// Until it is confirmed: the part, and when it is sent again.
    sent: Option<(Control, Mono)>,
    heard_at: Mono,
    /// How often requests had to wait in vain, and how often the copy was left behind.
    tries: u32,
    pace: Pace,
}

/// Whether the shard is used meanwhile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pace {
    /// It is. Requests may have to wait from this time on.
    Used { pause_from: Mono },
    /// Nothing is evaluated: what is on its way is applied, and the last changes leave.
    Paused { until: Mono },
    /// The last part was confirmed.
    Complete { until: Mono },
    /// The entry that gives the slots away is on its way.
    Given,
}

impl Split {
    /// Nothing is going on.
    pub fn new(config: SplitConfig, rules: Rules, held: Option<SlotRange>) -> Split {
        let (remind_at, measure_at) = (Mono(0), Mono(0));
        let rate = Rate::default();
        Split {
            config,
            rules,
            rate,
            held,
            regrouped: false,
            giving: None,
            merge: Merge::default(),
            copies: 0,
            owed: None,
            remind_at,
            measure_at,
        }
    }

    /// Whether nothing may be evaluated: slots are being given away, or what was evaluated before they were is still to be dropped.
    pub fn pauses(&self) -> bool {
        self.regrouped
            || self.merge.pauses()
            || self.giving.as_ref().is_some_and(|giving| !matches!(giving.pace, Pace::Used { .. }))
    }

    /// Whether the shard has given all its slots away. What it has of them must stay as it is.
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

    /// These batches were applied; the shard holds these slots by now.
    pub fn note(&mut self, batches: &[Batch], held: Option<SlotRange>) {
        self.regrouped |= std::mem::replace(&mut self.held, held) != held;
        if let Some(giving) = &mut self.giving {
            giving.copying.note(batches);
        }
    }

    /// An own proposal was applied: what is to be told now.
    pub fn applied(&mut self, sequence: u64) -> Option<(ShardId, Control)> {
        self.owed.take_if(|(owed, ..)| *owed == sequence).map(|(_, to, message)| (to, message.into()))
    }

    /// An own proposal was refused. If it gave slots away, they stay for now.
    pub fn refused(&mut self, now: Mono) {
        self.merge.refused();
        self.giving.iter_mut().filter(|giving| giving.pace == Pace::Given).for_each(|giving| giving.go_on(now));
    }

    /// The new shard has a part.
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

impl Giving {
    fn new(to: ShardId, slots: SlotRange, mark: Mark, tries: u32, now: Mono) -> Giving {
        let pace = Pace::Used { pause_from: now };
        Giving { to, copying: Copying::new(slots), mark, sent: None, heard_at: now, tries, pace }
    }

    fn pause(&self) -> Duration {
        PAUSE * (1 << self.tries.min(PAUSES_DOUBLED))
    }

    /// The shard is used again, and given away later.
    fn go_on(&mut self, now: Mono) {
        self.pace = Pace::Used { pause_from: now + self.pause() * PAUSES_APART };
        self.tries += 1;
    }
}

impl<R: Clone> Shard<R> {
    /// Whether it is for this shard to carry out a request, by what it holds. Gives back those that are for another one, and refuses
    /// those that were made without knowing that there is one.
    pub(super) fn keep(&self, task: Task<R>, out: &mut Vec<StateOutput<R>>) -> Option<Task<R>> {
        let held = self.split.held;
        if held.is_none() && !self.handle.awaits_slots() {
            return Some(task);
        }
        match task.request.work.scope() {
            Scope::Slot(slot) if !held.is_some_and(|held| held.contains(slot)) => {
                out.push(StateOutput::Bounce(task, self.leader));
            }
            Scope::Slots(slots) if held != Some(slots) => out.push(StateOutput::Bounce(task, self.leader)),
            Scope::Everything => out.push(StateOutput::Reply(task.to, Err(Fault::NotLeader { leader: None }))),
            _ => return Some(task),
        }
        None
    }

    /// What comes back for a copy is heard also while nothing is evaluated. Whether it was that.
    pub(super) fn hears_of_copy(&mut self, task: &Task<R>, now: Mono) -> bool {
        match &task.request.work {
            Work::Control(Control::Handoff(Handoff::Ack(mark))) if self.leads() => {
                self.split.confirmed(*mark, now);
                true
            }
            _ => false,
        }
    }

    /// The shard does not hold the slots any more that it held, or it holds some for the first time: whoever waits is asked again, here or
    /// elsewhere.
    pub(super) fn regroup(&mut self, now: Mono) {
        if !std::mem::take(&mut self.split.regrouped) || self.reign.is_none() {
            return;
        }
        (self.split.giving, self.split.rate, self.split.merge) = (None, Rate::default(), Merge::default());
        self.split.remind_at = now;
        self.reset(Vec::new(), now);
        self.watches.spoil();
    }

    /// Whether time alone may give this replica something to do about its slots.
    pub fn minds_slots(&self, now: Mono) -> bool {
        let trades = |extent: Extent| {
            extent.child.is_some() || extent.merging.is_some() || extent.absorbs.is_some() || extent.recovered.is_some()
        };
        self.handle.layout == Layout::Sharded
            && self.leads()
            && !self.handle.is_restoring()
            && (self.split.held.is_some()
                || self.split.pauses()
                || now >= self.split.measure_at
                || trades(self.handle.extent()))
    }

    /// A shard that begins empty needs nothing but a leader to be formed.
    pub fn report_founded(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let begins_empty = || self.handle.extent().forming && self.split.held.is_none() && !self.handle.awaits_slots();
        if self.leads() && now >= self.split.remind_at && begins_empty() {
            self.split.remind_at = now + REMIND;
            out.push(StateOutput::Tell(ShardId::SYSTEM, AdminCommand::Formed { shard: self.handle.id.0 }.into()));
        }
    }

    /// As the leader, does what the cluster map wants of this shard's slots.
    ///
    /// # Errors
    /// When the engine cannot read, as everywhere here.
    pub(super) fn pursue_split(
        &mut self,
        now: Mono,
        wall: WallMs,
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
    ) -> Step {
        if !self.minds_slots(now) {
            return Ok(());
        }
        let extent = self.handle.extent();
        if self.reconciles(&extent, wall, rng, out)? || self.handle.awaits_slots() {
            return Ok(());
        }
        let holds =
            |slots: SlotRange| self.split.held.is_none_or(|held| held.start <= slots.start && slots.end <= held.end);
        match extent.child.filter(|(_, slots)| holds(*slots)) {
            Some((to, slots)) => self.give(to, slots, now, wall, rng, out)?,
            None => self.split.giving = None,
        }
        self.pursue_merge(&extent, now, wall, rng, out)?;
        if now >= self.split.remind_at {
            self.remind_of_merge(&extent, out)?;
            self.split.remind_at = now + REMIND;
            self.remind(wall, rng, out)?;
        }
        if now >= self.split.measure_at {
            self.split.measure_at = now + MEASURE;
            self.measure(now, out)?;
        }
        Ok(())
    }

    /// Takes the next step of giving slots to another shard.
    fn give(
        &mut self,
        to: ShardId,
        slots: SlotRange,
        now: Mono,
        wall: WallMs,
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
    ) -> Step {
        let Some(LeaderState { term, .. }) = self.reign else { return Ok(()) };
        let before = self.split.giving.take().filter(|giving| giving.to == to);
        if split::is_withheld(&self.replica.read(), to)? {
            return Ok(());
        }
        let mut giving = match before {
            Some(giving) if giving.copying.changed_bytes() <= CHANGED_BYTES_MAX => giving,
            left_behind => {
                self.split.copies += 1;
                let tries = left_behind.map_or(0, |giving| giving.tries + 1);
                Giving::new(to, slots, Mark { term, copy: self.split.copies, part: 0 }, tries, now)
            }
        };
        let is_idle = self.pending.is_empty() && self.builder.is_none();
        match giving.pace {
            Pace::Given => {}
            Pace::Paused { until } | Pace::Complete { until } if now >= until => giving.go_on(now),
            Pace::Complete { .. } => {
                assert!(is_idle && giving.copying.changed_bytes() == 0, "nothing changed since the last part left");
                let held = self.split.held.unwrap_or(self.handle.extent().slots);
                let left = SlotRange { start: held.start, end: slots.start - 1 };
                let given = Given { to, last: giving.mark, slots };
                let batch = split::give(&self.replica.read(), left, &given)?;
                self.log_alone(batch, Vec::new(), wall, rng, out);
                giving.pace = Pace::Given;
            }
            Pace::Used { .. }
                if giving.tries >= TRIES_MAX || now.since(giving.heard_at) >= self.split.config.patience =>
            {
                self.log_alone(split::withhold(to), Vec::new(), wall, rng, out);
                self.split.measure_at = now + AFTER_FAILURE;
                // Until that is applied another copy may begin, of which nothing comes.
                return Ok(());
            }
            pace => {
                if let Some((part, again_at)) = &mut giving.sent {
                    if now >= *again_at {
                        *again_at = now + RESEND;
                        out.push(StateOutput::Tell(to, part.clone()));
                    }
                } else if matches!(pace, Pace::Used { .. }) || is_idle {
                    self.send_part(&mut giving, now, out)?;
                }
            }
        }
        self.split.giving = Some(giving);
        Ok(())
    }

    /// Sends what comes next of a copy, or lets requests wait when there is little left.
    fn send_part(&mut self, giving: &mut Giving, now: Mono, out: &mut Vec<StateOutput<R>>) -> Step {
        let part_bytes = self.split.config.part_bytes;
        let is_nearly_complete = giving.copying.is_through() && giving.copying.changed_bytes() <= part_bytes;
        if let Pace::Used { pause_from } = giving.pace
            && is_nearly_complete
        {
            if now >= pause_from && !self.draining {
                giving.pace = Pace::Paused { until: now + giving.pause() };
                // What was evaluated is to be applied first.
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
        let batch = giving.copying.part(&self.replica.piecemeal(), part_bytes)?;
        let is_paused = matches!(giving.pace, Pace::Paused { .. });
        let is_last = is_paused && giving.copying.is_through() && giving.copying.changed_bytes() == 0;
        giving.mark.part += 1;
        let part = Control::from(Handoff::Part {
            from: self.handle.id,
            mark: giving.mark,
            is_last,
            records: encode_records(&batch),
        });
        out.push(StateOutput::Tell(giving.to, part.clone()));
        giving.sent = Some((part, now + RESEND));
        Ok(())
    }

    /// This replica leads, and is told something about a split or a merge. The answer, if it is that.
    ///
    /// # Errors
    /// As `pursue_split`.
    pub(super) fn hear_of_split(
        &mut self,
        task: &Task<R>,
        now: Mono,
        wall: WallMs,
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
    ) -> Result<Option<Reply>, EngineError> {
        let Work::Control(Control::Handoff(handoff)) = &task.request.work else { return Ok(None) };
        match handoff.clone() {
            Handoff::Middle => {
                let middle = self.middle()?.map(|slot| Reply::Integer(slot.into()));
                return Ok(Some(middle.unwrap_or_else(|| Reply::error("ERR the shard holds a single slot"))));
            }
            Handoff::Ready { number } => self.hear_ready(number, now, out)?,
            Handoff::Merge(payload) => {
                let Some(records) = decode_records(payload.records) else { return Ok(Some(MALFORMED)) };
                self.hear_merge_payload(Inheritance { number: payload.number, stamp_ms: payload.stamp_ms, records })?;
            }
            // Of what is on its way nobody knows yet what becomes of it: the message is said again.
            _ if !self.pending.is_empty() || !self.handle.awaits_slots() => {}
            Handoff::Part { from, mark, is_last, records } => {
                let Some(batch) = decode_records(records) else { return Ok(Some(MALFORMED)) };
                self.take(from, Taken { mark, is_last }, batch, wall, rng, out)?;
            }
            Handoff::Open { last, slots, stamp_ms } => {
                let taken = split::taken(&self.replica.read())?;
                // All that was given away is here, unless it was lost with a majority, and an operator has accepted that.
                if taken != Some(Taken { mark: last, is_last: true }) && self.handle.extent().recovered.is_none() {
                    return Ok(Some(Reply::OK));
                }
                let batch = split::open(&self.replica.read(), slots)?;
                // What expired there stays expired.
                self.handle.time.advance_ms(wall, stamp_ms);
                self.log_alone(batch, Vec::new(), wall, rng, out);
            }
            Handoff::Ack(_) => {}
        }
        Ok(Some(Reply::OK))
    }

    /// Takes a part of a copy, if it is the next one.
    fn take(
        &mut self,
        from: ShardId,
        taken: Taken,
        part: Batch,
        wall: WallMs,
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
    ) -> Step {
        let mark = taken.mark;
        let before = split::taken(&self.replica.read())?.map(|taken| taken.mark);
        let (batch, mark) = match before {
            Some(before) if before == mark => {
                out.push(StateOutput::Tell(from, Handoff::Ack(mark).into()));
                return Ok(());
            }
            Some(before) if before.is_of(mark) && before.part + 1 == mark.part => (split::take(part, taken), mark),
            Some(before) if before > mark => return Ok(()),
            _ if mark.part != 1 => return Ok(()),
            // Another copy: what came of the one before is forgotten first.
            _ => match split::clear(&self.replica.read())? {
                Some(step) => (step, Mark { part: 0, ..mark }),
                None => (split::take(part, taken), mark),
            },
        };
        let sequence = self.log_alone(batch, Vec::new(), wall, rng, out);
        self.split.owed = sequence.map(|sequence| (sequence, from, Handoff::Ack(mark)));
        Ok(())
    }

    /// Says what follows from this shard's state, to those whose part it is.
    fn remind(&mut self, wall: WallMs, rng: &mut Rng, out: &mut Vec<StateOutput<R>>) -> Step {
        let extent = self.handle.extent();
        let mut order = |order: AdminCommand| out.push(StateOutput::Tell(ShardId::SYSTEM, order.into()));
        if extent.forming && self.split.held.is_some() {
            order(AdminCommand::Formed { shard: self.handle.id.0 });
        }
        if let Some((to, _)) = extent.child
            && split::is_withheld(&self.replica.read(), to)?
        {
            order(AdminCommand::Abandon { shard: to.0 });
        }
        if self.split.held.is_none() {
            return Ok(());
        }
        let given = split::given(&self.replica.read())?;
        if let Some(Given { to, last, slots }) = given {
            let stamp_ms = self.applied.stamp_ms;
            if extent.slots.end >= slots.start {
                out.push(StateOutput::Tell(to, Handoff::Open { last, slots, stamp_ms }.into()));
            } else if self.evaluates() && self.pending.is_empty() {
                self.log_alone(split::forget_given(), Vec::new(), wall, rng, out);
            }
        }
        Ok(())
    }
}
