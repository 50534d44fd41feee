//! What a job makes of the results of its tasks.

use super::ledger::Ledger;
use super::{Committed, Job, Running};
use crate::agent::{Output, Surroundings};
use crate::catalog::{Round, Summary};
use crate::task::{Done, Failure, Lack, Outcome, Place, Work};
use cluster::{BackupEnd, BackupKey, BackupSpec, Feature};
use std::time::Duration;

/// The pause after a failure of the store doubles from the first to the second.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// So many conflicts in a row are an ordinary change of leaders. Further ones count as failures of the store.
const CONFLICTS_EXPECTED: u32 = 3;
const CONFLICTS_CAUSE: &str = "the store keeps answering that new objects exist already; look for another writer";
const TRUNCATION_CAUSES: &str = "disks were full, the log reached its limit, or all replicas moved";
/// Below `Feature::Lineage`, nothing tells a log that differs from one that was truncated.
const OR_REVERTED: &str = "; or the cluster was copied or reverted to a snapshot";

impl Job {
    /// Takes the result of a task.
    pub fn done(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        id: u64,
        result: Result<Outcome, Failure>,
        out: &mut Vec<Output>,
    ) {
        let Some(task) = self.running.remove(&id) else { return };
        match (result, &mut self.ledger) {
            (result, Some(ledger)) if task.work.is_upkeep() => {
                let warnings =
                    self.upkeep.done(cx, task.work, result.map(|outcome| outcome.result), &mut ledger.summary);
                out.extend(warnings.into_iter().map(|why| Output::Warn(self.id, why)));
            }
            (Ok(outcome), _) if task.work.is_about_ownership() => self.learn(cx, task, outcome),
            // Both are repeated, and the job's other tasks report what is wrong with the store.
            (Err(_), _) if matches!(task.work, Work::Compare { .. } | Work::Survey { .. }) => {}
            (Ok(outcome), _) => self.succeeded(cx, spec, task, outcome, out),
            (Err(failure), _) => self.failed(cx, spec, task, failure, out),
        }
        self.advance(cx, spec, out);
    }

    fn succeeded(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        task: Running,
        outcome: Outcome,
        out: &mut Vec<Output>,
    ) {
        let Outcome { result, key } = outcome;
        assert_eq!(key.is_none(), spec.key == BackupKey::None, "a job's objects are all encrypted, or none is");
        match (task.work, result, &mut self.ledger) {
            (Work::Resume, resumed, _) => self.go_on(cx, spec, resumed, out),
            (Work::Commit { place, summary, round }, ..) => {
                self.note_round(cx, place, summary, &round);
                (self.backoff.1, self.conflicts) = (Duration::ZERO, 0);
            }
            (
                Work::Copy { max_bytes, .. },
                Done::Copied { chunk, term, time_ms, next_key, left_bytes },
                Some(ledger),
            ) => {
                self.uploads.copied(spec, (chunk.object.raw_bytes, max_bytes), task.began, cx.now);
                ledger.add_chunk(chunk, (term, time_ms), next_key, left_bytes);
                if ledger.has_all_records() {
                    self.cutter.hurry();
                }
                self.advanced_at = cx.now;
            }
            (Work::Archive { shards: wanted, .. }, Done::Archived { log, shards, times_ms }, Some(ledger)) => {
                let reached = |shard: u32| shards.get(&shard)?.as_ref().ok().copied();
                log.into_iter().for_each(|log| ledger.add_log(log, reached, &times_ms));
                for (shard, _, last) in wanted {
                    match shards.get(&shard) {
                        Some(Err(lack)) => {
                            if let Lack::Unreadable(why) = lack {
                                self.problem = Some(format!("node {}: {why}", task.node.0));
                            }
                            if self.uploads.failed(cx, shard, task.node, lack) {
                                let or = if cx.map.cluster_version.allows(Feature::Lineage) { "" } else { OR_REVERTED };
                                let why = format!(
                                    "the log of shard {shard} was truncated before it was archived: {TRUNCATION_CAUSES}{or}"
                                );
                                return self.break_timeline(cx, spec, why, out);
                            }
                            continue;
                        }
                        Some(Ok(_)) => self.uploads.archived(shard, cx.now),
                        None => {}
                    }
                    if reached(shard) != Some(last) {
                        self.uploads.hurry();
                    }
                }
            }
            _ => {}
        }
        if let Some(ledger) = &mut self.ledger {
            ledger.add_key(key);
        }
    }

    /// Goes on from the job's newest round, or begins a timeline.
    pub(super) fn go_on(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, resumed: Done, out: &mut Vec<Output>) {
        self.ownership.displaced = None;
        match resumed {
            Done::Fresh { timeline, gap } => self.begin_timeline(cx, spec, timeline, gap, out),
            Done::Resumed { place, summary, round } => {
                let next = Place { round: place.round + 1, ..place };
                self.ledger = Some(Ledger::resume(next, summary.clone(), round.tracks.clone()));
                self.note_round(cx, place, summary, &round);
            }
            _ => {}
        }
    }

    /// The store has this round.
    fn note_round(&mut self, cx: &Surroundings<'_>, place: Place, summary: Summary, round: &Round) {
        if let Some((time_ms, _)) = summary.window().filter(|_| !summary.scheduled) {
            self.end = Some(BackupEnd::Done { time_ms, stored_bytes: summary.stored_bytes() });
        }
        self.ownership.note_round(place.round, &summary);
        let archived = round.tracks.iter().filter_map(|(shard, track)| Some((*shard, track.archived?.index))).collect();
        (self.committed, self.committed_at, self.report_at) =
            (Some(Committed { place, summary, archived }), cx.now, cx.now);
        if !round.cuts.is_empty() {
            self.cut_at = cx.now;
        }
        if round.cuts.iter().any(|cut| cut.complete) && cx.now >= self.backoff.0 + BACKOFF_MAX {
            self.problem = None;
        }
    }

    fn failed(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        task: Running,
        failure: Failure,
        out: &mut Vec<Output>,
    ) {
        let Running { node, work, .. } = task;
        for shard in work.shards() {
            match &failure {
                Failure::Replica(_) => _ = self.uploads.failed(cx, shard, node, &Lack::Behind),
                _ => self.uploads.store_failed(cx, shard, node),
            }
        }
        let is_permanent = matches!(failure, Failure::Permanent(_));
        let why = match failure {
            Failure::Conflict => {
                self.conflicts = self.conflicts.saturating_add(1);
                if self.conflicts > CONFLICTS_EXPECTED {
                    self.back_off(cx, format!("node {}: {CONFLICTS_CAUSE}", node.0), out);
                }
                return if let Work::Commit { place, .. } = work { self.displace(place) } else { self.forget() };
            }
            Failure::Replica(Lack::Behind | Lack::Gone) => return,
            Failure::Replica(Lack::Unreadable(why)) | Failure::Transient(why) | Failure::Permanent(why) => why,
        };
        let why = format!("node {}: {why}", node.0);
        if is_permanent && spec.schedule.is_none() {
            (self.end, self.report_at) = (Some(BackupEnd::Failed(why.clone())), cx.now);
        }
        self.back_off(cx, why, out);
        if matches!(work, Work::Commit { .. }) {
            self.unwritten = Some(work);
        }
    }

    /// Reports a problem, and leaves the store alone for a while.
    fn back_off(&mut self, cx: &Surroundings<'_>, why: String, out: &mut Vec<Output>) {
        if self.problem.replace(why.clone()).is_none() {
            out.push(Output::Warn(self.id, why));
        }
        let pause = (self.backoff.1 * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.backoff = (cx.now + pause, pause);
    }
}
