//! The states of the nodes among the metrics, with the times that slow ones are found by.

use crate::clock;
use crate::node::{Node, NodeState};
use std::fmt::{Display, Write as _};
use stdx::NodeId;

/// Adds how this node sees all of them.
pub(super) fn write(node: &Node, out: &mut String) {
    let now = clock::now();
    let ids = || node.shared.table().map.nodes.keys().map(|id| NodeId(*id)).collect::<Vec<_>>();
    metric(out, "node_state", "What state each node is in, as this one sees it.", |line| {
        for id in ids() {
            let state = NodeState::of(&node.evidence(id, now)).name();
            line(&format!("{{node=\"{}\",state=\"{state}\"}}", id.0), &1);
        }
    });
    metric(out, "round_trip_microseconds", "What a round trip to each other node takes.", |line| {
        for id in ids() {
            if let Some(time) = node.health(id, now).round_trip {
                line(&format!("{{node=\"{}\"}}", id.0), &time.as_micros());
            }
        }
    });
    metric(out, "log_sync_microseconds", "What a sync of this node's slowest log takes.", |line| {
        if let Some(us) = node.health(node.id, now).vitals.and_then(|vitals| vitals.sync_us) {
            line("", &us);
        }
    });
}

fn metric(out: &mut String, name: &str, help: &str, values: impl FnOnce(&mut dyn FnMut(&str, &dyn Display))) {
    // Writing to a String cannot fail.
    let _ = writeln!(out, "# HELP polder_{name} {help}\n# TYPE polder_{name} gauge");
    values(&mut |labels, value| {
        let _ = writeln!(out, "polder_{name}{labels} {value}");
    });
}
