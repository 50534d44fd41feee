//! Comparing the replicas of all shards, on demand.

use crate::node::Node;
use axum::extract::State;
use axum::http::StatusCode;
use bytes::Bytes;
use cluster::Feature;
use command::Reply;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Has every shard's leader begin at once; the work goes on behind the answer. It names the shards of which nobody did.
pub async fn begin(State(node): State<Arc<Node>>) -> (StatusCode, String) {
    if !node.shared.table().map.level.allows(Feature::Comparing) {
        let why = format!("replicas are compared from level {} of the cluster on\n", Feature::Comparing as u32);
        return (StatusCode::CONFLICT, why);
    }
    let mut asked = JoinSet::new();
    for shard in node.shared.table().serving().map(|shard| shard.id) {
        let node = node.clone();
        asked.spawn(async move { (shard, node.ask_leader(shard, Bytes::from_static(::node::CHECK)).await) });
    }
    let mut refused = Vec::new();
    while let Some(answered) = asked.join_next().await {
        match answered {
            Ok((shard, Ok(Reply::Error(why)))) => {
                refused.push(format!("{shard}: {}\n", why.trim_start_matches("ERR ")));
            }
            Ok((shard, Err(fault))) => refused.push(format!("{shard}: {fault}\n")),
            Ok((_, Ok(_))) | Err(_) => {}
        }
    }
    if refused.is_empty() {
        return (StatusCode::OK, "begun\n".to_owned());
    }
    refused.sort();
    (StatusCode::SERVICE_UNAVAILABLE, refused.concat())
}
