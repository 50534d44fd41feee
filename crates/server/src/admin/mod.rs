//! Health and status over HTTP.
//!
//! ```text
//!   GET /livez    200 while the process runs
//!   GET /readyz   200 when this node can serve, else 503 with one reason a line
//!   GET /status   the cluster as this node sees it, JSON
//!   GET /metrics  counters, in the text format of Prometheus
//!   GET /cluster/map      nodes, shards and policies: `cluster::ClusterMap`, JSON
//!   GET /cluster/plan     which replicas move, and why
//!   POST /cluster/orders  a change of the map: `cluster::Order`, JSON
//!   POST /cluster/tokens  makes a token that lets a new node in
//!   POST /cluster/check   compares the replicas of all shards
//!   GET /recovery/logs    where the logs of this node's replicas end
//!   POST /recovery/heir   these shards go on from this node's replicas alone
//!   POST /recovery/led    200 when this shard has a leader that a majority follows
//! ```

mod check;
mod metrics;
mod placement;
mod recovery;
mod tokens;
mod waiting;

use crate::net::{Guard, Listener, Stream};

use crate::bootstrap::Reason;
use crate::clock;
use crate::node::{Evidence, Node, NodeState};
use crate::redundancy;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use hyper::server::conn::http1::Builder;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde::Serialize;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

use tokio::sync::watch;

/// Connections at a time; further ones wait to be accepted. Whoever asks how a node is asks rarely.
const CONNECTIONS_MAX: usize = 128;

/// How long the head of the next request may take. Then the connection ends, and its place is free.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Polder's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Serves until the task is dropped.
pub async fn serve(node: Arc<Node>, listener: Listener) {
    let guard = Guard::new(&node.config);
    let app = Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .route("/status", get(status))
        .route("/metrics", get(metrics::page))
        .route("/cluster/map", get(placement::map))
        .route("/cluster/plan", get(placement::show))
        .route("/cluster/orders", post(placement::order))
        .route("/cluster/tokens", post(tokens::make))
        .route("/cluster/check", post(check::begin))
        .route("/recovery/logs", get(recovery::logs))
        .route("/recovery/heir", post(recovery::heir))
        .route("/recovery/led", post(recovery::led))
        .with_state(node);
    accept(app, guard, listener).await;
}

/// Serves while a node waits for others before it takes part.
pub async fn serve_waiting(reason: Reason, guard: Guard, listener: Listener) {
    accept(waiting::routes(reason), guard, listener).await;
}

/// Accepts connections until it is dropped. They end with it: whoever serves the port next has other answers.
async fn accept(app: Router, guard: Guard, listener: Listener) {
    let app = guard.protect(app);
    let (_serving, served) = watch::channel(());
    listener.serve(CONNECTIONS_MAX, |stream| connection(stream, app.clone(), served.clone())).await;
}

async fn connection(stream: Stream, app: Router, mut served: watch::Receiver<()>) {
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(app)));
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
    reasons.extend(node.fenced().into_iter().map(|(shard, why)| format!("the replica of {shard} is fenced: {why}")));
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

async fn ready(State(node): State<Arc<Node>>) -> Response {
    let reasons = reasons(&node);
    if reasons.is_empty() {
        return "ready\n".into_response();
    }
    (StatusCode::SERVICE_UNAVAILABLE, lines(&reasons)).into_response()
}

#[derive(Serialize)]
struct StatusBody {
    node: u64,
    cluster: String,
    version: &'static str,
    /// The level of the cluster.
    level: u32,
    /// The highest level that this node knows.
    knows: u32,
    ready: bool,
    /// Why it is not.
    unready: Vec<String>,
    /// How replicas differed that were not found equal since.
    differences: Vec<String>,
    /// What puts data at risk, each with its remedy.
    warnings: Vec<String>,
    nodes: Vec<NodeBody>,
    shards: Vec<ShardBody>,
}

#[derive(Serialize)]
struct NodeBody {
    id: u64,
    role: cluster::Role,
    redis: String,
    redis_cluster: String,
    http: String,
    etcd: String,
    peer: String,
    zone: String,
    region: String,
    alive: bool,
    state: NodeState,
    /// Why it is in that state, if it is not simply alive.
    evidence: Vec<Evidence>,
    /// The address and error of the last attempt to connect to it, if that failed.
    link_error: Option<String>,
}

#[derive(Serialize)]
struct ShardBody {
    id: u32,
    namespace: String,
    slots: [u16; 2],
    replicas: Vec<u64>,
    leader: Option<u64>,
    term: u64,
    applied: u64,
    commit: u64,
    hosted: bool,
}

async fn status(State(node): State<Arc<Node>>) -> Json<StatusBody> {
    let table = node.shared.table();
    let map = &table.map;
    let now = clock::now();
    let nodes = map.nodes.iter().map(|(id, n)| {
        let evidence = node.evidence(NodeId(*id), now);
        NodeBody {
            id: *id,
            role: n.role,
            redis: n.redis.clone(),
            redis_cluster: n.redis_cluster.clone(),
            http: n.http.clone(),
            etcd: n.etcd.clone(),
            peer: n.peer.clone(),
            zone: n.zone.clone(),
            region: n.region.clone(),
            alive: node.alive(NodeId(*id)),
            state: NodeState::of(&evidence),
            evidence,
            link_error: node.peers.link_error(NodeId(*id)),
        }
    });
    let shards = table.shards.values().filter_map(|s| {
        let record = map.shards.get(&s.id.0).filter(|record| record.forming.is_none())?;
        Some(ShardBody {
            id: s.id.0,
            namespace: map.namespaces.get(&s.namespace).map_or_else(String::new, |n| n.name.clone()),
            slots: [record.slots.start, record.slots.end],
            replicas: record.replicas.clone(),
            leader: s.leader().map(|n| n.0),
            term: s.term(),
            applied: s.applied(),
            commit: s.committed(),
            hosted: s.local.is_some(),
        })
    });
    let unready = reasons(&node);
    Json(StatusBody {
        node: node.id.0,
        cluster: node.config.cluster.clone(),
        version: VERSION,
        level: map.level.0,
        knows: node.config.knows.0,
        ready: unready.is_empty(),
        unready,
        differences: node.differences().into_iter().map(|(shard, how)| format!("{shard}: {how}")).collect(),
        warnings: redundancy::warning(map).into_iter().collect(),
        nodes: nodes.collect(),
        shards: shards.collect(),
    })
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
        let serving = tokio::spawn(serve_waiting(Reason::default(), guard, listener));
        client.write_all(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
        assert!(client.read(&mut [0; 1024]).await.unwrap() > 0);
        serving.abort();
        let mut rest = Vec::new();
        let end = client.read_to_end(&mut rest);
        tokio::time::timeout(HEAD_TIMEOUT / 2, end).await.expect("the connection ends").unwrap();
    }
}
