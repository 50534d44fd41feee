//! Runs the job of erasures on the leader of the system shard, and gives it access to the cluster.

pub mod legal_holds;
mod purging;

pub use purging::Purging;

use bytes::Bytes;
use cluster::{ClusterMap, Control, ErasureMessage, Feature};
use command::Reply;
use erasure::job::{Cluster, Topology, Worker};
use erasure::{Coverage, Erasure, PurgeReport, PurgeRequest, Stage, Subject};
use feature_backup::shred_subjects;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use host::{Node, system_event, tasks};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, ShardId};

/// The time between two looks at a stage's queue, and between two questions to a shard or a node that is not done.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn start(node: &Arc<Node>) -> Arc<Purging> {
    tasks::spawn_job("erasures", node, async |node| {
        let cluster = LiveCluster(node.clone());
        node.while_leader(job_shard, || join_all(Stage::OPEN.map(|stage| cluster.work(stage))).map(drop)).await;
    });
    tasks::spawn_job("legal-holds", node, async |node| legal_holds::store_key_after_upgrade(&node).await);
    Purging::start(node)
}

/// The shard whose leader runs erasures, once the cluster version allows them.
pub fn job_shard(map: &ClusterMap) -> Option<ShardId> {
    map.cluster_version.allows(Feature::Privacy).then_some(ShardId::SYSTEM)
}

/// The cluster as one node reaches it.
pub struct LiveCluster(pub Arc<Node>);

impl LiveCluster {
    async fn work(&self, stage: Stage) {
        let mut worker = Worker::new(self, stage);
        loop {
            if node::purge::has_erasures(&self.0.store, stage) {
                worker.round().await;
            }
            self.pause().await;
        }
    }
}

impl Cluster for LiveCluster {
    fn topology(&self) -> Topology {
        node::purge::topology(&self.0.shared.table().map)
    }

    fn is_reachable(&self, node: u64) -> bool {
        NodeId(node) == self.0.id || self.0.alive(NodeId(node))
    }

    fn is_held(&self, subject: &Subject) -> bool {
        legal_holds::find(&self.0.shared.table().map, &self.0.gateway.users.get(), subject).is_some()
    }

    fn name(&self) -> String {
        self.0.config.cluster.clone()
    }

    fn random(&self) -> Result<[u8; 32], String> {
        host::keys::random().map_err(|error| format!("random bytes: {error}"))
    }

    async fn ask(&self, shard: u32, message: Bytes) -> Result<Bytes, String> {
        match self.0.ask_leader(ShardId(shard), Control::Erasure(ErasureMessage(message))).await {
            Ok(Reply::Bulk(answer)) => Ok(answer),
            Ok(Reply::Error(why)) => Err(why.trim_start_matches("ERR ").to_owned()),
            Ok(_) => Err("a malformed answer".to_owned()),
            Err(fault) => Err(fault.to_string()),
        }
    }

    fn targets(&self) -> Vec<privacy::Target> {
        self.0.shared.table().map.privacy_targets()
    }

    async fn shred(&self, subjects: &[Subject]) -> Result<Coverage, String> {
        shred_subjects(&self.0, subjects).await
    }

    async fn purge(&self, request: &PurgeRequest) -> BTreeMap<u64, PurgeReport> {
        let reports = self.0.gather(&purging::PURGE, request).await.reports;
        reports.into_iter().map(|(node, report)| (node.0, report)).collect()
    }

    async fn pause(&self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn certified(&self, erasures: &[Erasure]) {
        for Erasure { id, pseudonym, .. } in erasures {
            self.0.audit(system_event("certify-erasure").with_key(pseudonym).with_detail(format!("erasure {id}")));
            tracing::info!(event = "erasure-certified", erasure = id, "certified an erasure");
        }
    }
}
