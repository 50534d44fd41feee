//! `/sessions`: the sessions of an application's users. The console's own login is in `session`.
//!
//! Invariant: ids and data travel only in bodies, and reach no log line, trace, metric or audit record.

mod guard;
mod operations;
mod stores;

pub use stores::Stores;

use super::access::Caller;
use super::recording::outcome_of;
use crate::node::Node;
use crate::payer::{Charge, Payer};
use api::{Error, ErrorCode, Operation, SESSIONS_NAMESPACE, parse_body};
use axum::body::HttpBody as _;
use axum::http::Request;
use axum::response::{IntoResponse as _, Response};
use guard::Guard;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenancy::{Class, Usage, shard_cost_ns};

/// What a request brings besides its body.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub node: &'a Node,
    pub caller: &'a Caller,
    pub head: &'a Request<()>,
    pub operation: Operation,
}

/// The body of an operation.
trait Call: DeserializeOwned {
    type Answer: Serialize;

    fn namespace(&self) -> Option<&str>;

    fn run(self, stores: &Stores, guard: &Guard<'_>) -> impl Future<Output = Result<Self::Answer, Error>> + Send;
}

pub async fn execute(cx: Context<'_>, body: &[u8]) -> Result<Response, Error> {
    match cx.operation {
        Operation::CreateUserSession => serve::<api::CreateUserSession>(cx, body).await,
        Operation::ReadUserSession => serve::<api::ReadUserSession>(cx, body).await,
        Operation::TouchUserSession => serve::<api::TouchUserSession>(cx, body).await,
        Operation::UpdateUserSession => serve::<api::UpdateUserSession>(cx, body).await,
        Operation::RotateUserSession => serve::<api::RotateUserSession>(cx, body).await,
        Operation::InspectUserSession => serve::<api::InspectUserSession>(cx, body).await,
        Operation::ListUserSessions => serve::<api::UserSessionQuery>(cx, body).await,
        Operation::RevokeUserSession => serve::<api::RevokeUserSession>(cx, body).await,
        Operation::RevokeAllUserSessions => serve::<api::RevokeAllUserSessions>(cx, body).await,
        other => unreachable!("{other:?} is not an operation on sessions"),
    }
}

async fn serve<C: Call>(cx: Context<'_>, body: &[u8]) -> Result<Response, Error> {
    let call: C = parse_body(body)?;
    let guard = Guard::admit(cx, call.namespace().unwrap_or(SESSIONS_NAMESPACE))?;
    let stores = cx.head.extensions().get::<Stores>().expect("a running node adds its session stores to every request");
    let payer = admit_tenant(cx, &guard.namespace, body.len()).await?;
    let written = if cx.operation.is_read() { 0 } else { body.len() };
    let bytes_between_zones = cx.node.write_bytes_between_zones(&guard.namespace, written);
    payer.add(Usage { bytes_in: body.len() as u64, bytes_between_zones, ..Usage::default() });
    let answer = call.run(stores, &guard).await;
    guard.finish(outcome_of(&answer));
    let response = axum::Json(answer?).into_response();
    let cpu_ns = shard_cost_ns(!cx.operation.is_read(), body.len());
    let bytes_out = response.body().size_hint().lower();
    payer.add(Usage { cpu_ns, bytes_out, ..Usage::default() });
    Ok(response)
}

/// Counts a request, and waits for its quotas and its fair share. A revocation is never refused.
async fn admit_tenant(cx: Context<'_>, namespace: &str, bytes: usize) -> Result<Payer, Error> {
    let payer = Payer::default();
    let Some(namespace) = cx.node.shared.table().map.namespace(namespace).map(|(id, _)| id) else { return Ok(payer) };
    let class = match cx.operation {
        Operation::RevokeUserSession | Operation::RevokeAllUserSessions => None,
        operation if operation.is_read() => Some(Class::Read),
        _ => Some(Class::Write(bytes)),
    };
    let user = cx.caller.identity.as_ref().map(|identity| &identity.name[..]);
    let admitted = payer.admit(cx.node, Charge { namespace, user, class }).await;
    admitted.map(|_| payer).map_err(|refusal| Error::new(ErrorCode::Throttled, refusal.to_string()))
}

fn failure(error: sessions::Error) -> Error {
    use sessions::Error::{Denied, Invalid, Keyspace, LimitReached, NotFound, VersionMismatch};
    let code = match &error {
        NotFound => ErrorCode::SessionNotFound,
        Invalid(_) => ErrorCode::InvalidArgument,
        Denied(_) => ErrorCode::PermissionDenied,
        VersionMismatch { .. } => ErrorCode::VersionMismatch,
        LimitReached { .. } => ErrorCode::SessionLimitReached,
        Keyspace(error) if error.is_denial() => {
            let why = "this namespace has etcd users of its own; set auth.required to use cluster users";
            return Error::new(ErrorCode::PermissionDenied, why);
        }
        Keyspace(layer::Error::Unavailable(_) | layer::Error::Contended) => ErrorCode::Unavailable,
        Keyspace(layer::Error::DiskFull) => ErrorCode::DiskFull,
        Keyspace(layer::Error::OutcomeUnknown(_)) => ErrorCode::OutcomeUnknown,
        Keyspace(layer::Error::Refused(_) | layer::Error::Malformed(_)) => ErrorCode::Conflict,
    };
    Error::new(code, error.to_string())
}
