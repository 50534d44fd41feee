//! The admin routes that predate `/api/v1`. Programs rely on their paths, bodies and statuses. Errors are text.

use super::tokens::TokenError;
use super::{check, placement, recovery, status, tokens};
use api::{CreateToken, ErrorCode, JoinToken, Plan, Status};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use cluster::AdminCommand;
use cluster::recovery::Logs;
use command::Fault;
use host::Node;
use host::admin::access::{Caller, access_of};
use host::admin::recording;
use host::control::commands;
use std::collections::BTreeSet;
use std::sync::Arc;

type TextError = (StatusCode, String);

pub fn routes() -> Router<Arc<Node>> {
    Router::new()
        .route("/status", get(get_status))
        .route("/cluster/map", get(get_map))
        .route("/cluster/plan", get(get_plan))
        .route("/cluster/orders", post(run_command))
        .route("/cluster/tokens", post(create_token))
        .route("/cluster/check", post(start_check))
        .route("/recovery/logs", get(get_logs))
        .route("/recovery/heir", post(force_leaders))
        .route("/recovery/led", post(probe_leader))
}

async fn get_status(State(node): State<Arc<Node>>) -> Json<Status> {
    Json(status::status(&node))
}

async fn get_map(State(node): State<Arc<Node>>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], node.shared.table().map.to_json())
}

async fn get_plan(State(node): State<Arc<Node>>) -> Json<Plan> {
    Json(placement::current_plan(&node).await)
}

async fn run_command(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Json(mut command): Json<AdminCommand>,
) -> Result<&'static str, TextError> {
    recording::describe_command(&node, &command);
    caller.require(access_of(&command)).map_err(|error| (StatusCode::FORBIDDEN, error.message + "\n"))?;
    if let Some(why) = refusal_on_this_route(&command) {
        return Err(refused(why));
    }
    commands::check_names(&command).map_err(|why| (StatusCode::CONFLICT, why + "\n"))?;
    commands::submit(&node, &mut command).await.map_err(unavailable)?.map_err(|refusal| refused(&refusal.why))?;
    Ok("done\n")
}

/// Why a command is not accepted at `/cluster/orders`, if it is not.
fn refusal_on_this_route(command: &AdminCommand) -> Option<&'static str> {
    Some(match command {
        _ if command.is_for_leaders() => "only a shard's leader may send this command",
        AdminCommand::Backup { .. } | AdminCommand::PauseBackups => {
            "backups are started and stopped under /api/v1/backups"
        }
        AdminCommand::Audit { .. } => "the audit policy is changed under /api/v1/audit",
        AdminCommand::Alerts { .. } => "alert rules and silences are under /api/v1/alerts",
        AdminCommand::Quotas { .. } => "quotas are under /api/v1/quotas",
        AdminCommand::Privacy { .. } => "the privacy policy cannot be changed on this route",
        AdminCommand::Restore { .. } => "restores are under /api/v1/restores",
        _ => return None,
    })
}

async fn create_token(
    State(node): State<Arc<Node>>,
    Json(request): Json<CreateToken>,
) -> Result<Json<JoinToken>, TextError> {
    recording::describe(&node, serde_json::json!(request));
    tokens::create(&node, &request).await.map(Json).map_err(|error| match error {
        TokenError::Local(error) if error.code == ErrorCode::Internal => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n"))
        }
        TokenError::Local(error) => refused(&error.message),
        TokenError::Refused(_, why) => refused(&why),
        TokenError::Fault(fault) => unavailable(fault),
    })
}

async fn start_check(State(node): State<Arc<Node>>) -> Result<&'static str, TextError> {
    check::begin(&node).await.map_err(|error| (host::admin::status_code(error.code.status()), error.message + "\n"))?;
    Ok("begun\n")
}

async fn get_logs(State(node): State<Arc<Node>>) -> Json<Logs> {
    Json(recovery::logs(&node))
}

async fn force_leaders(State(node): State<Arc<Node>>, Json(shards): Json<BTreeSet<u32>>) -> &'static str {
    recording::describe(&node, serde_json::json!({ "shards": shards }));
    recovery::force_leaders(&node, shards).await;
    "begun\n"
}

async fn probe_leader(State(node): State<Arc<Node>>, Json(shard): Json<u32>) -> Result<&'static str, TextError> {
    recovery::probe_leader(&node, shard).await.map_err(unavailable)?;
    Ok("done\n")
}

fn refused(why: &str) -> TextError {
    (StatusCode::CONFLICT, format!("{}\n", stdx::escape(why)))
}

fn unavailable(fault: Fault) -> TextError {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{fault}\n"))
}
