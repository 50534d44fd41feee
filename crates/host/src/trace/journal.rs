//! The recent work of a node's workers, in rings that overwrite their oldest records.
//!
//! A record covers a whole batch: a step of evaluation, a range of log entries, or a run of forwarded requests. So one group commit serves
//! any number of traces, and recording costs little for each request.

use super::hop::Milestones;
use super::timeline::{ClockReading, Query, Report, Timeline};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// Records in each ring. A worker's three full rings take about 5 MiB.
const RING_RECORDS: usize = 32_768;
/// The records that are copied under one hold of a ring's lock.
const COPY_RECORDS: usize = 512;
/// The longest that a query is believed to have travelled. A larger difference of the wall clocks is skew.
const TRANSIT_MAX: Duration = Duration::from_secs(2);
/// How far before the oldest request a search begins, for a query's transit that skew hides.
const SEARCH_MARGIN: Duration = Duration::from_millis(20);

/// What happened to a range of log entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EntryStep {
    Proposed,
    Synced,
    Committed,
    Applied,
}

/// Consecutive log entries of a shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryRange {
    pub shard: ShardId,
    pub first: u64,
    pub last: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EntryRecord {
    pub step: EntryStep,
    pub range: EntryRange,
    pub start: Mono,
    pub end: Mono,
}

/// A step in which requests may have been evaluated. They carry its start as `Milestones::evaluating`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evaluation {
    pub start: Mono,
    pub end: Mono,
}

/// Answered requests of one peer that have the same milestones. Their IDs need not be consecutive.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnswerRun {
    pub peer: NodeId,
    pub first_id: u64,
    pub last_id: u64,
    pub milestones: Milestones,
    /// Reads that bypassed the workers, whatever their shards.
    pub is_direct: bool,
}

/// Records with the time at which each was added, ascending.
pub(super) struct Ring<T>(Mutex<Records<T>>);

struct Records<T> {
    /// The number of records so far. The one at a position is kept at `position % RING_RECORDS`.
    added: usize,
    newest: Mono,
    kept: Vec<(Mono, T)>,
}

impl<T> Default for Ring<T> {
    fn default() -> Ring<T> {
        Ring(Mutex::new(Records { added: 0, newest: Mono(0), kept: Vec::new() }))
    }
}

impl<T: Copy> Ring<T> {
    /// Moves `records` into the ring.
    #[inline]
    pub fn take(&self, records: &mut Vec<T>, now: Mono) {
        if records.is_empty() {
            return;
        }
        let Records { added, newest, kept } = &mut *self.0.lock();
        *newest = now.max(*newest);
        if *added == 0 {
            kept.reserve_exact(RING_RECORDS);
        }
        for record in &*records {
            match kept.get_mut(*added % RING_RECORDS) {
                Some(oldest) => *oldest = (*newest, *record),
                None => kept.push((*newest, *record)),
            }
            *added += 1;
        }
        records.clear();
    }

    /// A copy of the records from `time` on, so that no worker waits for a search.
    fn since(&self, time: Mono) -> Vec<T> {
        let positions = {
            let Records { added, kept, .. } = &*self.0.lock();
            let first = added - kept.len();
            let before = |records: &[(Mono, T)]| records.partition_point(|(at, _)| *at < time);
            let (newer, older) = kept.split_at(first % RING_RECORDS);
            first + before(older) + before(newer)..*added
        };
        let mut copy = Vec::with_capacity(positions.len());
        for start in positions.step_by(COPY_RECORDS) {
            let Records { added, kept, .. } = &*self.0.lock();
            let remaining = start.max(added - kept.len())..(start + COPY_RECORDS).min(*added);
            copy.extend(remaining.map(|position| kept[position % RING_RECORDS].1));
        }
        copy
    }
}

#[derive(Default)]
pub(super) struct Rings {
    pub entries: Ring<EntryRecord>,
    pub evaluations: Ring<Evaluation>,
    pub answers: Ring<AnswerRun>,
}

/// One set of rings for each worker, so that workers share no lock.
pub struct Journal(Vec<Rings>);

impl Journal {
    pub fn new(workers: usize) -> Journal {
        Journal((0..workers.max(1)).map(|_| Rings::default()).collect())
    }

    /// Threads that belong to no worker may pass any number.
    #[inline]
    pub(super) fn rings(&self, worker: usize) -> &Rings {
        self.0.get(worker).unwrap_or_else(|| &self.0[worker % self.0.len()])
    }

    /// Completes the timelines of a query. What has been overwritten stays zero.
    pub fn answer(&self, query: Query, now: ClockReading) -> Report {
        let transit = Duration::from_nanos(now.unix.saturating_sub(query.sent.unix)).min(TRANSIT_MAX);
        let since = Mono(now.mono) - Duration::from_nanos(query.age_nanos) - transit - SEARCH_MARGIN;
        let mut timelines = query.timelines;
        self.find_answers(NodeId(query.node), since, &mut timelines);
        self.find_evaluations(since, &mut timelines);
        self.find_entries(since, &mut timelines);
        Report { made: now, timelines }
    }

    /// The records of one kind, if there are keys to look for.
    fn search<K, T: Copy>(
        &self,
        wanted: &BTreeMap<K, Vec<usize>>,
        since: Mono,
        ring: fn(&Rings) -> &Ring<T>,
    ) -> impl Iterator<Item = T> {
        let workers = if wanted.is_empty() { &[] } else { &self.0[..] };
        workers.iter().flat_map(move |rings| ring(rings).since(since))
    }

    fn find_answers(&self, peer: NodeId, since: Mono, timelines: &mut [Timeline]) {
        let wanted = positions(timelines, |timeline| Some(timeline.forward_id).filter(|id| *id != 0));
        // A request that was answered out of turn lies within the IDs of a wider run too.
        let mut narrowest = vec![u64::MAX; timelines.len()];
        for run in self.search(&wanted, since, |rings| &rings.answers).filter(|run| run.peer == peer) {
            for at in wanted.range(run.first_id..=run.last_id).flat_map(|(_, positions)| positions) {
                let (timeline, width) = (&mut timelines[*at], run.last_id - run.first_id);
                if (run.is_direct || run.milestones.shard.0 == timeline.shard) && width < narrowest[*at] {
                    narrowest[*at] = width;
                    *timeline = Timeline { shard: timeline.shard, ..Timeline::from(run.milestones) };
                }
            }
        }
    }

    fn find_evaluations(&self, since: Mono, timelines: &mut [Timeline]) {
        let wanted = positions(timelines, |timeline| Some(timeline.evaluate_start).filter(|start| *start != 0));
        for evaluation in self.search(&wanted, since, |rings| &rings.evaluations) {
            for at in wanted.get(&evaluation.start.0).into_iter().flatten() {
                timelines[*at].evaluate_end = evaluation.end.0;
            }
        }
    }

    fn find_entries(&self, since: Mono, timelines: &mut [Timeline]) {
        let wanted = positions(timelines, |timeline| (timeline.index != 0).then_some((timeline.shard, timeline.index)));
        for EntryRecord { step, range, start, end } in self.search(&wanted, since, |rings| &rings.entries) {
            let keys = (range.shard.0, range.first)..=(range.shard.0, range.last);
            for at in wanted.range(keys).flat_map(|(_, positions)| positions) {
                let timeline = &mut timelines[*at];
                match step {
                    EntryStep::Proposed => timeline.proposed = start.0,
                    EntryStep::Synced => (timeline.sync_start, timeline.sync_end) = (start.0, end.0),
                    EntryStep::Committed => timeline.committed = start.0,
                    EntryStep::Applied => (timeline.apply_start, timeline.apply_end) = (start.0, end.0),
                }
            }
        }
    }
}

/// The positions of the timelines that have a key, by that key.
fn positions<K: Ord>(timelines: &[Timeline], key: impl Fn(&Timeline) -> Option<K>) -> BTreeMap<K, Vec<usize>> {
    let mut positions: BTreeMap<K, Vec<usize>> = BTreeMap::new();
    for (at, key) in timelines.iter().enumerate().filter_map(|(at, timeline)| Some((at, key(timeline)?))) {
        positions.entry(key).or_default().push(at);
    }
    positions
}

impl From<Milestones> for Timeline {
    fn from(Milestones { shard, queued, evaluating, index, answered }: Milestones) -> Timeline {
        let (queued, evaluate_start, answered) = (queued.0, evaluating.0, answered.0);
        Timeline { shard: shard.0, queued, evaluate_start, index, answered, ..Timeline::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Recorder;

    const PEER: NodeId = NodeId(7);

    fn ask(journal: &Journal, peer: NodeId, shard: u32, forward_id: u64) -> Timeline {
        let timelines = vec![Timeline { shard, forward_id, ..Timeline::default() }];
        let query = Query { node: peer.0, sent: ClockReading::default(), age_nanos: 1_000, timelines };
        journal.answer(query, ClockReading { mono: 1_000, unix: 0 }).timelines[0]
    }

    #[test]
    fn a_forwarded_request_is_found_by_its_id() {
        let (journal, mut recorder, shard) = (Journal::new(2), Recorder::default(), ShardId(3));
        let write = Milestones { shard, queued: Mono(10), evaluating: Mono(20), index: 5, answered: Mono(90) };
        recorder.begin_evaluation(Mono(20));
        recorder.end_step(Mono(25));
        recorder.answered(PEER, 101, Milestones { index: 0, answered: Mono(26), ..write });
        recorder.answered(PEER, 100, write);
        recorder.answered(PEER, 102, write);
        recorder.flush(&journal, 1, Mono(90));
        let range = EntryRange { shard, first: 4, last: 6 };
        let synced = EntryRecord { step: EntryStep::Synced, range, start: Mono(30), end: Mono(80) };
        journal.rings(1).entries.take(&mut vec![synced], Mono(80));

        let found = Timeline { evaluate_end: 25, sync_start: 30, sync_end: 80, ..write.into() };
        assert_eq!(ask(&journal, PEER, 3, 102), found);
        assert_eq!(ask(&journal, PEER, 3, 101).answered, 26, "it was answered before its neighbours");
        for (peer, shard, id) in [(PEER, 3, 103), (PEER, 4, 100), (NodeId(8), 3, 100)] {
            assert_eq!(ask(&journal, peer, shard, id).queued, 0);
        }
    }

    #[test]
    fn a_ring_overwrites_its_oldest_records() {
        let ring = Ring::default();
        for number in 0..RING_RECORDS as u64 + 2 {
            ring.take(&mut vec![number], Mono(number));
        }
        assert_eq!(ring.since(Mono(0))[0], 2);
        assert_eq!(ring.since(Mono(RING_RECORDS as u64)).len(), 2);
    }
}
