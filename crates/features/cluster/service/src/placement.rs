//! The placement plan: what moves, what moved lately, what would move next, and why.

use api::{Loss, PastStep, Plan, PlannedStep, StuckShards};
use host::control::outages;
use host::{Node, clock, redundancy};

use cluster::placement::{
    ClusterView, Disk, Step, Stuck, foresee, plan, regional_shortages, shortage, stuck, survival_shortages,
};
use command::Reply;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;

/// A plan is needed most when the system shard has no leader. It is then made from this node's own cluster view.
const LEADER_VIEW_TIMEOUT: Duration = Duration::from_millis(500);

/// The cluster view of the system shard's leader; `None` if that does not answer, or runs a release that does not serve it.
async fn leader_cluster_view(node: &Node) -> Option<ClusterView> {
    let view = node.ask_leader(ShardId::SYSTEM, cluster::Control::ClusterView);
    match tokio::time::timeout(LEADER_VIEW_TIMEOUT, view).await {
        Ok(Ok(Reply::Bulk(json))) => serde_json::from_slice(&json).ok(),
        _ => None,
    }
}

/// The leader's view, or else this node's.
pub async fn cluster_view(node: &Node) -> ClusterView {
    leader_cluster_view(node).await.unwrap_or_else(|| node.membership.cluster_view(clock::now()))
}

/// What moves and why. It is computed here, with the map, cluster view and rules that the system shard's leader uses.
pub async fn current_plan(node: &Arc<Node>) -> Plan {
    let (view, damaged) = &tokio::join!(cluster_view(node), super::damage::damaged_shards(node));
    let damaged = damaged.iter().map(|shard| format!("{}: {}.", shard.what, shard.remedy));
    let (map, rules, silent) = (&node.shared.table().map, &node.config.placement, &view.silent);
    let wanted = |node: u64| map.shards.values().filter(|s| s.replicas.contains(&node)).count();
    // The last report of an unreachable node may be stale.
    let disks = || view.disks.iter().filter(|(id, _)| map.nodes.contains_key(id) && !silent.contains_key(id));
    let with = |wrong: Disk| disks().filter(|(_, disk)| **disk == wrong).map(|(id, _)| *id).collect();
    let forming = map.shards.values().filter_map(|s| Some((s.parent()?, s.slots)));
    let decided = map.decided.values().map(|decided| PastStep {
        seconds_ago: clock::wall().0.saturating_sub(decided.at_ms) / 1_000,
        reason: decided.reason.clone(),
    });
    let outages = outages::of_sites(node);
    let served = outages::served_elsewhere(&outages);
    let outages = outages.iter().map(|outage| format!("{}: {}.", outage.summary, outage.remedy));
    let stuck = stuck(map, silent).into_iter().map(|Stuck { shards, missing, needed }| StuckShards {
        served_elsewhere: shards.iter().all(|shard| served.contains(shard)),
        shards,
        missing: missing.into_iter().collect(),
        needed,
    });
    let next = plan(map, view, rules);
    Plan {
        warnings: damaged
            .chain(outages)
            .chain(redundancy::warning(map).filter(|_| redundancy::has_majority(node)))
            .chain(survival_shortages(map, view).iter().map(|shortage| format!("With the usable nodes, {shortage}.")))
            .chain(view.no_space.iter().map(no_space_warning))
            .collect(),
        paused: map.placement_paused,
        stuck: stuck.collect(),
        silent: silent.keys().map(|id| (*id, wanted(*id))).filter(|(_, replicas)| *replicas > 0).collect(),
        draining: map.draining.iter().map(|id| (*id, map.held(*id))).collect(),
        moving: map.shards.iter().filter(|(_, s)| s.moving).map(|(id, s)| (*id, s.replicas.clone())).collect(),
        splitting: forming.map(|(from, slots)| (from, slots.start)).collect(),
        merging: map.shards.iter().filter_map(|(id, s)| Some((*id, s.merging?.into))).collect(),
        regional_shortages: regional_shortages(map, view),
        shortage: shortage(map, view),
        full: with(Disk::Full),
        stalled: with(Disk::Stalled),
        later: if next.is_empty() { describe(foresee(map, view, rules)) } else { Vec::new() },
        next: describe(next),
        decided: decided.collect(),
        round_trips: super::round_trips::between_regions(node, map),
        region_losses: Loss::of_regions(map),
    }
}

fn no_space_warning((node, shards): (&u64, &BTreeSet<u32>)) -> String {
    let shards = shards.iter().map(|shard| format!("s{shard}")).collect::<Vec<_>>().join(" ");
    format!(
        "n{node} lacks the disk space for {shards}: a new replica must leave twice limits.log.reserve free. \
         Free space there, enlarge its disk, or add a larger node."
    )
}

fn describe(steps: Vec<Step>) -> Vec<PlannedStep> {
    let step = |Step { order, reason }| PlannedStep { order: serde_json::json!(order), reason };
    steps.into_iter().map(step).collect()
}
