//! Calls with one request and one answer, over gRPC.
//!
//! ```text
//!   request   HEADERS   DATA: 0, length (4 bytes), message
//!   answer    HEADERS   DATA: 0, length (4 bytes), message  HEADERS: grpc-status 0
//!   refusal   HEADERS: grpc-status, grpc-message
//! ```
//!
//! tonic would serve them as streams of one, with buffers and boxes that cost more than most requests do. Clients see
//! no difference: answers and refusals are tonic's to the letter, but those about size and compression are etcd's.

use super::codec::{Chunks, MethodResponse, frame};
use super::intake::{Intake, IntakeBudget};
use super::large::Answer;
use super::splice;
use super::status::internal;
use axum::BoxError;
use axum::http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Request, Response};
use bytes::Bytes;
use host::backlog::{Kind, counted};
use hyper::body::{Body, Frame, SizeHint};

use prost::Message;
use std::future::Future;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;

static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The body of any answer on this port.
#[derive(Default)]
pub enum Outgoing {
    /// A message with its prefix. The trailers of success follow.
    Message(Bytes),
    /// Messages as they are made, and then how the call ended.
    Chunks(Chunks),
    /// The trailers of success.
    Success,
    /// Nothing more. An error before the first message is sent in the headers.
    #[default]
    End,
    /// The body of a response from the router.
    Other(axum::body::Body),
}

impl Outgoing {
    /// How it counts in its connection's backlog.
    pub fn kind(&self) -> Kind {
        let is_complete = matches!(self, Outgoing::Message(_)) || self.size_hint().exact().is_some();
        if is_complete { Kind::Reply } else { Kind::Stream }
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let (frame, rest) = match &mut *self {
            Outgoing::Message(message) => (Frame::data(take(message)), Outgoing::Success),
            Outgoing::Chunks(chunks) => match ready!(chunks.as_mut().poll_next(cx)) {
                Some(Ok(chunk)) => return Poll::Ready(Some(Ok(Frame::data(chunk)))),
                Some(Err(status)) => (Frame::trailers(failure(&status)), Outgoing::End),
                None => (Frame::trailers(success()), Outgoing::End),
            },
            Outgoing::Success => (Frame::trailers(success()), Outgoing::End),
            Outgoing::End => return Poll::Ready(None),
            Outgoing::Other(body) => return Pin::new(body).poll_frame(cx),
        };
        *self = rest;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Outgoing::Message(_) | Outgoing::Chunks(_) | Outgoing::Success => false,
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
pub async fn serve<B, Q, A, Fut>(
    http: Request<B>,
    budget: Arc<IntakeBudget>,
    run: impl FnOnce(Q) -> Fut,
) -> Response<Outgoing>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
    Q: Message + Default,
    A: MethodResponse,
    Fut: Future<Output = Result<A, Status>>,
{
    let answer = async {
        let message = Intake::of_grpc(http, budget.clone())?.only_message().await?;
        run(Q::decode(message).map_err(|e| internal(&e))?).await
    };
    respond(answer.await.map(|answer| match answer.into_answer() {
        Answer::Inline(answer) => {
            let mut message = Vec::new();
            frame(&answer, &mut message);
            Outgoing::Message(counted(message, &budget.memory))
        }
        Answer::Large(large) => Outgoing::Chunks(splice::grpc(*large)),
    }))
}

/// A gRPC response with this body, or a refusal.
pub fn respond(body: Result<Outgoing, Status>) -> Response<Outgoing> {
    body.map_or_else(Status::into_http, |body| {
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    })
}

/// The trailers of a call that fails after its answer has begun.
fn failure(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    if status.add_header(&mut trailers).is_err() {
        trailers.insert(&GRPC_STATUS, HeaderValue::from(status.code() as i32));
    }
    trailers
}

fn success() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(&GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::header::Headed;
    use crate::intake::HEAD_BYTES;
    use etcd::etcdserverpb::{PutRequest, ResponseHeader};
    use std::fmt::Write as _;
    use std::future::{Ready, poll_fn, ready};
    use std::pin::pin;
    use std::task::Waker;
    use tonic::server::{Grpc, UnaryService};
    use tonic_prost::ProstCodec;

    impl Headed for PutRequest {
        fn header(&mut self) -> Option<&mut Option<ResponseHeader>> {
            None
        }
    }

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
    fn response_stream<B: Body<Data = Bytes> + Unpin>(response: Response<B>) -> String {
        let mut response_stream = format!("{} {:?}", response.status(), response.headers());
        let mut body = response.into_body();
        while !body.is_end_stream()
            && let Some(Ok(frame)) = now(poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)))
        {
            write!(response_stream, " {frame:?}").unwrap();
        }
        response_stream
    }

    fn put(lease: i64) -> Bytes {
        let mut message = Vec::new();
        frame(&PutRequest { key: "key".into(), value: "value".into(), lease, ..Default::default() }, &mut message);
        message.into()
    }

    #[test]
    fn responses_equal_those_of_tonic() {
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
        let manners = [(1, "identity"), (7, "identity"), (99, "identity")];
        for (body, (piece_bytes, encoding)) in bodies.iter().flat_map(|body| manners.map(|manner| (*body, manner))) {
            let ours = now(serve(
                call(encoding, body, piece_bytes),
                Arc::new(IntakeBudget::new(Arc::default(), 1 << 20)),
                echo,
            ));
            let codec = ProstCodec::<PutRequest, PutRequest>::default();
            let mut tonic = Grpc::new(codec);
            let theirs = now(tonic.unary(Echo, call(encoding, body, piece_bytes)));
            assert_eq!(
                response_stream(ours),
                response_stream(theirs),
                "{body:?}, {encoding}, in pieces of {piece_bytes}"
            );
        }
    }

    #[test]
    fn what_follows_a_message_is_not_looked_at() {
        let body = [&put(0)[..], b"nonsense"].concat();
        for piece_bytes in [1, 7, 99] {
            let intake = Intake::new(
                call("identity", &body, piece_bytes).into_body(),
                Arc::new(IntakeBudget::new(Arc::default(), 1 << 20)),
            );
            let message = now(intake.only_message()).unwrap();
            assert_eq!(message, put(0)[HEAD_BYTES..]);
        }
    }
}
