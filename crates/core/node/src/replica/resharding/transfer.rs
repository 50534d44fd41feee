//! Sends the copy of a split or of a large merge, pauses requests for its last part, and logs the handover.

use super::merge::is_site_ready;
use super::{Others, REMIND, RESEND, Resharding, encode_records};
use crate::replica::transactions::{has_prepare_records, open_transactions};
use crate::replica::{AppliedState, Context, Proposer, Step};
use cluster::{Control, Handoff, Layout};
use command::{SessionId, SlotRange};
use state::merge;
use state::split::{self, Copying, Given, Mark};
use std::time::Duration;
use stdx::{Mono, ShardId};
use storage::{Batch, EngineError};

/// A leader reports no load for this long after an abandoned split, which would fail again.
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
    /// The shard serves requests. The leader may pause them from this time on.
    Used { pause_from: Mono },
    /// Nothing is evaluated, while pending proposals are applied and the last changes are sent.
    Paused { until: Mono },
    /// The last part was acknowledged.
    Complete { until: Mono },
    /// The handover entry is proposed.
    Given,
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

impl Resharding {
    /// The new shard has acknowledged a part.
    pub fn acknowledged(&mut self, mark: Mark, now: Mono) {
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

    /// Takes the next step of transferring slots to another shard.
    pub(super) fn give<R: Clone>(
        &mut self,
        target: Target,
        others: &mut Others<'_>,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) -> Step {
        let before = self.giving.take().filter(|giving| giving.target == target);
        let number = target.merge.map_or(target.to, ShardId);
        if split::is_withheld(&cx.state.store.read(), number)? {
            proposer.overlay.end_conversion();
            return Ok(());
        }
        let is_unsplit = cx.handle().layout == Layout::Colocated && cx.handle().slots() == SlotRange::ALL;
        if is_unsplit
            && !proposer.overlay.is_converted()
            && before.as_ref().is_none_or(|giving| giving.pace != Pace::Given)
        {
            return self.convert(others, proposer, cx);
        }
        let mut giving = match before {
            Some(giving) if !giving.must_restart() => giving,
            left_behind => {
                self.copies += 1;
                let tries = left_behind.map_or(0, |giving| giving.tries + 1);
                SlotTransfer::new(target, Mark { term: proposer.term, copy: self.copies, part: 0 }, tries, cx.now)
            }
        };
        let is_idle = proposer.is_idle();
        let has_failed = giving.tries >= TRIES_MAX || cx.now.since(giving.heard_at) >= self.config.timeout;
        let waits_for_site = || target.merge.is_some() && !cx.state.is_retired() && !is_site_ready(proposer, cx);
        match giving.pace {
            Pace::Given => {}
            Pace::Complete { .. } if waits_for_site() => giving.go_on(cx.now),
            Pace::Paused { until } | Pace::Complete { until } if cx.now >= until => giving.go_on(cx.now),
            Pace::Complete { .. } if has_prepare_records(cx.handle()) || has_open_commits(target, cx.state)? => {
                giving.go_on(cx.now)
            }
            Pace::Complete { .. } => {
                assert!(is_idle && giving.copying.changed_bytes() == 0, "nothing changed since the last part left");
                let batch = handover(cx.state, target, giving.mark)?;
                proposer.propose_alone(batch, Vec::new(), cx);
                giving.pace = Pace::Given;
            }
            Pace::Used { .. } if has_failed && !cx.state.is_retired() => {
                proposer.propose_alone(split::withhold(number), Vec::new(), cx);
                self.measure_at = cx.now + AFTER_FAILURE;
                // Until that is applied another copy may begin, which has no effect.
                return Ok(());
            }
            pace => {
                if let Some((part, again_at)) = &mut giving.sent {
                    if cx.now >= *again_at {
                        *again_at = cx.now + RESEND;
                        cx.send(target.to, part.clone());
                    }
                } else if matches!(pace, Pace::Used { .. }) || is_idle {
                    self.send_part(&mut giving, others, cx)?;
                }
            }
        }
        self.giving = Some(giving);
        Ok(())
    }

    /// Takes a step of the conversion that precedes the first split of a `single` namespace (`state::conversion`). Each step logs an
    /// entry, whose commit starts the next.
    fn convert<R: Clone>(&mut self, others: &Others<'_>, proposer: &mut Proposer<R>, cx: &mut Context<'_, R>) -> Step {
        let is_step_open = self.conversion_step.is_some() && !proposer.is_idle();
        if !self.evaluates(others) || is_step_open || !proposer.overlay.locks.is_empty() {
            return Ok(());
        }
        if !cx.conditions.is_offloaded {
            self.is_deferred = true;
            return Ok(());
        }
        self.conversion_step = Some(proposer.next_sequence());
        let (env, bytes) = (cx.env(), self.config.part_bytes);
        proposer.build(cx, |builder, on| {
            builder.on_behalf_of(SessionId::default());
            builder.prove_time();
            builder.convert(on, env, bytes)
        })
    }

    /// Sends the next part of a copy, or pauses requests when little is left.
    fn send_part<R>(&mut self, giving: &mut SlotTransfer, others: &mut Others<'_>, cx: &mut Context<'_, R>) -> Step {
        let (now, part_bytes) = (cx.now, self.config.part_bytes);
        let is_nearly_complete = giving.copying.is_through() && giving.copying.changed_bytes() <= part_bytes;
        if let Pace::Used { pause_from } = giving.pace
            && is_nearly_complete
        {
            if now >= pause_from
                && !cx.conditions.is_draining
                && (others.quiesce)()
                && !has_open_commits(giving.target, cx.state)?
            {
                giving.pace = Pace::Paused { until: now + giving.pause() };
                // Evaluated writes must be applied first.
                return Ok(());
            }
            if giving.copying.changed_bytes() == 0 {
                giving.heard_at = now;
                return Ok(());
            }
        }
        if cx.conditions.defers_background() {
            self.is_deferred = true;
            return Ok(());
        }
        let mut batch = giving.copying.part(&cx.state.store.long_read_view(), part_bytes)?;
        if giving.target.merge.is_some() {
            batch = merge::by_database(&cx.state.store.read(), batch)?;
        }
        let is_paused = matches!(giving.pace, Pace::Paused { .. });
        let is_last = is_paused && giving.copying.is_through() && giving.copying.changed_bytes() == 0;
        giving.mark.part += 1;
        let part = Control::from(Handoff::Part {
            from: cx.handle().id,
            mark: giving.mark,
            is_last,
            records: encode_records(&batch),
        });
        cx.send(giving.target.to, part.clone());
        giving.sent = Some((part, now + RESEND));
        Ok(())
    }
}

/// Whether the shard is to retire, and participants may still ask it about a transaction.
fn has_open_commits(target: Target, state: &AppliedState) -> Result<bool, EngineError> {
    Ok(target.merge.is_some() && !open_transactions(state)?.committed.is_empty())
}

/// The entry by which the slots leave this shard.
fn handover(state: &AppliedState, Target { to, slots, merge }: Target, last: Mark) -> Result<Batch, EngineError> {
    if merge.is_some() {
        return Ok(merge::retire_after(last));
    }
    let held = state.slots.unwrap_or(state.handle.extent().slots);
    split::give(&state.store.read(), SlotRange { start: held.start, end: slots.start - 1 }, &Given { to, last, slots })
}
