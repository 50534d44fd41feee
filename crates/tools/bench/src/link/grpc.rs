//! An HTTP/2 connection to an etcd port, with concurrent gRPC calls.

use super::{Dialer, Link, broken_at_start};
use crate::error::ConnectError;
use crate::request::{Completion, Operation, Request, RequestError};
use crate::target::{Endpoint, Login, Protocol};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use etcd::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, RangeRequest,
    RangeResponse,
};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Uri};
use percent_encoding::percent_decode;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::task::JoinSet;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// HTTP/2's default window of 64 KiB would limit the throughput of large values.
const WINDOW_BYTES: u32 = 8 << 20;
/// A gRPC message starts with a compression flag and its length.
const MESSAGE_HEADER_BYTES: usize = 5;
/// The largest value, plus its key and the response header.
const RESPONSE_BYTES_MAX: usize = command::MAX_VALUE_BYTES + (1 << 20);

/// gRPC's status codes, by number.
#[rustfmt::skip]
const CODES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists", "PermissionDenied",
    "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented", "Internal", "Unavailable",
    "DataLoss", "Unauthenticated",
];

/// An open connection to an etcd port, which any number of calls may share.
pub struct GrpcChannel {
    sender: SendRequest<Bytes>,
    head: Head,
    /// Runs the connection. Dropping it closes the socket.
    _connection: JoinSet<Result<(), h2::Error>>,
}

pub(super) struct GrpcLink {
    channel: Arc<GrpcChannel>,
    calls: FuturesUnordered<BoxFuture<'static, (u64, Result<bool, RequestError>)>>,
    /// By the number of their call.
    in_flight: BTreeMap<u64, Request>,
    next_call: u64,
}

/// What all calls of a connection send before their message.
struct Head {
    scheme: Scheme,
    authority: Authority,
    metadata: HeaderMap,
}

impl GrpcChannel {
    /// Connects, checks that the server speaks HTTP/2, and logs in unless the dialer has an auth token.
    pub(super) async fn open(dialer: &Dialer, endpoint: &Endpoint) -> Result<GrpcChannel, ConnectError> {
        let head = Head::new(dialer, endpoint)?;
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (sender, mut connection) = settings.handshake(dialer.socket(endpoint).await?).await.map_err(not_etcd)?;
        if let Some(mut pings) = connection.ping_pong() {
            tokio::select! {
                biased;
                ended = &mut connection => {
                    return Err(ended.map_or_else(not_etcd, |()| ConnectError::WrongProtocol(Protocol::Etcd)));
                }
                pong = pings.ping(h2::Ping::opaque()) => pong.map_err(not_etcd)?,
            };
        }
        let mut task = JoinSet::new();
        task.spawn(connection);
        let mut channel = GrpcChannel { sender, head, _connection: task };
        if let Some(token) = auth_token(dialer, &channel).await?.filter(|token| !token.is_empty()) {
            channel.head.metadata.insert("token", metadata_value("the token", token)?);
        }
        Ok(channel)
    }

    /// Starts a call of the method with this path. The caller sends [`frame`]s, and reads with [`take_message`].
    pub async fn start(&self, method: &'static str) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        self.sender.clone().ready().await?.send_request(self.head.request(method), false)
    }

    /// One unary call with a [`frame`]. Returns the response's message.
    pub async fn call(&self, method: &'static str, request: Bytes) -> Result<Bytes, RequestError> {
        let lost = |error: h2::Error| RequestError::connection_lost(&error.to_string());
        let (response, mut stream) = self.start(method).await.map_err(lost)?;
        // A server may answer before it has read the request, and its answer is the better explanation.
        let _ = stream.send_data(request, true);
        let (response, mut body) = response.await.map_err(lost)?.into_parts();
        // A call that fails at once has its status in the headers.
        if response.headers.contains_key("grpc-status") || response.status != http::StatusCode::OK {
            check_status(&response.headers)?;
        }
        let mut received = Vec::new();
        while let Some(data) = body.data().await.transpose().map_err(lost)? {
            body.flow_control().release_capacity(data.len()).map_err(lost)?;
            received.extend_from_slice(&data);
            if received.len() > RESPONSE_BYTES_MAX {
                return Err(RequestError::bad_reply("the response is too large"));
            }
        }
        check_status(&body.trailers().await.map_err(lost)?.unwrap_or_default())?;
        if received.len() < MESSAGE_HEADER_BYTES {
            return Err(RequestError::bad_reply("the response has no message"));
        }
        Ok(Bytes::from(received).slice(MESSAGE_HEADER_BYTES..))
    }
}

impl GrpcLink {
    pub fn new(channel: GrpcChannel) -> GrpcLink {
        GrpcLink {
            channel: Arc::new(channel),
            calls: FuturesUnordered::new(),
            in_flight: BTreeMap::new(),
            next_call: 0,
        }
    }
}

impl Link for GrpcLink {
    fn send(&mut self, request: Request, key: &[u8], value: &[u8]) {
        let (key, operation) = (Bytes::copy_from_slice(key), request.operation);
        let (method, message) = match operation {
            Operation::Read => (RANGE, frame(&RangeRequest { key, ..RangeRequest::default() })),
            Operation::Write => {
                (PUT, frame(&PutRequest { key, value: Bytes::copy_from_slice(value), ..PutRequest::default() }))
            }
            Operation::Delete => (DELETE_RANGE, frame(&DeleteRangeRequest { key, ..DeleteRangeRequest::default() })),
        };
        let (number, channel) = (self.next_call, self.channel.clone());
        self.next_call += 1;
        self.in_flight.insert(number, request);
        self.calls.push(Box::pin(async move {
            let response = channel.call(method, message).await;
            (number, response.and_then(|response| interpret(operation, response)))
        }));
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Result<(), RequestError> {
        while let Poll::Ready(Some((number, result))) = self.calls.poll_next_unpin(context) {
            match result {
                Err(error) if error.kind == RequestError::CONNECTION_LOST => return Err(error),
                result => completions.extend(self.in_flight.remove(&number).map(|request| (request, result))),
            }
        }
        Ok(())
    }

    fn oldest(&self) -> Option<Instant> {
        self.in_flight.first_key_value().map(|(_, request)| request.sent)
    }

    fn close(self: Box<Self>) -> Vec<Request> {
        self.in_flight.into_values().collect()
    }
}

impl Head {
    fn new(dialer: &Dialer, endpoint: &Endpoint) -> Result<Head, ConnectError> {
        let mut metadata = HeaderMap::new();
        metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        metadata.insert(TE, HeaderValue::from_static("trailers"));
        if let Some(namespace) = &dialer.target.namespace {
            metadata.insert("polder-keyspace", metadata_value("the namespace", namespace)?);
        }
        let authority = Authority::try_from(endpoint.to_string());
        Ok(Head {
            scheme: if dialer.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP },
            authority: authority.map_err(|error| ConnectError::Unreachable(std::io::Error::other(error)))?,
            metadata,
        })
    }

    fn request(&self, method: &'static str) -> http::Request<()> {
        let uri = Uri::builder().scheme(self.scheme.clone()).authority(self.authority.clone());
        let uri = uri.path_and_query(PathAndQuery::from_static(method)).build();
        let mut request = http::Request::new(());
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = uri.expect("the scheme, the authority and the path are each valid");
        *request.headers_mut() = self.metadata.clone();
        request
    }
}

fn metadata_value(what: &str, text: &str) -> Result<HeaderValue, ConnectError> {
    HeaderValue::from_str(text).map_err(|_| ConnectError::Refused(format!("{what} has unprintable characters")))
}

/// The token for the target's login. It is empty if the server has authentication turned off.
async fn auth_token<'a>(dialer: &'a Dialer, channel: &GrpcChannel) -> Result<Option<&'a String>, ConnectError> {
    let (name, password) = match (&dialer.target.login, dialer.auth_token.get(), dialer.target.user_and_password()) {
        (Some(Login::Token(token)), ..) | (_, Some(token), _) => return Ok(Some(token)),
        (Some(Login::Password { .. }), None, Some((name, password))) => (name, password.to_owned()),
        _ => return Ok(None),
    };
    let response = channel.call(AUTHENTICATE, frame(&AuthenticateRequest { name, password })).await;
    let token = match response.and_then(decode::<AuthenticateResponse>) {
        Ok(response) => response.token,
        Err(error) if error.message == etcd::Error::AuthNotEnabled.text() => String::new(),
        Err(error) if error.kind == RequestError::BAD_REPLY => return Err(ConnectError::WrongProtocol(Protocol::Etcd)),
        Err(error) => return Err(ConnectError::Refused(error.message)),
    };
    Ok(Some(dialer.auth_token.get_or_init(|| token)))
}

fn check_status(headers: &HeaderMap) -> Result<(), RequestError> {
    let number = headers.get("grpc-status").and_then(|status| status.to_str().ok()?.parse::<usize>().ok());
    let code = *number.and_then(|n| CODES.get(n)).ok_or_else(|| RequestError::bad_reply("the response is not gRPC"))?;
    if code == "OK" {
        return Ok(());
    }
    let message = headers.get("grpc-message").map(|text| percent_decode(text.as_bytes()).decode_utf8_lossy());
    let message = message.as_deref().unwrap_or(code);
    let is_overload = message.starts_with(etcd::Error::TooManyRequests.text());
    Err(RequestError::new(code, message, is_overload || matches!(code, "Unavailable" | "DeadlineExceeded")))
}

/// A message with its gRPC header.
pub fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(MESSAGE_HEADER_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    message.encode(&mut frame).expect("a vector grows as needed");
    frame.into()
}

/// Takes the first message from the bytes of a stream, without its gRPC header; `None` while it is incomplete.
pub fn take_message(received: &mut BytesMut) -> Option<Bytes> {
    let length = received.get(1..MESSAGE_HEADER_BYTES)?.get_u32() as usize;
    if received.len() < MESSAGE_HEADER_BYTES + length {
        return None;
    }
    received.advance(MESSAGE_HEADER_BYTES);
    Some(received.split_to(length).freeze())
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, RequestError> {
    M::decode(message).map_err(|error| RequestError::bad_reply(&error.to_string()))
}

fn interpret(operation: Operation, response: Bytes) -> Result<bool, RequestError> {
    Ok(match operation {
        Operation::Read => !decode::<RangeResponse>(response)?.kvs.is_empty(),
        Operation::Write => true,
        Operation::Delete => decode::<DeleteRangeResponse>(response)?.deleted > 0,
    })
}

fn not_etcd(error: h2::Error) -> ConnectError {
    error.get_io().map_or(ConnectError::WrongProtocol(Protocol::Etcd), |io| broken_at_start(io, Protocol::Etcd))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(code: &'static str, message: &'static str) -> Result<(), (String, String, bool)> {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-status", HeaderValue::from_static(code));
        headers.insert("grpc-message", HeaderValue::from_static(message));
        check_status(&headers).map_err(|error| (error.kind.into_owned(), error.message, error.is_transient))
    }

    #[test]
    fn messages_arrive_in_pieces() {
        let put = PutRequest { key: "one".into(), ..PutRequest::default() };
        let sent = [frame(&put), frame(&PutRequest::default())].concat();
        let mut received = BytesMut::from(&sent[..6]);
        assert_eq!(take_message(&mut received), None);
        received.extend_from_slice(&sent[6..]);
        assert_eq!(take_message(&mut received).map(decode), Some(Ok(put)));
        assert_eq!(take_message(&mut received), Some(Bytes::new()));
        assert_eq!(take_message(&mut received), None);
    }

    #[test]
    fn errors_are_classified_by_their_status() {
        assert_eq!(status("0", ""), Ok(()));
        assert_eq!(status("14", "no%20leader"), Err(("Unavailable".into(), "no leader".into(), true)));
        assert_eq!(status("7", "denied"), Err(("PermissionDenied".into(), "denied".into(), false)));
        assert!(status("8", etcd::Error::TooManyRequests.text()).unwrap_err().2);
        assert!(!status("8", etcd::Error::NoSpace.text()).unwrap_err().2);
        assert_eq!(status("99", "").unwrap_err().0, RequestError::BAD_REPLY);
    }
}
