//! Work that may take long or wait for the disk runs only while its shard is offloaded (`state_side::offload`). Until
//! then it stays queued, and so do the tasks after it.

use super::{CheckConfig, Progress, Shard, Step};
use crate::io::{StateOutput, Task};
use crate::worker::state_side::Execution;
use crate::worker::state_side::context::Context;
use cluster::Layout;
use consensus::Entry;
use std::time::Duration;
use stdx::{Mono, Rng, WallMs};

/// No further task begins after this long, so that evaluated writes get proposed and committed entries applied.
const TIME_SLICE: Duration = Duration::from_millis(2);

/// Background work that is due, and may wait for the disk.
#[derive(Default)]
pub struct Deferred {
    /// Committed entries that delete ranges. The shard must be offloaded before it handles another input.
    pub entries: Vec<Entry>,
    pub sweep: bool,
    pub checksum: Option<CheckConfig>,
    /// The next part of a split.
    pub(super) split: bool,
    /// The next step of transactions.
    pub(super) transactions: bool,
    /// The exchange with other sites.
    pub(super) feed: bool,
}

impl Deferred {
    fn is_empty(&self) -> bool {
        self.entries.is_empty()
            && !self.sweep
            && self.checksum.is_none()
            && !self.split
            && !self.transactions
            && !self.feed
    }
}

impl<R: Clone> Shard<R> {
    /// Whether it can evaluate this task on its current thread.
    pub(super) fn takes(&self, task: &Task<R>) -> bool {
        self.evaluates() && (self.is_offloaded || !self.needs_offload(task))
    }

    fn needs_offload(&self, task: &Task<R>) -> bool {
        let work = &task.request.work;
        (work.may_take_long() || task.must_wait() || self.coldness.expects_waits(work))
            && !self.waiting.is_parked(task.request.session)
    }

    /// Whether background work must wait until the shard is offloaded.
    pub fn defers_background(&self) -> bool {
        self.coldness.has_cold_data() && !self.is_offloaded
    }

    /// Whether its next task waits only for the shard to be offloaded.
    pub(super) fn has_task_to_offload(&self) -> bool {
        self.waiting.front().is_some_and(|task| self.evaluates() && !self.takes(task))
    }

    /// Whether it has work for another thread.
    pub fn wants_offload(&self) -> bool {
        self.has_task_to_offload() || !self.deferred.is_empty()
    }

    /// Whether its next task is long by nature. Otherwise an offload is only for waiting for the disk.
    pub fn has_long_task(&self) -> bool {
        (self.has_task_to_offload() && self.waiting.front().is_some_and(|task| task.request.work.may_take_long()))
            || (self.deferred.transactions && self.has_long_attempt())
    }

    /// Runs deferred background work, evaluates queued tasks, and adds the times of long tasks to `timed`.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn run_offloaded(
        &mut self,
        clock: impl FnMut() -> (Mono, WallMs),
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
        timed: &mut Vec<Execution>,
    ) -> Step {
        let takes_long_tasks = self.has_long_task();
        self.is_offloaded = true;
        let step = self.run_time_slice(takes_long_tasks, clock, rng, out, timed);
        self.is_offloaded = false;
        step
    }

    fn run_time_slice(
        &mut self,
        takes_long_tasks: bool,
        mut clock: impl FnMut() -> (Mono, WallMs),
        rng: &mut Rng,
        out: &mut Vec<StateOutput<R>>,
        timed: &mut Vec<Execution>,
    ) -> Step {
        let (mut now, mut wall) = clock();
        if !self.deferred.is_empty() {
            let has_entries = !self.deferred.entries.is_empty();
            self.noting_waits(now, |shard| shard.run_deferred(&mut Context { now, wall, rng, out }))?;
            // Applying may have changed the shard's slots or its leadership, which the worker settles first.
            if has_entries {
                return Ok(());
            }
            (now, wall) = clock();
        }
        let end = now + TIME_SLICE;
        while now < end
            && self.evaluates()
            && self.waiting.front().is_some_and(|task| takes_long_tasks || !task.request.work.may_take_long())
            && let Some(task) = self.waiting.pop_front()
        {
            let (session, work, began) = (task.request.session, &task.request.work, now);
            let is_script = work.may_take_long().then(|| work.has_script());
            let step = self.evaluate(task, &mut Context { now, wall, rng, out });
            (now, wall) = clock();
            if is_script == Some(true) {
                self.script_delay.note(began, now);
            }
            timed.extend(is_script.map(|is_script| Execution { session, is_script, time: now.since(began) }));
            step?;
        }
        let end = now + TIME_SLICE;
        while now < end {
            let (began, progress) =
                (now, self.step_transactions(takes_long_tasks, &mut Context { now, wall, rng, out })?);
            if matches!(progress, Progress::Idle) {
                break;
            }
            (now, wall) = clock();
            if let Progress::Ran { session, is_script } = progress {
                self.script_delay.note(began, now);
                timed.push(Execution { session, is_script, time: now.since(began) });
            }
        }
        Ok(())
    }

    fn run_deferred(&mut self, cx: &mut Context<'_, R>) -> Step {
        if !self.deferred.entries.is_empty() {
            let entries = std::mem::take(&mut self.deferred.entries);
            return self.commit(&entries, cx.out);
        }
        let Deferred { sweep, checksum, split, feed, .. } = std::mem::take(&mut self.deferred);
        if feed && self.leads_site() {
            self.step_feed(cx)?;
        }
        if split {
            self.pursue_split(cx)?;
        }
        if sweep && self.leads() && self.may_sweep(cx.wall) {
            self.sweep_data(cx)?;
        }
        checksum.map_or(Ok(()), |config| self.step_checksum(&config, true, cx.now, cx.out).map(drop))
    }

    /// One step of expiry and background deletion. If more is due, the next step need not wait for its interval.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn sweep_data(&mut self, cx: &mut Context<'_, R>) -> Step {
        let is_coordination = self.handle.layout == Layout::Coordination;
        let has_more = if is_coordination { self.tend(cx)? } else { self.sweep(cx.wall, cx.rng)? };
        if has_more {
            self.sweep_at = cx.now;
        }
        Ok(())
    }
}
