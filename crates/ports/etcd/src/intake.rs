//! Receives request bodies. Their sender is not authenticated yet, so incomplete requests share one budget and have a timeout.
//!
//! A message that is complete at the first poll, as nearly all are, uses no budget and sets no timer.

use super::status::{of, too_large};
use axum::BoxError;
use axum::http::{HeaderValue, Request};
use bytes::{Buf as _, Bytes, BytesMut};
use etcd::Error;
use flate2::bufread::MultiGzDecoder;
use host::backlog::counted;
use hyper::body::Body;
use node::{LARGE_BYTES, MemoryBudget, Reservation};
use std::future::{Future as _, poll_fn};
use std::io::Read as _;
use std::mem::take;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::metadata::MetadataValue;

/// A message may exceed `etcd.max_request_bytes` by this much before it is refused unread, as in etcd.
const MESSAGE_SLACK_BYTES: usize = 512 << 10;
/// The prefix of a gRPC message: whether it is compressed, and its length.
pub const HEAD_BYTES: usize = 5;
/// The total size of incomplete requests. One that would exceed it is refused with `too many requests`.
const BUDGET_BYTES: usize = 256 << 20;
/// How long the rest of a request may take: a message of 2 MiB arrives in time at 1 Mbit/s.
pub const RECEIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The port's budget and limits for incomplete requests.
pub struct IntakeBudget {
    free_bytes: AtomicUsize,
    timeout: Duration,
    message_bytes_max: usize,
    /// The node's budget for requests and replies.
    pub memory: Arc<MemoryBudget>,
}

impl IntakeBudget {
    /// For a port whose requests also count against `memory`.
    pub fn new(memory: Arc<MemoryBudget>, request_bytes_max: usize) -> IntakeBudget {
        let message_bytes_max = request_bytes_max + MESSAGE_SLACK_BYTES;
        let free_bytes = AtomicUsize::new(BUDGET_BYTES.min(memory.limit()).max(2 * message_bytes_max));
        IntakeBudget { free_bytes, timeout: RECEIVE_TIMEOUT, message_bytes_max, memory }
    }

    /// The size limit of JSON, where bytes are base64 and fields have names.
    pub fn json_bytes_max(&self) -> usize {
        2 * self.message_bytes_max
    }

    /// Refuses a message above the size limit.
    pub fn check_length(&self, bytes: usize) -> Result<(), Status> {
        if bytes > self.message_bytes_max { Err(too_large(bytes, self.message_bytes_max)) } else { Ok(()) }
    }

    /// Decompresses a message. A few bytes on the wire can become a large one, so it counts against the memory budget.
    fn gunzip(&self, compressed: &[u8]) -> Result<Bytes, Status> {
        let (mut message, bytes_max) = (Vec::new(), self.message_bytes_max);
        let read = MultiGzDecoder::new(compressed).take(bytes_max as u64 + 1).read_to_end(&mut message);
        match read {
            Err(error) => Err(Status::internal(format!("grpc: failed to decompress the received message: {error}"))),
            Ok(bytes) if bytes > bytes_max => Err(Status::resource_exhausted(format!(
                "grpc: received message after decompression larger than max ({bytes} vs. {bytes_max})"
            ))),
            Ok(bytes) if bytes >= LARGE_BYTES && self.memory.is_overdrawn_without(self.memory.reclaimable()) => {
                Err(of(Error::TooManyRequests))
            }
            Ok(_) => Ok(counted(message, &self.memory)),
        }
    }
}

/// Reads the request body of one call.
pub struct Intake<B> {
    body: B,
    /// The bytes received after the last message: less than a frame.
    rest: Bytes,
    /// The call declared that its messages may be compressed.
    is_gzip: bool,
    budget: Arc<IntakeBudget>,
    taken_bytes: usize,
    reservation: Option<Reservation>,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<B> Drop for Intake<B> {
    fn drop(&mut self) {
        self.release_budget();
    }
}

impl<B> Intake<B> {
    /// Reads `body` without decompression.
    pub fn new(body: B, budget: Arc<IntakeBudget>) -> Intake<B> {
        Intake { body, rest: Bytes::new(), is_gzip: false, budget, taken_bytes: 0, reservation: None, deadline: None }
    }

    /// Reads the body of a gRPC call.
    ///
    /// # Errors
    /// `Unimplemented` for any compression but gzip.
    pub fn of_grpc(http: Request<B>, budget: Arc<IntakeBudget>) -> Result<Intake<B>, Status> {
        let is_gzip = match http.headers().get("grpc-encoding").map_or(&b""[..], HeaderValue::as_bytes) {
            b"" | b"identity" => false,
            b"gzip" => true,
            other => {
                let name = String::from_utf8_lossy(other);
                let mut status =
                    Status::unimplemented(format!("grpc: Decompressor is not installed for grpc-encoding {name:?}"));
                status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity,gzip"));
                return Err(status);
            }
        };
        let mut intake = Intake::new(http.into_body(), budget);
        intake.is_gzip = is_gzip;
        Ok(intake)
    }

    /// The position of the first message in `received`, once it is complete.
    fn first(&self, received: &[u8]) -> Result<Option<Range<usize>>, Status> {
        let Some(&[compressed, a, b, c, d]) = received.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let wrong = |what: &str| Err(Status::internal(format!("protocol error: received message with {what}")));
        match compressed {
            0 => {}
            1 if self.is_gzip => {}
            1 => return wrong("compressed-flag but no grpc-encoding was specified"),
            _ => {
                let flags = "(valid flags are 0 and 1), while sending request";
                return wrong(&format!("invalid compression flag: {compressed} {flags}"));
            }
        }
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        self.budget.check_length(length)?;
        let message = HEAD_BYTES..HEAD_BYTES + length;
        Ok((message.end <= received.len()).then_some(message))
    }

    /// A complete message without its prefix, decompressed.
    fn content(&self, mut message: Bytes) -> Result<Option<Bytes>, Status> {
        let is_compressed = message[0] == 1;
        message.advance(HEAD_BYTES);
        if is_compressed { self.budget.gunzip(&message).map(Some) } else { Ok(Some(message)) }
    }

    fn release_budget(&mut self) {
        (self.deadline, self.reservation) = (None, None);
        if self.taken_bytes > 0 {
            self.budget.free_bytes.fetch_add(take(&mut self.taken_bytes), Relaxed);
        }
    }

    /// Waits for more input, with `kept_bytes` charged to the budget. Ready with an error if the budget or the timeout runs out.
    fn wait(&mut self, kept_bytes: usize, cx: &mut Context<'_>) -> Poll<Status> {
        let more = kept_bytes.saturating_sub(self.taken_bytes);
        if self.budget.free_bytes.try_update(Relaxed, Relaxed, |free| free.checked_sub(more)).is_err() {
            return Poll::Ready(of(Error::TooManyRequests));
        }
        self.taken_bytes += more;
        self.reservation.get_or_insert_with(|| self.budget.memory.reserve(0)).resize(self.taken_bytes);
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(self.budget.timeout)));
        deadline.as_mut().poll(cx).map(|()| of(Error::Timeout))
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Intake<B> {
    /// The next message of gRPC, without its head. Until it begins, the client may take as long as it likes.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        let mut received = take(&mut self.rest);
        if received.is_empty() {
            received = self.piece(None).await?.unwrap_or_default();
        }
        // Nearly every message comes in one piece, and is not copied.
        if let Some(message) = self.first(&received)? {
            self.rest = received.split_off(message.end);
            return self.content(received);
        }
        let mut joined = BytesMut::from(&take(&mut received)[..]);
        loop {
            if let Some(message) = self.first(&joined)? {
                self.release_budget();
                // A copy, so that it does not keep the message in memory.
                self.rest = Bytes::copy_from_slice(&joined[message.end..]);
                return self.content(joined.freeze().slice(..message.end));
            }
            match self.piece(Some(joined.len()).filter(|kept| *kept > 0)).await? {
                Some(piece) => joined.extend_from_slice(&piece),
                None if joined.is_empty() => return Ok(None),
                None => return Err(Status::internal("Unexpected EOF decoding stream.")),
            }
        }
    }

    /// The message of a unary call, once the client has ended its stream. Anything after the first message is ignored, as in
    /// etcd.
    pub async fn only_message(mut self) -> Result<Bytes, Status> {
        let message = self.message().await?.ok_or_else(|| Status::internal("Missing request message."))?;
        while self.piece(Some(message.len())).await?.is_some() {}
        Ok(message)
    }

    /// A JSON body. One that is too large is still read to its end, because a client that is still sending would miss the error.
    pub async fn json_body(mut self) -> Result<Vec<u8>, Status> {
        let (mut body, mut length, bytes_max) = (Vec::new(), 0, self.budget.json_bytes_max());
        while let Some(piece) = self.piece(Some(body.len())).await? {
            length += piece.len();
            if length <= bytes_max {
                body.extend_from_slice(&piece);
            }
        }
        if length > bytes_max { Err(too_large(length, bytes_max)) } else { Ok(body) }
    }

    /// The next chunk of the body. `kept_bytes` is the size of the incomplete request, if one has begun.
    async fn piece(&mut self, kept_bytes: Option<usize>) -> Result<Option<Bytes>, Status> {
        poll_fn(|cx| {
            while !self.body.is_end_stream() {
                match Pin::new(&mut self.body).poll_frame(cx) {
                    Poll::Ready(Some(frame)) => {
                        // Trailers are ignored.
                        if let Ok(data) = frame.map_err(|error| Status::from_error(error.into()))?.into_data() {
                            return Poll::Ready(Ok(Some(data)));
                        }
                    }
                    Poll::Ready(None) => break,
                    Poll::Pending => return kept_bytes.map_or(Poll::Pending, |kept| self.wait(kept, cx).map(Err)),
                }
            }
            Poll::Ready(Ok(None))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio_stream::StreamExt as _;
    use tonic::Code;

    const HALF: &[u8] = b"\0\0\0\0\x0a12345";
    const COMPLETE: &[u8] = b"\0\0\0\0\x0a1234567890";

    fn budget(bytes: usize, timeout: Duration) -> Arc<IntakeBudget> {
        Arc::new(IntakeBudget {
            free_bytes: AtomicUsize::new(bytes),
            timeout,
            message_bytes_max: 2 << 20,
            memory: Arc::default(),
        })
    }

    /// A call whose client sends these pieces, and then nothing without ending it.
    fn stalled_after(pieces: &[&[u8]], budget: &Arc<IntakeBudget>) -> Intake<axum::body::Body> {
        let pieces: Vec<_> = pieces.iter().map(|piece| Ok::<_, Status>(Bytes::copy_from_slice(piece))).collect();
        let body = tokio_stream::iter(pieces).chain(tokio_stream::pending());
        Intake::new(axum::body::Body::from_stream(body), budget.clone())
    }

    #[tokio::test]
    async fn halves_share_one_budget_and_whole_messages_need_none() {
        let budget = budget(HALF.len(), Duration::from_hours(1));
        let mut first = Box::pin(stalled_after(&[HALF], &budget).only_message());
        assert!(first.as_mut().now_or_never().is_none());
        let refused = stalled_after(&[HALF], &budget).message().await.unwrap_err();
        assert_eq!(refused.message(), Error::TooManyRequests.text());
        assert_eq!(stalled_after(&[HALF], &budget).json_body().await.unwrap_err().message(), refused.message());
        assert_eq!(stalled_after(&[COMPLETE], &budget).message().await.unwrap().unwrap(), "1234567890");
        drop(first);
        assert_eq!(budget.free_bytes.load(Relaxed), HALF.len());
    }

    #[tokio::test]
    async fn what_has_begun_has_to_end_in_time() {
        let budget = budget(100, Duration::from_millis(1));
        for late in [
            stalled_after(&[HALF], &budget).message().await.map(drop),
            stalled_after(&[COMPLETE], &budget).only_message().await.map(drop),
            stalled_after(&[], &budget).json_body().await.map(drop),
        ] {
            assert_eq!(late.unwrap_err().message(), Error::Timeout.text());
        }
        assert_eq!(budget.free_bytes.load(Relaxed), 100);
    }

    #[tokio::test]
    async fn a_stream_may_rest_between_its_messages() {
        let budget = budget(0, Duration::ZERO);
        let mut stream = stalled_after(&[HALF, &[b"67890", COMPLETE, COMPLETE].concat(), b""], &budget);
        for _ in 0..3 {
            assert_eq!(stream.message().await.unwrap().unwrap(), "1234567890");
        }
        assert!(stream.message().now_or_never().is_none() && stream.deadline.is_none());
    }

    #[tokio::test]
    async fn a_message_is_refused_for_its_length_before_it_comes() {
        let refused = stalled_after(&[b"\0\0\x30\0\x08"], &Arc::new(IntakeBudget::new(Arc::default(), 3 << 19)))
            .message()
            .await
            .unwrap_err();
        let as_etcd = (Code::ResourceExhausted, "grpc: received message larger than max (3145736 vs. 2097152)");
        assert_eq!((refused.code(), refused.message()), as_etcd);
    }

    #[tokio::test]
    async fn gzip_is_undone_up_to_the_size_limit() {
        let gzip = |bytes: &[u8]| {
            let mut packed = Vec::new();
            flate2::bufread::GzEncoder::new(bytes, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
            packed
        };
        let read = |encoding: &'static str, flag: u8, message: Vec<u8>| async move {
            let body = [&[flag][..], &(message.len() as u32).to_be_bytes(), &message].concat();
            let http = Request::builder().header("grpc-encoding", encoding).body(axum::body::Body::from(body)).unwrap();
            Intake::of_grpc(http, budget(0, RECEIVE_TIMEOUT))?.only_message().await
        };
        assert_eq!(read("gzip", 1, gzip(b"hello")).await.unwrap(), "hello");
        assert_eq!(read("gzip", 0, b"plain".into()).await.unwrap(), "plain");
        assert_eq!(read("gzip", 1, gzip(&vec![0; 3 << 20])).await.unwrap_err().code(), Code::ResourceExhausted);
        assert_eq!(read("gzip", 1, b"not gzip".into()).await.unwrap_err().code(), Code::Internal);
        let unknown = read("snappy", 1, Vec::new()).await.unwrap_err();
        let as_etcd = (Code::Unimplemented, "grpc: Decompressor is not installed for grpc-encoding \"snappy\"");
        assert_eq!((unknown.code(), unknown.message()), as_etcd);
    }
}
