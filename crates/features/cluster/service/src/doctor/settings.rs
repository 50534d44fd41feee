//! Compares the settings that should be alike on all nodes.

use api::{Finding, Severity};
use host::Node;
use host::bootstrap::SHARED_SETTINGS;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node that lacks one of these undoes the protection of the others.
const CRITICAL: [&str; 3] = ["encryption.key", "auth.required", "raft.lease_reads"];

/// One finding for each setting that differs among the reachable nodes.
pub async fn differences(node: Arc<Node>) -> Vec<Finding> {
    let mut settings: BTreeMap<&str, BTreeMap<String, Vec<String>>> = BTreeMap::new();
    for (id, offer) in node.calls.gather(&SHARED_SETTINGS, &()).await.reports {
        for (key, value) in offer.settings.comparable(offer.is_gateway) {
            settings.entry(key).or_default().entry(value).or_default().push(id.to_string());
        }
    }
    let findings = settings.into_iter().filter(|(_, values)| values.len() > 1).map(|(key, values)| {
        let values: Vec<_> = values.iter().map(|(value, nodes)| format!("{value} on {}", nodes.join(" "))).collect();
        let severity = if CRITICAL.contains(&key) { Severity::Critical } else { Severity::Warning };
        let remedy = "set it alike, and restart the changed nodes one by one (docs/operate/nodes.md#shared-settings)";
        Finding::of_cluster(severity, "settings-differ", format!("{key} is {}", values.join(", and ")), remedy)
    });
    findings.collect()
}
