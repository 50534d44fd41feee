//! Calls with one request and one answer, over gRPC.
//!
//! ```text
//!   request   HEADERS   DATA: 0, length (4 bytes), message
//!   answer    HEADERS   DATA: 0, length (4 bytes), message  HEADERS: grpc-status 0
//!   refusal   HEADERS: grpc-status, grpc-message
//! ```
//!
//! tonic would serve them as streams of one, with buffers and boxes that cost more than most requests do. Clients see
//! no difference: answers and refusals are tonic's to the letter.

use super::status::internal;
use axum::BoxError;
use axum::http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Request, Response};
use bytes::{BufMut as _, Bytes, BytesMut};
use hyper::body::{Body, Frame, SizeHint};
use prost::Message;
use std::future::{Future, poll_fn};
use std::mem::take;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::metadata::MetadataValue;

/// Bytes of a message from a client, at most: the largest request that the keyspace takes, and half a MiB around it.
pub const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// What stands before a message: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;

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
pub async fn serve<B, Q, A, Fut>(http: Request<B>, run: impl FnOnce(Q) -> Fut) -> Response<Outgoing>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
    Q: Message + Default,
    A: Message,
    Fut: Future<Output = Result<A, Status>>,
{
    let answer: Result<Bytes, Status> = async {
        refuse_compressed(http.headers())?;
        let message = receive(http.into_body()).await?;
        let request = Q::decode(message).map_err(|e| internal(&e))?;
        encode(&run(request).await?)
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

/// The message in a body. It is there when the client has said all it has to say; what follows the first message is not
/// looked at, as in etcd.
async fn receive<B>(mut body: B) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    // Nearly every message comes in one piece, and is not copied.
    let mut received = next(&mut body).await?.unwrap_or_default();
    if first(&received)?.is_none() {
        let mut joined = BytesMut::from(&received[..]);
        while first(&joined)?.is_none()
            && let Some(piece) = next(&mut body).await?
        {
            joined.extend_from_slice(&piece);
        }
        received = joined.freeze();
    }
    while next(&mut body).await?.is_some() {}
    match first(&received)? {
        Some(message) => Ok(received.slice(message)),
        // A head alone counts as nothing.
        None if [0, HEAD_BYTES].contains(&received.len()) => Err(Status::internal("Missing request message.")),
        None => Err(Status::internal("Unexpected EOF decoding stream.")),
    }
}

/// The next piece of a body.
async fn next<B>(body: &mut B) -> Result<Option<Bytes>, Status>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    while !body.is_end_stream()
        && let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await
    {
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        // Requests have nothing to say in trailers.
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Where the first message is in what was received, once it is all there.
fn first(received: &[u8]) -> Result<Option<Range<usize>>, Status> {
    let Some(&[compressed, a, b, c, d]) = received.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
    let wrong = |what: &str| Err(Status::internal(format!("protocol error: received message with {what}")));
    match compressed {
        0 => {}
        1 => return wrong("compressed-flag but no grpc-encoding was specified"),
        _ => {
            let flags = "(valid flags are 0 and 1), while sending request";
            return wrong(&format!("invalid compression flag: {compressed} {flags}"));
        }
    }
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(Status::out_of_range(format!(
            "Error, decoded message length too large: found {length} bytes, the limit is: {MESSAGE_BYTES_MAX} bytes"
        )));
    }
    let message = HEAD_BYTES..HEAD_BYTES + length;
    Ok((message.end <= received.len()).then_some(message))
}

/// A message with its head.
fn encode(answer: &impl Message) -> Result<Bytes, Status> {
    let length = answer.encoded_len();
    let mut message = Vec::with_capacity(HEAD_BYTES + length);
    message.put_u8(0);
    message.put_u32(u32::try_from(length).map_err(|e| internal(&e))?);
    answer.encode(&mut message).map_err(|e| internal(&e))?;
    Ok(message.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd::etcdserverpb::PutRequest;
    use std::fmt::Write as _;
    use std::future::{Ready, ready};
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
        encode(&PutRequest { key: "key".into(), value: "value".into(), lease, ..Default::default() }).unwrap()
    }

    #[test]
    fn clients_are_told_what_tonic_tells_them() {
        let (good, refused) = (put(0), put(7));
        let too_long = [&[0_u8][..], &(MESSAGE_BYTES_MAX as u32 + 1).to_be_bytes(), b"..."].concat();
        let bodies: [&[u8]; 12] = [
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
            &too_long,
            // Not protobuf.
            b"\0\0\0\0\x01\xFF",
            b"\0\0\0\0\x02\x0A\x05",
        ];
        let manners = [(1, "identity"), (7, "identity"), (99, "identity"), (99, "gzip")];
        for (body, (piece_bytes, encoding)) in bodies.iter().flat_map(|body| manners.map(|manner| (*body, manner))) {
            let ours = now(serve(call(encoding, body, piece_bytes), echo));
            let codec = ProstCodec::<PutRequest, PutRequest>::default();
            let mut tonic = Grpc::new(codec).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let theirs = now(tonic.unary(Echo, call(encoding, body, piece_bytes)));
            assert_eq!(told(ours), told(theirs), "{body:?}, {encoding}, in pieces of {piece_bytes}");
        }
    }

    #[test]
    fn what_follows_a_message_is_not_looked_at() {
        let body = [&put(0)[..], b"nonsense"].concat();
        for piece_bytes in [1, 7, 99] {
            let message = now(receive(call("identity", &body, piece_bytes).into_body())).unwrap();
            assert_eq!(message, put(0)[HEAD_BYTES..]);
        }
    }
}
