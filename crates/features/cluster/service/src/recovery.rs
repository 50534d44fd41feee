//! A node's part in `polder cluster recover`.

use api::{Error, ErrorCode, ForceLeaders, LeaderProbe};
use cluster::Refusal;
use host::Node;

use cluster::recovery::Logs;
use command::Fault;
use node::ConsensusInput;
use std::collections::BTreeSet;
use stdx::ShardId;

/// Where the logs of the intact replicas end.
pub fn logs(node: &Node) -> Logs {
    let table = node.shared.table();
    let intact = table.shards.values().filter(|shard| shard.local.is_some() && !shard.is_quarantined());
    intact.map(|shard| (shard.id.0, shard.log_end())).collect()
}

/// The replicas of these shards make themselves the only voters, unless they find a leader.
pub async fn force_leaders(node: &Node, shards: BTreeSet<u32>) {
    // Recovery must be possible without a majority. The record then stays queued until there is a leader.
    let _ = node.audit.record_start().await;
    let table = node.shared.table();
    for shard in shards.into_iter().map(ShardId).filter(|shard| table.shards.contains_key(shard)) {
        tracing::warn!(event = "leader-forced", %shard, "an operator makes this shard continue without its majority; writes may be lost");
        node.send_to_consensus(shard, ConsensusInput::ForceSoleVoter(shard));
    }
}

/// Succeeds if a shard has a leader with a majority. An idle leader may not have noticed that it lost its majority, but without one
/// it answers no ping.
pub async fn probe_leader(node: &Node, shard: u32) -> Result<(), Fault> {
    node.ask_leader(ShardId(shard), cluster::Control::Ping).await.map(drop)
}

/// [`force_leaders`] for shards that must exist.
pub async fn force(node: &Node, ForceLeaders { shards }: ForceLeaders) -> Result<(), Error> {
    shards.iter().try_for_each(|shard| check_shard(node, *shard))?;
    force_leaders(node, shards.into_iter().collect()).await;
    Ok(())
}

/// [`probe_leader`] for a shard that must exist. The probe changes nothing, so it is always safe to retry.
pub async fn probe(node: &Node, LeaderProbe { shard }: LeaderProbe) -> Result<(), Error> {
    check_shard(node, shard)?;
    let no_leader = |fault| Error::new(ErrorCode::Unavailable, format!("no leader of shard {shard} answers: {fault}"));
    probe_leader(node, shard).await.map_err(no_leader)
}

fn check_shard(node: &Node, shard: u32) -> Result<(), Error> {
    if node.shared.table().map.shards.contains_key(&shard) { Ok(()) } else { Err((&Refusal::NoShard(shard)).into()) }
}
