//! This node's part in the purge of an erasure: `node::purge` over the real threads and files.

use super::Node;
use crate::datadir::damaged_engines;
use erasure::{PurgeReport, PurgeRequest};
use node::purge::{Purger, Shell};
use node::{ConsensusInput, StateInput};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use stdx::ShardId;
use storage::log::LogReader;

/// The topic of the reports that drive a purge.
pub const PURGE_TOPIC: &str = "purge";

/// What a node keeps for purges.
#[derive(Debug, Default)]
pub struct Purging {
    purger: Mutex<Purger>,
    wants_flush: AtomicBool,
}

impl Purging {
    /// Whether a purge has asked for a flush since the last call.
    pub fn take_flush_request(&self) -> bool {
        self.wants_flush.swap(false, Relaxed)
    }
}

impl Node {
    /// Works towards a step of a purge.
    pub async fn purge(self: Arc<Self>, request: PurgeRequest) -> PurgeReport {
        let busy = || PurgeReport::Pending("finish a slow step of its purge".to_owned());
        let work = move || {
            let (mut purger, map) = (self.purging.purger.try_lock()?, self.shared.table().map.clone());
            Some(purger.advance(&request, &map, &self.store, &mut NodeShell(&self)))
        };
        tokio::task::spawn_blocking(work).await.ok().flatten().unwrap_or_else(busy)
    }
}

struct NodeShell<'a>(&'a Node);

impl Shell for NodeShell<'_> {
    fn log_starts(&self) -> Vec<(ShardId, u64)> {
        self.0.backups.logs.get().into_iter().flatten().flat_map(LogReader::starts).collect()
    }

    fn flush(&mut self) {
        self.0.purging.wants_flush.store(true, Relaxed);
    }

    fn truncate(&mut self, shard: ShardId, mark: u64) {
        self.0.send_to_state(shard, StateInput::Flushed);
        self.0.send_to_consensus(shard, ConsensusInput::Truncate(shard, mark));
    }

    fn purge_logs(&mut self, pass: u64) -> bool {
        self.0.workers.iter().for_each(|worker| worker.purge_wanted.store(pass, Relaxed));
        self.0.workers.iter().all(|worker| worker.purged.load(Relaxed) == pass)
    }

    fn purge_rest(&mut self) -> Result<(), String> {
        let node = self.0;
        node.gateway.forget_logged_commands();
        if node.config.is_gateway() {
            return Ok(());
        }
        let failed = |error| format!("delete an engine that was set aside: {error}");
        for path in damaged_engines(&node.config.data_dir).map_err(failed)? {
            if !node.standing().whole {
                return Err("rebuild its replicas, so that the engine that was set aside can be deleted".to_owned());
            }
            std::fs::remove_dir_all(&path).map_err(failed)?;
            std::fs::File::open(&node.config.data_dir).and_then(|directory| directory.sync_all()).map_err(failed)?;
            tracing::warn!(path = %path.display(), "deleted an engine that was set aside, for an erasure");
        }
        Ok(())
    }
}
