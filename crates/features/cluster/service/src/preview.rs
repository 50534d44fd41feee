//! A dry run of an admin command: placement runs on a copy of the cluster map until no replica moves any more.

use super::placement;
use api::{Error, Preview, PreviewMove, PreviewNode};
use cluster::placement::{ClusterView, Rules, Step, foresee, shortage};
use cluster::{AdminCommand, ClusterMap, ShardRecord};
use host::admin::handlers::invalid;
use host::control::commands;
use host::{Node, clock, redundancy, tasks};
use std::collections::{BTreeMap, BTreeSet};

/// Each round moves one replica of every shard that needs it, so a few suffice.
const ROUNDS_MAX: usize = 64;

/// Fails as the command would. It needs no majority, except to find the middle of a shard.
pub async fn preview(node: &Node, mut command: AdminCommand) -> Result<Preview, Error> {
    commands::check_names(&command).map_err(invalid)?;
    if let Err(refused) = commands::complete(node, &mut command).await.map_err(commands::unavailable)? {
        return Err(commands::classify(node, &command, refused.why).await);
    }
    let view = placement::cluster_view(node).await;
    let (map, rules) = (node.shared.table().map.clone(), node.config.placement);
    let work = move || {
        let changed = map.after_at(&command, clock::wall()).map_err(|refusal| Error::from(&refusal))?;
        let changes_map = changed.is_some();
        let mut after = changed.unwrap_or_else(|| ClusterMap::clone(&map));
        let reasons = settle(&mut after, &view, rules);
        let (moves, nodes) = (moves(&map, &after, &reasons), nodes(&map, &after));
        Ok(Preview { changes_map, moves, nodes, warnings: warnings(&after, &view, rules) })
    };
    tasks::blocking(work).await
}

/// Applies the planner's moves as if each finished at once. Returns the reason for each shard's first one.
fn settle(map: &mut ClusterMap, view: &ClusterView, rules: Rules) -> BTreeMap<u32, String> {
    let rules = Rules { moves_max: map.shards.len(), ..rules };
    let mut reasons = BTreeMap::new();
    for _ in 0..ROUNDS_MAX {
        let mut has_moved = false;
        for Step { order: command, reason } in foresee(map, view, &rules) {
            if let AdminCommand::Place { shard, replicas, .. } = command
                && let Some(record) = map.shards.get_mut(&shard).filter(|record| !same(&record.replicas, &replicas))
            {
                (record.replicas, has_moved) = (replicas, true);
                reasons.entry(shard).or_insert(reason);
            }
        }
        if !has_moved {
            break;
        }
    }
    reasons
}

/// The order of replicas only names the preferred leader.
fn same(one: &[u64], other: &[u64]) -> bool {
    BTreeSet::from_iter(one) == BTreeSet::from_iter(other)
}

fn moves(before: &ClusterMap, after: &ClusterMap, reasons: &BTreeMap<u32, String>) -> Vec<PreviewMove> {
    let describe = |(shard, record): (&u32, &ShardRecord)| {
        let to = after.shards.get(shard).filter(|then| !same(&then.replicas, &record.replicas))?;
        Some(PreviewMove {
            shard: *shard,
            namespace: before.namespaces.get(&record.namespace)?.name.clone(),
            from: record.replicas.clone(),
            to: to.replicas.clone(),
            reason: reasons.get(shard).cloned().unwrap_or_else(|| "the command places it".to_owned()),
        })
    };
    before.shards.iter().filter_map(describe).collect()
}

fn placed_on(map: &ClusterMap, node: u64) -> usize {
    map.shards.values().filter(|shard| shard.replicas.contains(&node)).count()
}

fn nodes(before: &ClusterMap, after: &ClusterMap) -> Vec<PreviewNode> {
    let count = |&node: &u64| PreviewNode {
        node,
        replicas_before: placed_on(before, node),
        replicas_after: placed_on(after, node),
    };
    before.nodes.keys().map(count).filter(|node| node.replicas_before + node.replicas_after > 0).collect()
}

fn warnings(after: &ClusterMap, view: &ClusterView, rules: Rules) -> Vec<String> {
    let mut warnings = Vec::new();
    if after.placement_paused {
        warnings.push("Nothing moves while placement is paused.".to_owned());
    }
    if rules.moves_max == 0 {
        warnings.push("Nothing moves, because this node's configuration allows no moves.".to_owned());
    }
    if let Some((usable, needed)) = shortage(after, view) {
        warnings.push(format!("The replicas need {needed} nodes, and {usable} would be usable."));
    }
    for node in after.draining.iter().filter(|node| placed_on(after, **node) > 0) {
        warnings.push(format!("Node {node} would keep {} replicas that cannot move yet.", placed_on(after, *node)));
    }
    warnings.extend(redundancy::warning(after));
    warnings
}
