//! The HTTP answers of a node that waits for its peers before it takes part.

use super::{lines, visible};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Json, Router};
use host::VERSION;
use host::admin::access::Caller;
use host::bootstrap::WaitReason;
use serde::Serialize;

/// The body of `GET /status`. It comes with status 503, so that no client takes it for a view of the cluster.
#[derive(Serialize)]
struct WaitingBody {
    version: &'static str,
    waiting: bool,
    ready: bool,
    unready: Vec<String>,
}

/// `/livez` answers 200; every other path outside the API answers 503 with what the node waits for.
pub(super) fn routes(reason: WaitReason) -> Router {
    let livez = get(|| async { "alive\n" });
    Router::new().route("/livez", livez).route("/status", get(status)).fallback(unavailable).with_state(reason)
}

pub(super) fn reasons(reason: &WaitReason) -> Vec<String> {
    let reasons = reason.lock().clone();
    if reasons.is_empty() { vec!["the node is contacting its peers".to_owned()] } else { reasons }
}

async fn status(State(reason): State<WaitReason>) -> (StatusCode, Json<WaitingBody>) {
    let body = WaitingBody { version: VERSION, waiting: true, ready: false, unready: reasons(&reason) };
    (StatusCode::SERVICE_UNAVAILABLE, Json(body))
}

async fn unavailable(State(reason): State<WaitReason>, Extension(caller): Extension<Caller>) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, lines(&visible(reasons(&reason), &caller)))
}
