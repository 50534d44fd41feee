//! Finds the node or link at fault, from what each node has tried.
//!
//! ```text
//!   each node's Report: canary, disk, log, links ─▶ diagnose ─▶ Problems, causes before their effects ─▶ Verdict: readiness, leadership
//! ```
//!
//! Invariants: pure functions. A node on either side of a fault reaches the same verdict from the reports that it can get. Reports hold
//! only symptoms that have lasted, so every problem is worth showing.
//!
//! Not here: the trials (`feature-health`), and nodes that are merely slower than others (`cluster::health`).

mod connectivity;
mod links;
mod problem;
mod report;
#[cfg(test)]
mod tests;
mod verdict;

pub use connectivity::Connectivity;
pub use problem::{Cause, Problem};
pub use report::{DiskSpace, Doubt, Link, LinkState, Report, Symptom};
pub use verdict::Verdict;

use std::collections::{BTreeMap, BTreeSet};

const NO_REPORT: &str = "sends heartbeats, but no metrics: it is overloaded, or its links lose packets";

/// The reports that one node has gathered.
#[derive(Clone, Debug)]
pub struct Reports<'a> {
    /// The node that has asked for them.
    pub asker: u64,
    /// The nodes other than gateways. A gateway may come and go.
    pub members: &'a BTreeSet<u64>,
    /// The reports that have arrived.
    pub by_node: BTreeMap<u64, &'a Report>,
}

impl Reports<'_> {
    /// What is wrong, in the order of [`Cause`].
    #[must_use]
    pub fn diagnose(&self) -> Vec<Problem> {
        let mut problems = links::diagnose(self);
        problems.extend(self.members.iter().filter(|node| !self.is_running(**node)).map(|node| self.absence(*node)));
        let blamed: BTreeSet<u64> = problems.iter().flat_map(Problem::nodes).collect();
        // A broken link fails the canaries at both of its ends.
        let has_faulty_link = problems.iter().any(|problem| problem.cause.is_of_links());
        for (node, report) in &self.by_node {
            let symptoms = report.symptoms.iter().filter(|symptom| symptom.cause != Cause::Canary || !has_faulty_link);
            problems.extend(symptoms.map(|symptom| Problem::of_node(*node, symptom.cause, &symptom.text)));
        }
        let links = self.by_node.values().flat_map(|report| &report.links);
        let silent = links.filter(|(_, link)| link.doubt == Some(Doubt::Silent)).map(|(node, _)| *node);
        let silent =
            BTreeSet::from_iter(silent.filter(|node| !blamed.contains(node) && !self.by_node.contains_key(node)));
        problems.extend(silent.into_iter().map(|node| Problem::of_node(node, Cause::NoReport, NO_REPORT)));
        problems.sort_by_key(|problem| (problem.cause, problem.node));
        problems
    }

    /// All reported links, each with the node that reports it and its peer.
    fn links(&self) -> impl Iterator<Item = (u64, u64, &Link)> {
        self.by_node.iter().flat_map(|(from, report)| report.links.iter().map(|(to, link)| (*from, *to, link)))
    }

    /// The links to a node, each with the node that reports it.
    fn links_to(&self, node: u64) -> impl Iterator<Item = (u64, &Link)> {
        self.by_node.iter().filter_map(move |(from, report)| Some((*from, report.links.get(&node)?)))
    }

    /// From a node's report, or else from its answers to probes.
    fn connectivity(&self, node: u64) -> Option<Connectivity> {
        match self.by_node.get(&node) {
            Some(report) => report.connectivity(self.members),
            None => self.links_to(node).find_map(|(_, link)| link.peer_connectivity),
        }
    }

    fn is_running(&self, node: u64) -> bool {
        self.by_node.contains_key(&node) || self.links_to(node).any(|(_, link)| link.state.shows_life())
    }

    fn absence(&self, node: u64) -> Problem {
        match self.links_to(node).find_map(|(_, link)| link.exit_reason.as_ref()) {
            Some(why) => Problem::of_node(node, Cause::Failed, &format!("has stopped: {why}")),
            None => Problem::of_node(node, Cause::Unreachable, "is unreachable"),
        }
    }
}
