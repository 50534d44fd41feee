//! Decides whether this node's trials should keep clients and leaderships away from it.

use crate::Health;
use diagnosis::{Cause, LinkState, Report};

/// If all nodes fail alike, taking them out of a load balancer helps no client. So another node must be known to be better.
pub async fn update(health: &Health) {
    let (node, own) = (&health.node, health.report());
    let failure = own_failure(health, &own);
    let mut is_at_fault = failure.is_some();
    if is_at_fault {
        let mut others = health.diagnose().await.reports;
        others.retain(|id, _| *id != node.id.0 && !node.shared.table().map.is_gateway(*id));
        // A verdict stands until the others are seen to fail too.
        let fail_alike = !others.is_empty() && others.values().all(|report| own_failure(health, report).is_some());
        let was_at_fault = node.trials.failure.lock().is_some() && !fail_alike;
        is_at_fault = was_at_fault || others.values().any(|report| is_better(health, report));
    }
    *node.trials.failure.lock() = failure.filter(|_| is_at_fault);
}

/// Links fail their trials one after the other, so a node must also have one that is not even in doubt.
fn is_better(health: &Health, report: &Report) -> bool {
    let mut links = report.links.iter().filter(|(to, _)| **to != health.node.id.0).peekable();
    let has_steady_link =
        links.peek().is_none() || links.any(|(_, link)| link.state == LinkState::Up && !link.is_unsteady);
    has_steady_link && own_failure(health, report).is_none() && report.has_passed
}

fn own_failure(health: &Health, report: &Report) -> Option<String> {
    let map = &health.node.shared.table().map;
    let region = |id: u64| map.nodes.get(&id).map(|record| &record.region);
    // A site serves its region without the others.
    let is_near = |id: u64| region(id) == region(health.node.id.0);
    let has_sites = map.namespaces.values().any(|namespace| namespace.sites.is_some());
    let links = report.links.iter().filter(|(to, _)| !map.is_gateway(**to) && (is_near(**to) || !has_sites));
    let is_faulty = |state| matches!(state, LinkState::Flapping | LinkState::DropsLargePackets);
    let faulty = links.clone().filter(|(_, link)| link.is_unsteady || is_faulty(link.state)).count();
    let (all, is_confirmed) = (links.clone().count(), links.clone().any(|(_, link)| is_faulty(link.state)));
    if is_confirmed && faulty >= 2 && 2 * faulty > all {
        return Some(format!("{faulty} of the node's {all} links keep breaking or lose packets"));
    }
    report
        .symptoms
        .iter()
        .find(|symptom| symptom.cause == Cause::Canary)
        .map(|symptom| format!("the node {}", symptom.text))
}
