//! What all calls of the port share, and which keyspace each is for.
//!
//! A client chooses one with the header `polder-keyspace`. One that can send no header of its own logs in as `KEYSPACE/USER`: its token then
//! begins with `KEYSPACE:`, and every client sends that along. Choosing is no permission: each keyspace has its own users.

use super::auth::Hashing;
use super::call::Api;
use super::consistency::Client;
use super::intake::Room;
use super::meter::Meter;
use super::snapshot;
use super::status::no_keyspace;
use super::watch;
use axum::http::HeaderMap;
use cluster::DEFAULT_KEYSPACE;
use host::Node;
use host::tasks;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tonic::Status;

/// The header, or the metadata of gRPC, that names a keyspace.
const KEYSPACE_HEADER: &str = "polder-keyspace";

/// The etcd port of a node.
pub struct Port {
    /// The process.
    pub node: Arc<Node>,
    /// Calls by method and outcome.
    pub meter: Meter,
    /// For requests that have arrived in part.
    pub room: Arc<Room>,
    /// Snapshots that may still be begun.
    pub snapshots: Arc<Semaphore>,
    /// The turn to hash a keyspace: a hash reads everything, and keeps it from being given back meanwhile.
    pub hash_turn: Arc<Semaphore>,
    /// Work on passwords.
    pub hashing: Hashing,
    /// Those that were asked for here, by name. The task that serves the watchers of one holds it, for as long as the keyspace exists.
    keyspaces: RwLock<HashMap<String, Weak<Api>>>,
}

impl Port {
    pub fn new(node: Arc<Node>) -> Port {
        Port {
            room: Arc::new(Room::new(node.memory.budget.clone(), node.config.etcd.max_request_bytes)),
            node,
            meter: Meter::default(),
            snapshots: Arc::new(Semaphore::new(snapshot::AT_ONCE_MAX)),
            hash_turn: Arc::new(Semaphore::new(1)),
            hashing: Hashing::default(),
            keyspaces: RwLock::default(),
        }
    }

    /// The keyspace that a client names, or else that of its port.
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

    /// The keyspace of a name.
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

/// The keyspace that a request names, if any, and the token that it shows there: in `token` over gRPC, in `authorization` over HTTP.
///
/// # Errors
/// When it names two.
pub fn addressed(headers: &HeaderMap) -> Result<(Option<&str>, Option<&str>), Status> {
    // What is no text is neither a token nor a name.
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

/// A token that says which keyspace it is for.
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
