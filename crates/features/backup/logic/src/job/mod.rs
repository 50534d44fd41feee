//! One job on the node that leads the system shard.
//!
//! All durable progress is in the newest round, so any later leader goes on from there. Rounds are created conditionally: of two
//! leaders, one finds its round taken and reads the other's. It goes on from there only if the other is of the same cluster
//! (`ownership`).

mod cuts;
mod ledger;
mod ownership;
mod results;
mod rivals;
mod stamps;
mod takeover;
mod upkeep;
mod uploads;

use crate::agent::{Output, Surroundings};
use crate::barrier::Held;
use crate::catalog::{Position, Summary, Track};
use crate::task::{Content, Issued, Message, Place, Progress, Task, Work};
use cluster::{AdminCommand, BackupChange, BackupEnd, BackupSpec, Feature, Marked};
use cuts::Cutter;
use ledger::Ledger;
use ownership::Ownership;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, Rng};
use upkeep::Upkeep;
use uploads::Uploads;

/// How often tasks, reports and the end of a job are sent again.
const REPEAT: Duration = Duration::from_millis(500);
/// The least time between two rounds with new objects.
const ROUND_INTERVAL: Duration = Duration::from_millis(1_200);
/// A round without new objects waits for so much longer than the upload interval, in case an upload is about to end.
const IDLE_ROUND_DELAY: Duration = Duration::from_millis(800);
/// Another replica takes over an upload that takes longer.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// A single backup fails after so long without progress, or after this many timelines.
const STALL_LIMIT: Duration = Duration::from_secs(600);
const TIMELINES_MAX: u32 = 3;
/// Cuts may lack a namespace for so long before that is reported.
const INCOMPLETE_GRACE: Duration = Duration::from_secs(5);
/// Likewise for a store that takes no cut, beyond two upload intervals.
const STALL_GRACE: Duration = Duration::from_secs(11);
/// A clock that is further behind the newest cut begins a new timeline, because later cuts could not be labelled with its time.
const CLOCK_BEHIND_MAX_MS: u64 = 30_000;

/// A task in flight.
#[derive(Debug)]
struct Running {
    node: NodeId,
    work: Work,
    began: Mono,
    repeat_at: Mono,
    issued: Issued,
}

impl Running {
    fn send(&self, job: u32, id: u64) -> Output {
        let content = Content::Run(id, Task(self.work.clone()));
        Output::Send(self.node, Message { job, content, issued: Some(self.issued) })
    }
}

/// The newest round in the store.
#[derive(Debug)]
struct Committed {
    place: Place,
    summary: Summary,
    /// By shard, the entry up to which the log is archived.
    archived: BTreeMap<u32, u64>,
}

/// See the module.
#[derive(Debug)]
pub struct Job {
    id: u32,
    /// `None` until the newest round is read.
    ledger: Option<Ledger>,
    cutter: Cutter,
    uploads: Uploads,
    chunk_bytes_max: Option<u64>,
    running: BTreeMap<u64, Running>,
    next_task: u64,
    /// A round that is to be written again.
    unwritten: Option<Work>,
    committed: Option<Committed>,
    committed_at: Mono,
    /// Nothing is asked of the store before this; the pause doubles with each failure.
    backoff: (Mono, Duration),
    /// The conflicts since a round was last written.
    conflicts: u32,
    upkeep: Upkeep,
    ownership: Ownership,
    report_at: Mono,
    advanced_at: Mono,
    complete_at: Mono,
    /// When the store last took a cut.
    cut_at: Mono,
    missing: Vec<String>,
    /// The last failure of the store, until a round is written.
    problem: Option<String>,
    end: Option<BackupEnd>,
}

impl Job {
    pub fn new(id: u32, chunk_bytes_max: Option<u64>, rng: &mut Rng, now: Mono) -> Job {
        Job {
            id,
            ledger: None,
            cutter: Cutter::new(id, rng.next_u64()),
            uploads: Uploads::new(chunk_bytes_max),
            chunk_bytes_max,
            running: BTreeMap::new(),
            next_task: rng.next_u64() >> 1,
            unwritten: None,
            committed: None,
            committed_at: now,
            backoff: (now, Duration::ZERO),
            conflicts: 0,
            upkeep: Upkeep::default(),
            ownership: Ownership::new(rng.fork()),
            report_at: now,
            advanced_at: now,
            complete_at: now,
            cut_at: now,
            missing: Vec::new(),
            problem: None,
            end: None,
        }
    }

    /// Does what is due.
    pub fn advance(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, out: &mut Vec<Output>) {
        if spec.schedule.is_none() && cx.now.since(self.advanced_at) >= STALL_LIMIT {
            let why = self.progress(cx, spec).problem.unwrap_or_else(|| "no node has answered".to_owned());
            self.end.get_or_insert(BackupEnd::Failed(format!("no progress for {} s: {why}", STALL_LIMIT.as_secs())));
        }
        if self.end.is_none() {
            if self.ledger.is_some() && self.ownership.is_outdated(cx) {
                self.forget();
            }
            if let Some(why) = self.ledger.as_mut().and_then(|ledger| ledger.follow(spec, cx.map)) {
                self.break_timeline(cx, spec, why, out);
            }
            if self.ledger.as_ref().is_some_and(|ledger| ledger.summary.latest_ms > cx.wall.0 + CLOCK_BEHIND_MAX_MS) {
                self.break_timeline(cx, spec, "the cluster's clock was set back".to_owned(), out);
            }
            self.take_cuts(cx, spec, out);
            self.repeat_tasks(cx, out);
            if cx.now >= self.backoff.0 {
                self.start_tasks(cx, spec, out);
            }
        }
        if cx.now >= self.report_at {
            self.report(cx, spec, out);
        }
    }

    fn take_cuts(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, out: &mut Vec<Output>) {
        let Some(ledger) = &mut self.ledger else { return };
        let is_unmeasured = |track: &Track| track.next_key.is_some() && track.estimate.is_none();
        let taken = self.cutter.advance(cx, spec, |s| ledger.tracks.get(&s).is_some_and(is_unmeasured), out);
        let Some(taken) = taken else { return };
        self.missing = taken.missing.iter().filter_map(|id| Some(taken.map.namespaces.get(id)?.name.clone())).collect();
        if self.missing.is_empty() {
            self.complete_at = cx.now;
        }
        ledger.add_cut(taken);
        self.uploads.cut_ended(ledger);
        if ledger.is_copying() && ledger.has_all_records() {
            self.uploads.hurry();
        }
    }

    /// Takes the position of a shard's leader.
    pub fn marked(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        shard: u32,
        marked: Marked,
        out: &mut Vec<Output>,
    ) {
        if let Some(track) = self.ledger.as_mut().and_then(|ledger| ledger.tracks.get_mut(&shard)) {
            let archived = *track.archived.get_or_insert(Position { index: marked.index, term: marked.term });
            track.estimate = track.estimate.or(marked.bytes.map(|bytes| (bytes, bytes)));
            let is_rewritten = marked.index <= archived.index && marked.term > archived.term && archived.term > 0;
            if !self.uploads.marked(shard, &marked) || is_rewritten {
                self.break_timeline(cx, spec, format!("shard {shard} was recovered from one replica"), out);
            }
        }
    }

    /// Takes a region's part of a cut.
    pub fn held(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, from: NodeId, held: Held, out: &mut Vec<Output>) {
        self.cutter.held(from, held, cx.now);
        if self.end.is_none() {
            self.take_cuts(cx, spec, out);
        }
    }

    /// Sends unanswered tasks again, and gives up those whose node is away.
    fn repeat_tasks(&mut self, cx: &Surroundings<'_>, out: &mut Vec<Output>) {
        let is_upload =
            |task: &Running| matches!(task.work, Work::Copy { .. } | Work::Archive { .. } | Work::Compare { .. });
        let is_lost = |task: &Running| !(cx.alive)(task.node) || cx.now.since(task.began) >= UPLOAD_TIMEOUT;
        let lost: Vec<_> = self.running.iter().filter(|(_, t)| is_upload(t) && is_lost(t)).map(|(id, _)| *id).collect();
        for task in lost.iter().filter_map(|id| self.running.remove(id)) {
            for shard in task.work.shards() {
                if (cx.alive)(task.node) {
                    self.uploads.store_failed(cx, shard, task.node);
                } else {
                    self.uploads.failed(cx, shard, task.node, &crate::Lack::Behind);
                }
            }
        }
        for (id, task) in self.running.iter_mut().filter(|(_, task)| task.node != cx.node && cx.now >= task.repeat_at) {
            task.repeat_at = cx.now + REPEAT;
            out.push(task.send(self.id, *id));
        }
    }

    fn start_tasks(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, out: &mut Vec<Output>) {
        let has_lineage = cx.map.cluster_version.allows(Feature::Lineage);
        if self.ledger.is_none() {
            if has_lineage {
                self.take_over(cx, spec, out);
            } else if self.running.is_empty() {
                self.start(cx, cx.node, Work::Resume, out);
            }
            return;
        }
        if let Some(work) = self.unwritten.take().or_else(|| self.next_round(cx, spec, out)) {
            self.start(cx, cx.node, work, out);
        }
        // Data is written only into a timeline that this job has begun.
        if self.committed.is_none() {
            return;
        }
        if has_lineage
            && !self.is_running(Work::is_about_ownership)
            && let Some(work) = self.ownership.rivals.next(cx.now, interval(spec), self.ownership.history)
        {
            self.start(cx, cx.node, work, out);
        }
        if let Some(work) = self.follow_schedule(cx, spec) {
            self.start(cx, cx.node, work, out);
        }
        let Some(ledger) = &self.ledger else { return };
        let mut copying: Vec<u32> = self.shards_of(|work| matches!(work, Work::Copy { .. }));
        let archiving: BTreeSet<u32> = self.shards_of(|work| matches!(work, Work::Archive { .. }));
        let mut due = self.uploads.next_logs(cx, interval(spec), ledger, &archiving);
        while let Some((node, work)) = self.uploads.next_chunk(cx, spec, ledger, &copying) {
            copying.extend(work.shards());
            due.push((node, work));
        }
        due.into_iter().for_each(|(node, work)| self.start(cx, node, work, out));
    }

    fn shards_of<T: FromIterator<u32>>(&self, is_meant: impl Fn(&Work) -> bool) -> T {
        self.running.values().filter(|task| is_meant(&task.work)).flat_map(|task| task.work.shards()).collect()
    }

    fn is_running(&self, is_meant: impl Fn(&Work) -> bool) -> bool {
        self.running.values().any(|task| is_meant(&task.work))
    }

    fn start(&mut self, cx: &Surroundings<'_>, node: NodeId, work: Work, out: &mut Vec<Output>) {
        self.next_task += 1;
        let issued = Issued { time_ms: cx.wall.0, last_rule: cx.map.privacy.last_id };
        let task = Running { node, work, began: cx.now, repeat_at: cx.now + REPEAT, issued };
        out.push(task.send(self.id, self.next_task));
        self.running.insert(self.next_task, task);
    }

    fn next_round(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, out: &mut Vec<Output>) -> Option<Work> {
        if self.is_running(|work| matches!(work, Work::Commit { .. })) {
            return None;
        }
        let is_archiving = self.is_running(|work| matches!(work, Work::Archive { .. }));
        let (ledger, waited) = (self.ledger.as_mut()?, cx.now.since(self.committed_at));
        let has_lineage = cx.map.cluster_version.allows(Feature::Lineage);
        // A job that has taken over writes at once, or an earlier writer that goes on would always be first.
        let is_due = self.committed.is_none()
            || (has_lineage && self.ownership.stamps.used.is_empty())
            || ledger.is_completing()
            || self.committed.as_ref().is_some_and(|stored| stored.summary.losses != ledger.summary.losses)
            || (waited >= ROUND_INTERVAL.min(interval(spec) * 3 / 4) && ledger.has_uploads() && !is_archiving)
            || (waited >= interval(spec) + IDLE_ROUND_DELAY && (ledger.has_uploads() || ledger.ready_cuts() > 0));
        if !is_due {
            return None;
        }
        let Ownership { stamps, rivals, rng, .. } = &mut self.ownership;
        if has_lineage {
            ledger.summary.stamp = Some(stamps.for_round(cx, &ledger.tracks, rng, out)?);
            ledger.summary.dismissed = rivals.dismissed(cx);
        }
        if let Some(schedule) = spec.schedule {
            let keep_ms = cx.map.backups.keep_ms(self.id, schedule, ledger.summary.retention_ms);
            ledger.summary.expire(if rivals.hold_retention(cx) { u64::MAX } else { keep_ms }, waited);
        }
        let (place, summary, round) = ledger.close_round();
        Some(Work::Commit { place, summary, round })
    }

    /// Begins a full backup when one is due. Returns the task of upkeep that is due.
    fn follow_schedule(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec) -> Option<Work> {
        let is_busy = self.is_running(Work::is_upkeep);
        let (schedule, ledger) = spec.schedule.zip(self.ledger.as_mut())?;
        let started_ms = ledger.summary.fulls.last()?.started_ms;
        let is_due = cx.wall.0.saturating_sub(started_ms) >= schedule.full_every_ms;
        if !ledger.is_copying() && (is_due || self.upkeep.replaces_full(&ledger.summary, cx.now)) {
            let uploads = self.running.values().filter_map(|task| match &task.work {
                Work::Archive { place, .. } => Some(place.round),
                _ => None,
            });
            ledger.begin_full(cx.wall.0, uploads.min().unwrap_or(u64::MAX));
        }
        let Committed { place, summary, .. } = self.committed.as_ref().filter(|_| !is_busy)?;
        let keep_ms = cx.map.backups.keep_ms(self.id, schedule, summary.retention_ms);
        self.upkeep.next(cx, (schedule.archive, keep_ms), (*place, summary), (&*ledger, &self.ownership.rivals))
    }

    /// Ends the timeline with a gap, and begins the next.
    fn break_timeline(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, why: String, out: &mut Vec<Output>) {
        let timeline = self.ledger.as_ref().map_or(1, |ledger| ledger.place.timeline + 1);
        self.begin_timeline(cx, spec, timeline, Some(why), out);
    }

    fn begin_timeline(
        &mut self,
        cx: &Surroundings<'_>,
        spec: &BackupSpec,
        timeline: u32,
        gap: Option<String>,
        out: &mut Vec<Output>,
    ) {
        let retention_ms = self.ledger.as_ref().map_or(cx.wall.0, |ledger| ledger.summary.retention_ms.min(cx.wall.0));
        self.forget();
        match &gap {
            Some(why) if spec.schedule.is_none() && timeline > TIMELINES_MAX => {
                self.end = Some(BackupEnd::Failed(why.clone()))
            }
            Some(why) => {
                out.push(Output::Warn(self.id, format!("the archive has a gap, and a full backup begins: {why}")))
            }
            None => {}
        }
        let place = Place { timeline, round: 0, history: self.ownership.history };
        self.ledger.insert(Ledger::begin(place, gap, spec, cx.map, cx.wall.0)).summary.retention_ms = retention_ms;
    }

    /// Drops all that is not in the store.
    fn forget(&mut self) {
        (self.ledger, self.unwritten, self.committed) = (None, None, None);
        self.uploads = Uploads::new(self.chunk_bytes_max);
        self.upkeep = Upkeep::default();
        self.running.clear();
        self.cutter.discard();
        self.ownership.forget();
    }

    fn report(&mut self, cx: &Surroundings<'_>, spec: &BackupSpec, out: &mut Vec<Output>) {
        self.report_at = cx.now + REPEAT;
        let forks = self.ownership.rivals.reports(cx, self.id);
        // The job ends only once the map has its forks.
        let end = self.end.clone().filter(|_| forks.is_empty());
        out.extend(forks);
        out.extend(
            end.map(|end| Output::AdminCommand(AdminCommand::Backup { change: BackupChange::End(self.id, end) })),
        );
        let progress = self.progress(cx, spec);
        for node in cx.map.nodes.keys().map(|node| NodeId(*node)).filter(|node| (cx.alive)(*node)) {
            let archived = self.committed.iter().flat_map(|committed| &committed.archived);
            let hosted = archived.filter(|(shard, _)| cx.map.hosts(node, stdx::ShardId(**shard)));
            let content = Content::Report(progress.clone(), hosted.map(|(shard, index)| (*shard, *index)).collect());
            out.push(Output::Send(node, Message { job: self.id, content, issued: None }));
        }
    }

    fn progress(&self, cx: &Surroundings<'_>, spec: &BackupSpec) -> Progress {
        let is_incomplete = !self.missing.is_empty() && cx.now.since(self.complete_at) >= INCOMPLETE_GRACE;
        let incomplete = is_incomplete.then(|| {
            format!(
                "no new restore point could be taken for these namespaces, because a shard has no leader or responds too slowly: {}",
                self.missing.join(", ")
            )
        });
        let stalled = Some(cx.now.since(self.cut_at)).filter(|time| *time >= STALL_GRACE + 2 * interval(spec));
        let stalled =
            stalled.map(|_| "the archive does not advance: the store or a replica does not answer".to_owned());
        let summary = self.ledger.as_ref().map(|ledger| &ledger.summary);
        Progress {
            node: cx.node.0,
            copying: self.ledger.as_ref().filter(|ledger| ledger.is_copying()).map(Ledger::share_copied),
            copied_bytes: summary.and_then(|summary| summary.fulls.last()).map_or(0, |full| full.raw_bytes),
            stored_bytes: summary.map_or(0, Summary::stored_bytes),
            window: self.committed.as_ref().and_then(|committed| committed.summary.intact_window()),
            problem: self.problem.clone().or(incomplete).or(stalled).or_else(|| self.upkeep.prune_problem.clone()),
            gap: summary.and_then(|summary| summary.gap.clone()),
            proofs: summary.map(|summary| self.upkeep.status(cx, spec.archive_settings(), summary)).unwrap_or_default(),
            history: self.ledger.as_ref().map(|ledger| ledger.place.history),
            confirmed_ms: self.committed.as_ref().map(|committed| committed.summary.latest_ms),
        }
    }
}

/// The time between uploads of the log.
fn interval(spec: &BackupSpec) -> Duration {
    Duration::from_millis(spec.archive_settings().interval_ms)
}

impl Work {
    fn is_upkeep(&self) -> bool {
        matches!(self, Work::Prune { .. } | Work::Probe { .. } | Work::Prove { .. } | Work::Merge { .. })
    }

    /// The shards that it uploads from.
    fn shards(&self) -> Vec<u32> {
        match self {
            Work::Copy { shard, .. } => vec![*shard],
            Work::Archive { shards, .. } => shards.iter().map(|(shard, ..)| *shard).collect(),
            _ => Vec::new(),
        }
    }
}
