//! The part of a plan that one shard needs.

use crate::Plan;
use stdx::ShardId;

impl Plan {
    /// A plan that replays only this shard, to the same state. [`Plan::bytes`] stays that of the whole.
    #[must_use]
    pub fn only(&self, shard: ShardId) -> Plan {
        let mut plan = self.clone();
        plan.shards.retain(|planned| planned.id == shard);
        plan.chunks.retain(|chunk| chunk.shard == shard.0);
        plan.logs.retain(|log| log.spans.contains_key(&shard.0));
        plan
    }
}
