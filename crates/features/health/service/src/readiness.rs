//! Applies this node's verdict: to its readiness, and to the choice of leaders.

use crate::{Health, RETRY_INTERVAL};
use diagnosis::{Reports, Verdict};
use host::{Node, TrialVerdict};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::NodeId;

/// A job of its own, because on faulty links a round of trials takes many seconds.
pub async fn keep_judging(health: Arc<Health>) {
    let (node, mut verdict) = (&health.node, Verdict::default());
    while !node.lifecycle.draining() {
        if health.is_supported() {
            let (own, members) = (health.report(), health.members());
            health.update_note(&own);
            let reports =
                if own.is_suspect(&members) { health.gather().await } else { BTreeMap::from([(node.id.0, own)]) };
            let by_node = reports.iter().map(|(node, report)| (*node, report)).collect();
            let reports = Reports { asker: node.id.0, members: &members, by_node };
            verdict = reports.verdict(&needed(node, &members), &verdict);
            node.adopt_verdict(TrialVerdict {
                failure: verdict.failure.as_ref().map(|it| it.summary.trim_end_matches('.').to_owned()),
                yields_leadership: verdict.yields_leadership,
                avoided: verdict.avoided.iter().copied().map(NodeId).collect(),
            });
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The members without which this node cannot serve. A site serves its region without the others.
fn needed(node: &Node, members: &BTreeSet<u64>) -> BTreeSet<u64> {
    let map = &node.shared.table().map;
    let region = |id: u64| map.nodes.get(&id).map(|record| &record.region);
    let has_sites = map.namespaces.values().any(|namespace| namespace.sites.is_some());
    members.iter().copied().filter(|id| !has_sites || region(*id) == region(node.id.0)).collect()
}
