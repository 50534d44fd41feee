//! Decides whether this node's trials should keep clients and leaderships away from it.

use crate::Health;
use diagnosis::{Cause, LinkState, Report};

/// If all nodes fail alike, taking them out of a load balancer helps no client. So another node must be known to be better.
pub async fn update(health: &Health) {
    let (node, own) = (&health.node, health.report());
    let failure = own_failure(health, &own);
    let is_known = node.trials.failure.lock().is_some();
    // The reports that have shown it may no longer arrive.
    let is_at_fault = failure.is_some()
        && (is_known
            || health.diagnose().await.reports.values().any(|it| it.has_passed && own_failure(health, it).is_none()));
    *node.trials.failure.lock() = failure.filter(|_| is_at_fault);
}

fn own_failure(health: &Health, report: &Report) -> Option<String> {
    let map = &health.node.shared.table().map;
    let region = |id: u64| map.nodes.get(&id).map(|record| &record.region);
    // A site serves its region without the others.
    let is_near = |id: u64| region(id) == region(health.node.id.0);
    let has_sites = map.namespaces.values().any(|namespace| namespace.sites.is_some());
    let links = report.links.iter().filter(|(to, _)| !map.is_gateway(**to) && (is_near(**to) || !has_sites));
    let is_faulty = |state| matches!(state, LinkState::Flapping | LinkState::DropsLargePackets);
    let (all, faulty) = (links.clone().count(), links.filter(|(_, link)| is_faulty(link.state)).count());
    if faulty >= 2 && 2 * faulty > all {
        return Some(format!("{faulty} of the node's {all} links keep breaking or lose packets"));
    }
    report
        .symptoms
        .iter()
        .find(|symptom| symptom.cause == Cause::Canary)
        .map(|symptom| format!("the node {}", symptom.text))
}
