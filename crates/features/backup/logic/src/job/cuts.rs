//! Takes cuts: one log position for each shard. The shards are grouped by the region of their leader, and a node of each region runs a
//! [barrier](crate::barrier) over its group.
//!
//! Within a group, a cut never holds a write without every write that was acknowledged before that one began. Across groups, it holds
//! every write that was acknowledged before the cut began, and none that began after the cut's time.

use crate::agent::{Output, Surroundings};
use crate::barrier::{self, Held, Hold};
use crate::catalog::{CutShard, Regional};
use crate::task::{Content, Message};
use cluster::{BackupSpec, ClusterMap, Layout, Marked, NamespaceId, SlotRange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// Cuts begin at this millisecond of a second, so that one has just ended at every whole second.
const PHASE_MS: u64 = 850;
/// How often an unanswered request is sent again, and when its region is left out.
const REPEAT: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = barrier::DURATION_MAX.saturating_add(Duration::from_millis(500));
/// After a cut, shards run for this many times as long as they were held, up to `REST_MAX`.
const REST_FACTOR: u32 = 20;
const REST_MAX: Duration = Duration::from_secs(4);

/// A cut whose log may not be archived yet.
#[derive(Debug)]
pub struct Taken {
    pub time_ms: u64,
    /// The same instant by the monotonic clock.
    pub at: Mono,
    pub map: Arc<ClusterMap>,
    pub namespaces: BTreeMap<NamespaceId, Vec<CutShard>>,
    /// The namespaces that it should have had.
    pub missing: Vec<NamespaceId>,
    pub regional: Option<Regional>,
}

#[derive(Debug)]
struct Attempt {
    began: Mono,
    send_at: Mono,
    map: Arc<ClusterMap>,
    groups: Vec<BTreeSet<u32>>,
    /// The requests without an answer, by the node that runs the barrier.
    awaited: BTreeMap<NodeId, Hold>,
    marks: BTreeMap<u32, Marked>,
    /// No barrier that has answered was released later.
    released: Mono,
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
}

impl Cutter {
    /// `first_id` must be random.
    pub fn new(job: u32, first_id: u64) -> Cutter {
        Cutter { job, next_id: first_id, next_at: Mono(0), rest_until: Mono(0), attempt: None }
    }

    /// Takes the next cut as soon as possible.
    pub fn hurry(&mut self) {
        self.next_at = Mono(0);
    }

    /// Gives up the attempt in progress.
    pub fn discard(&mut self) {
        self.attempt = None;
    }

    /// Does what is due. Returns a cut when an attempt ends.
    pub fn advance(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        measure: impl Fn(u32) -> bool,
        out: &mut Vec<Output>,
    ) -> Option<Taken> {
        if self.attempt.is_none() && cx.now >= self.next_at.max(self.rest_until) {
            self.begin(cx, spec, measure);
        }
        let attempt = self.attempt.as_mut()?;
        attempt.awaited.retain(|node, _| (cx.alive)(*node));
        if attempt.awaited.is_empty() || cx.now.since(attempt.began) >= TIMEOUT {
            return self.attempt.take().map(|attempt| attempt.conclude(cx, spec));
        }
        if cx.now >= attempt.send_at {
            attempt.send_at = cx.now + REPEAT;
            for (node, hold) in &attempt.awaited {
                out.push(Output::Send(
                    *node,
                    Message { job: self.job, content: Content::Hold(hold.clone()), issued: None },
                ));
            }
        }
        None
    }

    fn begin(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, measure: impl Fn(u32) -> bool) {
        let cut = self.next_id;
        self.next_id = cut.wrapping_add(1);
        // This node acts for its own region, and the leader of its first shard for each other one.
        let mut delegates = BTreeMap::from([(cx.region(cx.node), cx.node)]);
        let mut awaited = BTreeMap::from([(cx.node, Hold { cut, shards: BTreeMap::new() })]);
        let mut first_leaders = BTreeMap::new();
        for (shard, record) in cx.map.shards.iter().filter(|(_, record)| spec.copies(cx.map, record.namespace)) {
            let mut leader = cx.live_leader(*shard).unwrap_or(cx.node);
            // Transactions stay whole only within a group.
            if cx.map.has_layout(record, Layout::Colocated) && !record.is_hidden() {
                leader = *first_leaders.entry(record.namespace).or_insert(leader);
            }
            let delegate = *delegates.entry(cx.region(leader)).or_insert(leader);
            awaited
                .entry(delegate)
                .or_insert(Hold { cut, shards: BTreeMap::new() })
                .shards
                .insert(*shard, measure(*shard));
        }
        let until_phase = (PHASE_MS + 1_000 - cx.wall.0 % 1_000) % 1_000;
        self.next_at =
            cx.now + Duration::from_millis(if until_phase < 500 { until_phase + 1_000 } else { until_phase });
        let groups = awaited.values().map(|hold| hold.shards.keys().copied().collect()).collect();
        let (map, marks, now) = (cx.map.clone(), BTreeMap::new(), cx.now);
        self.attempt = Some(Attempt { began: now, send_at: now, map, groups, awaited, marks, released: now });
    }

    /// Takes the result of a region's barrier.
    pub fn held(&mut self, from: NodeId, held: Held, now: Mono) {
        let is_awaited = |attempt: &&mut Attempt| attempt.awaited.get(&from).is_some_and(|hold| hold.cut == held.cut);
        let Some(attempt) = self.attempt.as_mut().filter(is_awaited) else { return };
        attempt.awaited.remove(&from);
        attempt.marks.extend(held.marks);
        // The answer's time in transit makes this later than the release, never earlier.
        let released = attempt.began + now.since(attempt.began).saturating_sub(held.age);
        attempt.released = attempt.released.max(released);
        self.rest_until = self.rest_until.max(released + held.duration.saturating_mul(REST_FACTOR).min(REST_MAX));
    }
}

impl Attempt {
    fn conclude(self, cx: &Surroundings<'_>, spec: &BackupSpec) -> Taken {
        let mut namespaces: BTreeMap<NamespaceId, Vec<CutShard>> = BTreeMap::new();
        for (shard, marked) in &self.marks {
            if let (Some(record), Some((start, end))) = (self.map.shards.get(shard), marked.slots) {
                namespaces.entry(record.namespace).or_default().push(CutShard(*shard, marked.index, start, end));
            }
        }
        let is_expected = |namespace: NamespaceId| {
            // One that is being created or restored has no data yet.
            spec.copies(&self.map, namespace) && self.map.shards_of(namespace).any(|(_, shard)| shard.forming.is_none())
        };
        namespaces.retain(|namespace, shards| is_expected(*namespace) && owns_each_slot_once(shards));
        let missing = self.map.namespaces.keys().filter(|id| !namespaces.contains_key(id) && is_expected(**id));
        let time_ms = cx.wall.0.saturating_sub(cx.now.since(self.released).as_millis() as u64);
        let spread_ms = self.released.since(self.began).as_millis() as u64 + 1;
        let regional = (self.groups.len() > 1).then_some(Regional { groups: self.groups, spread_ms });
        // A site's shards are recorded under the namespace that users know.
        let missing = missing.map(|id| self.map.parent_of(*id)).collect();
        let namespaces = namespaces.into_iter().map(|(id, shards)| (self.map.parent_of(id), shards)).collect();
        Taken { time_ms, at: self.released, missing, namespaces, map: self.map, regional }
    }
}

/// Sorts the shards by slot. In the middle of a split's or a merge's handover, some slots have no owner.
fn owns_each_slot_once(shards: &mut [CutShard]) -> bool {
    shards.sort_by_key(|CutShard(_, _, start, _)| *start);
    let next = |next: u16, CutShard(_, _, start, end): &CutShard| (*start == next).then(|| end + 1);
    shards.iter().try_fold(0, next) == Some(SlotRange::ALL.end + 1)
}
