//! Files of a data directory that were lost or cut short, and whether other nodes can make up for them.
//!
//! A rebuild begins by discarding what is left of a replica. Where no other node has a replica, the node refuses to start instead, so
//! that it serves everything again once the file is restored.

use super::DataDir;
use crate::error::StartError;
use cluster::{Feature, ShardRecord};
use node::{Boot, worker_of};
use stdx::NodeId;
use storage::log::Recovered;
use storage::{EngineError, EngineFormat, Store};

/// Whether no other node has a replica of a shard. While it moves, the nodes that it comes from still do.
fn is_only_replica(node: NodeId, shard: &ShardRecord) -> bool {
    shard.replicas == [node.0] && !shard.moving
}

impl DataDir {
    /// Whether this node had the only replica of a shard when it last ran.
    #[must_use]
    pub fn has_unreplicated_data(&self, node: NodeId) -> bool {
        self.map_copy().is_some_and(|map| map.shards.values().any(|shard| is_only_replica(node, shard)))
    }

    /// Checks, before the engine is opened, that it exists if the logs show that it once did.
    ///
    /// # Errors
    /// `Damaged` names what is missing.
    pub fn check_engine_exists(&self, logs: &[&Recovered]) -> Result<(), EngineError> {
        // The engine is created before the first record of any log is written.
        let was_created = logs.iter().any(|log| !log.groups.is_empty() || !log.damaged.is_empty());
        if was_created { self.engine_format()?.check_exists(&self.engine()) } else { Ok(()) }
    }

    /// The format that the engine should have. It is fjall's as long as an earlier release may come back.
    #[must_use]
    pub fn preferred_engine_format(&self) -> EngineFormat {
        if self.cluster_version().allows(Feature::TableFiles) { EngineFormat::Tables } else { EngineFormat::Fjall }
    }

    /// The format that the engine has, or gets if there is none.
    ///
    /// # Errors
    /// When its directory cannot be read.
    pub fn engine_format(&self) -> Result<EngineFormat, EngineError> {
        Ok(EngineFormat::of(&self.engine())?.unwrap_or(self.preferred_engine_format()))
    }

    /// Checks that other nodes have replicas of all shards whose log has lost a file or a part of one, and logs such losses.
    ///
    /// # Errors
    /// `DataLost` names the file.
    pub fn check_logs_can_be_rebuilt(
        &self,
        node: NodeId,
        store: &Store,
        boot: &Boot,
        logs: &[&Recovered],
    ) -> Result<(), StartError> {
        let shards = &boot.table.map.shards;
        let has_state = |shard| store.replica(shard).is_some_and(|replica| replica.applied().index > 0);
        for (worker, log) in logs.iter().enumerate() {
            // A replica without state has nothing to lose: that of a node that joins has no log yet.
            let rebuilt = boot.rebuilt.iter().map(|(shard, _)| *shard).filter(|shard| has_state(*shard));
            let mut rebuilt = rebuilt.filter(|shard| worker_of(*shard, logs.len()) == worker).peekable();
            let Some(what) = rebuilt.peek().and_then(|_| self.loss_of_log(worker, log)) else { continue };
            if rebuilt.any(|shard| shards.get(&shard.0).is_some_and(|s| is_only_replica(node, s))) {
                return Err(StartError::DataLost(what));
            }
            tracing::warn!(event = "files-lost", "{what}; its replicas are rebuilt from other nodes");
        }
        Ok(())
    }

    /// What is wrong with a log as a whole. Damage to the records of single shards quarantines only those.
    fn loss_of_log(&self, worker: usize, log: &Recovered) -> Option<String> {
        let directory = self.log(worker);
        if log.groups.is_empty() && log.damaged.is_empty() {
            return Some(format!("the log in {} is missing", directory.display()));
        }
        // The newest: older segments may only seem to be missing because the record of their release went with it.
        let damage = log.damaged.iter().filter(|damage| damage.shard.is_none()).max()?;
        Some(format!("{} is missing, cut short or damaged", directory.join(damage.file_name()).display()))
    }
}
