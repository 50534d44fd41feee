//! Comparing the replicas of all shards, on demand.

use crate::sites::comparison;
use api::ComparisonState::{Differed, Equal, Incomplete, Running, SingleReplica, Unknown};
use api::{Comparison, ComparisonState, Error, ErrorCode, ShardComparison};
use cluster::Feature;
use command::Reply;
use futures_util::future::join_all;
use host::{Json, Node};
use node::{CheckResult, ShardHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Asks a node for its [`report`].
pub static CALL: Json<(), BTreeMap<u32, Report>> = Json::new("check");

/// One replica's progress.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Report {
    /// The log entry of the latest request that it remembers.
    request: Option<u64>,
    state: ComparisonState,
    leads: bool,
}

/// Starts a check on every shard's leader. The error has a line for each shard whose check did not start.
pub async fn begin(node: &Arc<Node>) -> Result<(), Error> {
    if !node.shared.table().map.cluster_version.allows(Feature::Comparing) {
        let why = format!("consistency checks need cluster version {}", Feature::Comparing as u32);
        return Err(Error::new(ErrorCode::UpgradeRequired, why));
    }
    node.audit.record_start().await.map_err(|why| Error::new(ErrorCode::Unavailable, why.to_string()))?;
    comparison::begin(node).await;
    let shards: Vec<_> = node.shared.table().serving().map(|shard| shard.id).collect();
    let ask = |shard| async move {
        match node.ask_leader(shard, cluster::Control::Check(cluster::Check::Begin)).await {
            Ok(Reply::Error(why)) => Some(format!("{shard}: {}", why.trim_start_matches("ERR "))),
            Ok(_) => None,
            Err(fault) => Some(format!("{shard}: {fault}")),
        }
    };
    let mut refused: Vec<_> = join_all(shards.into_iter().map(ask)).await.into_iter().flatten().collect();
    if refused.is_empty() {
        return Ok(());
    }
    refused.sort();
    Err(Error::new(ErrorCode::Unavailable, refused.join("\n")))
}

/// The progress of this node's replicas, by shard.
pub fn report(node: &Node) -> BTreeMap<u32, Report> {
    let describe = |shard: &ShardHandle| {
        let check = *shard.requested_check.lock();
        let state = check.map_or(Unknown, |check| match check.result {
            None => Running,
            Some(CheckResult::Equal) => Equal,
            Some(CheckResult::Differed) => Differed,
            Some(CheckResult::Incomplete) => Incomplete,
            Some(CheckResult::SingleReplica) => SingleReplica,
        });
        Report { request: check.map(|check| check.index), state, leads: shard.leader() == Some(node.id) }
    };
    let table = node.shared.table();
    table.serving().filter(|shard| shard.local.is_some()).map(|shard| (shard.id.0, describe(shard))).collect()
}

/// Asks all reachable nodes.
pub async fn progress(node: &Arc<Node>) -> Comparison {
    let (gathered, sites) = tokio::join!(node.calls.gather(&CALL, &()), comparison::progress(node));
    let reports = gathered.reports;
    let table = node.shared.table();
    let shards = table.serving().filter_map(|shard| {
        let (id, namespace) = (shard.id.0, table.map.namespaces.get(&shard.namespace)?.name.clone());
        let replicas: Vec<Report> = reports.values().filter_map(|report| report.get(&id).copied()).collect();
        Some(ShardComparison { id, namespace, state: combine(&replicas, table.map.shards.get(&id)?.replicas.len()) })
    });
    Comparison { shards: shards.collect(), sites }
}

/// The state of a shard. Only a leader that takes part in the check carries it on.
fn combine(reports: &[Report], replicas: usize) -> ComparisonState {
    let Some(latest) = reports.iter().filter_map(|report| report.request).max() else { return Unknown };
    let is = |report: &Report, state| report.request == Some(latest) && report.state == state;
    let goes_on = match reports.iter().find(|report| report.leads) {
        Some(leader) => is(leader, Running),
        None => reports.iter().any(|report| is(report, Running)),
    };
    let result =
        [Differed, Equal, SingleReplica].into_iter().find(|state| reports.iter().any(|report| is(report, *state)));
    result.unwrap_or(if goes_on && 2 * reports.len() > replicas { Running } else { Incomplete })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_request_counts_and_a_check_that_cannot_end_is_incomplete() {
        let follower = |request, state| Report { request: Some(request), state, leads: false };
        let leader = |request, state| Report { leads: true, ..follower(request, state) };
        assert_eq!(combine(&[leader(9, Running), follower(4, Equal)], 3), Running);
        assert_eq!(combine(&[leader(9, Incomplete), follower(9, Differed)], 3), Differed);
        assert_eq!(combine(&[follower(9, Running); 2], 3), Running, "during an election");
        assert_eq!(combine(&[leader(9, Running)], 3), Incomplete);
        let restarted = Report { request: None, state: Unknown, leads: true };
        assert_eq!(combine(&[restarted, follower(9, Running)], 3), Incomplete);
        assert_eq!(combine(&[restarted], 1), Unknown);
    }
}
