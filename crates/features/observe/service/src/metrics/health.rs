//! Node states, and the latencies by which slow nodes are detected.

use host::{Node, NodeState, clock};
use stdx::NodeId;
use telemetry::Registry;

/// Adds this node's view of every node.
pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    let now = clock::now();
    let ids: Vec<u64> = node.shared.table().map.nodes.keys().copied().collect();
    let mut states = metrics.gauges("polder_node_state", "1 for the state of each node, as seen by this one.");
    for id in &ids {
        let state = NodeState::of(&node.membership.evidence(NodeId(*id), now)).name();
        states.set(&[("node", &id.to_string()), ("state", state)], true);
    }
    let mut round_trips = metrics
        .gauges("polder_round_trip_microseconds", "The median round trip to each other node, over about a second.");
    for id in &ids {
        if let Some(time) = node.membership.health(NodeId(*id), now).round_trip {
            round_trips.set(&[("node", &id.to_string())], time.as_micros() as u64);
        }
    }
    let status = node.membership.clock();
    let help = "How far the machine's clock is ahead of the cluster time; negative if it is behind.";
    metrics.gauges("polder_clock_skew_seconds", help).set(&[], status.skew_seconds());
    let help = "The latest step of the cluster time in the last hour; negative if it went back, 0 without one.";
    metrics.gauges("polder_clock_step_seconds", help).set(&[], status.step_seconds());
    let help = "Whether a majority of clocks confirms this node's cluster time.";
    metrics.gauges("polder_clock_synchronised", help).set(&[], status.state == node::ClockState::Synchronised);
    let mut sync = metrics
        .gauges("polder_log_sync_microseconds", "The median fsync of this node's slowest log, over about a second.");
    if let Some(micros) =
        node.membership.health(node.id, now).health_sample.and_then(|health_sample| health_sample.sync_us)
    {
        sync.set(&[], micros);
    }
}
