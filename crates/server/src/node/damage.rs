//! What is known to be wrong with the data of this node.

use super::Node;
use std::collections::BTreeMap;
use stdx::ShardId;

impl Node {
    /// Records that a replica here cannot be used.
    pub fn quarantine(&self, shard: ShardId, why: String) {
        tracing::error!(%shard, why, "replica fenced: it is rebuilt from its peers");
        self.quarantined.lock().insert(shard, why);
    }

    /// A fenced replica was rebuilt from its peers.
    pub fn rebuilt(&self, shard: ShardId) {
        tracing::info!(%shard, "replica rebuilt");
        self.quarantined.lock().remove(&shard);
        self.arriving.lock().remove(&shard);
    }

    /// Replicas that cannot be used, and why.
    #[must_use]
    pub fn quarantined(&self) -> BTreeMap<ShardId, String> {
        self.quarantined.lock().clone()
    }

    /// Replicas of a shard were compared, here or elsewhere.
    pub fn record_comparison(&self, shard: ShardId, difference: Option<String>) {
        if let Some(how) = difference {
            tracing::error!(%shard, how, "replicas were compared, and differ");
            self.differences.lock().insert(shard, how);
        } else {
            self.differences.lock().remove(&shard);
        }
    }

    /// How replicas differed that were not found equal since.
    #[must_use]
    pub fn differences(&self) -> BTreeMap<ShardId, String> {
        self.differences.lock().clone()
    }

    /// The engine found that its data is damaged.
    pub fn engine_damaged(&self, why: String) {
        let mut damage = self.engine_damage.lock();
        if damage.is_none() {
            tracing::error!(why, "the engine is damaged: its state is rebuilt when enough other nodes are whole");
            *damage = Some(why);
        }
    }

    /// What the engine found damaged, if anything.
    #[must_use]
    pub fn engine_damage(&self) -> Option<String> {
        self.engine_damage.lock().clone()
    }
}
