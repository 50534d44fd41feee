//! Serves a Redis replica, as the last thing that a connection does.
//!
//! ```text
//!   PSYNC    +FULLRESYNC id 0 | the export | after the first REPLCONF ACK: commands
//!            +CONTINUE | commands
//!   SYNC     the export | after the first REPLCONF ACK: commands
//! ```

use super::Task;
use super::export::{CHECK_INTERVAL, Position, random_id};
use crate::export::{ExportError, Exports};
use crate::replication::Attachment;
use bytes::BytesMut;
use command::Reply;
use futures_util::FutureExt as _;
use gateway::{Call, ExportRequest, ExternalReplica, ReplicaRequest};
use host::clock;
use protocol::resp::Decoder;
use std::future::poll_fn;
use std::sync::Arc;
use stdx::Mono;
use tokio::io::ReadBuf;
use tokio::time::sleep;

/// A replica sends only acknowledgements, so more than this is no part of one.
const INPUT_BYTES_MAX: usize = 4_096;

/// What a replica has sent.
struct Input {
    decoder: Decoder,
    buffer: BytesMut,
    heard_at: Mono,
    /// A replica finds the end of an export only if nothing follows it, so the commands wait for its first acknowledgement.
    is_online: bool,
}

impl Task {
    /// Ends only with an error. `call` is accounted for as soon as the stream begins.
    pub(super) async fn serve_replica(
        &mut self,
        exports: Arc<Exports>,
        (request, replica): (&ExportRequest, &ReplicaRequest),
        call: &mut Option<Call>,
        position: &mut Position,
    ) -> Result<(), ExportError> {
        let (began, resumed) = (clock::now(), exports.streams.resume(request));
        let is_resumed = resumed.is_some();
        let attachment = match resumed {
            Some(attachment) => attachment,
            None => self.while_allowed(exports.streams.open(request, random_id()?)).await??,
        };
        self.connection.finish_export(call.take(), &Reply::OK, began);
        let (node, client) = (self.connection.shell().node.clone(), self.connection.id());
        let host = replica.host.clone().unwrap_or_else(|| self.channel.remote_addr().ip().to_string());
        let listed = ExternalReplica { namespace: request.namespace, host, port: replica.port, acknowledged: None };
        let _listing = node.gateway.external_replicas.list(client, listed);
        if is_resumed {
            tracing::info!(event = "replica-resumed", client, "a Redis replica has resumed its stream");
            *position = Position::InsideData;
            self.write_export(b"+CONTINUE\r\n").await?;
        } else {
            let sent = self.stream_export(exports, request, Some(&attachment.stream), position).await;
            sent.inspect_err(|_| attachment.stream.end("its snapshot was not sent"))?;
        }
        let mut input =
            Input { decoder: Decoder::new(), buffer: BytesMut::new(), heard_at: clock::now(), is_online: is_resumed };
        input.decoder.distrust(true);
        loop {
            self.check_export()?;
            if let Some(offset) = self.send_changes(&attachment, &mut input).await? {
                let current_at = attachment.acknowledge(offset).unwrap_or(began);
                node.gateway.external_replicas.acknowledge(client, offset, input.heard_at, current_at);
            }
            // A client of `SYNC` acknowledges only the export.
            let limit = self.replication_timeout();
            if (replica.has_offsets || !input.is_online) && clock::now().since(input.heard_at) > limit {
                return Err(ExportError::Failed(format!("the replica has been silent for {limit:?} (repl-timeout)")));
            }
        }
    }

    /// Writes a piece of the stream, or waits a little for one. Returns the offset that the replica has acknowledged meanwhile.
    async fn send_changes(&mut self, attachment: &Attachment, input: &mut Input) -> Result<Option<u64>, ExportError> {
        attachment.stream.check()?;
        let piece = if input.is_online { attachment.take()? } else { None };
        if let Some(piece) = &piece {
            self.write_export(piece).await?;
        }
        let mut bytes = [0; INPUT_BYTES_MAX];
        let mut received = ReadBuf::new(&mut bytes);
        let read = poll_fn(|cx| self.channel.poll_read(cx, &mut received));
        let outcome = match piece {
            Some(_) => read.now_or_never(),
            None => tokio::select! {
                outcome = read => Some(outcome),
                () = attachment.changed() => None,
                () = sleep(CHECK_INTERVAL) => None,
            },
        };
        match outcome {
            None => Ok(None),
            Some(Ok(())) if !received.filled().is_empty() => input.take(received.filled()),
            Some(_) => Err(ExportError::Failed("the replica has closed its connection".to_owned())),
        }
    }
}

impl Input {
    /// Returns the last offset that these bytes acknowledge. Other commands are ignored.
    fn take(&mut self, bytes: &[u8]) -> Result<Option<u64>, ExportError> {
        let malformed = || ExportError::Failed("the replica has sent something that is no acknowledgement".to_owned());
        self.heard_at = clock::now();
        self.buffer.extend_from_slice(bytes);
        let mut acknowledged = None;
        while let Some(words) = self.decoder.decode(&mut self.buffer).map_err(|_| malformed())? {
            if let [name, option, offset, ..] = &words[..]
                && name.eq_ignore_ascii_case(b"replconf")
                && option.eq_ignore_ascii_case(b"ack")
            {
                acknowledged =
                    Some(str::from_utf8(offset).ok().and_then(|offset| offset.parse().ok()).ok_or_else(malformed)?);
                self.is_online = true;
            }
        }
        if self.decoder.bytes_held(&self.buffer) > 16 * INPUT_BYTES_MAX { Err(malformed()) } else { Ok(acknowledged) }
    }
}
