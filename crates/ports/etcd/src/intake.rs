//! Requests while they arrive. Who sends them is not known yet, so what waits for its rest takes from one budget of the port, and not for long.
//!
//! A message that is there when it is first looked for, as nearly all are, takes nothing from it and sets no timer.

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
/// What stands before a message: whether it is compressed, and its length.
pub const HEAD_BYTES: usize = 5;
/// Bytes of all requests that wait for their rest. One that would need more is refused with `too many requests`.
const ROOM_BYTES: usize = 256 << 20;
/// How long the rest may take: a message of 2 MiB comes in time with 1 Mbit/s.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// What is left of the budget.
pub struct Room {
    free_bytes: AtomicUsize,
    patience: Duration,
    message_bytes_max: usize,
    /// The node's budget for requests and replies.
    pub memory: Arc<MemoryBudget>,
}

impl Room {
    /// For a port whose requests also count against `memory`.
    pub fn new(memory: Arc<MemoryBudget>, request_bytes_max: usize) -> Room {
        let message_bytes_max = request_bytes_max + MESSAGE_SLACK_BYTES;
        let free_bytes = AtomicUsize::new(ROOM_BYTES.min(memory.limit()).max(2 * message_bytes_max));
        Room { free_bytes, patience: PATIENCE, message_bytes_max, memory }
    }

    /// The size limit of JSON, where bytes are base64 and fields have names.
    pub fn json_bytes_max(&self) -> usize {
        2 * self.message_bytes_max
    }

    /// Refuses a message of more bytes than any may have.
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

/// What a client sends in one call.
pub struct Intake<B> {
    body: B,
    /// What came together with the last message: less than a frame.
    rest: Bytes,
    /// The call declared that its messages may be compressed.
    is_gzip: bool,
    room: Arc<Room>,
    taken_bytes: usize,
    reservation: Option<Reservation>,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<B> Drop for Intake<B> {
    fn drop(&mut self) {
        self.leave_room();
    }
}

impl<B> Intake<B> {
    /// That of a call with this body.
    pub fn new(body: B, room: Arc<Room>) -> Intake<B> {
        Intake { body, rest: Bytes::new(), is_gzip: false, room, taken_bytes: 0, reservation: None, deadline: None }
    }

    /// That of a gRPC call.
    ///
    /// # Errors
    /// `Unimplemented` for any compression but gzip.
    pub fn of_grpc(http: Request<B>, room: Arc<Room>) -> Result<Intake<B>, Status> {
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
        let mut intake = Intake::new(http.into_body(), room);
        intake.is_gzip = is_gzip;
        Ok(intake)
    }

    /// Where the first message is in what was received, once it is all there.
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
        self.room.check_length(length)?;
        let message = HEAD_BYTES..HEAD_BYTES + length;
        Ok((message.end <= received.len()).then_some(message))
    }

    /// A whole message without its head, decompressed.
    fn content(&self, mut message: Bytes) -> Result<Option<Bytes>, Status> {
        let is_compressed = message[0] == 1;
        message.advance(HEAD_BYTES);
        if is_compressed { self.room.gunzip(&message).map(Some) } else { Ok(Some(message)) }
    }

    fn leave_room(&mut self) {
        (self.deadline, self.reservation) = (None, None);
        if self.taken_bytes > 0 {
            self.room.free_bytes.fetch_add(take(&mut self.taken_bytes), Relaxed);
        }
    }

    /// Waits for more while so many bytes are kept. Ready with the reason why it does not any more.
    fn wait(&mut self, kept_bytes: usize, cx: &mut Context<'_>) -> Poll<Status> {
        let more = kept_bytes.saturating_sub(self.taken_bytes);
        if self.room.free_bytes.fetch_update(Relaxed, Relaxed, |free| free.checked_sub(more)).is_err() {
            return Poll::Ready(of(Error::TooManyRequests));
        }
        self.taken_bytes += more;
        self.reservation.get_or_insert_with(|| self.room.memory.reserve(0)).resize(self.taken_bytes);
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(self.room.patience)));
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
                self.leave_room();
                // A copy, so that it does not keep the message in memory.
                self.rest = Bytes::copy_from_slice(&joined[message.end..]);
                return self.content(joined.freeze().slice(..message.end));
            }
            match self.piece(Some(joined.len()).filter(|kept| *kept > 0)).await? {
                Some(piece) => joined.extend_from_slice(&piece),
                // A head alone counts as nothing.
                None if [0, HEAD_BYTES].contains(&joined.len()) => return Ok(None),
                None => return Err(Status::internal("Unexpected EOF decoding stream.")),
            }
        }
    }

    /// The message of a call that has one. It is there when the client has said all it has to say; what follows the first message
    /// is not looked at, as in etcd.
    pub async fn only_message(mut self) -> Result<Bytes, Status> {
        let message = self.message().await?.ok_or_else(|| Status::internal("Missing request message."))?;
        while self.piece(Some(message.len())).await?.is_some() {}
        Ok(message)
    }

    /// A body of JSON. One that is too large is read to its end all the same: a client that is still sending would not hear why it is refused.
    pub async fn whole(mut self) -> Result<Vec<u8>, Status> {
        let (mut body, mut length, bytes_max) = (Vec::new(), 0, self.room.json_bytes_max());
        while let Some(piece) = self.piece(Some(body.len())).await? {
            length += piece.len();
            if length <= bytes_max {
                body.extend_from_slice(&piece);
            }
        }
        if length > bytes_max { Err(too_large(length, bytes_max)) } else { Ok(body) }
    }

    /// The next piece of the body. `kept_bytes`: what waits for it, if a request has begun.
    async fn piece(&mut self, kept_bytes: Option<usize>) -> Result<Option<Bytes>, Status> {
        poll_fn(|cx| {
            while !self.body.is_end_stream() {
                match Pin::new(&mut self.body).poll_frame(cx) {
                    Poll::Ready(Some(frame)) => {
                        // Requests have nothing to say in trailers.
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
    const WHOLE: &[u8] = b"\0\0\0\0\x0a1234567890";

    fn room(bytes: usize, patience: Duration) -> Arc<Room> {
        Arc::new(Room {
            free_bytes: AtomicUsize::new(bytes),
            patience,
            message_bytes_max: 2 << 20,
            memory: Arc::default(),
        })
    }

    /// A call whose client sends these pieces, and then nothing without ending it.
    fn silent_after(pieces: &[&[u8]], room: &Arc<Room>) -> Intake<axum::body::Body> {
        let pieces: Vec<_> = pieces.iter().map(|piece| Ok::<_, Status>(Bytes::copy_from_slice(piece))).collect();
        let body = tokio_stream::iter(pieces).chain(tokio_stream::pending());
        Intake::new(axum::body::Body::from_stream(body), room.clone())
    }

    #[tokio::test]
    async fn halves_share_one_budget_and_whole_messages_need_none() {
        let room = room(HALF.len(), Duration::from_secs(3600));
        let mut first = Box::pin(silent_after(&[HALF], &room).only_message());
        assert!(first.as_mut().now_or_never().is_none());
        let refused = silent_after(&[HALF], &room).message().await.unwrap_err();
        assert_eq!(refused.message(), Error::TooManyRequests.text());
        assert_eq!(silent_after(&[HALF], &room).whole().await.unwrap_err().message(), refused.message());
        assert_eq!(silent_after(&[WHOLE], &room).message().await.unwrap().unwrap(), "1234567890");
        drop(first);
        assert_eq!(room.free_bytes.load(Relaxed), HALF.len());
    }

    #[tokio::test]
    async fn what_has_begun_has_to_end_in_time() {
        let room = room(100, Duration::from_millis(1));
        for late in [
            silent_after(&[HALF], &room).message().await.map(drop),
            silent_after(&[WHOLE], &room).only_message().await.map(drop),
            silent_after(&[], &room).whole().await.map(drop),
        ] {
            assert_eq!(late.unwrap_err().message(), Error::Timeout.text());
        }
        assert_eq!(room.free_bytes.load(Relaxed), 100);
    }

    #[tokio::test]
    async fn a_stream_may_rest_between_its_messages() {
        let room = room(0, Duration::ZERO);
        let mut stream = silent_after(&[HALF, &[b"67890", WHOLE, WHOLE].concat(), b""], &room);
        for _ in 0..3 {
            assert_eq!(stream.message().await.unwrap().unwrap(), "1234567890");
        }
        assert!(stream.message().now_or_never().is_none() && stream.deadline.is_none());
    }

    #[tokio::test]
    async fn a_message_is_refused_for_its_length_before_it_comes() {
        let refused = silent_after(&[b"\0\0\x30\0\x08"], &Arc::new(Room::new(Arc::default(), 3 << 19)))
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
            Intake::of_grpc(http, room(0, PATIENCE))?.only_message().await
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
