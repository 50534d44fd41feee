//! Connections of the etcd port: HTTP/2 for gRPC, HTTP/1 for JSON.

use super::authority;
use super::consistency::Client;
use super::intake::PATIENCE;
use super::rpc::{Routes, Service};
use super::streams::Streams;
use super::traffic::Metered;
use host::Node;
use host::http_clients;
use host::net::{Listener, until, wait_until_set};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Calls under way on one connection. Clients share one, and those that wait for a lock must not keep others from giving it back.
const STREAMS_MAX: u32 = 65_536;
/// Bytes that a client may send before they are read. Of small messages h2 lets half as many wait, each taken for 256,
/// and ends the connection when there are more: all calls may begin at once.
const WINDOW_BYTES: u32 = STREAMS_MAX * 512;
/// The size of a call's metadata, as in Go's gRPC server.
const METADATA_BYTES_MAX: u32 = 16 << 20;
/// The size of an HTTP/1 request's head, as in Go's HTTP server.
const HEAD_BYTES_MAX: usize = 1 << 20;
/// A connection on which nothing came for so long is asked whether its client is there.
const ALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// How long the client has to say so.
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
    // The limits below begin only when it is known which of them apply.
    let mut stream = authority::Connection::new(stream);
    tokio::select! {
        greeted = tokio::time::timeout(PATIENCE, stream.greeted()) => if !matches!(greeted, Ok(Ok(()))) { return },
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
            // What was asked is answered; the client is told to ask elsewhere from now on.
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
