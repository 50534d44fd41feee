//! The state shared by all calls of the port, and the choice of a call's etcd namespace.
//!
//! A client chooses one with the header `polder-keyspace`. A client that cannot set headers logs in as `NAMESPACE/USER`: its
//! auth token then begins with `NAMESPACE:`, and every client sends its token. Choosing grants no access: each namespace has its
//! own users.

use super::auth::Hashing;
use super::call::Api;
use super::consistency::Client;
use super::intake::IntakeBudget;
use super::meter::Meter;
use super::status::no_keyspace;
use super::{snapshot, watch};
use axum::http::HeaderMap;
use cluster::DEFAULT_KEYSPACE;
use host::{Node, tasks};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tonic::Status;

/// The HTTP header or gRPC metadata that names a namespace.
const KEYSPACE_HEADER: &str = "polder-keyspace";

/// The etcd port of a node.
pub struct Port {
    /// This node.
    pub node: Arc<Node>,
    /// Calls by method and outcome.
    pub meter: Meter,
    /// The budget for incomplete requests.
    pub budget: Arc<IntakeBudget>,
    /// Limits concurrent snapshots.
    pub snapshots: Arc<Semaphore>,
    /// Allows one hash at a time: it reads a namespace's data, and keeps the space from being reclaimed meanwhile.
    pub hash_permit: Arc<Semaphore>,
    /// Limits password hashing.
    pub hashing: Hashing,
    /// The namespaces used on this node, by name. The task that serves a namespace's watchers keeps it alive until it is
    /// deleted.
    keyspaces: RwLock<HashMap<String, Weak<Api>>>,
}

impl Port {
    pub fn new(node: Arc<Node>) -> Port {
        Port {
            budget: Arc::new(IntakeBudget::new(node.memory.budget.clone(), node.config.etcd.max_request_bytes)),
            node,
            meter: Meter::default(),
            snapshots: Arc::new(Semaphore::new(snapshot::AT_ONCE_MAX)),
            hash_permit: Arc::new(Semaphore::new(1)),
            hashing: Hashing::default(),
            keyspaces: RwLock::default(),
        }
    }

    /// The namespace that a client names, or else that of its port.
    ///
    /// # Errors
    /// When there is none, or the port is another namespace's own.
    pub fn keyspace_for(self: &Arc<Port>, client: &Client, named: Option<&str>) -> Result<Arc<Api>, Status> {
        let Some(own) = &client.keyspace else { return self.keyspace(named.unwrap_or(DEFAULT_KEYSPACE)) };
        let api = self.keyspace(own)?;
        if named.is_some_and(|named| self.keyspace(named).ok().is_none_or(|other| other.shard != api.shard)) {
            return Err(Status::failed_precondition(format!("Polder: this port serves only namespace {own:?}")));
        }
        Ok(api)
    }

    /// The etcd namespace of a name.
    ///
    /// # Errors
    /// When this node knows of none that serves.
    pub fn keyspace(self: &Arc<Port>, name: &str) -> Result<Arc<Api>, Status> {
        let known = |all: &HashMap<String, Weak<Api>>| all.get(name)?.upgrade().filter(|api| api.exists());
        if let Some(api) = known(&self.keyspaces.read()) {
            return Ok(api);
        }
        let mut all = self.keyspaces.write();
        if let Some(api) = known(&all) {
            return Ok(api);
        }
        let table = self.node.shared.table();
        let (shard, record) = table.map.served_keyspace(name).ok_or_else(|| no_keyspace(name))?;
        let api = Arc::new(Api::new(self.clone(), name, shard, record));
        all.retain(|_, api| api.strong_count() > 0);
        all.insert(name.to_owned(), Arc::downgrade(&api));
        tasks::spawn_job("watchers", &api, watch::serve);
        Ok(api)
    }
}

/// The namespace that a request names, if any, and its auth token: in `token` over gRPC, in `authorization` over HTTP.
///
/// # Errors
/// When it names two.
pub fn addressed(headers: &HeaderMap) -> Result<(Option<&str>, Option<&str>), Status> {
    // A value that is not text counts as empty.
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let shown = text("token").or_else(|| text("authorization")).map(|t| t.strip_prefix("Bearer ").unwrap_or(t));
    let qualified = shown.and_then(|token| token.split_once(':'));
    match (text(KEYSPACE_HEADER), qualified) {
        (Some(named), Some((of_token, _))) if named != of_token => Err(Status::invalid_argument(format!(
            "Polder: the request is for namespace {named:?}, and its token for {of_token:?}"
        ))),
        (_, Some((keyspace, token))) => Ok((Some(keyspace), Some(token))),
        (named, None) => Ok((named, shown)),
    }
}

/// An auth token prefixed with its namespace.
pub fn qualified(keyspace: &str, token: &str) -> String {
    format!("{keyspace}:{token}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_for_one_keyspace() {
        let check = |pairs: &[(&'static str, &str)], expected: Option<(Option<&str>, Option<&str>)>| {
            let headers: HeaderMap =
                pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(addressed(&headers).ok(), expected);
        };
        check(&[], Some((None, None)));
        check(&[("token", "OfAnEtcd.7")], Some((None, Some("OfAnEtcd.7"))));
        check(&[(KEYSPACE_HEADER, "shop"), ("authorization", "Bearer t")], Some((Some("shop"), Some("t"))));
        check(&[("token", &qualified("shop", "t"))], Some((Some("shop"), Some("t"))));
        check(&[(KEYSPACE_HEADER, "mill"), ("token", &qualified("shop", "t"))], None);
    }
}
