//! Which of the diagnosed problems keep clients and leaderships away from a node.

use crate::{Cause, Connectivity, Link, LinkState, Problem, Report, Reports};
use std::collections::BTreeSet;

/// What one node concludes from its diagnosis.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Verdict {
    /// Why this node should neither serve nor lead.
    pub failure: Option<Problem>,
    /// Whether this node should serve, but not lead: one of its links loses packets, and another node has no such link.
    pub yields_leadership: bool,
    /// The other nodes that should not lead.
    pub avoided: BTreeSet<u64>,
}

impl Report {
    /// Whether this node may be at fault, or at one end of a faulty link. Only then does its verdict need the others' reports, so that one
    /// fault does not make every node ask every other.
    #[must_use]
    pub fn is_suspect(&self, members: &BTreeSet<u64>) -> bool {
        let is_unexplained = |link: &Link| match link.peer_connectivity {
            Some(Connectivity::Unsteady { .. }) => false,
            // The peer may count more losses on the link than this node does.
            Some(Connectivity::Steady) => link.is_unsteady() && link.state != LinkState::Down,
            None => link.keeps_losing_packets(),
        };
        matches!(self.connectivity(members), Some(Connectivity::Unsteady { .. }))
            || self.links.iter().any(|(to, link)| members.contains(to) && is_unexplained(link))
            || self.symptoms.iter().any(|symptom| symptom.cause == Cause::Canary)
    }
}

impl Reports<'_> {
    /// The asker's verdict, which follows `previous`. Only its links to `needed` members can make it fail.
    ///
    /// If all nodes fail alike, taking them out of a load balancer helps no client. So another node must be known to be better.
    #[must_use]
    pub fn verdict(&self, needed: &BTreeSet<u64>, previous: &Verdict) -> Verdict {
        let Some(own) = self.by_node.get(&self.asker) else { return Verdict::default() };
        let connectivity = own.connectivity(needed);
        let is_steady = connectivity == Some(Connectivity::Steady);
        let (of_links, of_nodes): (Vec<_>, Vec<_>) = self.diagnose().into_iter().partition(|it| it.peer.is_some());
        let (mine, others): (Vec<_>, Vec<_>) = of_nodes.into_iter().partition(|it| it.node == self.asker);

        let is_of_loss = |problem: &Problem| matches!(problem.cause, Cause::LargePackets | Cause::Flapping);
        let counts =
            |it: &Problem| it.cause == Cause::Canary || (is_of_loss(it) && connectivity.is_some() && !is_steady);
        // Lossy links also lose the evidence against their node, so a failure stands until they are steady.
        let has_unsteady_link = own.links.iter().any(|(to, link)| needed.contains(to) && link.is_unsteady());
        let standing = previous.failure.clone().filter(|_| !is_steady && has_unsteady_link);
        let lossy_nodes = BTreeSet::from_iter(others.iter().filter(|it| is_of_loss(it)).map(|it| it.node));
        let is_spared = |node: u64, cause| Some(self.is_spared(node, cause)? && !lossy_nodes.contains(&node));
        let failure = mine.into_iter().find(counts).or(standing).filter(|failure| {
            let peers = self.members.iter().filter(|node| **node != self.asker);
            let known = Vec::from_iter(peers.filter_map(|node| is_spared(*node, failure.cause)));
            known.contains(&true) || (known.is_empty() && previous.failure.is_some())
        });

        let is_own_link =
            |it: &Problem| it.nodes().any(|end| end == self.asker) && it.nodes().all(|end| needed.contains(&end));
        // The report of the link's other end is often lost with its packets.
        let is_still_lossy = previous.yields_leadership && has_unsteady_link && lossy_nodes.is_empty();
        let yields_leadership = (is_still_lossy || of_links.iter().any(|it| is_of_loss(it) && is_own_link(it)))
            && needed.iter().any(|node| self.has_only_steady_links(*node));

        let are_all_lossy = lossy_nodes.len() + 1 >= self.members.len();
        let avoided = if is_steady && !are_all_lossy { lossy_nodes } else { BTreeSet::new() };
        Verdict { failure, yields_leadership, avoided }
    }

    fn has_only_steady_links(&self, node: u64) -> bool {
        let is_steady = |(to, link): (&u64, &Link)| !self.members.contains(to) || !link.is_unsteady();
        node != self.asker && self.by_node.get(&node).is_some_and(|report| report.links.iter().all(is_steady))
    }

    /// Whether a node passes the trials that the asker fails; `None` if that is unknown.
    fn is_spared(&self, node: u64, cause: Cause) -> Option<bool> {
        let is_steady = self.connectivity(node)? == Connectivity::Steady;
        if cause != Cause::Canary {
            return Some(is_steady);
        }
        let report = self.by_node.get(&node)?;
        let fails = report.symptoms.iter().any(|symptom| symptom.cause == Cause::Canary);
        // One missed canary says neither.
        (fails || report.has_passed).then_some(is_steady && !fails)
    }
}
