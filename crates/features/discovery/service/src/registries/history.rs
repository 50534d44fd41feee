//! Compacts a registry's history before it fills the namespace's quota. Consul's clients can neither read history nor compact it.

use host::layers::LayerNamespace;
use host::tasks;
use layer::Consistency;
use std::time::Duration;
use tokio::time::sleep;

/// The time between two checks, and the time that other nodes have to read the latest events.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs on the namespace's leader. It compacts while the namespace is more than half full.
pub(super) async fn compact(namespace: LayerNamespace) {
    let mut compacted = 0;
    loop {
        sleep(INTERVAL).await;
        let measured = namespace.clone();
        if tasks::blocking(move || measured.stored_bytes()).await > Some(namespace.quota_bytes() / 2)
            && let Err(error) = compact_since(&namespace, &mut compacted).await
        {
            tracing::debug!(%error, "the registry's history could not be compacted");
        }
    }
}

async fn compact_since(namespace: &LayerNamespace, compacted: &mut i64) -> Result<(), layer::Error> {
    let keyspace = namespace.keyspace();
    if keyspace.revision(Consistency::Eventual).await? > *compacted {
        let mark = keyspace.mark_history().await?;
        sleep(INTERVAL).await;
        keyspace.compact(mark).await?;
        *compacted = mark;
    }
    Ok(())
}
