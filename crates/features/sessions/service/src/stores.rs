//! This node's session store for each namespace, and the sweeper of the namespaces that it leads.

use super::failure;
use api::{Error, ErrorCode, SESSIONS_NAMESPACE};
use cluster::Refusal;
use host::Node;
use host::admission::Permit;
use host::control::commands::poll;
use host::control::namespaces;
use host::layers::{LayerNamespace, Layers};
use parking_lot::RwLock;
use sessions::Sessions;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// A namespace in which this node has served no session is swept only in one of this many rounds.
const UNUSED_ROUNDS: u64 = 30;
/// The most batches of one namespace in a round, so that a backlog does not starve the others.
const ROUND_BATCHES_MAX: usize = 200;
/// Logins with a cap that run at a time. Each holds a list of its user's sessions.
const CAPPED_LOGINS_MAX: usize = 32;

/// Clones share their state.
#[derive(Clone)]
pub struct Stores {
    node: Arc<Node>,
    layers: Layers,
    open: Arc<RwLock<HashMap<String, (LayerNamespace, Sessions)>>>,
    capped_logins: Arc<Semaphore>,
}

impl Stores {
    pub fn new(node: Arc<Node>, layers: Layers) -> Stores {
        Stores { node, layers, open: Arc::default(), capped_logins: Arc::new(Semaphore::new(CAPPED_LOGINS_MAX)) }
    }

    /// Waits for a permit if the login has a cap.
    pub(super) async fn login_permit(&self, is_capped: bool) -> Option<SemaphorePermit<'_>> {
        if is_capped { self.capped_logins.acquire().await.ok() } else { None }
    }

    /// The store of a request's namespace. `None` if that is the default one, and does not exist yet.
    pub(super) async fn find(&self, permit: &Permit) -> Result<Option<Sessions>, Error> {
        let name = permit.namespace();
        if let Some(store) = self.ready(name) {
            return Ok(Some(store));
        }
        match namespaces::catch_up_with_leader(&self.node).await?.namespace(name).map(|(_, record)| record.is_etcd()) {
            None if name == SESSIONS_NAMESPACE => Ok(None),
            None => Err((&Refusal::NoNamespace(name.to_owned())).into()),
            Some(true) => {
                let not_ready = || Error::new(ErrorCode::Unavailable, format!("namespace {name:?} is not ready"));
                poll(self.node.config.timeouts.leader_wait, || self.ready(name)).await.map(Some).ok_or_else(not_ready)
            }
            Some(false) => {
                let why = format!("namespace {name:?} cannot hold sessions: its layout is not etcd (`coordination`)");
                Err(Error::new(ErrorCode::Conflict, why))
            }
        }
    }

    /// The same, but the default namespace is created. Revocations use it too: a node with a stale cluster map must not
    /// acknowledge one because it knows no namespace.
    pub(super) async fn find_or_create(&self, permit: &Permit) -> Result<Sessions, Error> {
        match self.find(permit).await? {
            Some(store) => Ok(store),
            None => {
                let namespace = self.layers.open(SESSIONS_NAMESPACE).await.map_err(|error| failure(error.into()))?;
                Ok(self.ready(SESSIONS_NAMESPACE).unwrap_or_else(|| Sessions::new(namespace.keyspace())))
            }
        }
    }

    fn ready(&self, name: &str) -> Option<Sessions> {
        if let Some((_, store)) = self.open.read().get(name).filter(|(namespace, _)| namespace.exists()) {
            return Some(store.clone());
        }
        let namespace = self.layers.find(name)?;
        let store = Sessions::new(namespace.keyspace());
        self.open.write().insert(name.to_owned(), (namespace, store.clone()));
        Some(store)
    }

    /// Removes expired sessions until the task is dropped.
    pub async fn sweep(self) {
        for round in 1..=u64::MAX {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.open.write().retain(|_, (namespace, _)| namespace.exists());
            for name in self.names_to_sweep(round) {
                if let Some(namespace) = self.layers.find(&name).filter(|found| found.leader() == Some(self.node.id)) {
                    sweep_namespace(&name, Sessions::new(namespace.keyspace())).await;
                }
            }
        }
    }

    fn names_to_sweep(&self, round: u64) -> Vec<String> {
        let (table, open) = (self.node.shared.table(), self.open.read());
        let is_due =
            |name: &str| round.is_multiple_of(UNUSED_ROUNDS) || name == SESSIONS_NAMESPACE || open.contains_key(name);
        let records = table.map.namespaces.values().filter(|record| record.is_etcd());
        records.filter(|record| !record.hidden && is_due(&record.name)).map(|record| record.name.clone()).collect()
    }
}

async fn sweep_namespace(name: &str, store: Sessions) {
    for _ in 0..ROUND_BATCHES_MAX {
        match store.sweep().await {
            Ok(true) => {}
            Ok(false) => return,
            // A namespace with etcd users of its own has no sessions.
            Err(sessions::Error::Keyspace(error)) if error.is_denial() => return,
            Err(error @ sessions::Error::Keyspace(layer::Error::Refused(_) | layer::Error::Malformed(_))) => {
                return tracing::warn!(namespace = name, %error, "cannot remove expired sessions");
            }
            Err(error) => return tracing::debug!(namespace = name, %error, "the sweep of sessions is postponed"),
        }
    }
}
