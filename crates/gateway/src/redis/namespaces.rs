//! This node's state for each Redis namespace, and how a connection enters a namespace.
//!
//! Invariant: a connection is in one namespace at a time, and cannot list, read or receive anything of another. Only
//! the node's statistics span namespaces, and tenants do not see those by command.

use crate::context::{Context, Gateway};
use crate::metrics::RequestScope;
use crate::redis::auth::AccessLog;
use crate::redis::cluster_view::endpoint;
use crate::redis::commands::{NOT_AN_INTEGER, error};
use crate::redis::info::KeyTotals;
use crate::redis::observe::SlowLog;
use crate::redis::pause::Pauses;
use crate::redis::reads::Reads;
use crate::redis::sites::{SiteView, named_site};
use access::User;
use cluster::{CLUSTER_NAMESPACE, ClusterMap, DEFAULT_NAMESPACE, Feature, Layout, NamespaceId, Pause};
use command::{Reply, integer};
use node::RouteTable;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use stdx::{Mono, NodeId};

/// The reply to a connection whose namespace was deleted.
pub(crate) const DELETED: Reply = Reply::error("NONAMESPACE the namespace of this connection was deleted");

/// One namespace's state on this node.
#[derive(Debug, Default)]
pub(crate) struct NamespaceState {
    pub name: String,
    pub slow_log: SlowLog,
    pub access_log: AccessLog,
    pub pauses: Arc<Pauses>,
    pub key_totals: KeyTotals,
    /// The namespace is a site that this node's clients should leave.
    pub is_displaced: AtomicBool,
    /// A connection has entered it without naming a site, since its subscribers were last closed.
    pub was_assigned: AtomicBool,
    /// Set by the first request; `None` while request metrics are off.
    pub requests: OnceLock<Option<RequestScope>>,
}

/// The state of each namespace that was used here.
#[derive(Debug, Default)]
pub(crate) struct Namespaces {
    states: RwLock<BTreeMap<NamespaceId, Arc<NamespaceState>>>,
    /// `CLIENT PAUSE` on either standard port pauses both.
    built_in_pauses: Arc<Pauses>,
    /// Counts the requests of connections that have entered no namespace.
    pub outside: NamespaceState,
}

impl Namespaces {
    pub fn get(&self, id: NamespaceId) -> Option<Arc<NamespaceState>> {
        self.states.read().get(&id).cloned()
    }

    pub fn all(&self) -> Vec<Arc<NamespaceState>> {
        self.states.read().values().cloned().collect()
    }

    /// The state of a namespace, which is created on first use.
    fn open(&self, id: NamespaceId, map: &ClusterMap) -> Option<Arc<NamespaceState>> {
        let record = map.namespaces.get(&id)?;
        let create = || {
            let pauses = if record.is_built_in() { self.built_in_pauses.clone() } else { Arc::new(Pauses::of(id)) };
            Arc::new(NamespaceState { name: record.name.clone(), pauses, ..NamespaceState::default() })
        };
        self.get(id).or_else(|| Some(self.states.write().entry(id).or_insert_with(create).clone()))
    }
}

impl Gateway {
    /// Drops the state of deleted namespaces. Their subscribers and monitors are closed: they send no command that
    /// could report the deletion.
    pub fn adopt_map(&self, map: &ClusterMap) {
        self.follow_members(map);
        self.audit.adopt_map(map);
        let mut states = self.namespaces.states.write();
        let before = states.len();
        states.retain(|id, _| map.namespaces.contains_key(id));
        if states.len() < before {
            self.close_listeners(|namespace| !map.namespaces.contains_key(&namespace));
        }
    }

    /// Closes the subscribers and monitors of some namespaces.
    pub(crate) fn close_listeners(&self, is_closed: impl Fn(NamespaceId) -> bool) {
        let listeners =
            self.clients.all().into_iter().filter(|client| client.is_subscribed() || client.is_monitoring());
        listeners.filter(|client| is_closed(client.namespace())).for_each(|client| client.close_after_replies());
    }

    /// Empties the slow logs and the ACL logs, which quote keys and arguments.
    pub fn clear_logged_commands(&self) {
        for state in self.namespaces.all().iter().map(Arc::as_ref).chain([&self.namespaces.outside]) {
            state.slow_log.reset();
            state.access_log.reset();
        }
    }

    /// Applies a `CLIENT PAUSE` from another node. Returns whether it is newer than the known one.
    pub fn adopt_pause(&self, pause: Pause, map: &ClusterMap, now: Mono) -> bool {
        let pauses = match pause.namespace {
            None => Some(self.namespaces.built_in_pauses.clone()),
            Some(id) => self.namespaces.open(id, map).map(|state| state.pauses.clone()),
        };
        let is_news = pauses.is_some_and(|pauses| pauses.adopt(pause, now));
        if is_news {
            self.clients.resume();
        }
        is_news
    }

    /// The latest `CLIENT PAUSE` or `UNPAUSE` of each namespace, for a node that has just connected.
    #[must_use]
    pub fn pauses(&self, now: Mono) -> Vec<Pause> {
        let states = self.namespaces.states.read();
        let own =
            states.values().filter_map(|state| state.pauses.latest(now)).filter(|pause| pause.namespace.is_some());
        own.chain(self.namespaces.built_in_pauses.latest(now)).collect()
    }
}

/// The port that a client connected to, which chooses the namespace of a login that names none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// `listen.redis`.
    Plain,
    /// `listen.redis_cluster`.
    Cluster,
    /// A namespace's own port, which serves no other one.
    Namespace(NamespaceId),
}

impl Port {
    /// The namespace that a connection begins in.
    #[must_use]
    pub fn namespace(self) -> NamespaceId {
        match self {
            Port::Plain => DEFAULT_NAMESPACE,
            Port::Cluster => CLUSTER_NAMESPACE,
            Port::Namespace(namespace) => namespace,
        }
    }
}

/// A connection's namespace, with the properties that the connection caches from the cluster map.
#[derive(Debug)]
pub(crate) struct NamespaceView {
    pub port: Port,
    /// In an available namespace, the site's ID.
    pub id: NamespaceId,
    pub layout: Layout,
    /// Whether the namespace is a `single` one of several shards.
    pub is_grown: bool,
    pub is_deleted: bool,
    /// Set in an available namespace.
    pub site: Option<SiteView>,
    /// Whether the login chose the site.
    pub is_site_named: bool,
    pub state: Arc<NamespaceState>,
    /// The version of the cluster map that the cached properties follow.
    seen_map: Option<u64>,
}

impl NamespaceView {
    /// The namespace that a connection to `port` begins in.
    pub fn new(port: Port) -> NamespaceView {
        NamespaceView {
            port,
            id: port.namespace(),
            layout: if port == Port::Cluster { Layout::Sharded } else { Layout::Colocated },
            is_grown: false,
            is_deleted: false,
            site: None,
            is_site_named: false,
            state: Arc::default(),
            seen_map: None,
        }
    }

    /// The namespace that a login leads to: the one that it names, else that of a namespace's own port, else
    /// [`User::landing`].
    ///
    /// # Errors
    /// The reply to the login. It reveals whether a namespace exists only to a user who is granted it.
    pub(crate) fn destination(&self, user: &User, named: Option<&str>, cx: Context<'_>) -> Result<NamespaceId, Reply> {
        let map = &cx.table.map;
        let of_port =
            map.namespaces.get_key_value(&self.port.namespace()).map(|(id, record)| (*id, record)).ok_or(DELETED)?;
        let is_own_port = matches!(self.port, Port::Namespace(_));
        let is_redis = |name: &str| map.namespace(name).is_some_and(|(_, record)| record.layout.is_redis());
        let landing = || if is_own_port { of_port.1.name.as_str() } else { user.landing(&of_port.1.name, is_redis) };
        let name = named.unwrap_or_else(landing);
        let (name, site) = name.split_once('@').map_or((name, None), |(name, site)| (name, Some(site)));
        let (shown, who) = (stdx::escape(name), stdx::escape(&user.name));
        if !user.may_use(name) {
            let is_confined = cx.gateway.users.get().get(&user.name).is_some_and(|stored| stored.may_use(name));
            let why = if is_confined { " with this credential, which a tenant's admin issued" } else { "" };
            return Err(error(format!(
                "NOPERM User {who} is not granted namespace '{shown}'{why}; a login of NAMESPACE/{who} chooses another"
            )));
        }
        let found = if name == of_port.1.name { Some(of_port) } else { map.namespace(name) };
        let (id, record) = found.ok_or_else(|| error(format!("NONAMESPACE there is no namespace '{shown}'")))?;
        if is_own_port && id != of_port.0 {
            return Err(error(format!("NONAMESPACE this port serves only namespace '{}'", of_port.1.name)));
        }
        if !record.layout.is_redis() {
            return Err(error(format!("NONAMESPACE namespace '{shown}' is not served by the Redis protocol")));
        }
        let id =
            site.map_or_else(|| Ok(cx.gateway.copy_for(id, cx.table, cx.now)), |site| named_site(map, id, site))?;
        if !record.is_built_in() && !map.is_ready(id) {
            return Err(error(format!("TRYAGAIN namespace '{shown}' is being created")));
        }
        Ok(id)
    }

    /// Turns to another namespace. `follow_map` and `open_state` complete the move.
    pub fn switch_to(&mut self, id: NamespaceId) {
        (self.id, self.seen_map, self.site) = (id, None, None);
    }

    /// Takes this node's state of the namespace.
    pub fn open_state(&mut self, cx: Context<'_>) {
        self.state = cx.gateway.namespaces.open(self.id, &cx.table.map).unwrap_or_default();
        self.state.was_assigned.fetch_or(!self.is_site_named, Relaxed);
    }

    /// Refreshes the cached properties of the namespace if the cluster map has changed.
    #[inline]
    pub(crate) fn follow_map(&mut self, table: &RouteTable, reads: &mut Reads) {
        if self.seen_map.replace(table.map.version) != Some(table.map.version) {
            self.read_map(table, reads);
        }
    }

    #[cold]
    fn read_map(&mut self, table: &RouteTable, reads: &mut Reads) {
        let record = table.map.namespaces.get(&self.id);
        self.is_deleted = record.is_none();
        self.site = match self.site {
            Some(site) => Some(site.follow(&table.map, self.id)),
            None => SiteView::of(&table.map, self.id),
        };
        if let Some(record) = record {
            (self.layout, reads.of_namespace) = (record.layout, record.consistency);
            reads.position.follow(record.generation);
            self.is_grown = record.layout == Layout::Colocated && table.shards_of(self.id).nth(1).is_some();
        }
    }

    /// Whether the connection sees the clients, subscribers and settings of all nodes. Clients of a sharded namespace
    /// expect Redis Cluster, where each node answers for itself.
    pub(crate) fn spans_nodes(&self, cx: Context<'_>) -> bool {
        self.layout == Layout::Colocated && cx.gateway.peers.is_enabled()
    }

    /// The port that the client connected to.
    pub(crate) fn tcp_port(&self, cx: Context<'_>) -> u16 {
        match self.port {
            Port::Plain => cx.gateway.process.port,
            Port::Cluster => cx.gateway.process.cluster_port,
            Port::Namespace(_) => endpoint(&cx.table.map, self.port, cx.gateway.node).map_or(0, |(_, port)| port),
        }
    }

    /// Parses the argument of `SELECT`.
    ///
    /// # Errors
    /// The error reply of `SELECT`.
    pub(crate) fn database(&self, index: &[u8], cx: Context<'_>) -> Result<u16, Reply> {
        match integer(index).ok_or(NOT_AN_INTEGER)? {
            db if self.layout == Layout::Sharded && db != 0 => {
                Err(Reply::error("ERR SELECT is not allowed in cluster mode"))
            }
            db if !(0..i64::from(cx.gateway.settings.databases())).contains(&db) => {
                Err(Reply::error("ERR DB index is out of range"))
            }
            db if db >= i64::from(state::DATABASES) && !cx.table.map.cluster_version.allows(Feature::ManyDatabases) => {
                Err(Reply::error("ERR DB index is out of range: databases above 15 need a finalized upgrade"))
            }
            db => Ok(db as u16),
        }
    }

    /// The node that this one reports as its master, if it reports the role of a replica.
    pub(crate) fn reported_master(&self, cx: Context<'_>) -> Option<NodeId> {
        let applies = cx.gateway.process.sentinel_mode && self.layout == Layout::Colocated;
        let shard = cx.table.shards_of(self.id).next().filter(|_| applies)?;
        shard.leader().filter(|leader| *leader != cx.gateway.node)
    }
}
