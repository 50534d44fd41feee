//! Runs compactions in steps.
//!
//! Each step merges up to some key and commits: its outputs enter the version, and the inputs are trimmed to begin at that key. So a
//! compaction of any size needs only a few tables' worth of free space, and keeps its progress across a crash. Several threads
//! can share a step, each with a key range of its own.

use super::block::Kind;
use super::cursor::{Cursor, Direction, Merge};
use super::filter_scan::FilterScan;
use super::parallel;
use super::policy::{BUSY_RUNS, Plan, Policy, Reason};
use super::reader::Caching;
use super::tree::Tree;
use super::version::{LEVELS, Run, Table};
use super::writer::{Layout, RunWriter};
use crate::engine::compactor::{Pace, Round};
use crate::{EngineError, Purpose};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Tables that a step writes while there is enough space.
const STEP_TABLES: u64 = 4;
/// A step also ends when it has dropped this many times its size in tombstones.
const DROPPED_FACTOR: u64 = 4;
/// Every nth compaction serves a key rotation or a purge before all else, so that constant writes cannot starve them.
const REWRITE_INTERVAL: u64 = 2;
/// During writes, a compaction that found no space waits for this many ingestions, unless the tombstones double before.
const RETRY_INGESTIONS: u64 = 64;

/// A compaction in progress.
struct Job {
    reason: Reason,
    /// Its inputs shrink with each step.
    plan: Plan,
    layout: Layout,
    /// A step ends at the first table boundary beyond this size.
    step_bytes: u64,
    /// The parts of that size that one step merges side by side.
    threads: usize,
    /// The last key that its steps have written.
    written_key: Option<Bytes>,
    /// The last key of its newest input.
    last_key: Option<Bytes>,
}

/// The circumstances in which a compaction ran out of space.
struct Failure {
    free_bytes: u64,
    ingestions: u64,
    tombstones: u64,
    error: EngineError,
}

/// Compacts a tree, one step per call.
pub(super) struct Compaction {
    tree: Arc<Tree>,
    job: Option<Job>,
    jobs_started: u64,
    /// The count of ingestions at which a calm round last found no work. Estimating waste reads blocks, so it waits for a change.
    settled_at: Option<u64>,
    failures: BTreeMap<Reason, Failure>,
}

impl Compaction {
    pub(super) fn new(tree: Arc<Tree>) -> Compaction {
        Compaction { tree, job: None, jobs_started: 0, settled_at: None, failures: BTreeMap::new() }
    }

    /// Does one step, if there is work.
    ///
    /// # Errors
    /// Engine errors; `Full` while work is due and finds no space. A later round may succeed.
    pub(super) fn round(&mut self, pace: Pace) -> Result<Round, EngineError> {
        let tree = self.tree.clone();
        let mut is_plan_stale = tree.salvage.is_plan_stale.lock();
        if std::mem::take(&mut *is_plan_stale) {
            self.job = None;
        }
        // This step may need the space that a snapshot has pinned until now.
        self.tree.files.delete_obsolete();
        let result = self.work(pace);
        self.tree.files.delete_obsolete();
        result
    }

    fn work(&mut self, pace: Pace) -> Result<Round, EngineError> {
        let (free_bytes, ingestions) = (self.tree.files.free_bytes()?, self.tree.ingestions());
        let tombstones = self.tree.current().ingested.iter().flatten().map(|table| table.summary().tombstones).sum();
        // An attempt nearly fills the disk. Another makes sense with a quarter more space, or with changes that may hide more.
        self.failures.retain(|_, then| {
            let changes = ingestions - then.ingestions;
            let may_hide_more = pace == Pace::Calm || changes >= RETRY_INGESTIONS || tombstones > 2 * then.tombstones;
            (changes == 0 || !may_hide_more) && free_bytes <= then.free_bytes / 4 * 5 + 4
        });
        let is_scarce = self.is_scarce(free_bytes);
        let is_crowded = self.tree.current().ingested.len() >= BUSY_RUNS;
        let resumed = self.job.take().filter(|job| job.reason != Reason::Space || is_scarce || !is_crowded);
        let resumed = resumed.filter(|job| job.reason != Reason::Space || !self.is_pinned());
        let Some(mut job) = resumed.or_else(|| self.start(pace, free_bytes)) else {
            if pace == Pace::Calm && self.failures.is_empty() {
                self.settled_at = Some(ingestions);
            }
            return self.rest();
        };
        match step(&self.tree, &mut job, self.spare_bytes(free_bytes)) {
            Ok(is_done) => {
                let may_wait = matches!(job.reason, Reason::Rewrite | Reason::Purge) && !is_crowded;
                let round = if may_wait { Round::Paced } else { Round::Step };
                if is_done
                    && job.reason == Reason::Purge
                    && let (Some(from), Some(key)) = (job.plan.level.checked_sub(1), job.last_key.take())
                {
                    self.tree.purged_up_to(from, key);
                }
                self.job = (!is_done).then_some(job);
                Ok(round)
            }
            // The next round tries the other reasons.
            Err(error @ EngineError::Full(_)) => {
                self.failures.insert(job.reason, Failure { free_bytes, ingestions, tombstones, error });
                Ok(Round::Progress)
            }
            Err(error) => Err(error),
        }
    }

    fn rest(&self) -> Result<Round, EngineError> {
        if !self.tree.is_manifest_settled() {
            self.tree.commit(|_| {})?;
        }
        self.failures.values().next().map_or(Ok(Round::Idle), |failure| Err(failure.error.clone()))
    }

    fn is_scarce(&self, free_bytes: u64) -> bool {
        free_bytes < self.tree.options.low_space_bytes.saturating_add(self.tree.compaction_reserve_bytes())
    }

    /// Whether snapshots hold more than a step's worth of replaced tables. Compaction then only uses space up.
    fn is_pinned(&self) -> bool {
        let current: u64 = self.tree.current().tables().map(Table::bytes).sum();
        let stored: u64 = self.tree.files.bytes_by_key().values().sum();
        stored.saturating_sub(current) > STEP_TABLES * self.tree.options.table_bytes
    }

    /// The bytes that a step may write. It may go further than removals do, which have to be compacted to free anything.
    fn spare_bytes(&self, free_bytes: u64) -> u64 {
        let reserve = self.tree.options.reserve_bytes;
        // The log's reserve is twice the engine's.
        free_bytes.saturating_sub(if self.is_pinned() { 2 * reserve } else { Purpose::Removal.reserve(reserve) / 2 })
    }

    fn start(&mut self, pace: Pace, free_bytes: u64) -> Option<Job> {
        let (version, options) = (self.tree.current(), &self.tree.options);
        let policy = Policy { version: &version, options, pace, active_key: self.tree.files.active_key() };
        let is_scarce = self.is_scarce(free_bytes);
        let reasons = [
            (Reason::Space, is_scarce && !self.is_pinned()),
            (Reason::Rewrite, self.jobs_started.is_multiple_of(REWRITE_INTERVAL)),
            (Reason::Purge, self.jobs_started.is_multiple_of(REWRITE_INTERVAL)),
            (Reason::Size, true),
            (Reason::Rewrite, true),
            (Reason::Purge, true),
            (Reason::Tombstones, pace == Pace::Calm),
            (Reason::Waste, pace == Pace::Calm && self.settled_at != Some(self.tree.ingestions())),
        ];
        let mut reasons =
            reasons.into_iter().filter(|(reason, applies)| *applies && !self.failures.contains_key(reason));
        let plan_for =
            |reason| if reason == Reason::Purge { self.tree.plan_purge(&policy) } else { policy.plan(reason) };
        let (reason, mut plan) = reasons.find_map(|(reason, _)| Some((reason, plan_for(reason)?)))?;
        self.jobs_started += 1;

        let mut layout = options.layout();
        layout.compress &= is_scarce || policy.is_worth_compressing(&plan);
        let spare_bytes = self.spare_bytes(free_bytes);
        let level_table_bytes = options.level_table_bytes(&version.levels[plan.level]);
        if !is_scarce {
            layout.table_bytes = level_table_bytes.min(spare_bytes / (4 * STEP_TABLES)).max(layout.table_bytes);
        }
        let mut step_bytes = STEP_TABLES * layout.table_bytes;
        if is_scarce {
            layout.table_bytes /= 2;
            step_bytes = layout.table_bytes;
        }
        if !plan.may_keep_tables {
            // One table becomes one table, although sealing makes it larger.
            layout.table_bytes = 2 * level_table_bytes;
        }
        // Trimmed tables keep their space until they are used up. If that may not fit, the job runs as one step, which is undone if it fails.
        let fits = |first: &usize| {
            let trimmed: u64 = plan.inputs[*first..].iter().filter_map(|run| run.iter().map(Table::bytes).max()).sum();
            trimmed + step_bytes + layout.table_bytes <= spare_bytes
        };
        let may_leave = match reason {
            // The first level also shrinks by its oldest runs alone, as long as there are two of them.
            Reason::Size => plan.inputs.len().saturating_sub(3),
            // Fewer runs need less space, so a later job reaches the newest ones.
            Reason::Space => plan.inputs.len().saturating_sub(2),
            Reason::Rewrite | Reason::Tombstones | Reason::Waste | Reason::Purge => 0,
        };
        match (0..=may_leave).find(fits) {
            Some(newest) => drop(plan.inputs.drain(..newest)),
            None => step_bytes = u64::MAX,
        }
        let last_key = plan.inputs.first().and_then(|run| run.last()).map(|table| table.summary().last_key.clone());
        // A part reads its share and up to one further table of each run.
        let part_bytes = step_bytes.saturating_add(plan.inputs.len() as u64 * level_table_bytes);
        let threads = (spare_bytes / part_bytes / 4).clamp(1, options.compaction_threads as u64) as usize;
        Some(Job { reason, plan, layout, step_bytes, threads, written_key: None, last_key })
    }
}

/// Merges and commits the next part of a job, writing at most about `spare_bytes`. Returns whether the job is done.
fn step(tree: &Tree, job: &mut Job, spare_bytes: u64) -> Result<bool, EngineError> {
    let (outputs, resume) = match &parts(job)[..] {
        [] | [_] => merge(tree, job, &Part::default(), job.step_bytes, spare_bytes)?,
        parts => {
            let merge = |part: &Part| merge(tree, job, part, u64::MAX, spare_bytes / parts.len() as u64);
            let merged = parallel::map(parts, parts.len(), merge).into_iter().collect::<Result<Vec<_>, _>>()?;
            (merged.into_iter().flat_map(|(run, _)| run).collect(), parts[parts.len() - 1].end.clone())
        }
    };
    job.written_key = outputs.last().map(|table| Bytes::copy_from_slice(table.last_key()));
    assert!(
        job.written_key.as_ref().zip(resume.as_ref()).is_none_or(|(written, resume)| written < resume),
        "a step's output ends before the key at which the next step resumes"
    );
    let Plan { inputs, level, .. } = &mut job.plan;
    let numbers: BTreeSet<u64> = inputs.iter().flatten().map(Table::number).collect();
    tree.commit(|version| version.replace(|number| numbers.contains(&number), resume.as_ref(), *level, outputs))?;
    for run in inputs {
        *run = run.iter().filter_map(|table| table.trimmed_to(resume.as_ref())).collect();
    }
    Ok(resume.is_none())
}

/// The keys that one thread merges. `None` is unbounded.
#[derive(Default)]
struct Part {
    start: Option<Bytes>,
    end: Option<Bytes>,
}

/// Divides the beginning of a job's inputs among its threads. Each part ends where a table begins.
fn parts(job: &Job) -> Vec<Part> {
    if job.threads == 1 {
        return Vec::new();
    }
    let mut tables = Vec::from_iter(job.plan.inputs.iter().flatten());
    tables.sort_by(|a, b| a.first_key.cmp(&b.first_key));
    let (mut parts, mut start, mut bytes) = (Vec::new(), None, 0);
    for pair in tables.windows(2) {
        bytes += pair[0].bytes();
        if bytes >= job.step_bytes && pair[0].first_key < pair[1].first_key {
            let end = Some(pair[1].first_key.clone());
            parts.push(Part { start: std::mem::replace(&mut start, end.clone()), end });
            bytes = 0;
        }
    }
    parts.push(Part { start, end: None });
    parts.truncate(job.threads);
    parts
}

/// Merges a part, or about `step_bytes` of it. Returns the output, and the first key that is not yet merged.
fn merge(
    tree: &Tree,
    job: &Job,
    part: &Part,
    step_bytes: u64,
    spare_bytes: u64,
) -> Result<(Run, Option<Bytes>), EngineError> {
    let is_inside = |key: &[u8]| part.end.as_ref().is_none_or(|end| key < &end[..]);
    let start = part.start.clone().unwrap_or_default();
    let trimmed = |run: &Run| Run::from_iter(run.iter().filter_map(|table| table.trimmed_to(Some(&start))));
    let inputs = Vec::from_iter(job.plan.inputs.iter().map(trimmed));
    let small_bytes = tree.options.small_bytes(job.layout.table_bytes);
    let version = tree.current();
    let mut deeper = FilterScan::new(&version.levels[job.plan.level + 1..]);
    let may_keep = |table: &&Table| {
        let summary = table.summary();
        let is_final = (summary.is_compressed || !job.layout.compress) && !table.is_trimmed;
        let may_stay = summary.tombstones == 0 || job.plan.level + 1 < LEVELS;
        job.plan.may_keep_tables && is_final && may_stay && table.bytes() >= small_bytes && is_inside(table.last_key())
    };
    let mut merge = Merge::new(inputs.iter().map(Vec::as_slice), &[], Direction::Forward, Caching::Uncached)?;
    let mut writer = RunWriter::new(&tree.files, job.layout);
    writer.previous_key = job.written_key.clone().filter(|_| part.start.is_none());
    let mut dropped_bytes = 0;
    while let Some(top) = merge.top().filter(|top| is_inside(top.key())) {
        writer.cut_before(top.key())?;
        if writer.finished_bytes() >= step_bytes || dropped_bytes / DROPPED_FACTOR >= step_bytes {
            break;
        }
        if let Some(table) = merge.undisturbed_table().filter(may_keep) {
            writer.add_table(table.clone())?;
            merge.skip_table()?;
            continue;
        }
        if top.kind() == Kind::Tombstone && !deeper.may_contain(top.key()) {
            dropped_bytes += top.key().len() as u64;
        } else {
            copy_entry(top, &mut writer, spare_bytes)?;
        }
        merge.advance()?;
    }
    Ok((writer.finish()?, merge.top().map(|top| Bytes::copy_from_slice(top.key()))))
}

fn copy_entry(from: &Cursor<'_>, writer: &mut RunWriter<'_>, spare_bytes: u64) -> Result<(), EngineError> {
    let large = if from.kind() == Kind::Large { from.value()? } else { None };
    let value = if from.kind() == Kind::Inline { Some(from.stored()) } else { large.as_deref() };
    if writer.written_bytes() + value.map_or(0, <[u8]>::len) as u64 > spare_bytes {
        return Err(EngineError::Full(format!("a compaction needs more than the {spare_bytes} bytes that are spare")));
    }
    writer.add(from.key(), value)
}
