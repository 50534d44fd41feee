//! Connections of the etcd port: HTTP/2 for gRPC, HTTP/1 for JSON.

use super::authority;
use super::consistency::Client;
use super::intake::RECEIVE_TIMEOUT;
use super::rpc::{Routes, Service};
use super::streams::Streams;
use super::traffic::Metered;
use host::net::{Listener, until, wait_until_set};
use host::{Node, http_clients};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Concurrent calls on one connection. Clients share it, and calls that wait for a lock must not block the call that releases
/// it.
const STREAMS_MAX: u32 = 65_536;
/// The connection's flow-control window. h2 buffers small messages up to half of it, counting 256 bytes for each, and ends the
/// connection beyond that. This size lets all calls begin at once.
const WINDOW_BYTES: u32 = STREAMS_MAX * 512;
/// The size of a call's metadata, as in Go's gRPC server.
const METADATA_BYTES_MAX: u32 = 16 << 20;
/// The size of an HTTP/1 request's head, as in Go's HTTP server.
const HEAD_BYTES_MAX: usize = 1 << 20;
/// A connection that has received nothing for this long is pinged.
const ALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// How long the client has to answer the ping.
const ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the head of an HTTP/1 request may take.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves until `stop` is set or the task is dropped.
pub async fn serve(
    listener: Listener,
    routes: Routes,
    keyspace: Option<String>,
    node: Arc<Node>,
    stop: watch::Receiver<bool>,
) {
    let limit = node.config.limits.max_etcd_clients;
    let accepting = http_clients::serve(&listener, &node, "etcd", limit, |stream, backlog| {
        let client = Client::new(&stream, keyspace.clone(), backlog.clone());
        let (address, stream) =
            (client.connection.address, Metered::new(stream, node.clone(), client.connection.clone()));
        connection(stream, address, Service::new(routes.clone(), client, backlog), stop.clone())
    });
    until(stop.clone(), accepting).await;
}

async fn connection(stream: Metered, client: SocketAddr, service: Service, mut stop: watch::Receiver<bool>) {
    // The timeouts below start only once the HTTP version is known.
    let mut stream = authority::Connection::new(stream);
    tokio::select! {
        greeted = tokio::time::timeout(RECEIVE_TIMEOUT, stream.greeted()) => if !matches!(greeted, Ok(Ok(()))) { return },
        () = wait_until_set(&mut stop) => return,
    }
    let mut streams = Streams::default();
    let mut builder = Builder::new(streams.begun());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        // gRPC has no use for it.
        .auto_date_header(false)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(METADATA_BYTES_MAX)
        // After a pause, every call that timed out meanwhile arrives together with its cancellation.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        // These add up over a connection's life, for example from data that crosses an early refusal.
        .max_local_error_reset_streams(None)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(ALIVE_INTERVAL)
        .keep_alive_timeout(ALIVE_TIMEOUT);
    let mut connection = Box::pin(builder.serve_connection_with_upgrades(TokioIo::new(stream), service.clone()));
    let ended = tokio::select! {
        ended = streams.serve(connection.as_mut()) => ended,
        () = wait_until_set(&mut stop) => {
            // Calls in progress are answered, and GOAWAY sends new ones to another node.
            connection.as_mut().graceful_shutdown();
            streams.serve(connection.as_mut()).await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%client, %error, "a connection of the etcd port ended");
    }
    // If it failed during a handshake, this tells the WebSocket not to wait for its socket.
    drop(connection);
    if let Some(websocket) = service.take_upgraded() {
        until(stop, websocket).await;
    }
}
