//! The Consul port.
//!
//! ```text
//!   connection ─▶ guard ─▶ route ─▶ caller ─▶ admit ─┬─▶ write: body, resolve, audit, apply
//!                                                    ├─▶ read: audit, block, render or cache, caller again
//!                                                    └─▶ cluster
//! ```
//!
//! Invariants: every endpoint but `/v1/status/leader` is admitted by its credentials before anything is read or created. Credentials are
//! checked again after a body has arrived and after a wait. No token, session ID or value reaches a log, a trace or the audit log.
//!
//! Not here: the wire format (crate `consul`) and the registry's rules (crate `registry`).

mod admission;
mod cache;
mod call;
mod caller;
mod cluster;
mod read;
mod write;

use cache::Cache;
use caller::Client;
use feature_discovery::Registries;
use host::backlog::{Backlog, Charged, Kind};
use host::net::{Guard, Listener, Stream, until, wait_until_set};
use host::{Node, http_clients};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The size of a request's head, which may hold a long filter and a JWT.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How long the next request's head may take. Go's clients drop an idle connection after 90 s, so they never meet a closing one.
const HEAD_TIMEOUT: Duration = Duration::from_secs(120);

/// KV listings that are read at a time. Their memory is counted only once they are complete.
const LISTINGS_MAX: usize = 8;

/// What all requests of the port share.
struct Port {
    node: Arc<Node>,
    registries: Arc<Registries>,
    guard: Guard,
    cache: Cache,
    listings: Semaphore,
    /// One listing at a time may be larger than the others.
    large_listing: Semaphore,
}

/// Serves until `stop` is set, and then answers what is under way.
pub async fn serve(node: Arc<Node>, registries: Arc<Registries>, listener: Listener, stop: watch::Receiver<bool>) {
    let port = Arc::new(Port {
        guard: Guard::new(&node.config),
        cache: Cache::new(node.memory.budget.limit()),
        listings: Semaphore::new(LISTINGS_MAX),
        large_listing: Semaphore::new(1),
        registries,
        node,
    });
    let limit = port.node.config.limits.max_consul_clients;
    let serve = |stream, backlog| connection(stream, backlog, port.clone(), stop.clone());
    until(stop.clone(), http_clients::serve(&listener, &port.node, "consul", limit, serve)).await;
}

async fn connection(stream: Stream, backlog: Arc<Backlog>, port: Arc<Port>, mut stop: watch::Receiver<bool>) {
    stream.close_when_stalled();
    let client = Client::new(&stream);
    let (port, client, backlog) = (&*port, &client, &backlog);
    // Boxed, so that an idle connection does not hold the memory of a request.
    let service = service_fn(|request| {
        Box::pin(async move {
            let response = call::answer(port, client, request).await;
            Ok::<_, Infallible>(response.map(|body| Charged::new(body, backlog.clone(), Kind::Reply)))
        })
    });
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    // Shell scripts look for `X-Consul-Index` in this spelling.
    builder.title_case_headers(true);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        biased;
        ended = connection.as_mut() => ended,
        () = wait_until_set(&mut stop) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(client = %client.connection.address, %error, "a connection of the Consul port ended");
    }
}
