//! Ranges of several keys, asked here or by a peer. One that counts passes every key, whatever its limit, and nothing is applied while it holds the
//! replica's lock.
//!
//! ```text
//!   a range ─▶ under the lock, for a moment ─ too long ─▶ a turn ─▶ from a snapshot, on a thread of its own
//!                   └ brief, but no lease ─▶ worker ◀─ no lease comes, or the engine fails ─┘
//! ```

use crate::clock;
use crate::mailbox::{Answer, Waiter, Wakes};
use crate::node::Node;
use command::{Coordinate, Fault, Work};
use node::{ShardHandle, Task};
use state::coordination::read_while;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use storage::Replica;
use telemetry::Histogram;
use tokio::sync::Semaphore;

/// Records that are read under the replica's lock: some milliseconds, about what a snapshot may cost.
const BRIEF_RECORDS: usize = 10_000;
/// A record counts once more for every so many bytes.
const RECORD_BYTES: usize = 512;
/// Long ranges that a node reads at once: each takes a thread, and keeps tables and files from being given back.
const AT_ONCE_MAX: usize = 4;
/// Those that are read or wait for it; one more is refused as overload.
const UNDER_WAY_MAX: usize = 1_024;
/// How long a leader without a lease is given to get one, and how often that is looked at.
const LEASE_WAIT: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// Those of a node.
pub struct LongRanges {
    places: Semaphore,
    turns: Semaphore,
    /// What reading each one took.
    pub times: Histogram,
}

impl Default for LongRanges {
    fn default() -> LongRanges {
        let (places, turns) = (Semaphore::new(UNDER_WAY_MAX), Semaphore::new(AT_ONCE_MAX));
        LongRanges { places, turns, times: Histogram::default() }
    }
}

/// Whether a request is one for [`take`].
pub fn is_range(work: &Coordinate) -> bool {
    matches!(work.asked().1, Coordinate::Range { request, .. } if !request.range_end.is_empty())
}

/// Sees to the answer of a range that the replica here is to answer. Any other task is given back.
pub fn take(node: &Arc<Node>, task: Task<Waiter>) -> Option<Task<Waiter>> {
    let work = match &task.request.work {
        Work::Coordinate(work) if is_range(work) => work.clone(),
        _ => return Some(task),
    };
    let Some(shard) = node.shared.table().shards.get(&task.request.shard).cloned() else { return Some(task) };
    let answers = task.request.stale_ok || shard.leader() == Some(node.id);
    let Some(local) = shard.local.as_ref().filter(|_| answers && !shard.fenced()) else { return Some(task) };
    let range = Range { node: node.clone(), replica: local.replica.clone(), shard, work, task };
    tokio::spawn(Arc::new(range).serve());
    None
}

struct Range {
    node: Arc<Node>,
    shard: Arc<ShardHandle>,
    replica: Arc<Replica>,
    work: Coordinate,
    task: Task<Waiter>,
}

impl Range {
    async fn serve(self: Arc<Range>) {
        let answer = self.answer().await;
        let Range { node, shard, task, .. } = Arc::into_inner(self).expect("the thread that read it has ended");
        let mut wakes = Wakes::default();
        match answer {
            Some(answer) => node.answer(task.to, answer, &mut wakes),
            None => node.submit_local(shard.worker, vec![task], &mut wakes),
        }
        wakes.finish(&node.peers);
    }

    /// `None` leaves it to the worker, which proves that it leads, or meets the same failure of the engine and fences the replica.
    async fn answer(self: &Arc<Range>) -> Option<Answer> {
        let is_recent = self.is_recent();
        let records = Cell::new(0);
        let is_brief = move |bytes: usize| records.replace(records.get() + 1 + bytes / RECORD_BYTES) < BRIEF_RECORDS;
        let brief = read_while(&self.replica.read(), &self.work, &is_brief).ok()?;
        if let Some(reply) = brief {
            return is_recent.then_some(Ok(reply));
        }
        let Ok(_place) = self.node.long_ranges.places.try_acquire() else { return Some(Err(Fault::Overloaded)) };
        let _turn = self.node.long_ranges.turns.acquire().await.ok()?;
        let until = clock::now() + LEASE_WAIT;
        while !self.is_recent() {
            if clock::now() >= until || self.shard.leader() != Some(self.node.id) {
                return None;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        let range = self.clone();
        tokio::task::spawn_blocking(move || range.read_snapshot()).await.ok()?
    }

    /// Whether what the replica holds from now on will do.
    fn is_recent(&self) -> bool {
        !self.shard.fenced() && (self.task.request.stale_ok || self.shard.lease_valid(clock::now()))
    }

    fn read_snapshot(&self) -> Option<Answer> {
        if !self.is_wanted() {
            return Some(Err(Fault::Deadline));
        }
        let began = clock::now();
        let snapshot = self.replica.snapshot().ok().filter(|_| !self.shard.fenced())?;
        let reply = read_while(&snapshot, &self.work, &|_| self.is_wanted()).ok()?;
        self.node.long_ranges.times.add(clock::now().since(began));
        Some(reply.ok_or(Fault::Deadline))
    }

    /// A client of this node waits for as long as it holds its mailbox, a peer until the deadline.
    fn is_wanted(&self) -> bool {
        let waits = match &self.task.to {
            Waiter::Client { mailbox, .. } => Arc::strong_count(mailbox) > 1,
            Waiter::Peer { .. } => clock::now() < self.task.deadline,
        };
        waits && !self.node.is_stopping()
    }
}
