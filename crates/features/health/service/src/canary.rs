//! The canary: a request of a few kB that takes a client's way to a shard's leader, and returns once a majority follows that leader.

use crate::Health;
use crate::streak::Streak;
use bytes::Bytes;
use cluster::Control;
use command::Reply;
use diagnosis::{Cause, Symptom};
use host::admin::obstacle;
use host::{Node, clock};
use std::time::Duration;
use stdx::{Mono, Rng, ShardId};

/// Several packets.
const PAYLOAD_BYTES: usize = 4 * 1024;
/// How many election timeouts an answer may take.
const TIMEOUTS_MAX: u32 = 3;

/// The results of the latest canaries.
#[derive(Debug, Default)]
pub struct Canary {
    has_passed: bool,
    failures: Streak,
    /// Counts the failures, to try another shard after each.
    turn: usize,
    error: String,
}

impl Canary {
    /// Whether the latest one has passed, and a failure that has lasted.
    pub fn report(&self, now: Mono) -> (bool, Option<Symptom>) {
        let symptom = || Symptom { cause: Cause::Canary, text: format!("fails its own requests: {}", self.error) };
        (self.has_passed, self.failures.has_lasted(now).then(symptom))
    }
}

/// Sends one canary. Returns whether it has failed.
pub async fn send(health: &Health) -> bool {
    let (node, began) = (&health.node, clock::now());
    let result = match choose_shard(health) {
        Some(shard) => Some(echo(node, shard, began).await),
        None => None,
    };
    let has_failed = matches!(result, Some(Err(_)));
    let mut canary = health.canary.lock();
    (canary.has_passed, canary.turn) = (result == Some(Ok(())), if has_failed { canary.turn + 1 } else { 0 });
    canary.failures.record(has_failed, began);
    canary.error = result.and_then(Result::err).unwrap_or_default();
    has_failed
}

/// The system shard, unless it has failed or is known to be unavailable. One busy shard must not fail the canary.
fn choose_shard(health: &Health) -> Option<ShardId> {
    let (node, table, links) = (&health.node, health.node.shared.table(), health.links.lock());
    let available = table.serving().filter(|shard| obstacle(node, &table, shard).is_none());
    let safe = available.filter(|shard| shard.leader().is_some_and(|leader| !links.may_drop_large_packets(leader)));
    let shards: Vec<ShardId> = safe.map(|shard| shard.id).take(health.canary.lock().turn + 1).collect();
    shards.get(health.canary.lock().turn.checked_rem(shards.len())?).copied()
}

async fn echo(node: &Node, shard: ShardId, now: Mono) -> Result<(), String> {
    // Random bytes, which a link cannot compress.
    let mut rng = Rng::new(now.0);
    let payload = Bytes::from_iter((0..PAYLOAD_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()));
    let limit: Duration = TIMEOUTS_MAX * node.config.raft.election_timeout;
    match tokio::time::timeout(limit, node.ask_leader(shard, Control::Echo(payload.clone()))).await {
        Ok(Ok(Reply::Bulk(echoed))) if echoed == payload => Ok(()),
        Ok(Ok(_)) => Err(format!("the leader of {shard} returns other bytes than it was sent")),
        Ok(Err(fault)) => Err(format!("{shard} answers: {fault}")),
        Err(_) => Err(format!("the leader of {shard} does not answer within {}", stdx::show_span(limit))),
    }
}
