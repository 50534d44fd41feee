//! The calls by which admin operations cover the cluster. Each node answers for itself.

use super::cost::survey;
use super::{check, damage, events, hot, stats, status, traces};
use crate::host::{Json, Node};
use crate::tasks;
use std::sync::Arc;

/// Nodes of earlier releases ask for it.
static STATUS: Json<(), api::Status> = Json::new("status");

pub fn serve(node: &Arc<Node>) {
    node.serve_call(node, &STATUS, async |node, _, ()| status::status(&node));
    node.serve_call(node, &hot::CALL, async |node, _, ()| hot::report(&node));
    node.serve_call(node, &damage::CALL, async |node, _, ()| damage::report(&node));
    node.serve_call(node, &check::CALL, async |node, _, ()| check::report(&node));
    node.serve_call(node, &stats::CALL, |node, _, ()| tasks::blocking(move || stats::measure(&node)));
    node.serve_call(node, &survey::CALL, |node, _, ()| tasks::blocking(move || survey::survey(&node)));
    node.serve_call(node, &events::EVENTS, async |node, _, query| events::own(&node, &query));
    node.serve_call(node, &events::LOG_LEVEL, async |node, _, change| events::own_log_level(&node, change));
    node.serve_call(node, &traces::SLOW, async |node, _, ()| node.tracer.slow_list.requests());
}
