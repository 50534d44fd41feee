//! Admits the connections of the etcd and Consul ports, and ends those of slow clients.
//!
//! A client beyond the limit gets status 429, or `RESOURCE_EXHAUSTED` over gRPC, and is then disconnected.

use crate::Node;
use crate::backlog::Backlog;
use crate::net::{Listener, Stream};
use axum::http::{Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tonic::Status;

/// Connections that are being refused at a time. Further clients wait to be accepted.
const REFUSING_MAX: usize = 32;
/// How long a refused connection may stay open for its request.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
const REFUSAL: &str =
    "Polder: this port has its maximum of connections (limits.max_clients); retry, or use another node";

/// Runs `connection` for up to `limit` clients at a time, until this future is dropped. `port` names the port in the log.
pub async fn serve<F>(
    listener: &Listener,
    node: &Node,
    port: &'static str,
    limit: usize,
    connection: impl Fn(Stream, Arc<Backlog>) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let slots = Arc::new(Semaphore::new(limit));
    let admit = move |mut stream: Stream| {
        // Boxed, because an async block would hold each future twice.
        let admitted = if let Ok(slot) = slots.clone().try_acquire_owned() {
            let backlog = stream.open_backlog(&node.memory.backlogs, port);
            Ok((Box::pin(connection(stream, backlog.clone())), backlog, slot))
        } else {
            node.meters.note_refused_connection(port, stream.remote_addr());
            Err(Box::pin(refuse(stream)))
        };
        async move {
            match admitted {
                Ok((serving, backlog, _slot)) => tokio::select! {
                    biased;
                    () = backlog.evicted() => {}
                    () = serving => {}
                },
                Err(refusing) => refusing.await,
            }
        }
    };
    listener.serve(limit + REFUSING_MAX, admit).await;
}

async fn refuse(stream: Stream) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().keep_alive(false);
    let connection = builder.serve_connection(TokioIo::new(stream), service_fn(refusal));
    // The connection closes whatever the outcome.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, connection).await;
}

async fn refusal(request: Request<Incoming>) -> Result<Response, Infallible> {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return Ok(Status::resource_exhausted(REFUSAL).into_http());
    }
    // Closing a socket with unread input would reset it, and could destroy the response.
    let mut body = request.into_body();
    while let Some(Ok(_)) = body.frame().await {}
    Ok((StatusCode::TOO_MANY_REQUESTS, REFUSAL).into_response())
}
