//! Sums over many seeds.

use crate::fault::{Counts, Kind};
use crate::layers::Cases;
use crate::run::{Failure, Outcome};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// In a batch of this many seeds, every kind of fault must occur. Otherwise the batch tests less than it claims.
pub const SEEDS_FOR_ALL_KINDS: u64 = 200;
/// One seed in this many may stay undecided: a checker that gives up more often proves too little.
pub const SEEDS_PER_UNDECIDED: u64 = 200;

/// Sums over a batch.
#[derive(Debug, Default)]
pub struct Summary {
    /// Seeds run.
    pub seeds: u64,
    /// Requests answered.
    pub answered: u64,
    /// Requests of unknown outcome.
    pub unknown: u64,
    /// Virtual time.
    pub simulated: Duration,
    /// The longest time from the last fault until all clients were answered and all replicas intact.
    pub settled_max: Duration,
    /// Faults.
    pub counts: Counts,
    /// The cases of a layer; empty in a batch of ordinary seeds.
    pub cases: Cases,
    /// Snapshots installed.
    pub snapshots: u64,
    /// Replicas rebuilt.
    pub rebuilt: u64,
    /// Splits, merges and etcd namespaces that were abandoned or deleted.
    pub given_up: u64,
    /// Requests by workload.
    pub requests: BTreeMap<&'static str, u64>,
    /// Seeds with a history that no search decided.
    pub undecided: u64,
    /// The seeds that failed, with their failures.
    pub failures: Vec<(u64, Failure)>,
}

impl Summary {
    /// Adds the outcome of a seed.
    pub fn add(&mut self, seed: u64, outcome: &Outcome) {
        self.merge(Summary {
            seeds: 1,
            answered: outcome.answered,
            unknown: outcome.unknown,
            simulated: outcome.simulated,
            settled_max: outcome.settled,
            counts: outcome.counts.clone(),
            cases: outcome.cases.clone(),
            snapshots: outcome.snapshots,
            rebuilt: outcome.rebuilt,
            given_up: outcome.given_up,
            requests: outcome.requests.clone(),
            undecided: u64::from(outcome.undecided > 0),
            failures: Vec::from_iter(outcome.failure.clone().map(|failure| (seed, failure))),
        });
    }

    /// Adds the sums of another batch.
    pub fn merge(&mut self, other: Summary) {
        self.seeds += other.seeds;
        self.answered += other.answered;
        self.unknown += other.unknown;
        self.simulated += other.simulated;
        self.settled_max = self.settled_max.max(other.settled_max);
        self.counts.merge(&other.counts);
        other.cases.into_iter().for_each(|(case, n)| *self.cases.entry(case).or_default() += n);
        self.snapshots += other.snapshots;
        self.rebuilt += other.rebuilt;
        self.given_up += other.given_up;
        other.requests.into_iter().for_each(|(name, n)| *self.requests.entry(name).or_default() += n);
        self.undecided += other.undecided;
        self.failures.extend(other.failures);
    }

    /// Whether more seeds were left undecided than a sound batch has.
    #[must_use]
    pub fn leaves_too_much_undecided(&self) -> bool {
        self.undecided > self.seeds.div_ceil(SEEDS_PER_UNDECIDED)
    }

    /// The names of the kinds of fault, or a layer's cases, that should have occurred in a batch of this size and did not.
    #[must_use]
    pub fn missing(&self) -> Vec<&'static str> {
        if self.seeds < SEEDS_FOR_ALL_KINDS {
            Vec::new()
        } else if self.cases.is_empty() {
            self.counts.missing().into_iter().map(Kind::name).collect()
        } else {
            self.cases.iter().filter(|(_, n)| **n == 0).map(|(case, _)| *case).collect()
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.simulated.as_secs_f64() / 3600.0;
        writeln!(
            f,
            "{} seeds, {hours:.2} simulated hours, {} requests answered, {} of unknown outcome",
            self.seeds, self.answered, self.unknown
        )?;
        writeln!(f, "{} seeds undecided: a search was given up", self.undecided)?;
        writeln!(f, "healed clusters settled within {:.1} s", self.settled_max.as_secs_f64())?;
        for (name, n) in &self.requests {
            writeln!(f, "  requests of {name:<20}{n:>12}")?;
        }
        for (case, n) in &self.cases {
            writeln!(f, "  {case:<32}{n:>12}")?;
        }
        for kind in Kind::general().filter(|kind| self.cases.is_empty() || self.counts.of(*kind) > 0) {
            writeln!(f, "  {:<32}{:>12}", kind.name(), self.counts.of(kind))?;
        }
        for kind in Kind::OF_TABLES.into_iter().filter(|_| self.counts.of(Kind::Tables) > 0) {
            writeln!(f, "  {:<32}{:>12}", kind.name(), self.counts.of(kind))?;
        }
        writeln!(f, "  {:<32}{:>12}", "(snapshots installed)", self.snapshots)?;
        writeln!(f, "  {:<32}{:>12}", "(replicas rebuilt)", self.rebuilt)?;
        writeln!(f, "  {:<32}{:>12}", "(given up, or deleted)", self.given_up)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_seeds_may_be_undecided() {
        let mut sum = Summary::default();
        let decided = Outcome::default();
        let undecided = Outcome { undecided: 2, ..Outcome::default() };
        (0..SEEDS_PER_UNDECIDED).for_each(|seed| sum.add(seed, &decided));
        assert!(!sum.leaves_too_much_undecided());
        sum.add(1, &undecided);
        assert_eq!((sum.undecided, sum.leaves_too_much_undecided()), (1, false));
        (0..2).for_each(|seed| sum.add(seed, &undecided));
        assert!(sum.leaves_too_much_undecided(), "3 of 203");
    }
}
