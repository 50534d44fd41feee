//! Sends an RDB export, as the last thing that a connection does.
//!
//! ```text
//!   for redis-cli        newlines while it waits | $EOF:mark CRLF | the file | mark
//!   for polder export    [total keys, summary, bytes of the file]… | +OK
//! ```
//!
//! An error before the file is a reply. A later one is a reply only in the second form; the first ends without its mark.

use super::Task;
use crate::export::{Export, ExportError, ExportEvent, Exports};
use crate::replication::Stream;
use bytes::Bytes;
use command::Reply;
use gateway::ExportRequest;
use host::clock;
use protocol::resp::{Version, encode};
use redis_connection::PendingExport;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often a blocked write checks whether the export may go on.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// An end mark and a replication ID have twice as many hexadecimal digits.
const ID_BYTES: usize = 20;

/// What the client may be sent next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// A reply.
    BetweenReplies,
    /// Only the rest of what was begun.
    InsideData,
}

impl Task {
    pub(super) async fn send_export(&mut self, PendingExport { request, mut call }: PendingExport) {
        let (client, began) = (self.connection.id(), clock::now());
        tracing::info!(event = "export-started", client, namespace = request.namespace, format = %request.options.target, "export started");
        let mut position = Position::BetweenReplies;
        let outcome = match (self.exports.clone(), &request.replica) {
            (Some(exports), Some(replica)) => {
                self.serve_replica(exports, (&request, replica), &mut call, &mut position).await
            }
            (Some(exports), None) => self.stream_export(exports, &request, None, &mut position).await,
            (None, _) => Err(ExportError::Failed("an export needs a connection to a Redis port".to_owned())),
        };
        let reply = match outcome {
            Ok(()) => Reply::OK,
            Err(error) => {
                // This error names a key.
                let is_private = error.to_string().starts_with(command::export::TARGET_ERROR_CODE);
                let why = if is_private { "the target format cannot hold the data".into() } else { error.to_string() };
                if request.replica.is_some() {
                    tracing::warn!(
                        event = "replica-lost", client, namespace = request.namespace, address = %self.channel.remote_addr(),
                        error = why,
                        "a Redis replica's connection has ended"
                    );
                } else {
                    tracing::warn!(event = "export-failed", client, error = why, "export failed");
                }
                let reply = Reply::Error(error.to_string().replace(['\r', '\n'], " ").into());
                if position == Position::BetweenReplies {
                    // Best effort: the connection closes either way.
                    let _ = timeout(CHECK_INTERVAL, self.write_unchecked(&encoded(&reply))).await;
                }
                reply
            }
        };
        self.connection.finish_export(call, &reply, began);
    }

    /// Sends the file. A replica's `stream` gets the outlines, and starts with the file.
    pub(super) async fn stream_export(
        &mut self,
        exports: Arc<Exports>,
        request: &ExportRequest,
        stream: Option<&Stream>,
        position: &mut Position,
    ) -> Result<(), ExportError> {
        let mark = random_id()?;
        let mut export = self.while_allowed(Export::open(exports, request)).await??;
        let mut has_begun = false;
        loop {
            let event = self.while_allowed(export.next()).await??;
            self.check_export()?;
            stream.map_or(Ok(()), Stream::check)?;
            let is_end = matches!(event, ExportEvent::End);
            let bytes = match event {
                ExportEvent::Outline(outline) => {
                    stream.inspect(|stream| stream.load(&outline));
                    Bytes::from_static(b"\n")
                }
                ExportEvent::Waiting if request.is_chunked => chunk(&export, Bytes::new()),
                ExportEvent::Data(bytes) if request.is_chunked => chunk(&export, bytes),
                ExportEvent::End if request.is_chunked => encoded(&Reply::OK),
                ExportEvent::Waiting if has_begun => continue,
                ExportEvent::Waiting => Bytes::from_static(b"\n"),
                ExportEvent::Data(bytes) if has_begun => bytes,
                ExportEvent::Data(bytes) => {
                    has_begun = true;
                    let has_offsets = request.replica.as_ref().is_some_and(|replica| replica.has_offsets);
                    let stream = stream.inspect(|stream| stream.start()).filter(|_| has_offsets);
                    let status = stream.map(|stream| format!("+FULLRESYNC {} 0\r\n", stream.id)).unwrap_or_default();
                    [status.as_bytes(), b"$EOF:", mark.as_bytes(), b"\r\n", &bytes].concat().into()
                }
                ExportEvent::End => mark.clone().into(),
            };
            *position = Position::InsideData;
            self.write_export(&bytes).await?;
            if is_end {
                tracing::info!(
                    event = "export-finished",
                    client = self.connection.id(),
                    keys = export.summary().keys,
                    "export finished"
                );
                return Ok(());
            }
            if !has_begun {
                *position = Position::BetweenReplies;
            }
        }
    }

    /// Marks the client as active, unless the export has to end.
    pub(super) fn check_export(&mut self) -> Result<(), ExportError> {
        let mailbox = &self.connection.shell().mailbox;
        if mailbox.is_draining() {
            return Err(ExportError::Unavailable("the node is shutting down".to_owned()));
        }
        if mailbox.is_closed() || !self.connection.continue_export() {
            return Err(ExportError::Failed(
                "the client was killed, or has lost its permission or its namespace".to_owned(),
            ));
        }
        Ok(())
    }

    /// Waits for the cluster. The client does not count as idle meanwhile.
    pub(super) async fn while_allowed<T>(&mut self, work: impl Future<Output = T>) -> Result<T, ExportError> {
        let mut work = std::pin::pin!(work);
        loop {
            match timeout(CHECK_INTERVAL, &mut work).await {
                Ok(done) => return Ok(done),
                Err(_) => self.check_export()?,
            }
        }
    }

    pub(super) fn replication_timeout(&self) -> Duration {
        Duration::from_secs(self.connection.shell().node.gateway.settings.value("repl-timeout").parse().unwrap_or(0))
    }

    /// Writes one piece. The client has `repl-timeout` to take it, so a stalled one does not pin the snapshots.
    pub(super) async fn write_export(&mut self, mut bytes: &[u8]) -> Result<(), ExportError> {
        let (limit, began) = (self.replication_timeout(), Instant::now());
        while !bytes.is_empty() {
            match timeout(CHECK_INTERVAL, self.write_some(bytes)).await {
                Ok(Ok(written)) => bytes = &bytes[written..],
                Ok(Err(error)) => return Err(ExportError::Failed(format!("the client is gone: {error}"))),
                Err(_) => self.check_export()?,
            }
            if !bytes.is_empty() && began.elapsed() > limit {
                return Err(ExportError::Failed(format!("the client has stalled for {limit:?} (repl-timeout)")));
            }
        }
        Ok(())
    }

    async fn write_unchecked(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.write_some(bytes).await?..];
        }
        Ok(())
    }

    async fn write_some(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            poll_fn(|cx| self.channel.poll_write_ready(cx)).await?;
            match self.channel.try_write(bytes) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.connection.count_exported(written);
                    return Ok(written);
                }
                Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                Err(e) => return Err(e),
            }
        }
    }
}

/// Random, so that no stored value can end the file early.
pub(super) fn random_id() -> Result<String, ExportError> {
    let random: [u8; ID_BYTES] = host::keys::random().map_err(|error| ExportError::Failed(error.to_string()))?;
    Ok(random.map(|byte| format!("{byte:02x}")).concat())
}

fn chunk(export: &Export, bytes: Bytes) -> Bytes {
    let total = Reply::Integer(export.total_keys().cast_signed());
    encoded(&Reply::Array(vec![total, export.summary().to_reply(), Reply::Bulk(bytes)]))
}

fn encoded(reply: &Reply) -> Bytes {
    let mut out = Vec::new();
    encode(reply, Version::V2, &mut out);
    out.into()
}
