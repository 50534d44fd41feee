//! A node's part in `polder cluster recover`.

use super::placement::outcome;
use crate::node::Node;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use bytes::Bytes;
use cluster::recovery::Logs;
use node::ConsensusInput;
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::ShardId;

/// Where the logs of the replicas end that are whole.
pub async fn logs(State(node): State<Arc<Node>>) -> Json<Logs> {
    let table = node.shared.table();
    let whole = table.shards.values().filter(|shard| shard.local.is_some() && !shard.fenced());
    Json(whole.map(|shard| (shard.id.0, shard.log_end())).collect())
}

/// The replicas of these shards make themselves the only voters, unless they find a leader.
pub async fn heir(State(node): State<Arc<Node>>, Json(shards): Json<BTreeSet<u32>>) -> &'static str {
    let table = node.shared.table();
    for shard in shards.into_iter().map(ShardId).filter(|shard| table.shards.contains_key(shard)) {
        tracing::warn!(%shard, "by an operator's order this shard goes on without its majority; writes may be lost");
        node.tell_group(shard, ConsensusInput::DecideAlone(shard));
    }
    "begun\n"
}

/// Whether a shard has a leader with a majority. One that fell asleep before the others died calls itself leader, too, but only with a
/// majority does it answer anything, be it that it was told nonsense.
pub async fn led(State(node): State<Arc<Node>>, Json(shard): Json<u32>) -> Result<&'static str, (StatusCode, String)> {
    outcome(node.ask_leader(ShardId(shard), Bytes::from_static(b"{}")).await.map(|_| Ok(())))
}
