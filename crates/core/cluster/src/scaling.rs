//! Autoscaling: a pure function from a policy, the nodes' loads and the time to a number of nodes, with its reason.
//!
//! ```text
//!   load of all nodes ÷ target of one = nodes it takes ── more than there are ─▶ add them at once
//!                                                      └─ fewer, with a margin, for a whole cool-down ─▶ one leaves
//! ```
//!
//! Scaling out is immediate, because overload hurts at once. Scaling in moves data, so it removes one node at a time, which zones
//! and regions can spare. It requires that every node reports its load and none is draining, and that the rest would stay below
//! the targets, hold all data, and satisfy the policy's minimum and the replication factors. The margin between the two keeps a
//! steady load from causing flapping.
//!
//! A dead node does not count: it is replaced if its capacity is needed, and is removed first.
//!
//! Only nodes that hold data are counted and scaled. Requests that gateways and control nodes receive end up on them, and add to their load.
//!
//! Nodes are assumed to be alike and evenly loaded, which placement ensures.

use crate::admin_command::NODES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node is removed only if the others would be at no more than this fraction of their targets.
const REMOVAL_MARGIN: f64 = 0.9;
/// The share of a disk that may be used after a removal, if the policy has no disk target.
const DISK_PERCENT_MAX: u32 = 80;
/// Tolerance for rounding errors in sums of shares.
const ROUNDING: f64 = 1e-9;

/// The autoscaling policy. A target of 0 is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Policy {
    /// The minimum number of nodes.
    pub nodes_min: usize,
    /// The maximum number of nodes.
    pub nodes_max: usize,
    /// Target CPU use of a node.
    pub cpu_percent: u32,
    /// Target memory use of a node.
    pub memory_percent: u32,
    /// Target disk use of a node.
    pub disk_percent: u32,
    /// Target rate of Redis commands per node.
    pub requests_per_second: u64,
    /// How long fewer nodes must suffice before one is removed. A change of their number restarts it.
    pub cool_down_seconds: u64,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            nodes_min: 3,
            nodes_max: 9,
            cpu_percent: 60,
            memory_percent: 80,
            disk_percent: 70,
            requests_per_second: 0,
            cool_down_seconds: 600,
        }
    }
}

impl Policy {
    /// Parses a policy in JSON. Omitted fields have their defaults.
    ///
    /// # Errors
    /// All problems with it.
    pub fn read(text: &str) -> Result<Policy, Vec<String>> {
        let wrong = |error: serde_json::Error| vec![error.to_string()];
        let fields: BTreeMap<String, serde_json::Value> = serde_json::from_str(text).map_err(wrong)?;
        let known = serde_json::to_value(Policy::default()).map_err(wrong)?;
        let unknown = fields.keys().filter(|name| known.get(name.as_str()).is_none());
        let mut errors: Vec<String> = unknown.map(|name| format!("{name} is not a policy setting")).collect();
        match serde_json::from_str::<Policy>(text) {
            Ok(policy) => {
                errors.extend(policy.errors(1));
                if errors.is_empty() { Ok(policy) } else { Err(errors) }
            }
            Err(error) => {
                errors.push(error.to_string());
                Err(errors)
            }
        }
    }

    /// All problems with it, for a cluster whose largest replication factor is `replicas`.
    #[must_use]
    pub fn errors(&self, replicas: usize) -> Vec<String> {
        let mut errors = Vec::new();
        let mut check = |is_right: bool, what: String| {
            if !is_right {
                errors.push(what);
            }
        };
        let (min, max) = (self.nodes_min, self.nodes_max);
        check(min >= 1, "nodes_min must be at least 1".to_owned());
        check(min <= max, format!("nodes_min = {min} is above nodes_max = {max}"));
        check(max <= NODES_MAX, format!("nodes_max = {max}, and a cluster has {NODES_MAX} nodes at most"));
        check(max >= replicas, format!("nodes_max = {max}, and there are shards of {replicas} replicas"));
        let shares = [
            ("cpu_percent", self.cpu_percent),
            ("memory_percent", self.memory_percent),
            ("disk_percent", self.disk_percent),
        ];
        for (name, percent) in shares {
            check(percent <= 100, format!("{name} = {percent} is above 100"));
        }
        let has_target = self.requests_per_second > 0 || shares.iter().any(|(_, percent)| *percent > 0);
        check(has_target, "every target is 0: there is nothing to scale by".to_owned());
        check(self.cool_down_seconds > 0, "cool_down_seconds must be at least 1".to_owned());
        errors
    }
}

/// A node's load and capacity.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Load {
    /// Share of its processors that it uses, from 0 to 1.
    pub cpu: f64,
    /// Share of its main memory that it uses, from 0 to 1.
    pub memory: f64,
    /// Commands each second.
    pub requests: f64,
    /// Bytes that its data take.
    pub disk_used: u64,
    /// Bytes that its data could take; 0 when unknown.
    pub disk_total: u64,
}

/// The nodes by number, each with its load if that is known.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Fleet {
    /// Live nodes that are not draining.
    pub nodes: BTreeMap<u64, Option<Load>>,
    /// Draining nodes. Their load counts towards the others; their data counts once it has arrived there.
    pub draining: BTreeMap<u64, Option<Load>>,
    /// Dead nodes that are not draining.
    pub dead: BTreeSet<u64>,
    /// The node that zones and regions can spare best (`Topology::first_to_leave`).
    pub spare: Option<u64>,
    /// The largest replication factor, which is a minimum for the number of nodes.
    pub replicas: usize,
    /// Requests each second that nodes without data receive and forward to these.
    pub forwarded_requests: f64,
}

/// The state kept between decisions. The default begins with a cool-down.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// How many nodes there were.
    size: usize,
    /// Since when one node less would have been enough.
    calm_since: Duration,
}

/// How many nodes there should be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// The number, without dead and draining nodes.
    pub nodes: usize,
    /// The node to remove, if any.
    pub remove: Option<u64>,
    /// The reason, for operators.
    pub reason: String,
}

/// Decides the number of nodes. `now` is the time since any fixed moment.
pub fn decide(policy: &Policy, history: &mut History, fleet: &Fleet, now: Duration) -> Decision {
    let size = fleet.nodes.len();
    let least = policy.nodes_min.max(fleet.replicas);
    let most = policy.nodes_max.max(least);
    let demand = hardest(policy, fleet, None);
    let wanted = demand.nodes().clamp(least, most);
    if history.size != size {
        *history = History { size, calm_since: now };
    }
    let stay = |reason| Decision { nodes: size, remove: None, reason };
    if wanted > size {
        history.calm_since = now;
        let reason = if demand.nodes() > size { demand.on(size) } else { format!("{least} nodes are the minimum") };
        return Decision { nodes: wanted, remove: None, reason };
    }
    if demand.nodes() > size {
        history.calm_since = now;
        return stay(format!("{}, but {most} nodes are the maximum", demand.on(size)));
    }
    let leaver = match leaver(policy, fleet, least) {
        Ok(leaver) => leaver,
        Err(reason) => {
            history.calm_since = now;
            return stay(reason);
        }
    };
    let calm = now.saturating_sub(history.calm_since);
    let left = Duration::from_secs(policy.cool_down_seconds).saturating_sub(calm);
    let (nodes, is_dead) = if fleet.dead.contains(&leaver) { (size, ", which is dead,") } else { (size - 1, "") };
    if !left.is_zero() {
        let left = left.as_secs();
        return stay(format!(
            "{nodes} nodes would suffice; node {leaver}{is_dead} leaves if that holds for {left} s more"
        ));
    }
    let reason = format!("{nodes} nodes have been enough for {} s", calm.as_secs());
    Decision { nodes, remove: Some(leaver), reason }
}

/// The node that can leave, or why none can.
fn leaver(policy: &Policy, fleet: &Fleet, least: usize) -> Result<u64, String> {
    let size = fleet.nodes.len();
    if size <= least && fleet.dead.is_empty() {
        return Err(format!("{size} nodes are enough, and the minimum"));
    }
    if let Some(node) = fleet.draining.keys().next() {
        return Err(format!("{size} nodes are enough; node {node} is leaving"));
    }
    if let Some((node, _)) = fleet.nodes.iter().find(|(_, load)| load.is_none()) {
        return Err(format!("node {node} reports no load, so no node is removed"));
    }
    if let Some(dead) = fleet.dead.last() {
        return Ok(*dead);
    }
    let spare = fleet.spare.ok_or_else(|| format!("{size} nodes are enough; each is needed in its zone or region"))?;
    let demand = hardest(policy, fleet, Some(spare));
    if demand.nodes() >= size {
        return Err(format!("{size} nodes are needed; with one fewer: {}", demand.on(size - 1)));
    }
    Ok(spare)
}

/// The demand for one resource.
struct Demand {
    what: &'static str,
    /// The sum over all nodes.
    total: f64,
    /// The target per node; 0 if it is ignored.
    limit: f64,
    /// Whether it is a share of a node's capacity, or else a rate per second.
    is_share: bool,
}

impl Demand {
    /// How many nodes it would fill to the limit.
    fn size(&self) -> f64 {
        if self.limit > 0.0 { self.total / self.limit } else { 0.0 }
    }

    /// How many nodes it takes.
    fn nodes(&self) -> usize {
        ((self.size() - ROUNDING).ceil() as usize).max(1)
    }

    /// Describes the demand per node in a cluster of this size.
    fn on(&self, nodes: usize) -> String {
        let (what, each) = (self.what, self.total / nodes.max(1) as f64);
        if self.is_share {
            format!("{what} at {:.0} % of each node, the limit is {:.0} %", each * 100.0, self.limit * 100.0)
        } else {
            format!("{each:.0} {what} a second for each node, the limit is {:.0}", self.limit)
        }
    }
}

/// The demand that needs the most nodes; with a margin if `leaver` is to be removed.
fn hardest(policy: &Policy, fleet: &Fleet, leaver: Option<u64>) -> Demand {
    let loads = || fleet.nodes.values().chain(fleet.draining.values()).flatten();
    let sum = |of: fn(&Load) -> f64| loads().fold(0.0, |sum, load| sum + of(load));
    let stays = fleet.nodes.iter().filter(|(id, _)| Some(**id) != leaver);
    // Where disks differ, the smallest one has to do.
    let disk = stays.filter_map(|(_, load)| load.map(|load| load.disk_total)).filter(|total| *total > 0).min();
    // Moved data stays on a drained node's disk for a while, so it counts only at its destination.
    let data = fleet.nodes.values().flatten().fold(0.0, |data, load| data + load.disk_used as f64);
    let disks = disk.map_or(0.0, |total| data / total as f64);
    let margin = if leaver.is_some() { REMOVAL_MARGIN } else { 1.0 };
    let share = |what, total, percent: u32| {
        let limit = f64::from(percent) / 100.0 * margin;
        Demand { what, total, limit, is_share: true }
    };
    let disk_percent = match policy.disk_percent {
        0 if leaver.is_some() => DISK_PERCENT_MAX,
        percent => percent,
    };
    let cpu = share("CPU", sum(|load| load.cpu), policy.cpu_percent);
    let others = [
        share("memory", sum(|load| load.memory), policy.memory_percent),
        share("disk", disks, disk_percent),
        Demand {
            what: "requests",
            total: sum(|load| load.requests) + fleet.forwarded_requests,
            limit: policy.requests_per_second as f64 * margin,
            is_share: false,
        },
    ];
    others.into_iter().fold(cpu, |most, next| if next.size() > most.size() { next } else { most })
}

#[cfg(test)]
mod tests;
