//! Checks of available namespaces.

use api::Severity::{Critical, Info, Warning};
use api::{Finding, SiteState};
use host::Node;
use host::admin::listed;
use host::control::{outages, sites};

pub async fn findings(node: &Node) -> Vec<Finding> {
    let (namespaces, mut findings) = (sites::gather(node, |_| true).await, Vec::new());
    if !namespaces.is_empty() && node.gateway.audit.is_enabled() && node.config.audit.settings.refuses {
        let names = listed(&Vec::from_iter(namespaces.keys()));
        let message = format!(
            "audit.on_failure is refuse, so audited requests to {names} fail in a site that is cut off from the system shard"
        );
        let remedy = "set `audit.on_failure = continue` if availability matters more than a complete audit log";
        findings.push(Finding::of_cluster(Warning, "audit-overrides-availability", message, remedy));
    }
    for (namespace, site) in namespaces.iter().flat_map(|(name, sites)| sites.iter().map(move |site| (name, site))) {
        let (id, subject) = (site.id, format!("site {} of {namespace}", site.name));
        if site.state == SiteState::Detached {
            let message = format!("{subject} (ID {id}) is detached after a loss of committed state");
            let remedy = format!(
                "save what is left of its data with `polder export --namespace {namespace}@{id} --rdb site-{id}.rdb`, then run `polder namespace site remove {namespace} {id}`"
            );
            findings.push(Finding::of_cluster(Warning, "site-detached", message, remedy));
        } else if let Some(obstacle) = &site.obstacle {
            let message = format!("{subject} cannot pass its data on: {obstacle}");
            let remedy = "delete those keys; the copy then goes on by itself";
            findings.push(Finding::of_cluster(Warning, "site-backfill-stuck", message, remedy));
        }
    }
    findings.extend(outages::of_sites(node).into_iter().map(|outage| {
        let severity = if outage.served_elsewhere { Warning } else { Critical };
        Finding::of_cluster(severity, "site-unreachable", outage.summary, outage.remedy)
    }));
    let map = node.shared.table().map.clone();
    let is_sole = |name: &&String| map.namespace(name).is_some_and(|(_, record)| record.replication_factor == 1);
    let sole = Vec::from_iter(namespaces.keys().filter(is_sole));
    if !sole.is_empty() {
        let message =
            format!("the sites of {} have one replica, so a lost disk takes unsent writes along", listed(&sole));
        let remedy = "with three nodes in each site, run `polder namespace set NAME --replicas 3`";
        findings.push(Finding::of_cluster(Info, "site-single-replica", message, remedy));
    }
    findings
}
