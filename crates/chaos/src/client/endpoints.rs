//! Where the nodes are, and how clients log in to them.

use api::Layout;
use api::http::{Credentials, Transport};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A server of the cluster under test. Addresses are `host:port` as the node announces them, and empty for a protocol that it lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Polder's node ID. Servers of Redis and etcd are numbered from 1.
    pub id: u64,
    /// Its name in plans and reports.
    pub name: String,
    /// Its zone, or empty.
    pub zone: String,
    /// For standalone Redis clients.
    pub redis: String,
    /// For Redis Cluster clients.
    pub redis_cluster: String,
    /// For etcd clients.
    pub etcd: String,
    /// For the admin API.
    pub http: String,
    /// For other nodes. Clients never dial it.
    pub peer: String,
}

impl Node {
    /// The addresses that clients dial.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let all = [&self.redis, &self.redis_cluster, &self.etcd, &self.http];
        all.into_iter().map(String::as_str).filter(|address| !address.is_empty())
    }

    /// The host and port of its first address. An IPv6 host has no brackets.
    #[must_use]
    pub fn host_and_port(&self) -> (&str, &str) {
        split_address(self.addresses().next().unwrap_or_default())
    }
}

pub(crate) fn split_address(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

pub(crate) fn join_address(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Which implementation serves etcd's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EtcdServer {
    Polder,
    /// It promises less about errors and watch responses, and may have compacted what precedes the run.
    Etcd {
        first_revision: i64,
    },
}

/// What all clients of a run share.
#[derive(Debug)]
pub struct Endpoints {
    pub(crate) nodes: Vec<Node>,
    /// The `prefix` option of the coordination workload.
    pub(crate) prefix: String,
    pub(crate) transport: Transport,
    /// How the names of the scratch namespaces begin. Without it, clients stay in each port's default namespace.
    pub(crate) scratch: Option<String>,
    pub(crate) etcd_server: EtcdServer,
    /// The address to dial for an announced one.
    routes: Mutex<BTreeMap<String, String>>,
    /// Shared, because each etcd login costs the server a slow hash.
    etcd_token: Mutex<Option<String>>,
}

impl Endpoints {
    /// Polder nodes without TLS or logins. `prefix` is that of the coordination workload's keys.
    #[must_use]
    pub fn new(nodes: Vec<Node>, prefix: &str) -> Endpoints {
        Endpoints {
            nodes,
            prefix: prefix.to_owned(),
            transport: Transport::default(),
            scratch: None,
            etcd_server: EtcdServer::Polder,
            routes: Mutex::default(),
            etcd_token: Mutex::default(),
        }
    }

    /// The nodes.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub(crate) fn set_route(&self, announced: &str, dialled: String) {
        lock(&self.routes).insert(announced.to_owned(), dialled);
    }

    pub(crate) fn route(&self, announced: &str) -> String {
        lock(&self.routes).get(announced).map_or(announced, String::as_str).to_owned()
    }

    pub(crate) fn etcd_token(&self) -> MutexGuard<'_, Option<String>> {
        lock(&self.etcd_token)
    }

    /// The name of the scratch namespace with this layout.
    pub(crate) fn namespace(&self, layout: Layout) -> Option<String> {
        self.scratch.as_ref().map(|scratch| format!("{scratch}-{layout}"))
    }

    /// The user name and password that lead into the namespace with this layout; `None` if no login is needed.
    pub(crate) fn login(&self, layout: Layout) -> Option<(String, &str)> {
        let (user, password) = match &self.transport.credentials {
            Some(Credentials::Password { user, password }) => (user.as_str(), password.as_str()),
            // A token or a certificate names its user itself.
            Some(Credentials::Token(token)) => ("default", token.as_str()),
            None if self.scratch.is_some() => ("default", ""),
            None => return None,
        };
        Some((self.namespace(layout).map_or_else(|| user.to_owned(), |name| format!("{name}/{user}")), password))
    }
}

/// Locks a mutex whose content stays usable after a thread has panicked.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
