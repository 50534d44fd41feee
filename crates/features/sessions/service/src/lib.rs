//! `/sessions`: the sessions of an application's users. The console's own login is in `feature_security`.
//!
//! Invariant: ids and data travel only in bodies, and reach no log line, trace, metric or audit record.

mod guard;
mod operations;
mod stores;

use api::{Error, ErrorCode, Operation, SESSIONS_NAMESPACE};
use guard::Guard;
use host::Node;
use host::admin::admission::{ERRORS, admit};
use host::admin::{Request, Routes};
use host::layers::Layers;
use host::tasks;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use stores::Stores;

/// The body of an operation.
trait Call: DeserializeOwned {
    type Answer: Serialize;

    fn namespace(&self) -> Option<&str>;

    fn run(self, stores: &Stores, guard: &Guard) -> impl Future<Output = Result<Self::Answer, Error>> + Send;
}

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
pub fn start(node: &Arc<Node>, layers: &Layers, routes: &mut Routes) {
    let stores = Stores::new(node.clone(), layers.clone());
    tasks::spawn_job("sessions", &stores, Stores::sweep);
    let mut add = routes.with(&(node.clone(), stores));
    add.json(Operation::CreateUserSession, serve::<api::CreateUserSession>);
    add.json(Operation::ReadUserSession, serve::<api::ReadUserSession>);
    add.json(Operation::TouchUserSession, serve::<api::TouchUserSession>);
    add.json(Operation::UpdateUserSession, serve::<api::UpdateUserSession>);
    add.json(Operation::RotateUserSession, serve::<api::RotateUserSession>);
    add.json(Operation::InspectUserSession, serve::<api::InspectUserSession>);
    add.json(Operation::ListUserSessions, serve::<api::UserSessionQuery>);
    add.json(Operation::RevokeUserSession, serve::<api::RevokeUserSession>);
    add.json(Operation::RevokeAllUserSessions, serve::<api::RevokeAllUserSessions>);
}

async fn serve<C: Call>((node, stores): (Arc<Node>, Stores), request: Arc<Request>) -> Result<C::Answer, Error> {
    let call: C = request.parse()?;
    let namespace = call.namespace().unwrap_or(SESSIONS_NAMESPACE);
    let guard = Guard::new(admit(&node, &request.caller, &request.head, namespace, request.body.len()).await?);
    let answer = call.run(&stores, &guard).await;
    guard.finish(ERRORS.outcome_of(&answer));
    answer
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
