//! The metrics that are read from the engine's tables. A scrape leaves them out rather than wait for a stalled read.

use super::{groups, storage};
use host::{Node, tasks};
use std::sync::Arc;
use std::time::Duration;
use telemetry::Registry;
use tokio::sync::Mutex;

/// Well below the scrape timeout of Prometheus, which is 10 s by default.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Lets one scrape read at a time, so that a stalled disk holds only one thread.
#[derive(Default)]
pub(crate) struct DiskReads(Arc<Mutex<()>>);

impl DiskReads {
    pub(super) async fn collect(&self, node: &Arc<Node>, metrics: &mut Registry) {
        let read = async {
            let (turn, node) = (self.0.clone().lock_owned().await, node.clone());
            tasks::blocking(move || {
                let _turn = turn;
                let sizes = (!node.config.is_gateway()).then(|| node.replicas.bytes_by_namespace());
                (sizes, groups::read(&node))
            })
            .await
        };
        let Ok((sizes, backlogs)) = tokio::time::timeout(WAIT_MAX, read).await else { return };
        if let Some(sizes) = sizes {
            storage::namespace_sizes(node, sizes, metrics);
        }
        groups::collect(backlogs, metrics);
    }
}
