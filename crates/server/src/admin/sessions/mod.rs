//! `/sessions`: the sessions of an application's users. The console's own login is in `session`.
//!
//! Invariant: ids and data travel only in bodies, and reach no log line, trace, metric or audit record.

mod guard;
mod operations;
mod stores;

pub use stores::Stores;

use super::access::Caller;
use super::admission::{ERRORS, admit};
use crate::host::Node;
use api::{Error, ErrorCode, Operation, SESSIONS_NAMESPACE, parse_body};
use axum::http::Request;
use axum::response::{IntoResponse as _, Response};
use guard::Guard;
use serde::Serialize;
use serde::de::DeserializeOwned;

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

    fn run(self, stores: &Stores, guard: &Guard) -> impl Future<Output = Result<Self::Answer, Error>> + Send;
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
    let namespace = call.namespace().unwrap_or(SESSIONS_NAMESPACE);
    let guard = Guard::new(admit(cx.node, cx.caller, cx.head, namespace, body.len()).await?);
    let stores = cx.head.extensions().get::<Stores>().expect("a running node adds its session stores to every request");
    let answer = call.run(stores, &guard).await;
    guard.finish(ERRORS.outcome_of(&answer));
    Ok(axum::Json(answer?).into_response())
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
