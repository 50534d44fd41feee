//! The admin port: the versioned API, probes, metrics and the console.
//!
//! ```text
//!   /api/...  ─▶ v1: guard, route, authorise, read the body ───┐
//!                                                              ├─▶ status, placement, commands, tokens, check, recovery
//!   any other ─▶ guard, authorise ─▶ unversioned: text errors ─┘
//!   /ui/...   ─▶ guard ─▶ ui: the console's files
//! ```
//!
//! The operations and their bodies are defined in crate `api`.

mod access;
mod alerts;
mod audit;
mod backups;
mod certificates;
mod check;
mod commands;
mod cookies;
mod data;
mod doctor;
mod encryption;
mod events;
mod history;
mod hot;
mod metrics;
mod namespaces;
mod placement;
mod preview;
mod recording;
mod recovery;
mod reports;
mod restore;
mod session;
mod status;
mod tokens;
mod traces;
mod ui;
mod unversioned;
mod users;
mod v1;
mod waiting;

use crate::net::{Guard, Listener, Stream};

use crate::bootstrap::WaitReason;
use crate::etcd::Etcd;
use crate::node::Node;
use access::{Caller, Remote};
use api::{Access, Right};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use hyper::server::conn::http1::Builder;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

/// Connections at a time; further ones wait to be accepted. Whoever asks how a node is asks rarely.
const CONNECTIONS_MAX: usize = 128;

/// How long the head of the next request may take. Then the connection ends, and its place is free.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Polder's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Serves until the task is dropped.
pub async fn serve(node: Arc<Node>, etcd: Etcd, listener: Listener) {
    node.reporter.get_or_init(|| reports::report);
    let guard = Guard::new(&node.config);
    let app = Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics::page))
        .merge(unversioned::routes())
        .with_state(node.clone());
    let app = v1::mount(app, guard, v1::Backend::Running(node.clone())).layer(Extension(etcd));
    accept(metrics::measure_requests(app, &node), listener).await;
}

/// Serves while a node waits for others before it takes part.
pub async fn serve_waiting(reason: WaitReason, guard: Guard, auth_required: bool, listener: Listener) {
    let app = waiting::routes(reason.clone());
    accept(v1::mount(app, guard, v1::Backend::Waiting { reason, auth_required }), listener).await;
}

/// Accepts connections until it is dropped. They end with it: whoever serves the port next has other answers.
async fn accept(app: Router, listener: Listener) {
    let (_serving, served) = watch::channel(());
    listener.serve(CONNECTIONS_MAX, |stream| connection(stream, app.clone(), served.clone())).await;
}

async fn connection(stream: Stream, app: Router, mut served: watch::Receiver<()>) {
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let remote = Remote { address: stream.remote_addr(), certificate: stream.client_certificate().cloned() };
    let app = TowerToHyperService::new(app);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(remote.clone());
        app.call(request)
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        // Nothing is ever sent: the sender is gone.
        _ = served.changed() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}

/// Why this node cannot serve; empty when it can.
fn reasons(node: &Node) -> Vec<String> {
    let mut reasons = Vec::new();
    if node.draining() {
        reasons.push("the node is shutting down".to_owned());
    }
    reasons
        .extend(node.quarantined().into_iter().map(|(shard, why)| format!("the replica of {shard} is fenced: {why}")));
    reasons.extend(node.engine_damage().map(|why| format!("the engine is damaged and to be rebuilt: {why}")));
    let table = node.shared.table();
    if !table.map.nodes.contains_key(&node.id.0) {
        reasons.push("the cluster map with this node has not arrived yet".to_owned());
    }
    if !*node.knows_users.borrow() {
        reasons.push("the cluster's users are not known yet".to_owned());
    }
    let leaderless =
        table.serving().filter(|s| (s.local.is_some() || node.config.is_gateway()) && s.leader().is_none());
    reasons.extend(leaderless.map(|s| format!("{} has no known leader", s.id)));
    // A missing link does not make a node unready, but it is often the cause.
    if !reasons.is_empty() {
        let link_error = |id| Some(format!("cannot reach {id} at {}", node.peers.link_error(id)?));
        reasons.extend(node.others().into_iter().filter_map(link_error));
    }
    reasons
}

/// A text body with one escaped reason per line.
fn lines(reasons: &[String]) -> String {
    reasons.iter().map(|reason| format!("{}\n", stdx::escape(reason))).collect()
}

/// The reasons as `caller` may see them: they name nodes and addresses.
fn visible(reasons: Vec<String>, caller: &Caller) -> Vec<String> {
    if reasons.is_empty() || caller.may(Access::Cluster(Right::View)) { reasons } else { vec!["not ready".to_owned()] }
}

async fn ready(State(node): State<Arc<Node>>, Extension(caller): Extension<Caller>) -> Response {
    let reasons = visible(reasons(&node), &caller);
    if reasons.is_empty() {
        return "ready\n".into_response();
    }
    (StatusCode::SERVICE_UNAVAILABLE, lines(&reasons)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    /// A client that keeps its connection would hear for what the node waited as long as it asks.
    #[tokio::test]
    async fn connections_end_with_who_serves_them() {
        let (listener, address) = Listener::on_free_port();
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        let guard = Guard::new(&crate::config::load(&Default::default()).unwrap());
        let serving = tokio::spawn(serve_waiting(WaitReason::default(), guard, false, listener));
        client.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        assert!(client.read(&mut [0; 1024]).await.unwrap() > 0);
        serving.abort();
        let mut rest = Vec::new();
        let end = client.read_to_end(&mut rest);
        tokio::time::timeout(HEAD_TIMEOUT / 2, end).await.expect("the connection ends").unwrap();
    }
}
