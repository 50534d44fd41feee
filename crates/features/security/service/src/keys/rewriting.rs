//! The end of a rewrite: the log and the engine replace their files by themselves, and when they are done the old data keys are dropped.

use encryption::Keys as _;
use host::datadir::damaged_engines;
use host::{Node, tasks};
use std::io;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// Drops the old keys once nothing needs them. Blocks on the disk.
fn finish_rewrite(node: &Node) -> io::Result<()> {
    let Some(active) = node.keys.active().map(|key| key.id) else { return Ok(()) };
    if node.store.engine().bytes_by_key().keys().any(|key| *key != active) {
        node.store.engine().compact();
        return Ok(());
    }
    // A log that has reported nothing yet lists no key.
    if !node.workers.iter().all(|worker| worker.log_bytes_by_key.lock().keys().eq([&active])) {
        return Ok(());
    }
    // An engine that was set aside cannot be rewritten. It is kept until its replicas have been rebuilt.
    for path in damaged_engines(&node.config.data_dir)? {
        if !node.replicas.directory_status().intact {
            return Ok(());
        }
        std::fs::remove_dir_all(&path)?;
        tracing::warn!(
            path = %path.display(),
            "deleted an engine that was set aside, because the active data key does not cover it"
        );
    }
    if node.keys.drop_keys_before(active)? {
        tracing::info!(
            event = "files-reencrypted",
            data_key = active.0,
            "all files are encrypted with the active data key"
        );
    }
    Ok(())
}

/// Follows each rewrite to its end.
pub async fn finish_rewrites(node: Arc<Node>) {
    while let Some(ring) = node.keys.ring() {
        if ring.rewriting {
            let node = node.clone();
            if let Err(error) = tasks::blocking(move || finish_rewrite(&node)).await {
                tracing::warn!(%error, "the old data keys could not be dropped; it is tried again");
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
