//! The cluster version (`cluster::ClusterVersion`) on this node: checking peers against it, persisting it in the data directory,
//! and acknowledging an upgrade.

use crate::Node;
use crate::datadir::save_cluster_version;
use crate::error::StartError;
use crate::link::LinkError;
use cluster::{AdminCommand, ClusterVersion};
use protocol::peer::Hello;

use std::sync::Arc;
use std::time::Duration;

/// How often a node checks whether an upgrade waits for its acknowledgement.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Checks that a peer's release supports the cluster version.
    ///
    /// # Errors
    /// `Outdated`, with the details for the log.
    pub(crate) fn check_peer_version(&self, theirs: &Hello) -> Result<(), LinkError> {
        // A node that applies to join must also support the target of an upgrade in progress.
        let applies = theirs.applies.is_some();
        let level = if applies {
            self.replicas.directory_status().cluster_version
        } else {
            self.shared.table().map.cluster_version
        };
        if theirs.cluster_version_max >= level {
            Ok(())
        } else {
            Err(LinkError::Outdated { node: theirs.node, cluster_version_max: theirs.cluster_version_max, level })
        }
    }

    /// Persists a cluster version before any of its features is used here. Returns whether that succeeded.
    pub(crate) fn persist_version(&self, level: ClusterVersion) -> bool {
        let cluster_version_max = self.config.cluster_version_max;
        if level > cluster_version_max {
            self.lifecycle.fail(StartError::Outdated { level, cluster_version_max }.to_string());
            return false;
        }
        // A gateway has no data directory. Its release is checked each time it joins.
        if self.config.is_gateway() {
            return true;
        }
        let noted = save_cluster_version(&self.config.data_dir, level);
        if let Err(error) = &noted {
            tracing::warn!(%error, cluster_version = level.0, "the cluster version could not be saved; it is tried again");
        }
        noted.is_ok()
    }

    /// The version that the cluster waits for this node to acknowledge, if this release supports it.
    fn unacknowledged_version(&self) -> Option<ClusterVersion> {
        self.shared.table().map.unacknowledged_version(self.id.0, self.config.cluster_version_max)
    }

    /// Persists a version, then acknowledges it to the cluster. Blocks on the disk.
    fn acknowledge_version(&self, level: ClusterVersion) {
        let is_noted = {
            let _one_at_a_time = self.membership.adopting.lock();
            self.persist_version(level)
        };
        if is_noted {
            self.with_wakes(|wakes| {
                self.send_admin_command(&AdminCommand::AcknowledgeVersion { node: self.id.0, level }, wakes)
            });
        }
    }
}

/// Acknowledges the target version of an upgrade, repeatedly until the cluster map records it.
pub async fn acknowledge_versions(node: Arc<Node>) {
    loop {
        tokio::time::sleep(ACKNOWLEDGE_INTERVAL).await;
        if let Some(level) = node.unacknowledged_version() {
            let node = node.clone();
            // A failed attempt is repeated in the next iteration.
            crate::tasks::blocking(move || node.acknowledge_version(level)).await;
        }
    }
}
