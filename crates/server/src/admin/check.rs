//! Comparing the replicas of all shards, on demand.

use crate::node::Node;
use api::{Error, ErrorCode};

use cluster::Feature;
use command::Reply;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Starts a check on every shard's leader. The error has a line for each shard whose check did not start.
pub async fn begin(node: &Arc<Node>) -> Result<(), Error> {
    if !node.shared.table().map.level.allows(Feature::Comparing) {
        let why = format!("consistency checks need cluster version {}", Feature::Comparing as u32);
        return Err(Error::new(ErrorCode::UpgradeRequired, why));
    }
    node.audit_start().await.map_err(|why| Error::new(ErrorCode::Unavailable, why.to_string()))?;
    let mut asked = JoinSet::new();
    for shard in node.shared.table().serving().map(|shard| shard.id) {
        let node = node.clone();
        asked.spawn(
            async move { (shard, node.ask_leader(shard, cluster::Control::Check(cluster::Check::Begin)).await) },
        );
    }
    let mut refused = Vec::new();
    while let Some(answered) = asked.join_next().await {
        match answered {
            Ok((shard, Ok(Reply::Error(why)))) => {
                refused.push(format!("{shard}: {}", why.trim_start_matches("ERR ")));
            }
            Ok((shard, Err(fault))) => refused.push(format!("{shard}: {fault}")),
            Ok((_, Ok(_))) | Err(_) => {}
        }
    }
    if refused.is_empty() {
        return Ok(());
    }
    refused.sort();
    Err(Error::new(ErrorCode::Unavailable, refused.join("\n")))
}
