//! The data directory's part in a start: bootstrapping, joining or returning, and the removal of data that was set aside.

use super::listeners::Entrance;
use cluster::directories::{Ledger, Return, Shards};
use config::Config;
use host::bootstrap::{WaitReason, confirm_identity, decide, inherit};
use host::datadir::{DataDir, Decision, Stage, list_set_aside};
use host::error::StartError;
use host::keys::Unlocked;
use host::{Node, tasks};
use protocol::peer::{DirectoryStatus, Hello};
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

/// How often a node with data that was set aside checks whether the cluster is whole.
const SET_ASIDE_INTERVAL: Duration = Duration::from_secs(2);

/// Why an empty directory is refused, if the node is set to.
const NO_REBUILD: &str = "its data_dir is empty, and join.rebuild is false\n    mount its volume; or, if the node or its \
                          disk is new, start it once with `--set join.rebuild=true`";

/// The data-directory status that this node reports to its peers.
pub(super) fn directory_status(data: &DataDir) -> DirectoryStatus {
    let bootstrapped = data.stage() != Stage::Empty;
    let (directory, initial_members, cluster_version) =
        (data.directory(), data.initial_members().clone(), data.cluster_version());
    DirectoryStatus { directory, bootstrapped, intact: false, initial_members, cluster_version }
}

/// Asks the peers what an empty directory is to be, and saves that. The node may inherit settings.
pub(super) fn begin(
    config: &mut Config,
    data: &mut DataDir,
    unlocked: &mut Unlocked,
    entrance: &Entrance<'_>,
) -> Result<Ledger, StartError> {
    if !config.rebuilds {
        return Err(StartError::Refused(NO_REBUILD.to_owned()));
    }
    let (directory, reason) = (data.directory(), WaitReason::default());
    let inherited =
        entrance.wait(&reason, inherit(config, directory, &entrance.peer, &reason, feature_backup::check_access))??;
    if !inherited.is_empty() {
        *unlocked = Unlocked::open(config, data)?;
    }
    let (decision, joined, cluster_version) =
        entrance.wait(&reason, decide(config, directory, &entrance.peer, &reason))??;
    let action = if matches!(decision, Decision::Bootstrap(_)) { "bootstrap" } else { "join" };
    tracing::info!(
        event = "data-directory-new",
        action,
        cluster_version = cluster_version.0,
        "the data directory is empty"
    );
    data.save_inherited(&inherited)?;
    data.decided(decision, &joined, cluster_version)?;
    Ok(data.ledger().ledger)
}

/// Asks the peers whether a directory with data may take part.
pub(super) fn confirm(
    config: &Config,
    data: &DataDir,
    hello: &mut Hello,
    entrance: &Entrance<'_>,
) -> Result<(Ledger, Option<Return>), StartError> {
    let (found, reason) = (data.ledger(), WaitReason::default());
    (hello.directory_status, hello.joined, hello.incarnation_number) =
        (directory_status(data), data.joined(), data.incarnation_number());
    let returning =
        entrance.wait(&reason, confirm_identity(config, hello, (data, &found), &entrance.peer, &reason))??;
    match &returning {
        Some(Return { kept: Shards::Only(kept), is_rollback, .. }) => tracing::warn!(
            event = "data-directory-returned",
            kept = ?kept,
            is_rollback,
            "this node has run with a later data directory; it keeps its replicas of these shards, and rebuilds the others"
        ),
        Some(_) => tracing::info!(
            event = "data-directory-returned",
            "this node has run with another data directory, which never voted; it keeps all its replicas"
        ),
        None => {}
    }
    Ok((found.ledger, returning))
}

/// Removes redundant data that was set aside, once the cluster is whole. Other such data stays, and is named in the log.
pub(super) async fn remove_set_aside(node: Arc<Node>) {
    let path = node.config.data_dir.clone();
    let folders = tasks::blocking(move || list_set_aside(&path)).await.unwrap_or_default();
    let (redundant, kept): (Vec<_>, Vec<_>) = folders.into_iter().partition(|folder| folder.is_redundant);
    for folder in kept {
        tracing::info!(path = %folder.path.display(), "data that was set aside is kept: it may have writes that the cluster lacks");
    }
    for folder in redundant {
        while !is_whole(&node) {
            tokio::time::sleep(SET_ASIDE_INTERVAL).await;
        }
        let path = folder.path.display().to_string();
        match tasks::blocking(move || folder.remove()).await {
            Ok(()) => tracing::info!(path, "the cluster is whole, and the outdated data that was set aside is removed"),
            Err(error) => tracing::warn!(path, %error, "the outdated data that was set aside could not be removed"),
        }
    }
}

/// Whether all nodes with data are up, every shard has a leader, and this node has all its replicas.
fn is_whole(node: &Node) -> bool {
    let table = node.shared.table();
    node.replicas.directory_status().intact
        && table.map.stateful_nodes().all(|id| node.membership.alive(NodeId(id)))
        && table.shards.values().all(|shard| shard.leader().is_some())
}
