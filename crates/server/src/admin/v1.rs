//! Serves `/api/v1`. One handler takes every path under `/api`, so that every error there is JSON.

use super::tokens::TokenError;
use super::{check, commands, metrics, namespaces, placement, reasons, recovery, status, tokens, waiting};
use crate::bootstrap::WaitReason;
use crate::net::{Guard, GuardRefusal};
use crate::node::Node;
use api::{
    BODY_BYTES_MAX, Command, CreateToken, Error, ErrorBody, ErrorCode, ForceLeaders, LeaderProbe, Operation,
    ReplicaLogs, parse_body,
};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use bytes::Bytes;
use cluster::Refusal;
use futures_util::StreamExt as _;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// How long a request's body may take to arrive. A stalled client would otherwise keep its connection's place.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// What answers the requests.
#[derive(Clone)]
pub enum Backend {
    Running(Arc<Node>),
    /// The node is waiting for its peers.
    Waiting(WaitReason),
}

/// Puts the guard in front of `others`, and adds the API, which applies the guard itself.
pub fn mount(others: Router, guard: Guard, backend: Backend) -> Router {
    let api = any(handle).with_state((guard.clone(), backend));
    guard.protect(others).route("/api", api.clone()).route("/api/", api.clone()).route("/api/{*rest}", api)
}

async fn handle(State((guard, backend)): State<(Guard, Backend)>, request: Request) -> Response {
    let uri = request.uri().clone();
    let mut response = respond(&guard, &backend, request)
        .await
        .unwrap_or_else(|error| (status_code(error.code.status()), json(&ErrorBody { error })).into_response());
    if response.status() == StatusCode::METHOD_NOT_ALLOWED
        && let Ok(allowed) = Operation::allowed_methods(uri.path()).parse()
    {
        response.headers_mut().insert(header::ALLOW, allowed);
    }
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn respond(guard: &Guard, backend: &Backend, request: Request) -> Result<Response, Error> {
    guard.check(&request).map_err(|refusal| match refusal {
        GuardRefusal::Host(_) => Error::new(ErrorCode::ForbiddenHost, refusal.to_string()),
        GuardRefusal::Origin(_) => Error::new(ErrorCode::ForbiddenOrigin, refusal.to_string()),
    })?;
    let (operation, name) = Operation::route(request.method().as_str(), request.uri().path())?;
    let body = if operation.takes_body() { read_json(request).await? } else { Vec::new() };
    let response = match (backend, operation) {
        (Backend::Running(node), _) => execute(node, operation, &name, &body).await?,
        (Backend::Waiting(_), Operation::Describe) => json(&api::openapi()),
        (Backend::Waiting(_), Operation::Live) => empty(),
        (Backend::Waiting(reason), _) => {
            return Err(Error::new(ErrorCode::WaitingForPeers, waiting::reasons(reason).join("\n")));
        }
    };
    Ok((status_code(operation.success_status()), response).into_response())
}

async fn execute(node: &Arc<Node>, operation: Operation, name: &str, body: &[u8]) -> Result<Response, Error> {
    match operation {
        Operation::Describe => Ok(json(&api::openapi())),
        Operation::Live => Ok(empty()),
        Operation::Ready => match reasons(node).as_slice() {
            [] => Ok(empty()),
            reasons => Err(Error::new(ErrorCode::Unavailable, reasons.join("\n"))),
        },
        Operation::GetStatus => Ok(json(&status::status(node))),
        Operation::GetMetrics => Ok(metrics::page(State(node.clone())).await),
        Operation::ListNamespaces => Ok(json(&namespaces::list(node))),
        Operation::CreateNamespace => Ok(json(&namespaces::create(node, parse_body(body)?).await?)),
        Operation::GetNamespace => Ok(json(&namespaces::get(node, name)?)),
        Operation::UpdateNamespace => Ok(json(&namespaces::update(node, name, parse_body(body)?).await?)),
        Operation::DeleteNamespace => namespaces::delete(node, name).await.map(|()| empty()),
        Operation::GetMap => Ok(encoded_json(node.shared.table().map.to_json())),
        Operation::GetPlan => Ok(json(&placement::current_plan(node).await)),
        Operation::RunCommand => commands::run(node, &parse_body::<Command>(body)?.into()).await.map(|()| empty()),
        Operation::CreateToken => create_token(node, &parse_body(body)?).await,
        Operation::StartCheck => check::begin(node).await.map(|()| empty()),
        Operation::GetLogs => Ok(json(&ReplicaLogs::from(recovery::logs(node)))),
        Operation::ForceLeaders => {
            let ForceLeaders { shards } = parse_body(body)?;
            shards.iter().try_for_each(|shard| check_shard(node, *shard))?;
            recovery::force_leaders(node, shards.into_iter().collect());
            Ok(empty())
        }
        Operation::ProbeLeader => {
            let LeaderProbe { shard } = parse_body(body)?;
            check_shard(node, shard)?;
            // The probe changes nothing, so it is always safe to retry.
            let no_leader =
                |fault| Error::new(ErrorCode::Unavailable, format!("no leader of shard {shard} answers: {fault}"));
            recovery::probe_leader(node, shard).await.map(|()| empty()).map_err(no_leader)
        }
    }
}

async fn create_token(node: &Node, request: &CreateToken) -> Result<Response, Error> {
    match tokens::create(node, request).await {
        Ok(token) => Ok(json(&token)),
        Err(TokenError::Local(error)) => Err(error),
        Err(TokenError::Refused(order, why)) => Err(commands::classify(node, &order, why).await),
        Err(TokenError::Fault(fault)) => Err(commands::unavailable(fault)),
    }
}

fn check_shard(node: &Node, shard: u32) -> Result<(), Error> {
    if node.shared.table().map.shards.contains_key(&shard) { Ok(()) } else { Err((&Refusal::NoShard(shard)).into()) }
}

/// Reads the body of a request that declares JSON. A web page cannot send that type to another origin without a preflight.
async fn read_json(request: Request) -> Result<Vec<u8>, Error> {
    let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_json = content_type
        .and_then(|text| text.split(';').next())
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("application/json"));
    let timed_out =
        |_| Error::new(ErrorCode::RequestTimeout, format!("the body did not arrive within {BODY_TIMEOUT:?}"));
    let body = tokio::time::timeout(BODY_TIMEOUT, read_body(request.into_body())).await.map_err(timed_out)??;
    if is_json {
        Ok(body)
    } else {
        Err(Error::new(ErrorCode::UnsupportedMediaType, "send the header Content-Type: application/json"))
    }
}

/// An oversized body is read to its end and discarded: unread bytes would reset the connection before the client has the error.
async fn read_body(body: Body) -> Result<Vec<u8>, Error> {
    let (mut chunks, mut kept) = (body.into_data_stream(), Some(Vec::new()));
    while let Some(chunk) = chunks.next().await {
        let chunk =
            chunk.map_err(|error| Error::new(ErrorCode::InvalidJson, format!("the body is incomplete: {error}")))?;
        kept = kept.filter(|bytes| bytes.len() + chunk.len() <= BODY_BYTES_MAX);
        if let Some(bytes) = &mut kept {
            bytes.extend_from_slice(&chunk);
        }
    }
    kept.ok_or_else(|| Error::new(ErrorCode::BodyTooLarge, format!("the body exceeds {BODY_BYTES_MAX} bytes")))
}

pub fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).expect("the API's tables hold valid statuses")
}

fn json(body: &impl Serialize) -> Response {
    encoded_json(serde_json::to_vec(body).expect("numbers, strings and lists always have a JSON form").into())
}

fn encoded_json(body: Bytes) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

fn empty() -> Response {
    Response::default()
}
