//! Keeps a worker from waiting for the disk.
//!
//! ```text
//!   task ─ evaluated without waiting ─ miss ─▶ its session is parked ─ Fetch … Fetched ─▶ evaluated again
//!                                  └ after its first change it may wait ─▶ so a cold shard's writes are offloaded
//! ```
//!
//! Invariants:
//! - A task that is parked has changed nothing. Its next attempt checks leadership, freshness and deadline like a first one.
//! - No task overtakes a parked task of its session. Other sessions go on.
//! - A task is parked at most `ATTEMPTS_MAX` times. Then it runs from a snapshot or offloaded, where it may wait.

use super::{AppliedState, Context, Fetch, Fetched, Queue};
use crate::io::{StateOutput, Task};
use crate::read::{Read, SnapshotRead, read};
use cluster::{Control, Layout, Work};
use command::{Coordinate, SessionId};
use std::cell::Cell;
use std::time::Duration;
use stdx::{Mono, Rng};
use storage::Miss;
use zookeeper::{TreeWork, Write};

/// Enough for the few dependent lookups of most commands, and for ranges of about 2 MiB.
const ATTEMPTS_MAX: u8 = 8;
/// Bytes of a range that a task's first fetch reads. They double with each attempt.
const FIRST_RANGE_BYTES: usize = 8 << 10;
/// The keys of a task that are looked up ahead, in each attempt.
const KEYS_AHEAD_MAX: usize = 4_096;
/// A command with more words may read many records after its first change.
const SMALL_WORDS_MAX: usize = 8;
/// How long all writes stay offloaded after one of them has missed.
const COLD_WRITES: Duration = Duration::from_secs(10);
/// How long large writes and background work stay offloaded after any miss.
const COLD_DATA: Duration = Duration::from_hours(1);

/// Until when a replica expects misses. `None` once that time has passed.
pub struct MissHistory {
    /// The worker uses the system shard between its tasks, so that shard is never offloaded for misses.
    is_system: bool,
    data: Cell<Option<Mono>>,
    writes: Cell<Option<Mono>>,
}

impl MissHistory {
    pub fn new(layout: Layout) -> MissHistory {
        MissHistory { is_system: layout == Layout::System, data: Cell::new(None), writes: Cell::new(None) }
    }

    pub fn note(&self, is_write: bool, now: Mono) {
        if !self.is_system {
            self.data.set(Some(now + COLD_DATA));
            self.writes.set(if is_write { Some(now + COLD_WRITES) } else { self.writes.get() });
        }
    }

    /// Whether some of the replica's data was recently not in memory.
    #[inline]
    pub fn has_cold_data(&self) -> bool {
        self.data.get().is_some()
    }

    pub fn tick(&self, now: Mono) {
        for until in [&self.data, &self.writes] {
            until.set(until.get().filter(|until| now < *until));
        }
    }

    /// Whether the work is likely to wait for the disk in the middle of its evaluation.
    #[inline]
    pub fn expects_waits(&self, work: &Work) -> bool {
        self.has_cold_data() && may_wait_midway(work) && (self.writes.get().is_some() || !is_small(work))
    }
}

impl<R> Task<R> {
    /// Whether the task has missed so often that its next attempt may wait.
    pub(super) fn must_wait(&self) -> bool {
        self.misses >= ATTEMPTS_MAX
    }

    /// Whether the evaluation ends at a miss, to start again later.
    pub(super) fn stops_at_miss(&self) -> bool {
        !self.must_wait() && can_start_again(&self.request.work)
    }

    /// Later attempts draw the same random numbers, or they would miss other records each time.
    pub(super) fn repeated_rng(&self) -> Option<Rng> {
        (self.misses > 0 && can_start_again(&self.request.work)).then(|| Rng::new(self.seed.into()))
    }
}

/// Whether an evaluation without effects leaves no trace. Scripts, transactions and leases keep state beside the overlay.
fn can_start_again(work: &Work) -> bool {
    match work {
        Work::Single(_) | Work::Everywhere { .. } | Work::Blocking { .. } => !work.has_script(),
        Work::Coordinate(request) => matches!(
            request.asked().1,
            Coordinate::Range { .. }
                | Coordinate::Page(_)
                | Coordinate::Put(_)
                | Coordinate::DeleteRange(_)
                | Coordinate::Txn(_)
        ),
        Work::Tree(request) => {
            matches!(**request, TreeWork::Read(..) | TreeWork::Write(.., Write::One(_) | Write::Multi(_)))
        }
        Work::Transaction { .. } | Work::Watch { .. } | Work::Unwatch | Work::Control(_) => false,
    }
}

fn may_wait_midway(work: &Work) -> bool {
    !work.is_read() || !can_start_again(work)
}

fn is_small(work: &Work) -> bool {
    match work {
        Work::Control(control) => !matches!(
            control,
            Control::Restore(_) | Control::Erasure(_) | Control::Handoff(cluster::Handoff::Part { .. })
        ),
        Work::Watch { keys, .. } => keys.len() <= SMALL_WORDS_MAX,
        _ => work.commands().iter().map(|command| command.args.len()).sum::<usize>() <= SMALL_WORDS_MAX,
    }
}

impl<R> Queue<R> {
    /// Parks a task whose session is parked. Its keys are fetched together with those of the earlier tasks, but only once: in
    /// a pipeline that exceeds the caches, every miss would otherwise fetch all later keys again.
    pub fn park_behind(&mut self, mut task: Task<R>, cx: &mut Context<'_, R>) {
        let is_first_time = !std::mem::replace(&mut task.is_fetched_ahead, true);
        let misses = if is_first_time { misses_of_keys(&task, cx.state) } else { Vec::new() };
        self.park_with(task, misses, cx);
    }

    /// Parks a script or a transaction that names keys which are not in memory, and would wait for them one by one.
    #[inline]
    pub fn fetch_ahead(&mut self, mut task: Task<R>, cx: &mut Context<'_, R>) -> Option<Task<R>> {
        if !cx.conditions.misses.has_cold_data() || task.misses > 0 || can_start_again(&task.request.work) {
            return Some(task);
        }
        let mut misses = misses_of_keys(&task, cx.state);
        // A few keys are checked here, because new keys need no disk and are common.
        let is_checked = misses.len() <= SMALL_WORDS_MAX;
        misses.retain(|miss| !is_checked || cx.state.store.needs_disk(miss));
        if misses.is_empty() {
            return Some(task);
        }
        if is_checked {
            cx.conditions.misses.note(true, cx.now);
        }
        task.misses = 1;
        self.park_with(task, misses, cx);
        None
    }

    /// The evaluation of a task has stopped at a miss.
    pub fn park_after_miss(&mut self, mut task: Task<R>, miss: Miss, cx: &mut Context<'_, R>) {
        cx.conditions.misses.note(may_wait_midway(&task.request.work), cx.now);
        if task.misses == 0 {
            task.seed = cx.rng.next_u64() as u32;
        }
        if task.blocking.is_some() {
            // Blocked clients are served in their order of arrival, so the task keeps its place and waits offloaded.
            task.misses = ATTEMPTS_MAX;
            return self.push_front(task);
        }
        task.misses += 1;
        let has_more_keys = task.request.work.commands().iter().any(|command| command.keys().nth(1).is_some());
        let mut misses = if has_more_keys { misses_of_keys(&task, cx.state) } else { Vec::new() };
        if !misses.contains(&miss) {
            misses.push(miss);
        }
        self.park_with(task, misses, cx);
    }

    fn park_with(&mut self, task: Task<R>, misses: Vec<Miss>, cx: &mut Context<'_, R>) {
        let fetched = Fetched { shard: cx.handle().id, session: task.request.session };
        let (deadline, range_bytes) = (task.deadline, FIRST_RANGE_BYTES << task.misses.saturating_sub(1));
        let reads_strings = task.request.work.commands().iter().any(state::reads_strings);
        self.park(task, !misses.is_empty());
        if !misses.is_empty() {
            let replica = cx.state.store.clone();
            cx.out.push(StateOutput::Fetch(Fetch { fetched, deadline, replica, misses, range_bytes, reads_strings }));
        }
    }

    /// A fetch of the session has ended. After the last one, its tasks resume.
    pub fn fetched(&mut self, session: SessionId, cx: &mut Context<'_, R>) {
        let tasks = self.end_fetch(session).into_iter();
        let ordered = Vec::from_iter(tasks.filter_map(|task| self.read_at_replica(task, cx)));
        self.resume(ordered);
    }

    /// Serves a read that needs no leader, and came to the worker because of a miss. Returns any other task.
    #[inline]
    pub fn read_at_replica(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Option<Task<R>> {
        if !task.request.is_replica_read() {
            return Some(task);
        }
        match read(cx.handle(), &task.request, &cx.conditions.memory, cx.now, cx.wall) {
            Read::Done(reply, _) => cx.reply(task, Ok(reply)),
            Read::Long(read) => cx.out.push(StateOutput::Read(task.to, read)),
            Read::Miss(miss) if !task.must_wait() => self.park_after_miss(task, miss, cx),
            Read::Miss(_) => match SnapshotRead::take(&cx.state.handle, &task.request, cx.wall, cx.now.0) {
                Ok(Some(read)) => cx.out.push(StateOutput::Read(task.to, read)),
                Ok(None) | Err(_) => return Some(task),
            },
            Read::Pass => return Some(task),
        }
        None
    }
}

/// Possible misses. The fetch pool checks them, so that a large command does not block the worker.
fn misses_of_keys<R>(task: &Task<R>, state: &AppliedState) -> Vec<Miss> {
    let Some(local) = &state.handle.local else { return Vec::new() };
    let view = state.store.read();
    let misses = |command| state::possible_misses(command, task.request.db, &view, &local.directory);
    task.request.work.commands().iter().flat_map(misses).take(KEYS_AHEAD_MAX).collect()
}
