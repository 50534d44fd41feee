//! Checks of this node's clock and of the time of its shards.

use api::Finding;
use api::Severity::Warning;
use host::Node;
use node::Shared;

pub fn of_clocks(node: &Node) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(skew) = node.membership.clock_skew() {
        let remedy = "repair the machine's time synchronisation; a majority of wrong clocks would expire data early";
        findings.push(Finding::of_node(Warning, "clock-skew", skew, remedy));
    }
    let clock = node.membership.clock();
    if clock.step.is_some() {
        let message = format!("the cluster time stepped {} in the last hour", stdx::show_step(clock.step_seconds()));
        let remedy =
            "compare the machines' clocks with one that you trust, and follow the runbook of the alert time-stepped";
        findings.push(Finding::of_node(Warning, "time-stepped", message, remedy));
    }
    let lead_ms = shard_time_lead_ms(&node.shared);
    if lead_ms > node::REWIND_ABOVE_MS {
        let message = format!("the time of a shard is {}", stdx::show_skew(lead_ms as f64 / 1000.0));
        let remedy = "correct the clocks, and run `polder cluster upgrade --finish` if an upgrade is open; the shard then follows";
        findings.push(Finding::of_node(Warning, "shard-time-ahead", message, remedy));
    }
    findings
}

/// The largest lead over the cluster time among the shards that this node leads, in milliseconds.
fn shard_time_lead_ms(shared: &Shared) -> u64 {
    let table = shared.table();
    let led = table.shards.values().filter(|shard| shard.leader() == Some(shared.node));
    let latest_ms = led.map(|shard| shard.time.read_ms(stdx::WallMs(0), 0)).max();
    latest_ms.map_or(0, |latest_ms| latest_ms.saturating_sub(host::clock::wall().0))
}
