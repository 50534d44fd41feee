//! What a run did, in figures.

use chaos::{Class, Subject, is_write};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::Mono;
use workload::Operation;

/// How long after a fault's end a time without acknowledged writes still counts as its, unless the next begins before.
const AFTERMATH: Duration = Duration::from_secs(3);

/// A fault that was done.
pub struct Fired {
    /// Its kind.
    pub kind: &'static str,
    /// To whom.
    pub what: String,
    /// From when.
    pub began: Mono,
    /// Until when.
    pub ended: Mono,
    /// It was seen to have an effect.
    pub bit: bool,
}

/// Figures of one or several runs.
#[derive(Default)]
pub struct Figures {
    /// Operations of each workload: acknowledged, refused, unknown.
    pub operations: BTreeMap<&'static str, [u64; 3]>,
    /// Of each kind of fault: how many were done, how many had an effect, and the longest time that a workload went without
    /// an acknowledged write.
    pub faults: BTreeMap<&'static str, FaultFigures>,
}

/// Figures of one kind of fault.
#[derive(Clone, Copy, Default)]
pub struct FaultFigures {
    /// Done.
    pub fired: u64,
    /// Seen to have an effect.
    pub bit: u64,
    /// Longest time that some workload went without an acknowledged write during such a fault, while no other went on.
    pub longest: Duration,
}

impl Figures {
    /// Adds a run.
    pub fn add(&mut self, subjects: &[Subject], faults: &[Fired]) {
        let writes: Vec<Vec<Mono>> = subjects.iter().map(|subject| acknowledged_writes(&subject.history)).collect();
        for subject in subjects {
            let counts = self.operations.entry(subject.workload.name()).or_default();
            for operation in &subject.history {
                counts[Class::of(operation) as usize] += 1;
            }
        }
        for fault in faults {
            let next = faults.iter().map(|other| other.began).filter(|began| *began >= fault.ended).min();
            let until = (fault.ended + AFTERMATH).min(next.unwrap_or(Mono(u64::MAX)));
            let figures = self.faults.entry(fault.kind).or_default();
            figures.fired += 1;
            figures.bit += u64::from(fault.bit);
            // Where two overlap, nobody can say which it was.
            if faults
                .iter()
                .any(|other| !std::ptr::eq(other, fault) && other.began < fault.ended && fault.began < other.ended)
            {
                continue;
            }
            let longest = writes.iter().map(|times| longest_gap(times, fault.began, until)).max();
            figures.longest = figures.longest.max(longest.unwrap_or_default());
        }
    }

    /// Lines for people.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, [acknowledged, refused, unknown]) in &self.operations {
            lines.push(format!("{name}: {acknowledged} acknowledged, {refused} refused, {unknown} of unknown outcome"));
        }
        for (kind, FaultFigures { fired, bit, longest }) in &self.faults {
            let seconds = longest.as_secs_f64();
            lines.push(format!(
                "{kind}: {fired} times, {bit} with effect; longest without an acknowledged write {seconds:.1} s"
            ));
        }
        lines
    }
}

/// When writes were acknowledged, in order.
fn acknowledged_writes(history: &[Operation]) -> Vec<Mono> {
    let writes = history.iter().filter(|operation| Class::of(operation) == Class::Acknowledged && is_write(operation));
    let mut times: Vec<Mono> = writes.map(|operation| operation.ended).collect();
    times.sort_unstable();
    times
}

/// The longest time between two times that touches `from..to`, counted from `from` at the earliest.
fn longest_gap(times: &[Mono], from: Mono, to: Mono) -> Duration {
    let first = times.partition_point(|time| *time <= from);
    let mut last = from;
    let mut longest = Duration::ZERO;
    for time in &times[first..] {
        longest = longest.max(time.since(last));
        last = *time;
        if *time >= to {
            return longest;
        }
    }
    longest.max(to.since(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_counts_from_the_fault_and_reaches_beyond_its_end() {
        let at = |ms: u64| Mono(ms * 1_000_000);
        let times: Vec<Mono> = [100, 200, 1500, 1600, 4000].map(at).to_vec();
        let gap = |from, to| longest_gap(&times, at(from), at(to)).as_millis();
        assert_eq!(gap(300, 1400), 1200);
        assert_eq!(gap(0, 150), 100);
        assert_eq!(gap(1550, 1700), 2400);
        assert_eq!(gap(4100, 5000), 900);
    }
}
