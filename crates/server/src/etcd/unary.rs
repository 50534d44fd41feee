//! Calls with one request and one answer, over gRPC.
//!
//! ```text
//!   request   HEADERS   DATA: 0, length (4 bytes), message
//!   answer    HEADERS   DATA: 0, length (4 bytes), message  HEADERS: grpc-status 0
//!   refusal   HEADERS: grpc-status, grpc-message
//! ```
//!
//! tonic would serve them as streams of one, with buffers and boxes that cost more than most requests do. Clients see
//! no difference: answers and refusals are tonic's to the letter, but that of a message which is too large is etcd's.

use super::intake::{HEAD_BYTES, Intake, Room};
use super::status::internal;
use axum::BoxError;
use axum::http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Request, Response};
use bytes::{BufMut as _, Bytes};
use hyper::body::{Body, Frame, SizeHint};
use node::{LARGE_BYTES, Reservation};
use prost::Message;
use std::future::Future;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::metadata::MetadataValue;

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The body of any answer on this port.
#[derive(Default)]
pub enum Outgoing {
    /// A message with its head. What is left to say then is that all went well.
    Message(Bytes),
    /// All went well.
    Success,
    /// Nothing more. A refusal is said before the body.
    #[default]
    End,
    /// That of an answer which is made elsewhere.
    Other(axum::body::Body),
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let (frame, rest) = match &mut *self {
            Outgoing::Message(message) => (Frame::data(take(message)), Outgoing::Success),
            Outgoing::Success => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(&GRPC_STATUS, HeaderValue::from_static("0"));
                (Frame::trailers(trailers), Outgoing::End)
            }
            Outgoing::End => return Poll::Ready(None),
            Outgoing::Other(body) => return Pin::new(body).poll_frame(cx),
        };
        *self = rest;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Outgoing::Message(_) | Outgoing::Success => false,
            Outgoing::End => true,
            Outgoing::Other(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Outgoing::Other(body) => body.size_hint(),
            _ => SizeHint::default(),
        }
    }
}

/// Serves a call; `run` turns its request into the answer.
pub async fn serve<B, Q, A, Fut>(http: Request<B>, room: Arc<Room>, run: impl FnOnce(Q) -> Fut) -> Response<Outgoing>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
    Q: Message + Default,
    A: Message,
    Fut: Future<Output = Result<A, Status>>,
{
    let answer: Result<Bytes, Status> = async {
        refuse_compressed(http.headers())?;
        let message = Intake::new(http.into_body(), room.clone()).only_message().await?;
        let request = Q::decode(message).map_err(|e| internal(&e))?;
        encode(&run(request).await?, &room)
    }
    .await;
    match answer {
        Ok(message) => {
            let mut response = Response::new(Outgoing::Message(message));
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            response
        }
        Err(status) => status.into_http(),
    }
}

fn refuse_compressed(headers: &HeaderMap) -> Result<(), Status> {
    let encoding = headers.get("grpc-encoding").map_or(&b"identity"[..], HeaderValue::as_bytes);
    if encoding == b"identity" {
        return Ok(());
    }
    let encoding = String::from_utf8_lossy(encoding);
    let mut status = Status::unimplemented(format!("Content is compressed with `{encoding}` which isn't supported"));
    status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
    Err(status)
}

/// A message with its head.
fn encode(answer: &impl Message, room: &Room) -> Result<Bytes, Status> {
    let length = answer.encoded_len();
    let mut message = Vec::with_capacity(HEAD_BYTES + length);
    message.put_u8(0);
    message.put_u32(u32::try_from(length).map_err(|e| internal(&e))?);
    answer.encode(&mut message).map_err(|e| internal(&e))?;
    if length < LARGE_BYTES {
        return Ok(message.into());
    }
    Ok(Bytes::from_owner(Counted { _memory: room.memory.reserve(length), message }))
}

/// A large message, which counts against the memory budget until the client has read it.
struct Counted {
    message: Vec<u8>,
    _memory: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd::etcdserverpb::PutRequest;
    use std::fmt::Write as _;
    use std::future::{Ready, poll_fn, ready};
    use std::pin::pin;
    use std::task::Waker;
    use tonic::server::{Grpc, UnaryService};
    use tonic_prost::ProstCodec;

    /// Gives back what it is asked to put, or refuses it for its lease.
    struct Echo;

    fn echo(put: PutRequest) -> Ready<Result<PutRequest, Status>> {
        ready(if put.lease == 0 { Ok(put) } else { Err(Status::not_found("no such lease: 100 %, \u{e9}")) })
    }

    impl UnaryService<PutRequest> for Echo {
        type Response = PutRequest;
        type Future = Ready<Result<tonic::Response<PutRequest>, Status>>;

        fn call(&mut self, request: tonic::Request<PutRequest>) -> Self::Future {
            ready(echo(request.into_inner()).into_inner().map(tonic::Response::new))
        }
    }

    /// What a future gives that has nothing to wait for.
    fn now<T>(future: impl Future<Output = T>) -> T {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => value,
            Poll::Pending => panic!("it waits"),
        }
    }

    /// A call whose body comes in pieces of so many bytes.
    fn call(encoding: &'static str, body: &[u8], piece_bytes: usize) -> Request<axum::body::Body> {
        let piece = |piece| Ok::<_, Status>(Bytes::copy_from_slice(piece));
        let pieces: Vec<_> = body.chunks(piece_bytes).map(piece).collect();
        let mut http = Request::new(axum::body::Body::from_stream(tokio_stream::iter(pieces)));
        http.headers_mut().insert("grpc-encoding", HeaderValue::from_static(encoding));
        http
    }

    /// All that a client is told.
    fn told<B: Body<Data = Bytes> + Unpin>(response: Response<B>) -> String {
        let mut told = format!("{} {:?}", response.status(), response.headers());
        let mut body = response.into_body();
        while !body.is_end_stream()
            && let Some(Ok(frame)) = now(poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)))
        {
            write!(told, " {frame:?}").unwrap();
        }
        told
    }

    fn put(lease: i64) -> Bytes {
        encode(
            &PutRequest { key: "key".into(), value: "value".into(), lease, ..Default::default() },
            &Room::new(Arc::default()),
        )
        .unwrap()
    }

    #[test]
    fn clients_are_told_what_tonic_tells_them() {
        let (good, refused) = (put(0), put(7));
        let bodies: [&[u8]; 11] = [
            &good,
            &refused,
            // A message without any field.
            b"\0\0\0\0\0",
            b"",
            // Cut in the head, behind it, and in the message.
            &good[..3],
            &good[..HEAD_BYTES],
            &good[..good.len() - 1],
            // Compressed, and nobody knows what.
            b"\x01\0\0\0\0",
            b"\x07\0\0\0\0",
            // Not protobuf.
            b"\0\0\0\0\x01\xFF",
            b"\0\0\0\0\x02\x0A\x05",
        ];
        let manners = [(1, "identity"), (7, "identity"), (99, "identity"), (99, "gzip")];
        for (body, (piece_bytes, encoding)) in bodies.iter().flat_map(|body| manners.map(|manner| (*body, manner))) {
            let ours = now(serve(call(encoding, body, piece_bytes), Arc::new(Room::new(Arc::default())), echo));
            let codec = ProstCodec::<PutRequest, PutRequest>::default();
            let mut tonic = Grpc::new(codec);
            let theirs = now(tonic.unary(Echo, call(encoding, body, piece_bytes)));
            assert_eq!(told(ours), told(theirs), "{body:?}, {encoding}, in pieces of {piece_bytes}");
        }
    }

    #[test]
    fn what_follows_a_message_is_not_looked_at() {
        let body = [&put(0)[..], b"nonsense"].concat();
        for piece_bytes in [1, 7, 99] {
            let intake =
                Intake::new(call("identity", &body, piece_bytes).into_body(), Arc::new(Room::new(Arc::default())));
            let message = now(intake.only_message()).unwrap();
            assert_eq!(message, put(0)[HEAD_BYTES..]);
        }
    }
}
