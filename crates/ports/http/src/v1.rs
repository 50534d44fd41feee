//! Serves `/api/v1`. One handler takes every path under `/api`, so that every error there is JSON.

use super::{metrics, visible, waiting};
use api::{Access, BODY_BYTES_MAX, Error, ErrorBody, ErrorCode, Findings, Operation, Right};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Router};
use futures_util::StreamExt as _;
use host::admin::access::{Gate, Remote, operation_of};
use host::admin::{self, Route, Routes, json, recording, status_code, unready_reasons};
use host::bootstrap::WaitReason;
use host::net::Guard;
use host::trace::TraceContext;
use host::{Node, VERSION};
use std::sync::Arc;
use std::time::Duration;

/// How long a request's body may take to arrive. A stalled client would otherwise keep its connection's place.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// What answers the requests.
#[derive(Clone)]
pub enum Backend {
    Running(Arc<Node>, Arc<Routes>),
    /// The node is waiting for its peers.
    Waiting {
        reason: WaitReason,
        auth_required: bool,
    },
}

impl Backend {
    fn gate(&self) -> Gate {
        match self {
            Backend::Running(node, _) => Gate::Running(node.clone()),
            Backend::Waiting { auth_required, .. } => Gate::Waiting { auth_required: *auth_required },
        }
    }
}

/// Puts the guard and the check of rights in front of `others`, and adds the API, which applies both itself. `public` adds the
/// paths that need no rights.
pub fn mount(others: Router, public: fn(Router) -> Router, guard: Guard, backend: Backend) -> Router {
    let others = others.layer(middleware::from_fn_with_state(backend.gate(), authorize_other));
    let api = any(handle).with_state((guard.clone(), backend));
    let app =
        guard.protect(public(others)).route("/api", api.clone()).route("/api/", api.clone()).route("/api/{*rest}", api);
    app.layer(middleware::from_fn(challenge))
}

async fn authorize_other(
    State(gate): State<Gate>,
    Extension(remote): Extension<Remote>,
    request: Request,
    next: Next,
) -> Response {
    let operation = operation_of(request.uri().path());
    let access = operation.map_or(Access::Cluster(Right::Admin), Operation::access);
    let admitted = async {
        let (head, body) = request.into_parts();
        let caller = match gate.admit(&remote, &head.headers, access, operation).await {
            Ok(caller) => caller,
            Err(error) => {
                discard(Request::from_parts(head, body)).await;
                return Err(error);
            }
        };
        if caller.identity.is_none() {
            return Ok((caller, Request::from_parts(head, body)));
        }
        let body = read_in_time(body, BODY_BYTES_MAX).await?;
        Ok((gate.confirm(caller, access, operation)?, Request::from_parts(head, body.into())))
    };
    match admitted.await {
        Ok((caller, mut request)) => {
            request.extensions_mut().insert(caller.clone());
            let (Gate::Running(node), Some(operation)) = (&gate, operation) else { return next.run(request).await };
            let outcome = |response: &Response| recording::outcome_of_status(response.status().as_u16());
            recording::recorded(node, &caller, (operation, ""), &[], next.run(request), outcome).await
        }
        Err(error) => (status_code(error.code.status()), error.message + "\n").into_response(),
    }
}

/// Names the schemes in a 401. The connection then ends, so that a client that guesses does not keep its place.
async fn challenge(request: Request, next: Next) -> Response {
    // A browser would answer Basic with a dialog of its own.
    let offers_basic = !request.headers().contains_key(api::SESSION_HEADER);
    let mut response = next.run(request).await;
    if response.status() == StatusCode::UNAUTHORIZED {
        let headers = response.headers_mut();
        if offers_basic {
            headers
                .append(header::WWW_AUTHENTICATE, HeaderValue::from_static(r#"Basic realm="polder", charset="UTF-8""#));
        }
        headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(r#"Bearer realm="polder""#));
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Reads the body of a refused request for a moment: unread bytes would reset the connection before the client has the error.
pub async fn discard(request: Request) {
    let mut chunks = request.into_body().into_data_stream();
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, async { while let Some(Ok(_)) = chunks.next().await {} }).await;
}

async fn handle(
    State((guard, backend)): State<(Guard, Backend)>,
    Extension(remote): Extension<Remote>,
    request: Request,
) -> Response {
    let uri = request.uri().clone();
    let mut response = respond(&guard, &backend, &remote, request).await.unwrap_or_else(error_response);
    if response.status() == StatusCode::METHOD_NOT_ALLOWED
        && let Ok(allowed) = Operation::allowed_methods(uri.path()).parse()
    {
        response.headers_mut().insert(header::ALLOW, allowed);
    }
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub fn error_response(error: Error) -> Response {
    (status_code(error.code.status()), json(&ErrorBody { error })).into_response()
}

async fn respond(guard: &Guard, backend: &Backend, remote: &Remote, request: Request) -> Result<Response, Error> {
    guard.check(&request)?;
    let routed = Operation::route(request.method().as_str(), request.uri().path());
    // The error for an unknown path reveals as much as the description does.
    let known = routed.as_ref().ok().map(|(operation, _)| *operation);
    let access = known.unwrap_or(Operation::Describe).access();
    let caller = match backend.gate().admit(remote, request.headers(), access, known).await {
        Ok(caller) => caller,
        Err(error) => {
            discard(request).await;
            return Err(error);
        }
    };
    let (operation, name) = routed?;
    let (head, body) = request.into_parts();
    let mut request = admin::Request { operation, caller, head: Request::from_parts(head, ()), name, body: Vec::new() };
    if let Backend::Running(_, routes) = backend
        && let Some(Route::Streamed(handler)) = routes.get(operation)
    {
        return handler(request, body).await;
    }
    if operation.takes_body() {
        request.body = read_json(request.head.headers(), body, operation.body_bytes_max()).await?;
    }
    request.caller = backend.gate().confirm(request.caller, access, Some(operation))?;
    let response = match (backend, operation) {
        (_, Operation::Describe) => json(&api::openapi()),
        (_, Operation::Live) => Response::default(),
        (Backend::Running(node, routes), _) => execute(node, routes, Arc::new(request)).await?,
        (Backend::Waiting { reason, .. }, _) => {
            let reasons = visible(waiting::reasons(reason), &request.caller);
            return Err(Error::new(ErrorCode::WaitingForPeers, reasons.join("\n")));
        }
    };
    Ok((status_code(operation.success_status()), response).into_response())
}

/// The operations that the port serves itself, because they concern the whole node.
pub const OWN: [Operation; 5] =
    [Operation::Describe, Operation::Live, Operation::Ready, Operation::GetMetrics, Operation::GetFindings];

async fn execute(node: &Arc<Node>, routes: &Routes, request: Arc<admin::Request>) -> Result<Response, Error> {
    let admin::Request { operation, caller, head, name, body } = &*request;
    match (*operation, routes.get(*operation)) {
        (_, Some(Route::Buffered { precondition, handler })) => {
            if let Some(check) = precondition {
                check(request.clone()).await?;
            }
            let work = async {
                let parent = TraceContext::from_headers(head.headers());
                node.audit.trace_change(parent.map(|parent| u128::from_be_bytes(parent.trace_id)));
                handler(request.clone()).await
            };
            recording::recorded(node, caller, (*operation, name), body, work, recording::outcome_of).await
        }
        (Operation::Ready, _) => match visible(unready_reasons(node), caller).as_slice() {
            [] => Ok(Response::default()),
            reasons => Err(Error::new(ErrorCode::Unavailable, reasons.join("\n"))),
        },
        (Operation::GetMetrics, _) => Ok(metrics(node, routes).await),
        (Operation::GetFindings, _) => Ok(json(&Findings {
            node: node.id.0,
            version: VERSION.to_owned(),
            cluster_version_max: node.config.cluster_version_max.0,
            findings: routes.findings().await,
        })),
        (other, _) => unreachable!("the port has checked at its start that {other:?} has a handler"),
    }
}

/// Reads the body of a request that declares JSON. A web page cannot send that type to another origin without a preflight.
async fn read_json(headers: &HeaderMap, body: Body, bytes_max: usize) -> Result<Vec<u8>, Error> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_json = content_type
        .and_then(|text| text.split(';').next())
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("application/json"));
    let body = read_in_time(body, bytes_max).await?;
    if is_json {
        Ok(body)
    } else {
        Err(Error::new(ErrorCode::UnsupportedMediaType, "send the header Content-Type: application/json"))
    }
}

async fn read_in_time(body: Body, bytes_max: usize) -> Result<Vec<u8>, Error> {
    let timed_out =
        |_| Error::new(ErrorCode::RequestTimeout, format!("the body did not arrive within {BODY_TIMEOUT:?}"));
    tokio::time::timeout(BODY_TIMEOUT, read_body(body, bytes_max)).await.map_err(timed_out)?
}

/// An oversized body is read to its end and discarded: unread bytes would reset the connection before the client has the error.
async fn read_body(body: Body, bytes_max: usize) -> Result<Vec<u8>, Error> {
    let (mut chunks, mut kept) = (body.into_data_stream(), Some(Vec::new()));
    while let Some(chunk) = chunks.next().await {
        let chunk =
            chunk.map_err(|error| Error::new(ErrorCode::InvalidJson, format!("the body is incomplete: {error}")))?;
        kept = kept.filter(|bytes| bytes.len() + chunk.len() <= bytes_max);
        if let Some(bytes) = &mut kept {
            bytes.extend_from_slice(&chunk);
        }
    }
    kept.ok_or_else(|| Error::new(ErrorCode::BodyTooLarge, format!("the body exceeds {bytes_max} bytes")))
}
