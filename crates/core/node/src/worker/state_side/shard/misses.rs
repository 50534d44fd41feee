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

use super::Shard;
use crate::io::{StateOutput, Task};
use crate::read::{Read, SnapshotRead, read};
use crate::worker::state_side::context::Context;
use crate::worker::state_side::fetch::{Fetch, Fetched};
use cluster::{Control, Layout, Work};
use command::{Coordinate, SessionId};
use std::time::Duration;
use stdx::{Mono, Rng};
use storage::{Miss, counting_waits};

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
const COLD_DATA: Duration = Duration::from_secs(3_600);

/// Until when a shard expects misses. `None` once that time has passed.
#[derive(Default)]
pub(super) struct Coldness {
    data: Option<Mono>,
    writes: Option<Mono>,
}

impl Coldness {
    /// Whether some of its data was recently not in memory.
    pub(super) fn has_cold_data(&self) -> bool {
        self.data.is_some()
    }

    pub(super) fn tick(&mut self, now: Mono) {
        self.data.take_if(|until| now >= *until);
        self.writes.take_if(|until| now >= *until);
    }

    /// Whether the work is likely to wait for the disk in the middle of its evaluation.
    pub(super) fn expects_waits(&self, work: &Work) -> bool {
        self.has_cold_data() && may_wait_midway(work) && (self.writes.is_some() || !is_small(work))
    }
}

impl<R> Task<R> {
    /// Whether it has missed so often that its next attempt may wait.
    pub(super) fn must_wait(&self) -> bool {
        self.misses >= ATTEMPTS_MAX
    }

    /// Whether its evaluation ends at a miss, to start again later.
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

impl<R: Clone> Shard<R> {
    pub(super) fn note_miss(&mut self, is_write: bool, now: Mono) {
        // The state side uses the system shard between its tasks, so that shard is never offloaded for misses.
        if self.handle.layout != Layout::System {
            self.coldness.data = Some(now + COLD_DATA);
            self.coldness.writes = if is_write { Some(now + COLD_WRITES) } else { self.coldness.writes };
        }
    }

    /// Runs background work that may wait for the disk, and remembers if it did.
    pub fn noting_waits<T>(&mut self, now: Mono, work: impl FnOnce(&mut Self) -> T) -> T {
        let (result, has_waited) = counting_waits(|| work(self));
        if has_waited {
            self.note_miss(false, now);
        }
        result
    }

    /// Parks a task whose session is parked. Its keys are fetched together with those of the earlier tasks, but only once: in
    /// a pipeline that exceeds the caches, every miss would otherwise fetch all later keys again.
    pub(super) fn park_behind(&mut self, mut task: Task<R>, out: &mut Vec<StateOutput<R>>) {
        let is_first_time = !std::mem::replace(&mut task.is_fetched_ahead, true);
        let misses = if is_first_time { self.misses_of_keys(&task) } else { Vec::new() };
        self.park_with(task, misses, out);
    }

    /// Parks a script or a transaction that names keys which are not in memory. It would wait for them one by one.
    pub(super) fn fetch_ahead(
        &mut self,
        mut task: Task<R>,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) -> Option<Task<R>> {
        if !self.coldness.has_cold_data() || task.misses > 0 || can_start_again(&task.request.work) {
            return Some(task);
        }
        let mut misses = self.misses_of_keys(&task);
        // A few keys are checked here, because new keys need no disk and are common.
        let is_checked = misses.len() <= SMALL_WORDS_MAX;
        misses.retain(|miss| !is_checked || self.replica.needs_disk(miss));
        if misses.is_empty() {
            return Some(task);
        }
        if is_checked {
            self.note_miss(true, now);
        }
        task.misses = 1;
        self.park_with(task, misses, out);
        None
    }

    /// The evaluation of a task has stopped at a miss.
    pub(super) fn park(&mut self, mut task: Task<R>, miss: Miss, cx: &mut Context<'_, R>) {
        self.note_miss(may_wait_midway(&task.request.work), cx.now);
        if task.misses == 0 {
            task.seed = cx.rng.next_u64() as u32;
        }
        if task.blocking.is_some() {
            // Blocked clients are served in their order of arrival, so it keeps its place and waits offloaded.
            task.misses = ATTEMPTS_MAX;
            return self.waiting.push_front(task);
        }
        task.misses += 1;
        let has_more_keys = task.request.work.commands().iter().any(|command| command.keys().nth(1).is_some());
        let mut misses = if has_more_keys { self.misses_of_keys(&task) } else { Vec::new() };
        if !misses.contains(&miss) {
            misses.push(miss);
        }
        self.park_with(task, misses, cx.out);
    }

    /// Possible misses. The fetch pool checks them, so that a large command does not block the worker.
    fn misses_of_keys(&self, task: &Task<R>) -> Vec<Miss> {
        let Some(local) = &self.handle.local else { return Vec::new() };
        let view = self.replica.read();
        let misses = |command| state::possible_misses(command, task.request.db, &view, &local.directory);
        task.request.work.commands().iter().flat_map(misses).take(KEYS_AHEAD_MAX).collect()
    }

    fn park_with(&mut self, task: Task<R>, misses: Vec<Miss>, out: &mut Vec<StateOutput<R>>) {
        let fetched = Fetched { shard: self.handle.id, session: task.request.session };
        let (deadline, range_bytes) = (task.deadline, FIRST_RANGE_BYTES << task.misses.saturating_sub(1));
        self.waiting.park(task, !misses.is_empty());
        if !misses.is_empty() {
            out.push(StateOutput::Fetch(Fetch {
                fetched,
                deadline,
                replica: self.replica.clone(),
                misses,
                range_bytes,
            }));
        }
    }

    /// A fetch of the session has ended. After the last one, its tasks resume.
    pub fn fetched(&mut self, session: SessionId, cx: &mut Context<'_, R>) {
        let tasks = self.waiting.end_fetch(session).into_iter();
        let ordered = Vec::from_iter(tasks.filter_map(|task| self.read_at_replica(task, cx)));
        self.waiting.resume(ordered);
    }

    /// Serves a read that needs no leader, and came to the worker because of a miss. Returns any other task.
    pub(super) fn read_at_replica(&mut self, task: Task<R>, cx: &mut Context<'_, R>) -> Option<Task<R>> {
        if !task.request.is_replica_read() {
            return Some(task);
        }
        match read(&self.handle, &task.request, self.replies.budget(), cx.now, cx.wall) {
            Read::Done(reply, _) => cx.out.push(StateOutput::Reply(task.to, Ok(reply))),
            Read::Long(read) => cx.out.push(StateOutput::Read(task.to, read)),
            Read::Miss(miss) if !task.must_wait() => self.park(task, miss, cx),
            Read::Miss(_) => match SnapshotRead::take(&self.handle, &task.request, cx.wall, cx.now.0) {
                Ok(Some(read)) => cx.out.push(StateOutput::Read(task.to, read)),
                Ok(None) | Err(_) => return Some(task),
            },
            Read::Pass => return Some(task),
        }
        None
    }
}
