//! Holds the leaders of one region at the same instant. It runs on a node of that region, so no leader waits for another region.
//! The exception is a `single` namespace of several shards, which is held as a whole.
//!
//! ```text
//!   mark ─▶ every leader stops applying, and names its applied index
//!                     ── all have answered: this is the instant ──
//!   release ─▶ each goes on, and confirms that it held and led throughout
//! ```
//!
//! A leader acknowledges only what it has applied. So at that instant, the marks cover every acknowledged write, and every write that
//! they cover has begun. No clocks are compared. A shard that does not answer in time is left out, and later only probed until it is
//! fast again.

use crate::agent::{Output, Surroundings};
use crate::task::{Content, Message};
use cluster::{CutStep, Marked};
use command::Reply;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// How long marked shards wait for the others: four times the slowest of the last round trips, within these bounds.
const WAIT_MIN: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A shard whose last round trip took longer is only probed.
const SLOW: Duration = Duration::from_millis(400);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// A barrier answers within this time.
pub const DURATION_MAX: Duration = WAIT_MAX.saturating_add(CONFIRM_TIMEOUT);

/// A job's request for a barrier.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hold {
    pub cut: u64,
    /// The shards, and whether to estimate the size of each.
    pub shards: BTreeMap<u32, bool>,
}

/// The answer to a [`Hold`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Held {
    pub cut: u64,
    /// The shards that confirmed their mark.
    pub marks: BTreeMap<u32, Marked>,
    /// From the marks to the release.
    pub duration: Duration,
    /// From the release to this answer.
    pub age: Duration,
}

/// A control message to a shard's leader. It comes back with the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Question {
    /// The shard to ask.
    pub shard: ShardId,
    /// What to send.
    pub step: CutStep,
    pub(crate) job: u32,
    /// The node that runs the job.
    coordinator: NodeId,
    sent: Mono,
}

#[derive(Debug)]
struct Attempt {
    /// Identifies it to the leaders. It differs from `cut`, because a request may be repeated.
    id: u64,
    cut: u64,
    coordinator: NodeId,
    began: Mono,
    deadline: Mono,
    /// The shards whose answer to the current step is due.
    awaited: BTreeSet<u32>,
    marks: BTreeMap<u32, Marked>,
    released: Option<Mono>,
}

/// Runs the barriers of one job on this node.
#[derive(Debug)]
pub struct Barrier {
    job: u32,
    next_id: u64,
    attempt: Option<Attempt>,
    round_trips: BTreeMap<u32, Duration>,
}

impl Barrier {
    /// `first_id` must be random.
    pub fn new(job: u32, first_id: u64) -> Barrier {
        Barrier { job, next_id: first_id, attempt: None, round_trips: BTreeMap::new() }
    }

    /// Marks the shards. It gives up the attempt for another cut, whose holds end by themselves.
    pub fn begin(&mut self, cx: &Surroundings<'_>, coordinator: NodeId, hold: Hold, out: &mut Vec<Output>) {
        let Hold { cut, shards } = hold;
        if self.attempt.as_ref().is_some_and(|attempt| attempt.cut == cut) {
            return;
        }
        self.round_trips.retain(|shard, _| shards.contains_key(shard));
        let round_trip = |shard: &u32| self.round_trips.get(shard).copied().unwrap_or_default();
        let is_prompt = |shard: &u32| {
            let is_grown = || cx.map.namespace_of(ShardId(*shard)).is_some_and(|namespace| cx.map.is_grown(namespace));
            let is_near =
                cx.live_leader(*shard).is_some_and(|leader| cx.region(leader) == cx.region(cx.node) || is_grown());
            is_near && round_trip(shard) <= SLOW && cx.map.shards.get(shard).is_some_and(|record| !record.is_hidden())
        };
        let awaited: BTreeSet<u32> = shards.keys().copied().filter(is_prompt).collect();
        let wait = (awaited.iter().map(round_trip).max().unwrap_or_default() * 4).clamp(WAIT_MIN, WAIT_MAX);
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        for (shard, measure) in shards {
            let hold_ms = if awaited.contains(&shard) { 2 * wait.as_millis() as u32 } else { 0 };
            let step = CutStep::Mark { cut: id, hold_ms, measure };
            out.push(Output::Ask(Question { shard: ShardId(shard), step, job: self.job, coordinator, sent: cx.now }));
        }
        let (began, deadline, marks) = (cx.now, cx.now + wait, BTreeMap::new());
        self.attempt = Some(Attempt { id, cut, coordinator, began, deadline, awaited, marks, released: None });
    }

    /// Takes the next step if all have answered, or the time is up.
    pub fn advance(&mut self, now: Mono, out: &mut Vec<Output>) {
        let Some(mut attempt) = self.attempt.take_if(|a| a.awaited.is_empty() || now >= a.deadline) else { return };
        let Attempt { id, cut, coordinator, began, .. } = attempt;
        if let Some(released) = attempt.released {
            attempt.marks.retain(|shard, _| !attempt.awaited.contains(shard));
            let held = Held { cut, marks: attempt.marks, duration: released.since(began), age: now.since(released) };
            return out.push(self.send(coordinator, Content::Held(held)));
        }
        self.round_trips.extend(attempt.awaited.iter().map(|shard| (*shard, Duration::MAX)));
        (attempt.released, attempt.deadline) = (Some(now), now + CONFIRM_TIMEOUT);
        attempt.awaited = attempt.marks.keys().copied().collect();
        for (shard, marked) in &attempt.marks {
            let step = CutStep::Release { cut: id, index: marked.index };
            out.push(Output::Ask(Question { shard: ShardId(*shard), step, job: self.job, coordinator, sent: now }));
        }
        self.attempt = Some(attempt);
    }

    /// Takes a leader's answer, or `None` if none came.
    pub fn answered(&mut self, asked: Question, reply: Option<&Reply>, now: Mono, out: &mut Vec<Output>) {
        let (CutStep::Mark { cut, .. } | CutStep::Release { cut, .. }) = asked.step;
        let (shard, is_mark) = (asked.shard.0, matches!(asked.step, CutStep::Mark { .. }));
        let marked = reply.and_then(Marked::of_reply);
        if is_mark {
            self.round_trips.insert(shard, if marked.is_some() { now.since(asked.sent) } else { Duration::MAX });
            out.extend(marked.map(|marked| self.send(asked.coordinator, Content::Marked(shard, marked))));
        }
        let current =
            self.attempt.as_mut().filter(|attempt| attempt.id == cut && attempt.released.is_none() == is_mark);
        match (current.and_then(|attempt| attempt.awaited.remove(&shard).then_some(attempt)), asked.step, marked) {
            (Some(attempt), CutStep::Mark { .. }, Some(marked)) => _ = attempt.marks.insert(shard, marked),
            (Some(attempt), CutStep::Release { .. }, _) if reply != Some(&Reply::Integer(1)) => {
                attempt.marks.remove(&shard);
            }
            // The mark came too late, and its shard need not wait for the end of the hold.
            (None, CutStep::Mark { hold_ms: 1.., .. }, Some(Marked { index, .. })) => {
                out.push(Output::Ask(Question { step: CutStep::Release { cut, index }, ..asked }));
            }
            _ => {}
        }
        self.advance(now, out);
    }

    fn send(&self, to: NodeId, content: Content) -> Output {
        Output::Send(to, Message { job: self.job, content, issued: None })
    }
}
