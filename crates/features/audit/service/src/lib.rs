//! The audit log in the admin API and in metrics.
//!
//! Not here: the records and their chain (`audit`), and writing them, which is part of every admission (`host`).

mod preview;
mod routes;

use api::Operation::*;
use host::Node;
use host::admin::Routes;
use std::sync::Arc;
use telemetry::Registry;

/// Registers what the feature adds to the admin port.
pub fn start(node: &Arc<Node>, routes: &mut Routes) {
    let mut add = routes.with(node);
    add.json(GetAuditPolicy, async |node, request| Ok(routes::policy_within(&node, &request.scope())));
    add.json(UpdateAuditPolicy, async |node, request| routes::update(&node, request.parse()?).await);
    add.json(PreviewAuditPolicy, async |node, request| preview::of_policy(&node, request.parse()?).await);
    add.json(AddAuditRule, async |node, request| routes::add_rule(&node, request.parse()?).await);
    add.empty(RemoveAuditRule, async |node, request| routes::remove_rule(&node, &request.name).await);
    add.json(QueryAudit, async |node, request| routes::query(&node, &request.scope(), &request.parse()?).await);
    add.json(GetAuditCheckpoint, async |node, _| routes::checkpoint(&node).await);
    add.json(GetAuditKey, async |node, _| routes::key(&node).await);
    add.metrics(|node, metrics| collect(node, metrics));
}

fn collect(node: &Node, metrics: &mut Registry) {
    let auditor = &node.gateway.audit;
    let counts = auditor.recorder().counts();
    metrics.gauge("polder_audit_enabled", "Whether this node records audit events.", auditor.is_enabled());
    metrics.gauge("polder_audit_stalled", "Whether the latest write to the audit log failed.", auditor.is_stalled());
    metrics.counter("polder_audit_written_total", "Queued audit events that were committed.", counts.written);
    metrics.counter("polder_audit_dropped_total", "Audit events lost to a full queue.", counts.dropped);
    let help = "Logins and refusals that were counted instead of recorded.";
    metrics.counter("polder_audit_rate_limited_total", help, counts.rate_limited);
    metrics.gauge("polder_audit_queued", "Audit events that wait to be written.", counts.queued);
    metrics.gauge("polder_audit_queued_bytes", "The size of the audit events that wait.", counts.queued_bytes);
}
