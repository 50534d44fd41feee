//! Joins the pieces of an export's sessions into one RDB file.

use super::ExportError::{self, Busy, Failed, Unavailable};
use super::piece::{Outline, Piece};
use super::placement::{SessionHandle, open_sessions};
use super::{EXPORTS_MAX, Exports, session::LEASE};
use bytes::Bytes;
use cluster::ExportStep;
use command::export::ExportSummary;
use gateway::ExportRequest;
use host::{Node, clock};
use state::rdb;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

/// The pause after a read that got no answer.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The export fails when a node has not answered for this long.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(LEASE.as_secs() / 2);

/// What [`Export::next`] yields.
#[derive(Debug)]
pub enum ExportEvent {
    /// There is nothing to send yet.
    Waiting,
    /// For a replica only. All outlines come before the file.
    Outline(Outline),
    /// The next bytes of the file.
    Data(Bytes),
    /// The file is complete.
    End,
}

/// An export in progress. Dropping it releases all snapshots.
pub struct Export {
    node: Arc<Node>,
    /// The sessions that have not ended, in the order of the file.
    sources: VecDeque<Source>,
    /// How many sessions have found that the target can hold their data.
    checked: usize,
    /// Held back until all sessions are checked, so that a client can still be sent an error.
    header: Option<Vec<u8>>,
    is_complete: bool,
    crc: u64,
    total_keys: u64,
    /// The counts of the sessions that have ended, and of the current one.
    ended: ExportSummary,
    current: ExportSummary,
    _permit: OwnedSemaphorePermit,
}

struct Source {
    session: SessionHandle,
    next_piece: u64,
    unreachable_since: Option<Instant>,
}

impl Export {
    /// Takes a snapshot of every shard of the namespace.
    ///
    /// # Errors
    /// A node is at its limit, or a shard stays unavailable.
    pub async fn open(exports: Arc<Exports>, request: &ExportRequest) -> Result<Export, ExportError> {
        let (node, permit) = (exports.node.clone(), exports.permits.clone().try_acquire_owned());
        let permit =
            permit.map_err(|_| Busy(format!("this node is sending {EXPORTS_MAX} exports, which is its limit")))?;
        let sessions = open_sessions(&node, request).await?;
        let created = (clock::wall().0 / 1000).to_string();
        let fields = [("polder-ver", env!("CARGO_PKG_VERSION")), ("ctime", &created)];
        let source = |session| Source { session, next_piece: 0, unreachable_since: None };
        Ok(Export {
            node,
            sources: sessions.into_iter().map(source).collect(),
            checked: 0,
            header: Some(rdb::file_header(request.options.target.format, &fields)),
            is_complete: false,
            crc: 0,
            total_keys: 0,
            ended: ExportSummary::default(),
            current: ExportSummary::default(),
            _permit: permit,
        })
    }

    /// About how many keys the file will have. It is known once there was data.
    pub fn total_keys(&self) -> u64 {
        self.total_keys
    }

    /// The counts so far.
    pub fn summary(&self) -> ExportSummary {
        self.ended.plus(self.current)
    }

    /// Advances by one piece. It returns within seconds, also while the sessions have nothing to send.
    ///
    /// # Errors
    /// The target cannot hold the data, a snapshot cannot be read, or its node is lost. The export is over then.
    pub async fn next(&mut self) -> Result<ExportEvent, ExportError> {
        if self.is_complete {
            return Ok(ExportEvent::End);
        }
        if self.header.is_some() && self.checked < self.sources.len() {
            return self.check().await;
        }
        if let Some(header) = self.header.take() {
            return Ok(self.data(header.into()));
        }
        let Some(source) = self.sources.front_mut() else {
            self.is_complete = true;
            return Ok(ExportEvent::Data(rdb::file_footer(self.crc).into()));
        };
        match source.read(&self.node).await? {
            Piece::Data(bytes, summary) => {
                self.current = summary;
                return Ok(self.data(bytes));
            }
            Piece::End => {
                self.ended = self.ended.plus(std::mem::take(&mut self.current));
                self.sources.pop_front();
            }
            Piece::Pending => {}
            Piece::Checked(_) | Piece::Outline(_) => return Err(out_of_order()),
        }
        Ok(ExportEvent::Waiting)
    }

    async fn check(&mut self) -> Result<ExportEvent, ExportError> {
        match self.sources[self.checked].read(&self.node).await? {
            Piece::Checked(keys) => (self.checked, self.total_keys) = (self.checked + 1, self.total_keys + keys),
            Piece::Pending => {}
            Piece::Outline(outline) => return Ok(ExportEvent::Outline(outline)),
            Piece::Data(..) | Piece::End => return Err(out_of_order()),
        }
        Ok(ExportEvent::Waiting)
    }

    fn data(&mut self, bytes: Bytes) -> ExportEvent {
        self.crc = rdb::crc64(self.crc, &bytes);
        ExportEvent::Data(bytes)
    }
}

fn out_of_order() -> ExportError {
    Failed("a node sent the pieces of an export out of order".to_owned())
}

impl Source {
    /// The next piece. A lost answer counts as `Pending`, and the same piece is asked for again.
    async fn read(&mut self, node: &Arc<Node>) -> Result<Piece, ExportError> {
        let asked = Instant::now();
        let Some(answer) = self.session.send(node, ExportStep::Read(self.next_piece)).await else {
            if self.unreachable_since.get_or_insert(asked).elapsed() > UNREACHABLE_TIMEOUT {
                let holder = self.session.holder.0;
                return Err(Unavailable(format!("node {holder}, which holds a snapshot, has stopped answering")));
            }
            sleep(RETRY_PAUSE).await;
            return Ok(Piece::Pending);
        };
        self.unreachable_since = None;
        self.next_piece += u64::from(!matches!(answer, Ok(Piece::Pending)));
        answer
    }
}
