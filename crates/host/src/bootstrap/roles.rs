//! Joining with a role. A release without roles would ignore the role and give the node replicas, so the node first asks for the cluster
//! version, and applies only once that allows roles.

use super::{NO_MEMBER, Responses, Round, WaitReason, cluster_version, query_all, query_each, query_hello, run_rounds};
use crate::clock;
use crate::error::StartError;
use crate::net::{Listener, Transport};
use cluster::{ClusterMap, Feature, Refused};
use config::Config;
use protocol::peer::{DirectoryStatus, Hello};
use std::ops::ControlFlow;

/// Waits until the cluster has admitted this gateway. Returns a map that lists it, and the status that it presents to its peers.
///
/// # Errors
/// `Refused` when the cluster will not admit it as it is configured, `Outdated` when this release is too old for the cluster.
pub async fn join_as_gateway(
    config: &Config,
    directory: u64,
    listener: &Listener,
    reason: &WaitReason,
) -> Result<(ClusterMap, DirectoryStatus), StartError> {
    let status = DirectoryStatus { directory, ..DirectoryStatus::default() };
    run_rounds(config, &status, listener, reason, || apply(config, listener.transport(), &status)).await
}

async fn apply(
    config: &Config,
    transport: &Transport,
    status: &DirectoryStatus,
) -> Round<(ClusterMap, DirectoryStatus)> {
    let members = query_versions(config, transport, status).await;
    let cluster_version = cluster_version(config.cluster_version_max, &members.hellos)?;
    let Some(member) = members.hellos.values().find(|theirs| theirs.directory_status.bootstrapped) else {
        return members.keep_waiting(NO_MEMBER);
    };
    if let Some(why) = obstacle(config, status.directory, &members) {
        return members.keep_waiting(why);
    }
    let (applies, token) = (Some(config.advertise.clone()), config.join.token.clone());
    let hello = Hello { applies, token, wall: clock::wall(), ..query_hello(config, status.clone()) };
    let responses = query_all(config, transport, &config.peers, &hello).await;
    let listing = responses.maps.values().filter(|map| map.is_gateway(config.node.0));
    if let Some(map) = listing.max_by_key(|map| map.version) {
        let initial_members = member.directory_status.initial_members.clone();
        let status = DirectoryStatus { bootstrapped: true, initial_members, cluster_version, ..status.clone() };
        return Ok(ControlFlow::Break((ClusterMap::clone(map), status)));
    }
    match responses.refused() {
        Some(Refused { is_final: true, why }) => Err(StartError::Refused(why)),
        Some(Refused { why, .. }) => {
            responses.keep_waiting(format!("the cluster has not admitted this gateway yet: {why}"))
        }
        None => responses.keep_waiting("the cluster has not confirmed this gateway's admission yet"),
    }
}

/// Asks the configured peers and the join address for their status, without applying.
pub(super) async fn query_versions(config: &Config, transport: &Transport, status: &DirectoryStatus) -> Responses {
    query_each(config, transport, &config.peers, config.join.address.as_ref(), &query_hello(config, status.clone()))
        .await
}

/// Why this node cannot apply with its role yet. An initial member need not apply, and the others may be waiting for its vote.
pub(super) fn obstacle(config: &Config, directory: u64, members: &Responses) -> Option<String> {
    let applies_to = |theirs: &&Hello| {
        theirs.directory_status.bootstrapped
            && theirs.directory_status.initial_members.get(&config.node.0) != Some(&directory)
    };
    // During a raise a member reports the target version, which it may not know itself.
    let version = members
        .hellos
        .values()
        .filter(applies_to)
        .map(|theirs| theirs.directory_status.cluster_version.min(theirs.cluster_version_max))
        .min()?;
    (!version.allows(Feature::Roles)).then(|| {
        format!(
            "the role {} needs cluster version {}, and the cluster is at {version}; see `polder cluster upgrade`",
            config.advertise.role,
            Feature::Roles as u32
        )
    })
}
