//! Steps that the handlers of several features take: refusing an argument, and changing a policy in the cluster map.

use crate::control::commands::{self, MAP_LAG_MAX};
use crate::control::namespaces::{await_map, catch_up};
use crate::{Node, clock};
use api::{Error, ErrorCode};
use cluster::{AdminCommand, ClusterMap, Refusal};
use tokio::time::Instant;

/// The error for an invalid argument of a request.
pub fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, why)
}

/// Commits a change of a policy, and waits until every reachable node applies it. `policy` names it in the error of a timeout.
pub async fn commit_policy(node: &Node, policy: &str, command: AdminCommand) -> Result<(), Error> {
    let before = catch_up(node).await.version;
    commands::run(node, &command).await?;
    let committed = Instant::now();
    let shows_change = |map: &ClusterMap| match map.after_at(&command, clock::wall()) {
        Ok(None) => true,
        // A removal is refused once it has been applied.
        Err(Refusal::NoSilence(_) | Refusal::NoAuditRule(_)) => map.version > before,
        // A concurrent change may have replaced this one.
        _ => map.version > before && committed.elapsed() > MAP_LAG_MAX,
    };
    await_map(node, policy, &shows_change).await
}
