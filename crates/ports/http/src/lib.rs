//! The admin port: the versioned API, probes, metrics and the console.
//!
//! ```text
//!   /api/...  ─▶ guard, route, authorise, read the body, audit ─▶ a feature's handler
//!   any other ─▶ guard, authorise, audit ───────────────────────▶ probes, /metrics, a feature's page
//!   /ui/...   ─▶ guard ─────────────────────────────────────────▶ the console's files
//! ```
//!
//! Invariant: no handler runs before its caller's rights are checked.
//!
//! Not here: the operations and their bodies (`api`), and their handlers, which features put into [`Routes`].

mod connections;
mod readiness;
mod v1;
mod waiting;

use api::{Access, Operation, Right};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Router, middleware};
use host::Node;
use host::admin::access::Caller;
use host::admin::{Routes, admission};
use host::bootstrap::WaitReason;
use host::net::{Guard, Listener};
use std::sync::{Arc, Weak};
use telemetry::Registry;

/// Starts the port. `public` adds the paths that need no login. Needs the runtime's context.
///
/// # Panics
/// If an operation of the API has no handler.
pub fn start(node: &Arc<Node>, mut routes: Routes, public: fn(Router) -> Router, listener: Listener) {
    for operation in Operation::all() {
        assert_ne!(routes.get(operation).is_some(), v1::OWN.contains(&operation), "{operation:?} needs one handler");
    }
    let (pages, routes) = (std::mem::take(&mut routes.pages), Arc::new(routes));
    let scraped = (node.clone(), routes.clone());
    let app = Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(readiness::probe))
        .route("/metrics", get(|| async move { metrics(&scraped.0, &scraped.1).await }))
        .with_state(node.clone())
        .merge(pages);
    let app = v1::mount(app, public, Guard::new(&node.config), v1::Backend::Running(node.clone(), routes));
    let app = app.layer(middleware::from_fn_with_state(node.clone(), admission::observe));
    let limit = node.config.limits.max_http_clients;
    node.lifecycle.spawn_essential("admin-port", connections::accept(app, listener, limit, Some(node.clone())));
}

/// Serves while a node waits for its peers.
pub async fn serve_waiting(
    reason: WaitReason,
    guard: Guard,
    auth_required: bool,
    public: fn(Router) -> Router,
    listener: Listener,
) {
    let app = waiting::routes(reason.clone());
    let app = v1::mount(app, public, guard, v1::Backend::Waiting { reason, auth_required });
    connections::accept(app, listener, connections::REGULAR_MIN, None).await;
}

/// Every metric of the node, including those of the other ports.
async fn metrics(node: &Node, routes: &Routes) -> Response {
    let mut metrics = Registry::default();
    routes.collect(&mut metrics);
    let collectors: Vec<_> = node.meters.collectors.lock().iter().filter_map(Weak::upgrade).collect();
    for collector in collectors {
        collector.collect(&mut metrics).await;
    }
    ([(header::CONTENT_TYPE, telemetry::CONTENT_TYPE)], metrics.render()).into_response()
}

/// A text body with one escaped reason per line.
fn lines(reasons: &[String]) -> String {
    reasons.iter().map(|reason| format!("{}\n", stdx::escape(reason))).collect()
}

/// The reasons as `caller` may see them: they name nodes and addresses.
fn visible(reasons: Vec<String>, caller: &Caller) -> Vec<String> {
    if reasons.is_empty() || caller.may(Access::Cluster(Right::View)) { reasons } else { vec!["not ready".to_owned()] }
}
