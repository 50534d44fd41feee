//! What the system shard's leader does for a standby: it purges erased data from the nodes' files, and deletes the checkpoint of a
//! standby that has ended. Each round starts from the cluster map, so it may be dropped at any point.

use cluster::{AdminCommand, CheckpointStep, ClusterMap, Control, RestoreChange, RestoreStep, StandbyChange};
use command::Reply;
use erasure::{Pass, PurgeReport, PurgeRequest, Stage, Step};
use erasure_job::Cluster;
use feature_privacy::{LiveCluster, job_shard};
use host::layers::Layers;
use host::{Node, clock, tasks};
use node::purge::has_erasures;
use state::restore::checkpoint::Header;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::ShardId;

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn start(node: &Arc<Node>, layers: &Layers) {
    tasks::spawn_job("standby", &(node.clone(), layers.clone()), async |(node, layers)| {
        let cluster = LiveCluster(node.clone(), layers);
        node.membership.while_leader(job_shard, || tend(&cluster)).await;
    });
}

/// The header of the standby's checkpoint; `None` without a replica of the system shard.
fn checkpoint(node: &Node) -> Option<Header> {
    Header::read(&node.store.replica(ShardId::SYSTEM)?.read()).ok()?
}

/// The age of the standby's data; `None` before its first load is complete.
pub fn lag(node: &Node) -> Option<Duration> {
    let (id, _) = node.shared.table().map.standby()?;
    let header = checkpoint(node).filter(|header| header.restore == id && header.time_ms > 0)?;
    Some(Duration::from_millis(clock::wall().0.saturating_sub(header.time_ms)))
}

async fn tend(cluster: &LiveCluster) {
    let node = &cluster.0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let map = node.shared.table().map.clone();
        if let Some(ended) = checkpoint(node).filter(|header| map.has_restore_ended(header.restore)) {
            ask(node, ShardId::SYSTEM, RestoreStep::Checkpoint(ended.restore, CheckpointStep::Clear)).await;
        }
        if let Some((erased_ms, marks)) = due_purge(node, &map).await
            && purge(cluster, &map, marks).await.is_some()
        {
            let command = AdminCommand::from(RestoreChange::Standby(StandbyChange::Purged(erased_ms)));
            // If this fails, the next round purges again.
            let _ = node.ask_leader(ShardId::SYSTEM, command.into()).await;
        }
    }
}

async fn ask(node: &Node, shard: ShardId, step: RestoreStep) -> Option<Reply> {
    node.ask_leader(shard, Control::Restore(Box::new(step.into()))).await.ok()
}

/// The time of the erasure to purge, and for each shard a log index at which it is applied.
async fn due_purge(node: &Node, map: &ClusterMap) -> Option<(u64, BTreeMap<u32, u64>)> {
    let Some((id, standby)) = map.standby() else {
        let marks = map.shards.iter().map(|(id, shard)| (*id, shard.restored_index));
        return Some((map.unpurged_erasure_ms?, marks.filter(|(_, index)| *index > 0).collect()));
    };
    // A spare shard may still hold what its replacement leaves out.
    if standby.erased_ms <= standby.purged_ms || standby.has_spares {
        return None;
    }
    let (shards, mut marks) = (Vec::from_iter(map.restore_shards(id).map(|(shard, _)| shard)), BTreeMap::new());
    for shard in shards {
        let Reply::Integer(index) = ask(node, shard, RestoreStep::AppliedIndex).await? else { return None };
        marks.insert(shard.0, index.unsigned_abs());
    }
    Some((standby.erased_ms, marks))
}

/// Takes every node through the steps of an erasure's purge. `None` if that has to begin again.
async fn purge(cluster: &LiveCluster, map: &ClusterMap, marks: BTreeMap<u32, u64>) -> Option<()> {
    let standby = map.standby().map(|(id, _)| id);
    let number = u64::from_le_bytes(*cluster.random().ok()?.first_chunk()?).max(1);
    let pass = Pass { number, ids: Vec::new(), map_version: map.version, marks };
    let mut request = PurgeRequest { pass, step: Step::CatchUp };
    for step in [Step::CatchUp, Step::Truncate, Step::Rewrite] {
        request.step = step;
        loop {
            // After a promotion the cluster's own erasures can purge, and a node works on one pass at a time.
            let must_yield = standby.is_none() && has_erasures(&cluster.0.store, Stage::Purging);
            if must_yield || cluster.0.shared.table().map.standby().map(|(id, _)| id) != standby {
                return None;
            }
            let reports = cluster.purge(&request).await;
            if cluster.topology().nodes.iter().all(|node| matches!(reports.get(node), Some(PurgeReport::Done))) {
                break;
            }
            cluster.pause().await;
        }
    }
    Some(())
}
