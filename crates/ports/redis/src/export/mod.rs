//! RDB exports. The client's node coordinates; any replica of each shard supplies the data.
//!
//! ```text
//!   client ◀─ resp ◀─ Export ── read barrier ──▶ each shard's leader
//!                       └────── ExportStep ────▶ session, on each chosen node: snapshots ─▶ thread ─▶ bounded queue
//! ```
//!
//! Invariants: all snapshots are taken before the first byte is sent. Together they hold every slot exactly once, and every
//! write that was acknowledged before the export began. The footer is written only after every session has ended.

mod coordinator;
mod cut;
mod encoder;
mod piece;
mod placement;
mod session;

pub use coordinator::{Export, ExportEvent};
pub use piece::Outline;

use crate::replication::Streams;
use host::Node;
use parking_lot::Mutex;
use session::SnapshotStream;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::NodeId;
use tokio::sync::Semaphore;

/// Exports that one node sends to its clients at once.
const EXPORTS_MAX: usize = 2;

/// Why an export failed. The text of each variant is the client's error reply.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ExportError {
    /// A node is at its limit.
    #[error("BUSY {0}")]
    Busy(String),
    /// A shard or a node is not available.
    #[error("TRYAGAIN {0}")]
    Unavailable(String),
    /// The target format cannot hold the data.
    #[error("{code} {0}", code = command::export::TARGET_ERROR_CODE)]
    Target(String),
    /// Anything else.
    #[error("ERR {0}")]
    Failed(String),
}

/// The exports that a node takes part in.
pub struct Exports {
    node: Arc<Node>,
    /// The replication streams, each of which begins with an export.
    pub(crate) streams: Streams,
    permits: Arc<Semaphore>,
    /// By the coordinating node and the ID that it chose.
    sessions: Mutex<BTreeMap<(NodeId, u64), Arc<SnapshotStream>>>,
}

impl Exports {
    /// Starts answering the export calls of other nodes. Needs the runtime's context.
    pub fn start(node: &Arc<Node>) -> Arc<Exports> {
        let permits = Arc::new(Semaphore::new(EXPORTS_MAX));
        let exports = Arc::new(Exports {
            node: node.clone(),
            streams: Streams::start(node),
            permits,
            sessions: Mutex::default(),
        });
        node.calls.serve_call(&exports, &piece::SessionStep, async |exports, from, (id, step)| {
            exports.step((from, id), step).await
        });
        exports
    }
}
