//! The result of a run. Its serialized form is the output of `--json`; times are seconds since the clients started.

pub(crate) mod html;
mod plot;
mod tables;

pub use tables::Table;
pub(crate) use tables::{header, plural};

use crate::Plan;
use serde::Serialize;

/// The outcome of a run or of one workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Everything was checked, and nothing is wrong.
    Passed,
    /// Clients saw something that the promised consistency does not allow.
    Failed,
    /// Nothing is known to be wrong, but not everything could be checked.
    Undecided,
}

impl Verdict {
    pub(crate) fn of(has_violation: bool, has_doubt: bool) -> Verdict {
        match (has_violation, has_doubt) {
            (true, _) => Verdict::Failed,
            (false, true) => Verdict::Undecided,
            (false, false) => Verdict::Passed,
        }
    }

    /// In lower case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::Failed => "failed",
            Verdict::Undecided => "undecided",
        }
    }
}

/// See the module.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The outcome.
    pub verdict: Verdict,
    /// Traced writes that the final reads lack.
    pub writes_lost: usize,
    /// Acknowledged writes that were looked for in the final reads.
    pub writes_traced: usize,
    /// Reads that lacked an earlier traced write that was not lost.
    pub stale_reads: usize,
    /// The first violation of each workload that has one.
    pub violations: Vec<ViolationReport>,
    /// What could not be checked.
    pub undecided: Vec<String>,
    /// Faults that could not be undone, and scratch data that could not be deleted.
    pub left_behind: Vec<String>,
    /// How long the clients ran.
    pub seconds: f64,
    /// The longest pause before the first fault.
    pub baseline_pause_seconds: f64,
    /// The faults that were injected.
    pub faults: Vec<FaultReport>,
    /// The workloads.
    pub workloads: Vec<WorkloadReport>,
    /// What was planned.
    pub plan: Plan,
    /// The data of the plot.
    pub timeline: Timeline,
}

/// What a checker found.
#[derive(Clone, Debug, Serialize)]
pub struct ViolationReport {
    /// The workload.
    pub workload: &'static str,
    /// What is wrong.
    pub message: String,
    /// The key, if it is about one.
    pub key: Option<String>,
    /// The operations that show it, as lines of text.
    pub history: Vec<String>,
}

/// Operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// They ran.
    pub acknowledged: u64,
    /// They certainly did not.
    pub refused: u64,
    /// They timed out, or lost their connection.
    pub unknown: u64,
}

/// One fault, from its injection to the recovery.
#[derive(Clone, Debug, Serialize)]
pub struct FaultReport {
    /// Its name.
    pub fault: String,
    /// The nodes that it hit.
    pub nodes: Vec<String>,
    /// When its injection began.
    pub injected_at: f64,
    /// When it had been undone.
    pub undone_at: f64,
    /// When the cluster was healthy again, if it was.
    pub recovered_at: Option<f64>,
    /// The evidence that it had an effect, if there is any.
    pub effect: Option<String>,
    /// The share of the time in which every shard accepted writes, from 0 to 1.
    pub availability: f64,
    /// The longest time in which some shard acknowledged no write.
    pub longest_pause_seconds: f64,
    /// The workloads' operations that began meanwhile, without those that block on purpose.
    pub operations: Counts,
    /// Lost writes that were acknowledged between the previous recovery and this one; for the last fault, also later.
    pub writes_lost: usize,
    /// Stale reads that began between this injection and the next.
    pub stale_reads: usize,
}

/// One workload.
#[derive(Clone, Debug, Serialize)]
pub struct WorkloadReport {
    /// Its name.
    pub name: &'static str,
    /// Its outcome.
    pub verdict: Verdict,
    /// Its operations.
    pub operations: Counts,
    /// Its traced writes; `None` if they cannot be traced.
    pub writes_traced: Option<usize>,
    /// How many of them were lost.
    pub writes_lost: Option<usize>,
    /// Its stale reads.
    pub stale_reads: Option<usize>,
}

/// A run over time.
#[derive(Clone, Debug, Serialize)]
pub struct Timeline {
    /// The length of each interval.
    pub interval_seconds: f64,
    /// The intervals, from the start on.
    pub intervals: Vec<Interval>,
    /// The outages of each shard.
    pub shards: Vec<ShardOutages>,
}

/// What ended in one interval, without the operations that block on purpose.
#[derive(Clone, Debug, Serialize)]
pub struct Interval {
    /// The operations.
    pub operations: Counts,
    /// The median latency of the acknowledged ones.
    pub median_ms: Option<f64>,
    /// Their highest latency.
    pub max_ms: Option<f64>,
    /// Acknowledged writes that were lost later.
    pub writes_lost: usize,
    /// Stale reads.
    pub stale_reads: usize,
}

/// When a shard accepted no writes.
#[derive(Clone, Debug, Serialize)]
pub struct ShardOutages {
    /// Its name.
    pub shard: String,
    /// The beginning and end of each outage.
    pub outages: Vec<[f64; 2]>,
}
