//! Where replicas are to be, over HTTP: the cluster map, what moves, what moved lately and would move next and why, and orders.

use crate::clock;
use crate::config::{check_name, check_record};
use crate::node::Node;
use crate::node::{Ordered, ordered};
use crate::redundancy;
use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use cluster::placement::{Disk, Step, Stuck, Survey, foresee, plan, regional_shortages, shortage, stuck};
use cluster::{Feature, Order};
use command::Reply;
use node::{MIDDLE, SURVEY};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;

/// A plan is wanted most when the system shard has no leader: then it is made without what that one knows.
const SURVEY_LIMIT: Duration = Duration::from_millis(500);

/// The body of `GET /cluster/plan`.
#[derive(Serialize)]
pub struct PlanBody {
    /// What puts data at risk, each with its remedy.
    warnings: Vec<String>,
    /// Placement takes no step.
    paused: bool,
    /// Shards that lost their majority, and whom they miss.
    stuck: Vec<Stuck>,
    /// Nodes that are not heard, with the replicas that they are to hold all the same.
    silent: BTreeMap<u64, usize>,
    /// Nodes that are given no replicas, because their disk is full.
    full: BTreeSet<u64>,
    /// The same because it stands still.
    stalled: BTreeSet<u64>,
    /// Nodes that shall hold nothing, with the replicas that they still have, or may have while shards move.
    draining: BTreeMap<u64, usize>,
    /// Shards whose replicas are on their way, with the nodes that shall hold them.
    moving: BTreeMap<u32, Vec<u64>>,
    /// Shards that are being split, with the slot from which on another one is to have theirs.
    splitting: BTreeMap<u32, u16>,
    /// Shards that are being merged, with the one that is to have their slots.
    merging: BTreeMap<u32, u32>,
    /// The same as `shortage` within the regions of namespaces, by their names.
    regional_shortages: BTreeMap<String, (usize, usize)>,
    /// Nodes that can hold replicas, and how many it takes, if there are too few.
    shortage: Option<(usize, usize)>,
    /// What comes next, by the rules.
    next: Vec<Step>,
    /// Where that is nothing: what would, if placement were not paused and the shards that move had arrived.
    later: Vec<Step>,
    /// The latest steps that were taken, the last one last.
    decided: Vec<DecidedBody>,
}

#[derive(Serialize)]
struct DecidedBody {
    seconds_ago: u64,
    reason: String,
}

/// The cluster map as this node has it.
pub async fn map(State(node): State<Arc<Node>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], node.shared.table().map.to_json())
}

/// What the leader of the system shard plans by; `None` while it does not answer, or is of a version that does not tell.
async fn leaders_survey(node: &Node) -> Option<Survey> {
    match tokio::time::timeout(SURVEY_LIMIT, node.ask_leader(ShardId::SYSTEM, Bytes::from_static(SURVEY))).await {
        Ok(Ok(Reply::Bulk(json))) => serde_json::from_slice(&json).ok(),
        _ => None,
    }
}

/// What moves and why. Made here, from the same map and survey by the same rules as the leader of the system shard does.
pub async fn show(State(node): State<Arc<Node>>) -> Json<PlanBody> {
    let survey = &leaders_survey(&node).await.unwrap_or_else(|| node.survey(clock::now()));
    let (map, rules, silent) = (&node.shared.table().map, &node.config.placement, &survey.silent);
    let wanted = |node: u64| map.shards.values().filter(|s| s.replicas.contains(&node)).count();
    // What a silent node said last may be long past.
    let disks = || survey.disks.iter().filter(|(id, _)| map.nodes.contains_key(id) && !silent.contains_key(id));
    let with = |wrong: Disk| disks().filter(|(_, disk)| **disk == wrong).map(|(id, _)| *id).collect();
    let forming = map.shards.values().filter_map(|s| Some((s.parent()?, s.slots)));
    let decided = map.decided.values().map(|decided| DecidedBody {
        seconds_ago: clock::wall().0.saturating_sub(decided.at_ms) / 1_000,
        reason: decided.reason.clone(),
    });
    let next = plan(map, survey, rules);
    Json(PlanBody {
        warnings: redundancy::warning(map).into_iter().collect(),
        paused: map.placement_paused,
        stuck: stuck(map, silent),
        silent: silent.keys().map(|id| (*id, wanted(*id))).filter(|(_, replicas)| *replicas > 0).collect(),
        draining: map.draining.iter().map(|id| (*id, map.held(*id))).collect(),
        moving: map.shards.iter().filter(|(_, s)| s.moving).map(|(id, s)| (*id, s.replicas.clone())).collect(),
        splitting: forming.map(|(from, slots)| (from, slots.start)).collect(),
        merging: map.shards.iter().filter_map(|(id, s)| Some((*id, s.merging?.into))).collect(),
        regional_shortages: regional_shortages(map, survey),
        shortage: shortage(map, survey),
        full: with(Disk::Full),
        stalled: with(Disk::Stalled),
        later: if next.is_empty() { foresee(map, survey, rules) } else { Vec::new() },
        next,
        decided: decided.collect(),
    })
}

/// Carries out an order. What is refused was not done; without a leader nobody knows.
pub async fn order(
    State(node): State<Arc<Node>>,
    Json(mut order): Json<Order>,
) -> Result<&'static str, (StatusCode, String)> {
    if order.is_for_leaders() {
        return Err((StatusCode::CONFLICT, "only the leader of a shard knows that\n".to_owned()));
    }
    check_names(&order).map_err(|why| (StatusCode::CONFLICT, why + "\n"))?;
    if let Order::Split { shard, at: at @ None } = &mut order {
        let map = node.shared.table().map.clone();
        // Without these the order is refused, and says why.
        if map.level.allows(Feature::Splits) && map.shards.contains_key(shard) {
            match node.ask_leader(ShardId(*shard), Bytes::from_static(MIDDLE)).await {
                Ok(Reply::Integer(middle)) => *at = u16::try_from(middle).ok(),
                answer => return outcome(ordered(answer)),
            }
        }
    }
    outcome(node.order(&order).await)
}

/// Checks the names that an order would put into the cluster map. The leader does not: it must go on admitting members whose
/// records an earlier release accepted.
fn check_names(order: &Order) -> Result<(), String> {
    match order {
        Order::Admit { record, .. } | Order::Join { record, .. } => check_record(record),
        Order::Reside { regions, .. } => regions.iter().try_for_each(|region| check_name("regions", region)),
        _ => Ok(()),
    }
}

/// What became of an order, as HTTP says it.
pub fn outcome(ordered: Ordered) -> Result<&'static str, (StatusCode, String)> {
    match ordered {
        Ok(Ok(())) => Ok("done\n"),
        Ok(Err(refused)) => Err((StatusCode::CONFLICT, format!("{}\n", stdx::escape(&refused.why)))),
        Err(fault) => Err((StatusCode::SERVICE_UNAVAILABLE, format!("{fault}\n"))),
    }
}
