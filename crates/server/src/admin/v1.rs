//! Serves `/api/v1`. One handler takes every path under `/api`, so that every error there is JSON.

use super::access::{Caller, Gate, Remote, access_of, operation_of};
use super::restore_jobs::RestoreJobs;
use super::tokens::TokenError;
use super::{
    audit, check, commands, metrics, namespaces, placement, reasons, recording, recovery, restore, status, tokens,
    users, visible, waiting,
};
use super::{data, preview, privacy, session, ui};
use crate::bootstrap::WaitReason;
use crate::host::Node;
use crate::net::{Guard, GuardRefusal};
use crate::trace::TraceContext;
use api::{
    Access, BODY_BYTES_MAX, Command, CreateToken, Error, ErrorBody, ErrorCode, ForceLeaders, LeaderProbe, Operation,
    ReplicaLogs, Right, parse_body,
};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Router};
use bytes::Bytes;
use cluster::Refusal;
use futures_util::StreamExt as _;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// How long a request's body may take to arrive. A stalled client would otherwise keep its connection's place.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// What answers the requests.
#[derive(Clone)]
pub enum Backend {
    Running(Arc<Node>),
    /// The node is waiting for its peers.
    Waiting {
        reason: WaitReason,
        auth_required: bool,
    },
}

impl Backend {
    fn gate(&self) -> Gate {
        match self {
            Backend::Running(node) => Gate::Running(node.clone()),
            Backend::Waiting { auth_required, .. } => Gate::Waiting { auth_required: *auth_required },
        }
    }
}

/// Puts the guard and the check of rights in front of `others`, and adds the API, which applies both itself.
pub fn mount(others: Router, guard: Guard, backend: Backend) -> Router {
    let others = others.layer(middleware::from_fn_with_state(backend.gate(), authorize_other));
    let api = any(handle).with_state((guard.clone(), backend));
    let app = guard
        .protect(ui::mount(others))
        .route("/api", api.clone())
        .route("/api/", api.clone())
        .route("/api/{*rest}", api);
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
        Ok((gate.confirm(caller, access)?, Request::from_parts(head, body.into())))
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

impl From<GuardRefusal> for Error {
    fn from(refusal: GuardRefusal) -> Error {
        match refusal {
            GuardRefusal::Host(_) => Error::new(ErrorCode::ForbiddenHost, refusal.to_string()),
            GuardRefusal::Origin(_) => Error::new(ErrorCode::ForbiddenOrigin, refusal.to_string()),
        }
    }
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
    if let (Backend::Running(node), Operation::LoadRestorePart) = (backend, operation) {
        let part = restore::read_part(node, request).await?;
        backend.gate().confirm(caller, access)?;
        return Ok(json(&restore::load_part(node, &name, part).await?));
    }
    let parent = TraceContext::from_headers(request.headers());
    let (head, body) = request.into_parts();
    let head = Request::from_parts(head, ());
    let body = if operation.takes_body() {
        read_json(head.headers(), body, operation.body_bytes_max()).await?
    } else {
        Vec::new()
    };
    let caller = backend.gate().confirm(caller, access)?;
    let response = match (backend, operation) {
        (Backend::Running(node), _) => {
            if operation == Operation::IssueCertificate {
                super::certificates::check_token(node, &caller, &body).await?;
            }
            let work = async {
                node.trace_change(parent.map(|parent| u128::from_be_bytes(parent.trace_id)));
                // Boxed, because each enclosing future would hold a copy of it.
                Box::pin(execute(node, &caller, &head, operation, &name, &body)).await
            };
            recording::recorded(node, &caller, (operation, &name), &body, work, recording::outcome_of).await?
        }
        (Backend::Waiting { .. }, Operation::Describe) => json(&api::openapi()),
        (Backend::Waiting { .. }, Operation::Live) => empty(),
        (Backend::Waiting { reason, .. }, _) => {
            return Err(Error::new(ErrorCode::WaitingForPeers, visible(waiting::reasons(reason), &caller).join("\n")));
        }
    };
    Ok((status_code(operation.success_status()), response).into_response())
}

async fn execute(
    node: &Arc<Node>,
    caller: &Caller,
    head: &Request<()>,
    operation: Operation,
    name: &str,
    body: &[u8],
) -> Result<Response, Error> {
    let features = super::features(head);
    match operation {
        Operation::Describe => Ok(json(&api::openapi())),
        Operation::Live => Ok(empty()),
        Operation::Ready => match visible(reasons(node), caller).as_slice() {
            [] => Ok(empty()),
            reasons => Err(Error::new(ErrorCode::Unavailable, reasons.join("\n"))),
        },
        Operation::GetStatus => Ok(json(&status::status(node))),
        Operation::GetMetrics => Ok(metrics::render(node, features).await),
        Operation::QueryHistory => Ok(json(&super::history::query(node, parse_body(body)?).await?)),
        Operation::GetHot => Ok(json(&super::hot::list(node, caller, head).await)),
        Operation::GetClusterStats => Ok(json(&super::stats::gather(node).await)),
        Operation::ListQuotas => Ok(json(&super::quotas::list(node))),
        Operation::UpdateNamespaceQuota => {
            Ok(json(&super::quotas::update_namespace(node, name, parse_body(body)?).await?))
        }
        Operation::UpdateUserQuota => Ok(json(&super::quotas::update_user(node, name, parse_body(body)?).await?)),
        Operation::SetFairShares => Ok(json(&super::quotas::set_fair_shares(node, parse_body(body)?).await?)),
        Operation::ListNamespaces => Ok(json(&namespaces::list(node))),
        Operation::CreateNamespace => Ok(json(&namespaces::create(node, parse_body(body)?).await?)),
        Operation::GetNamespace => Ok(json(&namespaces::get(node, name)?)),
        Operation::UpdateNamespace => Ok(json(&namespaces::update(node, name, parse_body(body)?).await?)),
        Operation::DeleteNamespace => namespaces::delete(node, name).await.map(|()| empty()),
        Operation::ListRestores
        | Operation::BeginRestore
        | Operation::CancelRestore
        | Operation::RenewRestore
        | Operation::FindErased
        | Operation::LoadRestorePart
        | Operation::TakeOverStandby
        | Operation::ArrangeStandby
        | Operation::ClaimStandbyShard
        | Operation::SaveStandby
        | Operation::BeginDrill
        | Operation::CompareDrill
        | Operation::PublishRestore => {
            Ok(restore::execute(node, caller, operation, name, body).await?.map_or_else(empty, |body| json(&body)))
        }
        Operation::InspectBackup => Ok(json(&RestoreJobs::of(head).inspect(parse_body(body)?).await?)),
        Operation::ListRestoreJobs => Ok(json(&RestoreJobs::of(head).list())),
        Operation::PreviewRestoreJob => Ok(json(&RestoreJobs::of(head).preview(caller, parse_body(body)?).await?)),
        Operation::StartRestoreJob => Ok(json(&RestoreJobs::of(head).start(caller, parse_body(body)?).await?)),
        Operation::CancelRestoreJob => RestoreJobs::of(head).cancel(name).map(|()| empty()),
        Operation::WhoAmI => Ok(json(&users::whoami(caller))),
        Operation::ChangePassword
        | Operation::ListUsers
        | Operation::CreateUser
        | Operation::GetUser
        | Operation::UpdateUser
        | Operation::DeleteUser
        | Operation::ListRoles
        | Operation::CreateRole
        | Operation::GetRole
        | Operation::UpdateRole
        | Operation::DeleteRole
        | Operation::ListApiTokens
        | Operation::CreateApiToken
        | Operation::RevokeApiToken
        | Operation::ListRevokedCertificates
        | Operation::RevokeCertificate
        | Operation::RestoreCertificate => {
            Ok(users::execute(node, caller, operation, name, body).await?.map_or_else(empty, |body| json(&body)))
        }
        Operation::GetSession => Ok(json(&session::describe(node, caller))),
        Operation::CreateSession => session::create(node, caller, head.headers(), parse_body(body)?).await,
        Operation::DeleteSession => Ok(session::delete(node, head.headers())),
        Operation::BeginOidcLogin => session::begin_oidc(node, head.headers(), parse_body(body)?).await,
        Operation::ListDataNamespaces => Ok(json(&data::namespaces(node, caller, head))),
        Operation::RunRedisCommands => data::run_redis(node, caller, head, parse_body(body)?).await,
        Operation::ReadEtcdKeys => Ok(json(&data::read_etcd_keys(node, caller, head, parse_body(body)?).await?)),
        Operation::PutEtcdKey => Ok(json(&data::put_etcd_key(node, caller, head, parse_body(body)?).await?)),
        Operation::DeleteEtcdKey => Ok(json(&data::delete_etcd_key(node, caller, head, parse_body(body)?).await?)),
        Operation::CreateUserSession
        | Operation::ReadUserSession
        | Operation::TouchUserSession
        | Operation::UpdateUserSession
        | Operation::RotateUserSession
        | Operation::InspectUserSession
        | Operation::ListUserSessions
        | Operation::RevokeUserSession
        | Operation::RevokeAllUserSessions => {
            super::sessions::execute(super::sessions::Context { node, caller, head, operation }, body).await
        }
        Operation::ListRegistries
        | Operation::ListServices
        | Operation::GetService
        | Operation::RegisterInstance
        | Operation::DeregisterInstance
        | Operation::SetMaintenance => {
            let cx = super::services::Context { node, caller, head, operation, body_bytes: body.len() };
            Ok(json(&super::services::execute(cx, name, body).await?))
        }
        Operation::PreviewCommand => Ok(json(&preview::preview(node, parse_body::<Command>(body)?.into()).await?)),
        Operation::GetMap => Ok(encoded_json(node.shared.table().map.to_json())),
        Operation::GetPlan => Ok(json(&placement::current_plan(node).await)),
        Operation::RunCommand => {
            let order = parse_body::<Command>(body)?.into();
            caller.require(access_of(&order))?;
            commands::run(node, &order).await.map(|()| empty())
        }
        Operation::CreateToken => create_token(node, &parse_body(body)?).await,
        Operation::GetCa => Ok(json(&super::certificates::bundle(node).await?)),
        Operation::IssueCertificate => Ok(json(&super::certificates::issue(node, parse_body(body)?).await?)),
        Operation::ListSlowRequests => Ok(json(&super::traces::slow_requests(node).await)),
        Operation::GetEncryption => Ok(json(&super::encryption::status(node))),
        Operation::RotateKeys => Ok(json(&super::encryption::rotate(node, parse_body(body)?).await?)),
        Operation::GetFindings => Ok(json(&super::doctor::findings(node, features).await)),
        Operation::GetCheck => Ok(json(&check::progress(node).await)),
        Operation::StartCheck => check::begin(node).await.map(|()| empty()),
        Operation::GetPrivacyPolicy => Ok(json(&privacy::policy::get(node))),
        Operation::GetPrivacyReport => Ok(json(&privacy::report::report(node).await?)),
        Operation::AddPrivacyRule => Ok(json(&privacy::policy::add_rule(node, parse_body(body)?).await?)),
        Operation::RemovePrivacyRule => privacy::policy::remove_rule(node, name).await.map(|()| empty()),
        Operation::SetRetention => Ok(json(&privacy::policy::set_retention(node, parse_body(body)?).await?)),
        Operation::RemoveRetention => privacy::policy::remove_retention(node, name).await.map(|()| empty()),
        Operation::AddLegalHold => Ok(json(&privacy::policy::add_hold(node, parse_body(body)?).await?)),
        Operation::RemoveLegalHold => privacy::policy::remove_hold(node, name).await.map(|()| empty()),
        Operation::TagKey => Ok(json(&privacy::tags::tag(node, parse_body(body)?).await?)),
        Operation::FindSubject => Ok(json(&privacy::export::listing(node, parse_body(body)?).await?)),
        Operation::ExportSubject => Ok(json(&privacy::export::page(node, parse_body(body)?).await?)),
        Operation::EraseSubjects => Ok(json(&privacy::erasures::erase(node, parse_body(body)?).await?)),
        Operation::QueryErasures => Ok(json(&privacy::erasures::query(node, parse_body(body)?).await?)),
        Operation::GetAuditPolicy => Ok(json(&audit::policy(node))),
        Operation::UpdateAuditPolicy => Ok(json(&audit::update(node, parse_body(body)?).await?)),
        Operation::AddAuditRule => Ok(json(&audit::add_rule(node, parse_body(body)?).await?)),
        Operation::RemoveAuditRule => audit::remove_rule(node, name).await.map(|()| empty()),
        Operation::QueryAudit => Ok(json(&audit::query(node, &parse_body(body)?).await?)),
        Operation::GetAuditCheckpoint => Ok(json(&audit::checkpoint(node).await?)),
        Operation::GetAuditKey => Ok(json(&audit::key(node).await?)),
        Operation::ListAlerts => Ok(json(&super::alerts::list(&features.alerts))),
        Operation::UpdateAlertRule => Ok(json(&super::alerts::update_rule(node, name, parse_body(body)?).await?)),
        Operation::CreateSilence => Ok(json(&super::alerts::silence(node, caller, parse_body(body)?).await?)),
        Operation::DeleteSilence => super::alerts::unsilence(node, name).await.map(|()| empty()),
        Operation::TestAlerts => Ok(json(&super::alerts::test(&features.alerts).await?)),
        Operation::GetCostSettings
        | Operation::UpdateMetering
        | Operation::SetPrices
        | Operation::DeletePrices
        | Operation::SetBill
        | Operation::DeleteBill
        | Operation::SetBudget
        | Operation::DeleteBudget
        | Operation::QueryCost
        | Operation::QueryUsage
        | Operation::QueryAdvice => {
            super::cost::execute(super::cost::Context { node, caller, head }, operation, name, body).await
        }
        Operation::QueryEvents => Ok(json(&super::events::query(node, &parse_body(body)?).await?)),
        Operation::GetLogLevels => Ok(json(&super::events::log_levels(node, None).await?)),
        Operation::SetLogLevel => Ok(json(&super::events::log_levels(node, Some(parse_body(body)?)).await?)),
        Operation::GetDebugInfo => Ok(json(&super::events::debug_info(node))),
        Operation::ListBackups => Ok(json(&super::backups::list(&features.backups))),
        Operation::StartBackup => Ok(json(&super::backups::start(&features.backups, parse_body(body)?).await?)),
        Operation::PauseBackups => super::backup_pause::pause(node).await.map(|()| empty()),
        Operation::StopBackup => super::backups::stop(node, name).await.map(|()| empty()),
        Operation::GetLogs => Ok(json(&ReplicaLogs::from(recovery::logs(node)))),
        Operation::ForceLeaders => {
            let ForceLeaders { shards } = parse_body(body)?;
            shards.iter().try_for_each(|shard| check_shard(node, *shard))?;
            recovery::force_leaders(node, shards.into_iter().collect()).await;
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
