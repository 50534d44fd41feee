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
mod admission;
mod alerts;
mod audit;
mod backup_pause;
mod backups;
mod certificates;
mod check;
mod connections;
mod cookies;
mod cost;
mod damage;
mod data;
mod doctor;
mod encryption;
mod events;
mod history;
mod hot;
mod metrics;
mod placement;
mod preview;
mod privacy;
mod quotas;
mod readiness;
mod recording;
mod recovery;
mod reports;
mod restore;
mod restore_jobs;
mod services;
mod session;
mod sessions;
mod stats;
mod status;
mod tokens;
mod traces;
mod ui;
mod unversioned;
mod users;
mod v1;
mod waiting;

use crate::VERSION;
use crate::bootstrap::WaitReason;
use crate::control::{commands, namespaces};
use crate::etcd::Etcd;
use crate::features::Features;
use crate::host::Node;
use crate::layers::Layers;
use crate::net::{Guard, Listener};
use crate::tasks;
use access::Caller;
use api::{Access, Right};
use axum::http::Request;
use axum::routing::get;
use axum::{Extension, Router, middleware};
use std::sync::Arc;

/// Starts the port with its jobs, and answers the calls of other nodes' admin ports. Needs the runtime's context.
pub fn start(node: &Arc<Node>, features: &Arc<Features>, etcd: Etcd, layers: Layers, listener: Listener) {
    reports::serve(node);
    let session_stores = sessions::Stores::new(node.clone(), layers.clone());
    tasks::spawn_job("sessions", &session_stores, sessions::Stores::sweep);
    tasks::spawn_job("idempotency-keys", &layers, data::sweep_idempotency_keys);
    let guard = Guard::new(&node.config);
    let app = Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(readiness::probe))
        .route("/metrics", get(metrics::page))
        .merge(unversioned::routes())
        .with_state(node.clone());
    let app = v1::mount(app, guard, v1::Backend::Running(node.clone())).layer(Extension(etcd));
    let app = app.layer(Extension(layers)).layer(Extension(features.clone())).layer(Extension(session_stores));
    let app = app.layer(Extension(restore_jobs::RestoreJobs::new(node.clone())));
    let app = app.layer(Extension(data::Capacity::default()));
    let limit = node.config.limits.max_http_clients;
    let app = app.layer(middleware::from_fn_with_state(node.clone(), admission::observe));
    node.spawn_essential("admin-port", connections::accept(app, listener, limit, Some(node.clone())));
}

/// The features of the node that serves a request.
fn features(head: &Request<()>) -> &Features {
    head.extensions().get::<Arc<Features>>().expect("a running node adds its features to every request")
}

/// Serves while a node waits for others before it takes part.
pub async fn serve_waiting(reason: WaitReason, guard: Guard, auth_required: bool, listener: Listener) {
    let app = waiting::routes(reason.clone());
    let app = v1::mount(app, guard, v1::Backend::Waiting { reason, auth_required });
    connections::accept(app, listener, connections::REGULAR_MIN, None).await;
}

/// Why this node cannot serve; empty when it can.
fn reasons(node: &Node) -> Vec<String> {
    let mut reasons = readiness::of_process(node);
    reasons.extend(
        node.quarantined().into_iter().map(|(shard, why)| format!("the replica of {shard} is quarantined: {why}")),
    );
    reasons.extend(node.engine_damage().map(|why| format!("the engine is damaged and to be rebuilt: {why}")));
    let table = node.shared.table();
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
