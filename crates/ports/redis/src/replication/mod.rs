//! Replication streams, by which a Redis or Valkey follows a namespace. The replica's node translates the logs of all its shards.
//!
//! ```text
//!   replica ◀─ socket ◀─ export ◀─ snapshots ── outlines ──┐
//!                     ◀─ Backlog ◀──────────────────── Translator ◀─ a tail for each shard ◀─ its leader's log
//! ```
//!
//! Invariants:
//! - Only applied entries are read, so a replica has no write that the cluster can lose.
//! - Each shard's log is read from the index of its snapshot, without a gap. Whatever breaks that ends the stream for good.

mod backlog;
mod holders;
mod logs;
mod stream;
mod tail;

pub use stream::{Attachment, Stream};

use crate::export::ExportError;
use gateway::ExportRequest;
use host::{Node, clock};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The streams of one node.
const STREAMS_MAX: usize = 4;
/// A replica that is refused, or cannot load its snapshot, asks again at once.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The streams that a node serves, oldest first.
pub struct Streams {
    node: Arc<Node>,
    open: Mutex<Vec<Arc<Stream>>>,
}

impl Streams {
    /// Starts answering other nodes' reads of the logs. Needs the runtime's context.
    pub fn start(node: &Arc<Node>) -> Streams {
        node.calls.serve_call(node, &logs::ReadLog, async |node, _, request| logs::serve(node, request).await);
        Streams { node: node.clone(), open: Mutex::default() }
    }

    /// Begins a stream, in place of the oldest one without a replica if the node is at its limit. When it returns, the logs are held, and
    /// the snapshots can be taken.
    ///
    /// # Errors
    /// The node is at its limit.
    pub async fn open(&self, request: &ExportRequest, id: String) -> Result<Attachment, ExportError> {
        let has_just_failed =
            |stream: &Arc<Stream>| !stream.is_attached() && clock::now().since(stream.opened_at) < RETRY_PAUSE;
        let is_retry = self.open.lock().iter().any(has_just_failed);
        if is_retry {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let attachment = {
            let mut open = self.open.lock();
            open.retain(|stream| stream.check().is_ok());
            if open.len() >= STREAMS_MAX {
                let busy =
                    || ExportError::Busy(format!("this node has {STREAMS_MAX} Redis replicas, which is its limit"));
                let unused = open.iter().position(|stream| !stream.is_attached()).ok_or_else(busy)?;
                open.remove(unused).end("another replica has taken its place");
            }
            let attachment = Stream::open(&self.node, request, id);
            open.push(attachment.stream.clone());
            attachment
        };
        tail::hold_logs(&attachment.stream).await;
        host::tasks::spawn("replication", tail::supervise(attachment.stream.clone()));
        Ok(attachment)
    }

    /// Continues the stream that the request names, if it still has the bytes that the replica lacks.
    pub fn resume(&self, request: &ExportRequest) -> Option<Attachment> {
        let (id, offset) = request.replica.as_ref()?.position.as_ref()?;
        let open = self.open.lock();
        open.iter().find(|stream| stream.id == *id && stream.namespace == request.namespace)?.attach(*offset)
    }
}
