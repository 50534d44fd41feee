//! `/services`: the service registry for operators.
//!
//! Invariant: as on the Consul port, a caller reads and changes a service only with a permission on `services/NAME`. Only a
//! registration creates the registry's namespace.

mod changes;
mod reads;

use crate::registries::{Hosted, OpenError, Registries};
use api::{DataNamespace, DataNamespaceList, Error, ErrorCode, Layout, Operation, parse_body, parse_query};
use axum::http::Request;
use host::admin::access::Caller;
use host::admin::{admission, audience};
use host::admission::Permit;
use host::control::namespaces;
use host::{Node, layers};
use registry::{Consistency, Permissions};
use serde_json::{Value, json};
use std::sync::Arc;

/// One request.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub node: &'a Node,
    pub registries: &'a Arc<Registries>,
    pub caller: &'a Caller,
    pub head: &'a Request<()>,
    pub operation: Operation,
    pub body_bytes: usize,
}

/// A request that is admitted to the registry of one namespace.
struct Scope<'a> {
    cx: Context<'a>,
    permit: Permit,
    permissions: Permissions,
}

/// Runs an operation on the registry. `name` is the one in its path.
pub async fn execute(cx: Context<'_>, name: &str, body: &[u8]) -> Result<Value, Error> {
    let query = cx.head.uri().query();
    if cx.operation.takes_body() && query.is_some_and(|query| !query.is_empty()) {
        // Ignoring `?namespace=` would change another registry than the one that is meant.
        return Err(invalid("a change takes no query parameters; put `namespace` into the body"));
    }
    Ok(match cx.operation {
        Operation::ListRegistries => json!(cx.namespaces()),
        Operation::ListServices => json!(reads::list(cx, parse_query(query)?).await?),
        Operation::GetService => json!(reads::show(cx, name, parse_query(query)?).await?),
        Operation::RegisterInstance => json!(changes::register(cx, parse_body(body)?).await?),
        Operation::DeregisterInstance => json!(changes::deregister(cx, parse_body(body)?).await?),
        Operation::SetMaintenance => json!(changes::set_maintenance(cx, parse_body(body)?).await?),
        other => unreachable!("{other:?} is not an operation on the registry"),
    })
}

impl<'a> Context<'a> {
    fn namespaces(self) -> DataNamespaceList {
        let is_on = self.registries.name(None).map_err(of_open);
        if let Err(error) = is_on.and_then(|_| audience::check_etcd_audience(self.node, self.caller, self.head)) {
            return DataNamespaceList { namespaces: Vec::new(), refusal: Some(error.message) };
        }
        let describe = |name: &String| {
            let permissions = layers::permissions(self.node, self.caller.user.as_deref(), name);
            let (layout, writable) = (Layout::Coordination, permissions.may_write_any());
            (!permissions.is_empty()).then(|| DataNamespace { name: name.clone(), layout, writable, databases: 1 })
        };
        let namespaces = self.node.config.registry.namespaces.iter().filter_map(describe).collect();
        DataNamespaceList { namespaces, refusal: None }
    }

    async fn admit(self, named: Option<&str>) -> Result<Scope<'a>, Error> {
        let namespace = self.registries.name(named).map_err(of_open)?;
        self.node.audit.describe_change(|event| event.in_namespace(namespace));
        let permit = admission::admit(self.node, self.caller, self.head, namespace, self.body_bytes).await?;
        Ok(Scope { cx: self, permissions: permit.permissions(), permit })
    }
}

impl Scope<'_> {
    /// The registry with a view that is recent enough; `None` while its namespace does not exist.
    async fn synced(&self, consistency: Consistency) -> Result<Option<Arc<Hosted>>, Error> {
        let find = || self.cx.registries.find(&self.permit).map_err(of_open);
        if consistency != Consistency::Eventual && find()?.is_none() {
            namespaces::catch_up_with_leader(self.cx.node).await?;
        }
        let Some(hosted) = find()? else { return Ok(None) };
        hosted.registry.sync(consistency).await.map_err(of_store)?;
        Ok(Some(hosted))
    }
}

fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, why)
}

fn not_found(why: String) -> Error {
    Error::new(ErrorCode::ServiceNotFound, why)
}

fn denied(resource: &str) -> Error {
    Error::new(ErrorCode::PermissionDenied, format!("the user's roles do not allow this on the key {resource:?}"))
}

fn of_open(error: OpenError) -> Error {
    match error {
        OpenError::Off => Error::new(ErrorCode::RegistryDisabled, error.to_string()),
        OpenError::UnknownNamespace(_) => Error::new(ErrorCode::NamespaceNotFound, error.to_string()),
        OpenError::Store(error) => of_store(error),
    }
}

fn of_store(error: layer::Error) -> Error {
    let code = match &error {
        layer::Error::Unavailable(_) | layer::Error::Contended => ErrorCode::Unavailable,
        layer::Error::DiskFull => ErrorCode::DiskFull,
        layer::Error::OutcomeUnknown(_) => ErrorCode::OutcomeUnknown,
        layer::Error::Malformed(_) => ErrorCode::Internal,
        layer::Error::Refused(_) if error.is_denial() => ErrorCode::PermissionDenied,
        layer::Error::Refused(_) if error.is_too_large() => ErrorCode::InvalidArgument,
        layer::Error::Refused(_) => ErrorCode::Conflict,
    };
    Error::new(code, error.to_string())
}

fn of_registry(error: registry::Error) -> Error {
    match error {
        registry::Error::Invalid(why) | registry::Error::TooLarge(why) => invalid(why),
        registry::Error::NotFound(why) => not_found(why),
        registry::Error::Ambiguous(why) | registry::Error::Refused(why) => Error::new(ErrorCode::Conflict, why),
        registry::Error::Denied(resource) => denied(&resource),
        registry::Error::Store(error) => of_store(error),
    }
}
