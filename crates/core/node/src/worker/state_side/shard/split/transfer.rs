//! Sends the copy of a split or of a large merge, pauses requests for its last part, and logs the handover.

use super::{REMIND, RESEND, Split, encode_records};
use crate::io::StateOutput;
use crate::worker::state_side::context::Context;
use crate::worker::state_side::shard::transactions::QUIET;
use crate::worker::state_side::shard::{LeaderState, Shard, Step};
use cluster::{Control, Handoff};
use command::SlotRange;
use state::merge;
use state::split::{self, Copying, Given, Mark};
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::{Batch, EngineError};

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

/// Where slots go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Target {
    pub to: ShardId,
    pub slots: SlotRange,
    /// The number of the merge; `None` for a split.
    pub merge: Option<u32>,
}

/// A transfer of slots to another shard.
#[derive(Debug)]
pub(super) struct SlotTransfer {
    target: Target,
    pub copying: Copying,
    /// The latest part.
    pub mark: Mark,
    /// The target has asked for a new copy.
    pub is_void: bool,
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
    /// The new shard has acknowledged a part.
    pub(super) fn confirmed(&mut self, mark: Mark, now: Mono) {
        let Some(giving) = self.giving.as_mut().filter(|giving| giving.mark.is_of(mark)) else { return };
        giving.heard_at = now;
        if mark.part == 0 {
            // A new shard deletes a little for each attempt. A neighbour deletes in the background.
            let at = if giving.target.merge.is_some() { now + REMIND } else { now };
            giving.sent.iter_mut().for_each(|(_, again_at)| *again_at = at);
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
    fn new(target: Target, mark: Mark, tries: u32, now: Mono) -> SlotTransfer {
        let pace = Pace::Used { pause_from: now };
        SlotTransfer {
            target,
            copying: Copying::new(target.slots),
            mark,
            is_void: false,
            sent: None,
            heard_at: now,
            tries,
            pace,
        }
    }

    pub fn pauses(&self) -> bool {
        !matches!(self.pace, Pace::Used { .. })
    }

    pub fn refused(&mut self, now: Mono) {
        if self.pace == Pace::Given {
            self.go_on(now);
        }
    }

    /// A merge's parts name databases, so a flush or a swap outdates them.
    fn must_restart(&self) -> bool {
        let is_outdated = self.is_void || (self.target.merge.is_some() && self.copying.has_remapped());
        self.pace != Pace::Given && (is_outdated || self.copying.changed_bytes() > CHANGED_BYTES_MAX)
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
    /// Takes the next step of transferring slots to another shard.
    pub(super) fn give(&mut self, target: Target, cx: &mut Context<'_, R>) -> Step {
        let Some(LeaderState { term, .. }) = self.leader_state else { return Ok(()) };
        let before = self.split.giving.take().filter(|giving| giving.target == target);
        let number = target.merge.map_or(target.to, ShardId);
        if split::is_withheld(&self.replica.read(), number)? {
            self.overlay.end_conversion();
            return Ok(());
        }
        if self.needs_conversion() && before.as_ref().is_none_or(|giving| giving.pace != Pace::Given) {
            return self.convert(cx);
        }
        let mut giving = match before {
            Some(giving) if !giving.must_restart() => giving,
            left_behind => {
                self.split.copies += 1;
                let tries = left_behind.map_or(0, |giving| giving.tries + 1);
                SlotTransfer::new(target, Mark { term, copy: self.split.copies, part: 0 }, tries, cx.now)
            }
        };
        let is_idle = self.pending.is_empty() && self.builder.is_none();
        let has_failed = giving.tries >= TRIES_MAX || cx.now.since(giving.heard_at) >= self.split.config.timeout;
        match giving.pace {
            Pace::Given => {}
            Pace::Paused { until } | Pace::Complete { until } if cx.now >= until => giving.go_on(cx.now),
            Pace::Complete { .. } if self.has_prepare_records() || self.owes_commits(target)? => giving.go_on(cx.now),
            Pace::Complete { .. } => {
                assert!(is_idle && giving.copying.changed_bytes() == 0, "nothing changed since the last part left");
                let batch = self.handover(target, giving.mark)?;
                self.log_alone(batch, Vec::new(), cx);
                giving.pace = Pace::Given;
            }
            Pace::Used { .. } if has_failed && !self.split.is_retired() => {
                self.log_alone(split::withhold(number), Vec::new(), cx);
                self.split.measure_at = cx.now + AFTER_FAILURE;
                // Until that is applied another copy may begin, which has no effect.
                return Ok(());
            }
            pace => {
                if let Some((part, again_at)) = &mut giving.sent {
                    if cx.now >= *again_at {
                        *again_at = cx.now + RESEND;
                        cx.out.push(StateOutput::SendControl(target.to, part.clone()));
                    }
                } else if matches!(pace, Pace::Used { .. }) || is_idle {
                    self.send_part(&mut giving, cx.now, cx.out)?;
                }
            }
        }
        self.split.giving = Some(giving);
        Ok(())
    }

    /// Whether the shard is to retire, and participants may still ask it about a transaction.
    fn owes_commits(&self, target: Target) -> Result<bool, EngineError> {
        Ok(target.merge.is_some() && !self.open_transactions()?.committed.is_empty())
    }

    /// The entry by which the slots leave this shard.
    fn handover(&self, Target { to, slots, merge }: Target, last: Mark) -> Result<Batch, EngineError> {
        if merge.is_some() {
            return Ok(merge::retire_after(last));
        }
        let held = self.split.held.unwrap_or(self.handle.extent().slots);
        split::give(
            &self.replica.read(),
            SlotRange { start: held.start, end: slots.start - 1 },
            &Given { to, last, slots },
        )
    }

    /// Sends the next part of a copy, or pauses requests when little is left.
    fn send_part(&mut self, giving: &mut SlotTransfer, now: Mono, out: &mut Vec<StateOutput<R>>) -> Step {
        let part_bytes = self.split.config.part_bytes;
        let is_nearly_complete = giving.copying.is_through() && giving.copying.changed_bytes() <= part_bytes;
        if let Pace::Used { pause_from } = giving.pace
            && is_nearly_complete
        {
            if now >= pause_from && !self.draining && self.quiesce(QUIET, now) && !self.owes_commits(giving.target)? {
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
        let mut batch = giving.copying.part(&self.replica.long_read_view(), part_bytes)?;
        if giving.target.merge.is_some() {
            batch = merge::by_database(&self.replica.read(), batch)?;
        }
        let is_paused = matches!(giving.pace, Pace::Paused { .. });
        let is_last = is_paused && giving.copying.is_through() && giving.copying.changed_bytes() == 0;
        giving.mark.part += 1;
        let part = Control::from(Handoff::Part {
            from: self.handle.id,
            mark: giving.mark,
            is_last,
            records: encode_records(&batch),
        });
        out.push(StateOutput::SendControl(giving.target.to, part.clone()));
        giving.sent = Some((part, now + RESEND));
        Ok(())
    }
}
