//! Blames broken links on the fewest nodes. A node is at fault if several of its links are; otherwise the link is named.

use crate::{Cause, Connectivity, Doubt, Link, LinkState, Problem, Reports};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The faulty links between running nodes, by their two ends in ascending order.
type Faults = BTreeMap<[u64; 2], Cause>;

pub(crate) fn diagnose(reports: &Reports<'_>) -> Vec<Problem> {
    let mut problems = restarting_or_isolated(reports);
    let blamed: BTreeSet<u64> = problems.iter().map(|problem| problem.node).collect();
    let mut faults = faults(reports);
    faults.retain(|ends, _| !ends.iter().any(|end| blamed.contains(end)));
    if let Some(cause) = common_cause(reports, &faults) {
        let like_all =
            |node: &u64| Problem::of_node(*node, cause, &format!("{}, like all other nodes", predicate(cause)));
        problems.extend(reports.members.iter().filter(|node| reports.is_running(**node)).map(like_all));
        faults.retain(|ends, _| !ends.iter().any(|end| reports.members.contains(end)));
    }
    while let Some(node) = most_suspect(reports, &faults) {
        let (own, rest): (Faults, Faults) = faults.into_iter().partition(|(ends, _)| ends.contains(&node));
        problems.extend(own.into_values().min().map(|cause| Problem::of_node(node, cause, predicate(cause))));
        faults = rest;
    }
    problems.extend(faults.into_iter().map(|(ends, cause)| of_link(ends, cause)));
    problems
}

fn restarting_or_isolated(reports: &Reports<'_>) -> Vec<Problem> {
    let links = reports.by_node.values().flat_map(|report| &report.links);
    let restarting =
        BTreeSet::from_iter(links.filter(|(_, link)| link.state == LinkState::Restarting).map(|(to, _)| *to));
    let restarting = restarting.into_iter().map(|node| Problem::of_node(node, Cause::Restarting, "keeps restarting"));
    let isolated = reports.by_node.iter().filter_map(|(node, report)| {
        let states = report.links.iter().filter(|(to, _)| reports.members.contains(to)).map(|(_, link)| link.state);
        // With one other member, either of the two may be at fault.
        let is_isolated = states.clone().count() >= 2 && states.clone().all(|state| state == LinkState::Down);
        is_isolated.then(|| Problem::of_node(*node, Cause::Isolated, "reaches none of the other nodes"))
    });
    restarting.chain(isolated).collect()
}

fn cause_of(state: LinkState) -> Option<Cause> {
    match state {
        LinkState::DropsLargePackets => Some(Cause::LargePackets),
        LinkState::Flapping => Some(Cause::Flapping),
        LinkState::OneWay | LinkState::Down => Some(Cause::NoLink),
        LinkState::Up | LinkState::Interrupted | LinkState::Restarting => None,
    }
}

fn faults(reports: &Reports<'_>) -> Faults {
    let mut faults = Faults::new();
    for (from, report) in &reports.by_node {
        for (to, link) in &report.links {
            // A node that has just returned gets its links one after the other.
            let is_returning = link.state == LinkState::Down && is_new(reports, *to);
            // A node that loses incoming packets notices long before its peers do.
            let flaps = matches!(testimony(reports, *from, *to), Some(Connectivity::Unsteady { flaps: true, .. }));
            let cause = cause_of(link.state).or((flaps && link.is_unsteady()).then_some(Cause::Flapping));
            if let Some(cause) = cause.filter(|_| reports.is_running(*to) && !is_returning) {
                let known = faults.entry(ends(*from, *to)).or_insert(cause);
                *known = cause.min(*known);
            }
        }
    }
    // The links of one fault recover one after the other. Without the first, the last would be blamed on something else.
    if is_recovering(reports) {
        let recovered = reports.links().filter(|(.., link)| link.doubt == Some(Doubt::Recovering));
        recovered.for_each(|(from, to, _)| _ = faults.entry(ends(from, to)).or_insert(Cause::Flapping));
    }
    faults
}

/// Whether links are still flapping, but none has lost anything lately. A new fault must not be joined with one that has ended.
fn is_recovering(reports: &Reports<'_>) -> bool {
    let mut flapping = reports.links().filter(|(.., link)| link.state == LinkState::Flapping).peekable();
    flapping.peek().is_some() && flapping.all(|(.., link)| link.doubt == Some(Doubt::Recovering))
}

fn ends(node: u64, peer: u64) -> [u64; 2] {
    [node.min(peer), node.max(peer)]
}

/// What a node whose report is missing has told a listener of its unsteady links. It counts only if the listener's own are steady.
fn testimony(reports: &Reports<'_>, listener: u64, node: u64) -> Option<Connectivity> {
    if reports.by_node.contains_key(&node) {
        return None;
    }
    let said = reports.by_node.get(&listener)?.links.get(&node)?.peer_connectivity;
    said.filter(|it| *it != Connectivity::Steady && reports.connectivity(listener) == Some(Connectivity::Steady))
}

fn is_new(reports: &Reports<'_>, node: u64) -> bool {
    const NEW_SECONDS: u64 = 5;
    reports.by_node.get(&node).is_some_and(|report| report.uptime_seconds < NEW_SECONDS)
}

/// The node with the most faulty links, and of those the one that most others complain of. One link or one complaint is too little.
/// Links fail their trials one after the other, so an unsteady one supports the case against a node, also one that only that node knows of.
fn most_suspect(reports: &Reports<'_>, faults: &Faults) -> Option<u64> {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    faults.keys().flatten().for_each(|node| *counts.entry(*node).or_default() += 1);
    let complaints = |node| reports.links_to(node).filter(|(_, link)| cause_of(link.state).is_some()).count();
    let unsteady = |node| {
        let own = reports.by_node.get(&node).into_iter().flat_map(|report| &report.links).map(|(to, link)| (*to, link));
        let peers =
            own.chain(reports.links_to(node)).filter(|(_, link)| link.is_unsteady() && cause_of(link.state).is_none());
        let is_further = |peer: &u64| reports.is_running(*peer) && !faults.contains_key(&ends(node, *peer));
        let further = peers.map(|(peer, _)| peer).filter(is_further).collect::<BTreeSet<_>>().len();
        let admits_it = reports.by_node.keys().any(|listener| testimony(reports, *listener, node).is_some());
        further.max(admits_it.into())
    };
    let suspects = counts.into_iter().map(|(node, links)| (links + unsteady(node), complaints(node), Reverse(node)));
    suspects.filter(|(links, complaints, _)| *links.max(complaints) >= 2).max().map(|(.., node)| node.0)
}

/// The cause, if all links between the running members lose packets. A link has two ends, so one member may be unknown.
fn common_cause(reports: &Reports<'_>, faults: &Faults) -> Option<Cause> {
    let running = Vec::from_iter(reports.members.iter().copied().filter(|node| reports.is_running(*node)));
    let is_recovering = is_recovering(reports);
    let is_affected = |(to, link): (&u64, &Link)| {
        !running.contains(to) || link.is_lossy() || (is_recovering && link.doubt == Some(Doubt::Recovering))
    };
    let has_only_affected_links = |node: &u64| {
        let says_so = matches!(reports.connectivity(*node)?, Connectivity::Unsteady { are_all_lossy: true, .. });
        Some(says_so || reports.by_node.get(node).is_some_and(|report| report.links.iter().all(is_affected)))
    };
    let known = Vec::from_iter(running.iter().filter_map(has_only_affected_links));
    let is_common = running.len() > 2 && known.len() + 1 >= running.len() && !known.contains(&false);
    let of_members = faults.iter().filter(|(ends, _)| ends.iter().any(|end| reports.members.contains(end)));
    of_members.map(|(_, cause)| *cause).min().filter(|_| is_common)
}

fn predicate(cause: Cause) -> &'static str {
    match cause {
        Cause::LargePackets => "has links that drop large packets, as with a wrong MTU",
        Cause::Flapping => "keeps losing its links, or many of their packets",
        _ => "is running, but has no working link to several nodes",
    }
}

fn of_link([node, peer]: [u64; 2], cause: Cause) -> Problem {
    let predicate = match cause {
        Cause::LargePackets => "drops large packets, as with a wrong MTU",
        Cause::Flapping => "keeps breaking, or loses many packets",
        _ => "is down, although both are running",
    };
    Problem {
        node,
        peer: Some(peer),
        cause,
        summary: format!("The link between node {node} and node {peer} {predicate}."),
    }
}
