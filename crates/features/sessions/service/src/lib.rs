//! `/sessions`: the sessions of an application's users. The console's own login is in `feature_security`.
//!
//! Invariant: ids and data travel only in bodies, and reach no log line, trace, metric or audit record.

mod guard;
mod operations;
mod stores;

use api::Operation::*;
use api::{Error, ErrorCode, SESSIONS_NAMESPACE};
use guard::Guard;
use host::admin::admission::{ERRORS, admit};
use host::admin::{Request, Routes};
use host::layers::Layers;
use host::{Node, tasks};
use operations::{create, inspect, list, read, revoke, revoke_all, rotate, touch, update};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use stores::Stores;

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
pub fn start(node: &Arc<Node>, layers: &Layers, routes: &mut Routes) {
    let stores = Stores::new(node.clone(), layers.clone());
    tasks::spawn_job("sessions", &stores, Stores::sweep);
    let mut add = routes.with(&(node.clone(), stores));
    add.json(CreateUserSession, |state, request| serve(state, request, |call| &call.namespace, create));
    add.json(ReadUserSession, |state, request| serve(state, request, |call| &call.namespace, read));
    add.json(TouchUserSession, |state, request| serve(state, request, |call| &call.namespace, touch));
    add.json(UpdateUserSession, |state, request| serve(state, request, |call| &call.namespace, update));
    add.json(RotateUserSession, |state, request| serve(state, request, |call| &call.namespace, rotate));
    add.json(InspectUserSession, |state, request| serve(state, request, |call| &call.namespace, inspect));
    add.json(ListUserSessions, |state, request| serve(state, request, |call| &call.namespace, list));
    add.json(RevokeUserSession, |state, request| serve(state, request, |call| &call.namespace, revoke));
    add.json(RevokeAllUserSessions, |state, request| serve(state, request, |call| &call.namespace, revoke_all));
}

/// Parses a request's body, admits the request to the namespace that the body names, and runs the operation.
async fn serve<C: DeserializeOwned, T>(
    (node, stores): (Arc<Node>, Stores),
    request: Arc<Request>,
    namespace_of: fn(&C) -> &Option<String>,
    operation: impl AsyncFnOnce(&Stores, &Guard, C) -> Result<T, Error>,
) -> Result<T, Error> {
    let call: C = request.parse()?;
    let namespace = namespace_of(&call).as_deref().unwrap_or(SESSIONS_NAMESPACE);
    let guard = Guard::new(admit(&node, &request.caller, &request.head, namespace, request.body.len()).await?);
    let answer = operation(&stores, &guard, call).await;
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
