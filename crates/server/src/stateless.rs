//! Starting and stopping a gateway node. It has no data directory, log or workers; its map and users live in memory, and it forwards every
//! request that needs a replica.

use super::assembly::{entropy, new_hello, new_node, serve};
use super::listeners::Entrance;
use super::{Server, Signals};
use cluster::AdminCommand;
use config::Config;
use host::bootstrap::{WaitReason, inherit, join_as_gateway};
use host::datadir::SharedDisk;
use host::error::StartError;
use host::keys::NodeKeys;
use host::{Node, clock};
use node::{Origin, boot};
use protocol::peer::Hello;
use std::sync::Arc;
use std::time::Duration;
use storage::{MemEngine, Store, StoreOptions};
use tokio::runtime::Runtime;

/// How long a stopping gateway waits for its removal. Without an answer, the planner removes it later.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Joins the cluster and starts serving. Signals end the wait for admission.
pub(super) fn start(mut config: Config, runtime: Runtime, signals: &Signals) -> Result<Server, StartError> {
    config.workers = 0;
    let keys = NodeKeys::without_ring(&config.encryption).map_err(|error| StartError::Failed(error.to_string()))?;
    let entrance = Entrance::open(&runtime, &config, signals)?;
    let reason = WaitReason::default();
    let directory = entropy() | 1;
    entrance
        .wait(&reason, inherit(&mut config, directory, &entrance.peer, &reason, feature_backup::check_access))??;
    let (map, directory_status) =
        entrance.wait(&reason, join_as_gateway(&config, directory, &entrance.peer, &reason))??;
    let store = Store::open(Arc::new(MemEngine::new()), StoreOptions::default())?;
    let table = boot::<SharedDisk>((config.node, 0), Arc::new(map), &store, &[], Origin::Existing, clock::now())?.table;
    assert!(store.replicas().is_empty(), "the cluster map gives a gateway no replica");
    let hello = Hello { map_version: table.map.version, ..new_hello(&config) };
    let listeners = entrance.listen()?;
    let node =
        new_node(config, table, Vec::new(), &store, directory_status, listeners.peer.transport(), Arc::new(keys))?;
    Ok(serve(runtime, node, hello, None, listeners))
}

/// Removes this gateway from the cluster map. Its peers close their links as a result, so its clients must have been answered.
pub(super) async fn leave(node: &Node) {
    let remove = AdminCommand::RemoveNode { node: node.id.0 };
    let left = async {
        tokio::select! {
            // Checked first: after a refusal the number may belong to another process.
            biased;
            _ = node.lifecycle.ended() => {}
            // The answer can be lost with the link; the new map or a peer's handshake then confirms the removal.
            () = async {
                if node.run_admin_command(&remove).await.is_err() {
                    std::future::pending::<()>().await;
                }
            } => {}
        }
    };
    if tokio::time::timeout(LEAVE_TIMEOUT, left).await.is_err() {
        tracing::warn!("this gateway's removal was not confirmed; the cluster removes it after placement.repair_after");
    }
}
