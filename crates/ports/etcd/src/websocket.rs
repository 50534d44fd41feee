//! The JSON routes over a WebSocket, as etcd's gateway offers them. This is how a browser keeps sending on a watch.
//!
//! Each message from the client holds a request, and each answer is a text message. The socket closes when the call ends.

use super::codec::Chunks;
use super::consistency::Client;
use super::json;
use super::rpc::Requests;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{
    AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_sink::Sink;
use host::backlog::{Charge, Kind};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_websockets::{CloseCode, Error, Limits, Message, ServerBuilder, WebSocketStream};
use tonic::Status;

/// What RFC 6455 appends to the client's key.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The subprotocol whose companion is an auth token. Browsers can set no other header.
const BEARER: &str = "Bearer";
/// An answer is assembled in memory, up to this size.
const ANSWER_BYTES_MAX: usize = 256 << 20;
/// How long the client has to confirm that the socket is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Answers a handshake. `begin` gets the call's metadata and the client's messages, and returns the answers as lines.
pub fn upgrade(
    mut http: Request,
    message_bytes_max: usize,
    begin: impl FnOnce(&Request, Requests<Bytes>) -> Chunks,
) -> Response {
    let headers = http.headers();
    if !headers.get(UPGRADE).is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket")) {
        return (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")]).into_response();
    }
    let is_known_version = headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let Some(key) = headers.get(SEC_WEBSOCKET_KEY).filter(|_| is_known_version) else {
        let why = "a WebSocket handshake needs Sec-WebSocket-Key and Sec-WebSocket-Version: 13\n";
        return (StatusCode::BAD_REQUEST, [(SEC_WEBSOCKET_VERSION, "13")], why).into_response();
    };
    let accept = STANDARD.encode(sha1_smol::Sha1::from([key.as_bytes(), KEY_SUFFIX].concat()).digest().bytes());
    let agreed = [(CONNECTION, "Upgrade"), (UPGRADE, "websocket"), (SEC_WEBSOCKET_ACCEPT, &accept)];
    let mut response = (StatusCode::SWITCHING_PROTOCOLS, agreed, Body::empty()).into_response();
    if let Some(token) = bearer_token(headers) {
        http.headers_mut().insert(AUTHORIZATION, token);
        response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    let (requests, received) = mpsc::channel(1);
    let lines = begin(&http, Box::pin(ReceiverStream::new(received).map(Ok)));
    let upgraded = hyper::upgrade::on(&mut http);
    let client = Client::of(http.extensions());
    let charge = client.backlog.as_ref().map(|backlog| backlog.charge(Kind::Stream, 0));
    *client.upgraded.lock() = Some(Box::pin(async move {
        let Ok(stream) = upgraded.await else { return };
        let limits = Limits::default().max_payload_len(Some(message_bytes_max));
        let mut socket = ServerBuilder::new().limits(limits).serve(TokioIo::new(stream));
        if let Err(error) = relay(&mut socket, requests, lines, charge).await {
            tracing::debug!(%error, "a WebSocket of the etcd port ended");
        }
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, poll_fn(|cx| Pin::new(&mut socket).poll_close(cx))).await;
    }));
    response
}

/// The token in `Sec-WebSocket-Protocol: Bearer, TOKEN`.
fn bearer_token(headers: &HeaderMap) -> Option<HeaderValue> {
    let (name, token) = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?.split_once(',')?;
    HeaderValue::from_str(token.trim()).ok().filter(|_| name.trim() == BEARER)
}

/// Passes messages both ways until the call or the client ends. The socket is not read while a request waits for the call.
async fn relay(
    socket: &mut Socket,
    requests: mpsc::Sender<Bytes>,
    mut lines: Chunks,
    mut charge: Option<Charge>,
) -> Result<(), Error> {
    let (mut waiting, mut line) = (None, Vec::new());
    loop {
        tokio::select! {
                    message = socket.next(), if waiting.is_none() => match message.transpose()? {
                        Some(message) if message.is_text() || message.is_binary() => waiting = Some(Bytes::from(message.into_payload())),
                        // The library answers pings, and a close.
                        Some(_) => {}
                        None => return Ok(()),
                    },
                    // A call that reads no more requests ignores them.
                    permit = requests.reserve(), if waiting.is_some() => {
                        permit.into_iter().zip(waiting.take()).for_each(|(permit, request)| permit.send(request));
                    }
                    chunk = lines.next() => match chunk {
                        Some(Ok(chunk)) if line.len() + chunk.len() <= ANSWER_BYTES_MAX => {
                            line.extend_from_slice(&chunk);
                            if line.pop_if(|byte| *byte == b'\n').is_some() {
        charge.iter_mut().for_each(|charge| charge.resize(line.len() + chunk.len()));
                                send(socket, Message::text(Bytes::from(std::mem::take(&mut line)))).await?;
        charge.iter_mut().for_each(|charge| charge.resize(0));
                            }
                        }
                        Some(failed) => {
                            let too_large = || Status::resource_exhausted("Polder: the answer is too large for a WebSocket; use POST or gRPC");
                            let error = json::line::<()>(Err(failed.err().unwrap_or_else(too_large))).unwrap_or_default();
                            return send(socket, Message::text(error.slice_ref(error.trim_ascii_end()))).await;
                        }
                        None => return send(socket, Message::close(Some(CloseCode::NORMAL_CLOSURE), "")).await,
                    },
                }
    }
}

async fn send(socket: &mut Socket, message: Message) -> Result<(), Error> {
    poll_fn(|cx| Pin::new(&mut *socket).poll_ready(cx)).await?;
    Pin::new(&mut *socket).start_send(message)?;
    poll_fn(|cx| Pin::new(&mut *socket).poll_flush(cx)).await
}
