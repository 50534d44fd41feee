//! The checks of `polder doctor` that concern the whole cluster.

mod settings;
mod sites;
mod topology;

use crate::damage::damaged_shards;
use api::Finding;
use api::Severity::{Critical, Warning};
use futures_util::future::join3;
use host::Node;
use std::sync::Arc;

pub async fn findings(node: Arc<Node>) -> Vec<Finding> {
    let mut findings = topology::of_map(&node.shared.table().map, node.config.cluster_version_max);
    let (damaged, differences, sites) =
        join3(damaged_shards(&node), settings::differences(node.clone()), sites::findings(&node)).await;
    findings.extend(damaged.into_iter().map(|shard| {
        let severity = if shard.is_repairing { Warning } else { Critical };
        Finding::of_cluster(severity, "shard-damaged", shard.what, shard.remedy)
    }));
    findings.extend(differences);
    findings.extend(sites);
    findings
}
