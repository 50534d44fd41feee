//! The checks of `polder doctor`: what this node finds unsafe or unwise in itself and in the cluster. docs/secure/checklist.md lists them.

mod archive;
mod clocks;
mod machine;
mod security;
mod shared_settings;
mod standby;
mod topology;

use super::{VERSION, reasons};
use crate::features::Features;
use crate::features::backup::Backups;
use crate::host::Node;
use crate::tasks;
use api::Severity::{Critical, Info, Warning};
use api::{Finding, Findings};
use std::sync::Arc;

/// Runs every check.
pub async fn findings(node: &Arc<Node>, features: &Features) -> Findings {
    let (config, map) = (node.config.clone(), node.shared.table().map.clone());
    // It waits for other nodes, so it runs beside the other checks.
    let differences = tasks::spawn("doctor", shared_settings::differences(node.clone()));
    let mut findings = security::of_settings(&config);
    findings.extend(quick_build());
    findings.extend(security::of_users(node));
    findings.extend(security::of_certificates(node));
    findings.extend(security::of_keyspaces(node, &map).await);
    findings.extend(super::encryption::findings(node).await);
    findings.extend(clocks::of_clocks(node));
    findings.extend(topology::of_map(&map, config.knows));
    findings.extend(health(node));
    findings.extend(super::damage::damaged_shards(node).await.into_iter().map(|shard| {
        let severity = if shard.is_repairing { Warning } else { Critical };
        Finding::of_cluster(severity, "shard-damaged", shard.what, shard.remedy)
    }));
    findings.extend(backups(&features.backups));
    findings.extend(tasks::blocking(move || machine::of_machine(&config)).await);
    findings.extend(differences.await.unwrap_or_default());
    Findings { node: node.id.0, version: VERSION.to_owned(), cluster_version_max: node.config.knows.0, findings }
}

fn health(node: &Node) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(reason) = reasons(node).first() {
        let remedy = "`polder status` shows every cause, and `polder cluster plan` what the cluster does about them";
        findings.push(Finding::of_node(Critical, "not-ready", format!("the node is not ready: {reason}"), remedy));
    }
    for (shard, how) in node.differences() {
        let remedy = "check the disks and the memory of the node that differed; `polder cluster check` compares again";
        findings.push(Finding::of_cluster(Warning, "replicas-differed", format!("{shard}: {how}"), remedy));
    }
    for task in tasks::recently_failed() {
        let remedy = "this is a bug in Polder; report it with the panic's message from the node's standard error";
        findings.push(Finding::of_node(Warning, "task-failed", format!("the task '{task}' has panicked"), remedy));
    }
    for error in node.meters.port_errors.lock().iter() {
        let remedy = "free the port, or choose another with `polder namespace set --port`";
        findings.push(Finding::of_node(Warning, "port-in-use", error, remedy));
    }
    findings
}

fn backups(backups: &Backups) -> Vec<Finding> {
    let node = &backups.node;
    let Some(job) = super::backups::schedule(backups) else {
        return vec![standby::finding(node).unwrap_or_else(|| archive::no_schedule(node))];
    };
    let mut findings = job.proof.as_ref().map(archive::of_proofs).unwrap_or_default();
    findings.extend(archive::left_out(&node.shared.table().map));
    if let Some(problem) = job.problem {
        let remedy =
            "`polder backup status` shows the newest restorable time; the schedule resumes once the cause is gone";
        findings.push(Finding::of_cluster(
            Critical,
            "backup-failing",
            format!("backups are held up: {problem}"),
            remedy,
        ));
    }
    if !job.encrypted && !node.keys.master_keys().is_empty() {
        let (what, remedy) =
            ("the node is encrypted, but its backups are not", "run `polder backup schedule --encryption`");
        findings.push(Finding::of_node(Warning, "backup-not-encrypted", what, remedy));
    }
    findings
}

fn quick_build() -> Option<Finding> {
    let (what, remedy) = ("the node runs the quick build, which is several times slower", "build with --release");
    crate::QUICK_BUILD_NOTICE.map(|_| Finding::of_node(Info, "quick-build", what, remedy))
}

/// `a, b, c and 4 more`.
fn listed(names: &[impl AsRef<str>]) -> String {
    const SHOWN_MAX: usize = 5;
    let shown: Vec<_> = names.iter().take(SHOWN_MAX).map(|name| stdx::escape(name.as_ref()).to_string()).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
