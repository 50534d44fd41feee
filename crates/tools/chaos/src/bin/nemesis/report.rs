//! The figures and failures of all runs.

use chaos::report::Counts;
use chaos::{Class, Subject, is_write, longest_pause};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use stdx::Mono;

/// How long after a fault's end a pause is still attributed to it, unless the next fault begins earlier.
const AFTERMATH: Duration = Duration::from_secs(3);

/// A fault that was injected and undone.
pub struct Injected {
    /// Its kind.
    pub kind: &'static str,
    /// What was done to which nodes.
    pub actions: String,
    /// When its injection began.
    pub began: Mono,
    /// When it had been undone.
    pub ended: Mono,
    /// Whether there is evidence of its effect.
    pub had_effect: bool,
}

/// The result of all runs together.
#[derive(Default)]
pub struct Summary {
    /// The checks that passed.
    pub passed: u64,
    /// Those that failed.
    pub failures: Vec<String>,
    /// The faults that this machine does not allow, and why.
    pub unavailable: BTreeMap<&'static str, String>,
    /// By workload.
    operations: BTreeMap<&'static str, Counts>,
    /// By kind.
    faults: BTreeMap<&'static str, FaultFigures>,
}

#[derive(Default)]
struct FaultFigures {
    injected: u64,
    with_effect: u64,
    /// The longest time in which some workload had no write acknowledged, during a fault that overlapped no other.
    longest_pause: Duration,
}

impl Summary {
    /// Adds the figures of a run whose clients stopped at `end`.
    pub fn add(&mut self, subjects: &[Subject], faults: &[Injected], end: Mono) {
        for subject in subjects {
            let counts = self.operations.entry(subject.workload.name()).or_default();
            subject.history.iter().for_each(|operation| counts.add(operation));
        }
        let writes: Vec<_> = subjects.iter().map(|one| (one.workload.name().to_owned(), write_times(one))).collect();
        for fault in faults {
            let figures = self.faults.entry(fault.kind).or_default();
            figures.injected += 1;
            figures.with_effect += u64::from(fault.had_effect);
            let overlaps = |other: &&Injected| other.began < fault.ended && fault.began < other.ended;
            if faults.iter().filter(overlaps).count() == 1 {
                let next = faults.iter().map(|other| other.began).filter(|began| *began >= fault.ended).min();
                let until = (fault.ended + AFTERMATH).min(next.unwrap_or(end));
                figures.longest_pause = figures.longest_pause.max(longest_pause(&writes, fault.began, until));
            }
        }
    }

    /// Fails unless some fault of this kind had an effect.
    pub fn require_effect(&mut self, kind: &str) {
        if self.faults.get(kind).is_some_and(|figures| figures.with_effect > 0) {
            self.passed += 1;
        } else {
            self.failures.push(format!("{kind}: no such fault had an effect"));
        }
    }

    /// Prints it, and writes it to `result` as JSON.
    pub fn print(&self, result: Option<&Path>) {
        let mut notes = Vec::new();
        for (name, Counts { acknowledged, refused, unknown }) in &self.operations {
            notes.push(format!("{name}: {acknowledged} acknowledged, {refused} refused, {unknown} of unknown outcome"));
        }
        for (kind, FaultFigures { injected, with_effect, longest_pause }) in &self.faults {
            let pause = format!("longest without an acknowledged write {:.1} s", longest_pause.as_secs_f64());
            notes.push(format!("{kind}: {injected} times, {with_effect} with effect; {pause}"));
        }
        let skipped: Vec<String> = self.unavailable.iter().map(|(kind, why)| format!("{kind}: {why}")).collect();
        notes.iter().for_each(|note| println!("{note}"));
        skipped.iter().for_each(|what| println!("DID NOT RUN  {what}"));
        self.failures.iter().for_each(|what| println!("FAILED       {what}"));
        let json = serde_json::json!({
            "passed": self.passed, "failures": self.failures, "skipped": skipped, "notes": notes,
        });
        if let Some(path) = result
            && let Err(error) = std::fs::write(path, json.to_string())
        {
            eprintln!("nemesis: {}: {error}", path.display());
        }
    }
}

/// When a workload's writes were acknowledged, in order.
fn write_times(subject: &Subject) -> Vec<Mono> {
    let writes = subject.history.iter().filter(|one| Class::of(one) == Class::Acknowledged && is_write(one));
    let mut times: Vec<Mono> = writes.map(|operation| operation.ended).collect();
    times.sort_unstable();
    times
}
