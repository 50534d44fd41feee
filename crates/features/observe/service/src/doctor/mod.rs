//! The checks of `polder doctor`: this node's build, clock, health and machine. docs/secure/checklist.md lists the checks of all features.

mod clocks;
mod machine;

use api::Finding;
use api::Severity::{Critical, Info, Warning};
use host::admin::unready_reasons;
use host::{Node, tasks};
use std::sync::Arc;

pub async fn findings(node: Arc<Node>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(quick_build());
    findings.extend(clocks::of_clocks(&node));
    findings.extend(health(&node));
    findings.extend(tasks::blocking(move || machine::of_machine(&node.config)).await);
    findings
}

fn health(node: &Node) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(reason) = unready_reasons(node).first() {
        let remedy = "`polder status` shows every cause, and `polder cluster plan` what the cluster does about them";
        findings.push(Finding::of_node(Critical, "not-ready", format!("the node is not ready: {reason}"), remedy));
    }
    for (shard, how) in node.replicas.differences() {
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

fn quick_build() -> Option<Finding> {
    let (what, remedy) = ("the node runs the quick build, which is several times slower", "build with --release");
    host::QUICK_BUILD_NOTICE.map(|_| Finding::of_node(Info, "quick-build", what, remedy))
}
