//! Which keys the node's files are under, and the end of a rewrite: the log and the engine replace their files by themselves, and
//! when they are done the old data keys are dropped.

use super::Node;
use crate::datadir::damaged_engines;
use encryption::{KeyId, Keys as _, MasterKey};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

impl Node {
    /// The current master key, then the previous ones. Empty without `encryption.key`. A rotation changes them, so do not keep them.
    #[must_use]
    pub fn master_keys(&self) -> Vec<Arc<dyn MasterKey>> {
        self.keys.master_keys()
    }

    /// Bytes of the logs and of the engine, by the data key that they need.
    #[must_use]
    pub fn bytes_by_key(&self) -> BTreeMap<KeyId, u64> {
        let mut total = self.store.engine().bytes_by_key();
        for (key, bytes) in self.workers.iter().flat_map(|worker| worker.log_bytes_by_key.lock().clone()) {
            *total.entry(key).or_default() += bytes;
        }
        total
    }

    /// Drops the old keys once nothing needs them. Blocks on the disk.
    fn finish_rewrite(&self) -> io::Result<()> {
        let Some(active) = self.keys.active().map(|key| key.id) else { return Ok(()) };
        if self.store.engine().bytes_by_key().keys().any(|key| *key != active) {
            self.store.engine().compact();
            return Ok(());
        }
        // A log that has reported nothing yet lists no key.
        if !self.workers.iter().all(|worker| worker.log_bytes_by_key.lock().keys().eq([&active])) {
            return Ok(());
        }
        // An engine that was set aside cannot be rewritten. It is kept until its replicas have been rebuilt.
        for path in damaged_engines(&self.config.data_dir)? {
            if !self.standing().whole {
                return Ok(());
            }
            std::fs::remove_dir_all(&path)?;
            tracing::warn!(
                path = %path.display(),
                "deleted an engine that was set aside, because the active data key does not cover it"
            );
        }
        if self.keys.drop_keys_before(active)? {
            tracing::info!(
                event = "files-reencrypted",
                data_key = active.0,
                "all files are encrypted with the active data key"
            );
        }
        Ok(())
    }
}

/// Follows each rewrite to its end.
pub async fn finish_rewrites(node: Arc<Node>) {
    while let Some(ring) = node.keys.ring() {
        if ring.rewriting {
            let node = node.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || node.finish_rewrite()).await {
                tracing::warn!(%error, "the old data keys could not be dropped; it is tried again");
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
