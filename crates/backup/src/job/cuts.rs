//! Takes cuts: one log position for each shard, such that the cut never holds a write without every write that was acknowledged
//! before that one began.
//!
//! ```text
//!   mark ─▶ every leader stops applying, and names its applied index
//!                     ── all have answered: this is the cut's time ──
//!   release ─▶ each goes on, and confirms that it held and led throughout
//! ```
//!
//! A leader acknowledges only what it has applied. So at the cut's time, every acknowledged write is in the cut, and every write in the
//! cut has begun. No clocks are compared. A shard that does not answer in time is left out, and later only probed until it is fast again.

use crate::agent::Surroundings;
use crate::catalog::CutShard;
use cluster::{BackupSpec, ClusterMap, CutStep, Marked, NamespaceId, SlotRange};
use command::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, ShardId};

/// Cuts begin at this millisecond of a second, so that one has just ended at every whole second.
const PHASE_MS: u64 = 850;
/// How long marked shards wait for the others: four times the slowest of the last round trips, within these bounds.
const WAIT_MIN: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A shard whose last round trip took longer is only probed.
const SLOW: Duration = Duration::from_millis(400);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// After a cut, shards run for this many times as long as they were held, up to `REST_MAX`.
const REST_FACTOR: u32 = 20;
const REST_MAX: Duration = Duration::from_secs(4);

/// A control message to a shard's leader. It comes back with the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Question {
    /// The shard to ask.
    pub shard: ShardId,
    /// What to send.
    pub step: CutStep,
    pub(crate) job: u32,
    sent: Mono,
}

/// A cut whose log may not be archived yet.
#[derive(Debug)]
pub struct Taken {
    pub time_ms: u64,
    pub map: Arc<ClusterMap>,
    pub namespaces: BTreeMap<NamespaceId, Vec<CutShard>>,
    /// The namespaces that it should have had.
    pub missing: Vec<NamespaceId>,
}

#[derive(Debug)]
struct Attempt {
    id: u64,
    began: Mono,
    deadline: Mono,
    map: Arc<ClusterMap>,
    /// The shards whose answer to the current step is due.
    awaited: BTreeSet<u32>,
    marks: BTreeMap<u32, Marked>,
    /// Set at the release.
    time_ms: Option<u64>,
}

/// Takes the cuts of one job.
#[derive(Debug)]
pub struct Cutter {
    job: u32,
    next_id: u64,
    next_at: Mono,
    /// No cut begins before this, even a hurried one.
    rest_until: Mono,
    attempt: Option<Attempt>,
    round_trips: BTreeMap<u32, Duration>,
}

impl Cutter {
    /// `first_id` must be random.
    pub fn new(job: u32, first_id: u64) -> Cutter {
        let (next_at, rest_until) = (Mono(0), Mono(0));
        Cutter { job, next_id: first_id, next_at, rest_until, attempt: None, round_trips: BTreeMap::new() }
    }

    /// Takes the next cut as soon as possible.
    pub fn hurry(&mut self) {
        self.next_at = Mono(0);
    }

    /// Gives up the attempt in progress. Its holds end by themselves.
    pub fn discard(&mut self) {
        self.attempt = None;
    }

    /// Does what is due. Returns a cut when an attempt ends.
    pub fn advance(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        measure: impl Fn(u32) -> bool,
        out: &mut Vec<Question>,
    ) -> Option<Taken> {
        if self.attempt.is_none() && cx.now >= self.next_at.max(self.rest_until) {
            self.begin(cx, spec, measure, out);
        }
        let attempt = self.attempt.as_mut().filter(|a| a.awaited.is_empty() || cx.now >= a.deadline)?;
        if let Some(time_ms) = attempt.time_ms {
            return self.attempt.take().map(|attempt| attempt.conclude(spec, time_ms));
        }
        self.round_trips.extend(attempt.awaited.iter().map(|shard| (*shard, Duration::MAX)));
        (attempt.time_ms, attempt.deadline) = (Some(cx.wall.0), cx.now + CONFIRM_TIMEOUT);
        attempt.awaited = attempt.marks.keys().copied().collect();
        self.rest_until = cx.now + (cx.now.since(attempt.began) * REST_FACTOR).min(REST_MAX);
        for (shard, marked) in &attempt.marks {
            let step = CutStep::Release { cut: attempt.id, index: marked.index };
            out.push(Question { shard: ShardId(*shard), step, job: self.job, sent: cx.now });
        }
        None
    }

    fn begin(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        measure: impl Fn(u32) -> bool,
        out: &mut Vec<Question>,
    ) {
        self.round_trips.retain(|shard, _| cx.map.shards.contains_key(shard));
        let round_trip = |shard: &u32| self.round_trips.get(shard).copied().unwrap_or_default();
        let shards = cx.map.shards.iter().filter(|(_, record)| spec.covers(cx.map, record.namespace));
        let shards: Vec<u32> = shards.map(|(shard, _)| *shard).collect();
        let is_prompt = |shard: &u32| {
            let is_led = (cx.leader)(ShardId(*shard)).is_some_and(cx.alive);
            is_led && round_trip(shard) <= SLOW && !cx.map.shards[shard].is_hidden()
        };
        let awaited: BTreeSet<u32> = shards.iter().copied().filter(is_prompt).collect();
        let wait = (awaited.iter().map(round_trip).max().unwrap_or_default() * 4).clamp(WAIT_MIN, WAIT_MAX);
        let id = self.next_id;
        self.next_id = id.wrapping_add(1);
        for shard in shards {
            let hold_ms = if awaited.contains(&shard) { 2 * wait.as_millis() as u32 } else { 0 };
            let step = CutStep::Mark { cut: id, hold_ms, measure: measure(shard) };
            out.push(Question { shard: ShardId(shard), step, job: self.job, sent: cx.now });
        }
        let until_phase = (PHASE_MS + 1_000 - cx.wall.0 % 1_000) % 1_000;
        self.next_at =
            cx.now + Duration::from_millis(if until_phase < 500 { until_phase + 1_000 } else { until_phase });
        let (map, marks) = (cx.map.clone(), BTreeMap::new());
        self.attempt = Some(Attempt { id, began: cx.now, deadline: cx.now + wait, map, awaited, marks, time_ms: None });
    }

    /// Takes a leader's answer, or `None` if none came. Returns the shard's position if the question was a mark.
    pub fn answered(
        &mut self,
        asked: Question,
        reply: Option<&Reply>,
        now: Mono,
        out: &mut Vec<Question>,
    ) -> Option<Marked> {
        let (CutStep::Mark { cut, .. } | CutStep::Release { cut, .. }) = asked.step;
        let shard = asked.shard.0;
        let is_mark = matches!(asked.step, CutStep::Mark { .. });
        let current = self.attempt.as_mut().filter(|attempt| attempt.id == cut && attempt.time_ms.is_none() == is_mark);
        let attempt = current.filter(|attempt| attempt.awaited.contains(&shard));
        let CutStep::Mark { hold_ms, .. } = asked.step else {
            let attempt = attempt?;
            attempt.awaited.remove(&shard);
            if reply != Some(&Reply::Integer(1)) {
                attempt.marks.remove(&shard);
            }
            return None;
        };
        let marked = reply.and_then(Marked::of_reply);
        self.round_trips.insert(shard, if marked.is_some() { now.since(asked.sent) } else { Duration::MAX });
        match attempt {
            Some(attempt) => {
                attempt.awaited.remove(&shard);
                attempt.marks.extend(marked.map(|marked| (shard, marked)));
            }
            None => {
                let late = marked.filter(|_| hold_ms > 0);
                out.extend(
                    late.map(|Marked { index, .. }| Question { step: CutStep::Release { cut, index }, ..asked }),
                );
            }
        }
        marked
    }
}

impl Attempt {
    fn conclude(mut self, spec: &BackupSpec, time_ms: u64) -> Taken {
        self.marks.retain(|shard, _| !self.awaited.contains(shard));
        let mut namespaces: BTreeMap<NamespaceId, Vec<CutShard>> = BTreeMap::new();
        for (shard, marked) in &self.marks {
            if let (Some(record), Some((start, end))) = (self.map.shards.get(shard), marked.slots) {
                namespaces.entry(record.namespace).or_default().push(CutShard(*shard, marked.index, start, end));
            }
        }
        let is_expected = |namespace: NamespaceId| {
            // One that is being created or restored has no data yet.
            spec.covers(&self.map, namespace) && self.map.shards_of(namespace).any(|(_, shard)| shard.forming.is_none())
        };
        namespaces.retain(|namespace, shards| is_expected(*namespace) && owns_each_slot_once(shards));
        let missing = self.map.namespaces.keys().filter(|id| !namespaces.contains_key(id) && is_expected(**id));
        Taken { time_ms, missing: missing.copied().collect(), namespaces, map: self.map }
    }
}

/// Sorts the shards by slot. In the middle of a split's or a merge's handover, some slots have no owner.
fn owns_each_slot_once(shards: &mut [CutShard]) -> bool {
    shards.sort_by_key(|CutShard(_, _, start, _)| *start);
    let next = |next: u16, CutShard(_, _, start, end): &CutShard| (*start == next).then(|| end + 1);
    shards.iter().try_fold(0, next) == Some(SlotRange::ALL.end + 1)
}
