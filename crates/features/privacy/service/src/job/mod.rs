//! Runs the job of erasures on the leader of the system shard, and gives it access to the cluster.

pub mod legal_holds;
mod purging;

pub use purging::Purging;

use bytes::Bytes;
use cluster::{ClusterMap, Control, ErasureMessage, Feature};
use command::Reply;
use erasure::{Coverage, Erasure, PurgeReport, PurgeRequest, Stage, Subject};
use erasure_job::{Cluster, Leaders, Topology, Worker};
use feature_backup::shred_subjects;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use host::layers::Layers;
use host::{Node, system_event, tasks};
use layer::idempotency;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, ShardId};

/// The time between two looks at a stage's queue, and between two questions to a shard or a node that is not done.
pub const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn start(node: &Arc<Node>, layers: &Layers) -> Arc<Purging> {
    tasks::spawn_job("pseudonyms", node, learn_pseudonym_key);
    tasks::spawn_job("erasures", &(node.clone(), layers.clone()), async |(node, layers)| {
        let cluster = LiveCluster(node.clone(), layers);
        node.membership
            .while_leader(job_shard, || join_all(Stage::OPEN.map(|stage| cluster.work(stage))).map(drop))
            .await;
    });
    tasks::spawn_job("legal-holds", node, async |node| legal_holds::store_key_after_upgrade(&node).await);
    Purging::start(node)
}

/// Once the cluster has a privacy rule, fetches the key with which this node replaces subjects in key names.
async fn learn_pseudonym_key(node: Arc<Node>) {
    loop {
        if !node.shared.table().map.privacy.rules.is_empty()
            && let Ok(key) = crate::pseudonym_key(&node).await
        {
            return node.gateway.audit.set_pseudonym_key(key);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The shard whose leader runs erasures, once the cluster version allows them.
pub fn job_shard(map: &ClusterMap) -> Option<ShardId> {
    map.cluster_version.allows(Feature::Privacy).then_some(ShardId::SYSTEM)
}

/// The cluster as one node reaches it.
pub struct LiveCluster(pub Arc<Node>, pub Layers);

/// The leaders of the shards, as one node reaches them.
pub struct Shards<'a>(pub &'a Node);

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

impl Leaders for Shards<'_> {
    async fn ask(&self, shard: u32, message: Bytes) -> Result<Bytes, String> {
        match self.0.ask_leader(ShardId(shard), Control::Erasure(ErasureMessage(message))).await {
            Ok(Reply::Bulk(answer)) => Ok(answer),
            Ok(Reply::Error(why)) => Err(why.trim_start_matches("ERR ").to_owned()),
            Ok(_) => Err("a malformed answer".to_owned()),
            Err(fault) => Err(fault.to_string()),
        }
    }
}

impl Leaders for LiveCluster {
    async fn ask(&self, shard: u32, message: Bytes) -> Result<Bytes, String> {
        Shards(&self.0).ask(shard, message).await
    }
}

impl Cluster for LiveCluster {
    fn topology(&self) -> Topology {
        erasure_job::topology(&self.0.shared.table().map)
    }

    fn is_reachable(&self, node: u64) -> bool {
        NodeId(node) == self.0.id || self.0.membership.alive(NodeId(node))
    }

    fn is_held(&self, subject: &Subject) -> bool {
        !legal_holds::find(&self.0.shared.table().map, &self.0.gateway.users.get(), subject).is_empty()
    }

    fn name(&self) -> String {
        self.0.config.cluster.clone()
    }

    fn random(&self) -> Result<[u8; 32], String> {
        host::keys::random().map_err(|error| format!("random bytes: {error}"))
    }

    fn targets(&self) -> Vec<privacy::Target> {
        let map = self.0.shared.table().map.clone();
        map.privacy.targets(&map.namespaces, &map.shards)
    }

    async fn drop_responses(&self, namespace: Option<&str>) -> Result<Coverage, String> {
        let map = self.0.shared.table().map.clone();
        let is_records = |(_, record): &(_, &cluster::NamespaceRecord)| record.layout == cluster::Layout::Coordination;
        let Some((id, _)) = map.namespace(idempotency::NAMESPACE).filter(is_records) else {
            return Ok(Coverage::default());
        };
        let records = self.1.find(idempotency::NAMESPACE).ok_or("their namespace is not ready")?;
        // A namespace that was deleted meanwhile has no number. No other's responses must go for it.
        let owner = namespace.map(|name| map.namespace(name).map_or(u32::MAX, |(id, _)| id));
        let what = "The stored responses of idempotent requests";
        match idempotency::drop_responses(&records.keyspace(), owner).await {
            Ok(()) => {}
            Err(error) if error.is_denial() => {
                let why = format!("{what}: their namespace has etcd users of its own.");
                return Ok(Coverage { covered: Vec::new(), not_covered: vec![why] });
            }
            Err(error) => return Err(error.to_string()),
        }
        let is_backed_up = !map.backups.destinations().is_empty();
        let in_backups =
            is_backed_up.then(|| format!("{what} in backups of the namespace {}.", map.namespaces[&id].name));
        Ok(Coverage { covered: vec![format!("{what}.")], not_covered: Vec::from_iter(in_backups) })
    }

    async fn shred(&self, subjects: &[Subject]) -> Result<Coverage, String> {
        shred_subjects(&self.0, subjects).await
    }

    async fn purge(&self, request: &PurgeRequest) -> BTreeMap<u64, PurgeReport> {
        let reports = self.0.calls.gather(&purging::PURGE, request).await.reports;
        reports.into_iter().map(|(node, report)| (node.0, report)).collect()
    }

    async fn pause(&self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn certified(&self, erasures: &[Erasure]) {
        for Erasure { id, pseudonym, namespace, .. } in erasures {
            let event = system_event("certify-erasure").in_namespace(namespace.as_deref().unwrap_or_default());
            self.0.audit.record(event.with_key(pseudonym).with_detail(format!("erasure {id}")));
            tracing::info!(event = "erasure-certified", erasure = id, "certified an erasure");
        }
    }
}
