//! This node's state for each Redis namespace, and how a connection enters a namespace.
//!
//! Invariant: a connection is in one namespace at a time, and cannot list, read or receive anything of another. Only
//! the node's statistics span namespaces, and tenants do not see those by command.

use crate::auth::AccessLog;
use crate::commands::error;
use crate::connection::{ConnectionState, Port};
use crate::consistency::Position;
use crate::context::{Context, Gateway};
use crate::info::KeyTotals;
use crate::observe::{RequestScope, SlowLog};
use crate::pause::Pauses;
use crate::sites::{SiteView, named_site};
use access::User;
use cluster::{ClusterMap, Layout, NamespaceId, Pause};
use command::Reply;
use node::RouteTable;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use stdx::Mono;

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
    /// It is a site that this node's clients should leave.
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

impl ConnectionState {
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
            return Err(error(format!(
                "NOPERM User {who} is not granted namespace '{shown}'; a login of NAMESPACE/{who} chooses another"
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

    /// Moves the connection into a namespace. Its watches, subscriptions, tracking and monitoring in the previous one
    /// end.
    pub(crate) fn enter(&mut self, namespace: NamespaceId, cx: Context<'_>) {
        if namespace != self.namespace {
            assert!(self.has_nothing_in_flight(), "no reply of one namespace arrives in another");
            self.stop_pushes(cx.gateway);
            (self.watching, self.subscriber, self.tracking) = (None, None, None);
            (self.profile.redirect, self.profile.broadcasts) = (None, false);
            self.reads.position = Position::default();
            self.namespace = namespace;
            (self.seen_map, self.site) = (None, None);
        }
        self.follow_map(cx.table);
        if self.layout == Layout::Sharded {
            self.profile.db = 0;
        } else {
            self.profile.readonly = false;
        }
        // Earlier commands of this batch belong to the previous namespace.
        self.end_batch(cx.now, cx.wall, cx.gateway);
        self.flush_stats(cx.gateway);
        self.namespace_state = cx.gateway.namespaces.open(namespace, &cx.table.map).unwrap_or_default();
        self.namespace_state.was_assigned.fetch_or(!self.is_site_named, Relaxed);
        cx.gateway.clients.get(self.id.client).iter().for_each(|me| me.set_namespace(namespace));
    }

    /// Refreshes the cached properties of the namespace if the cluster map has changed.
    #[inline]
    pub(crate) fn follow_map(&mut self, table: &RouteTable) {
        if self.seen_map.replace(table.map.version) != Some(table.map.version) {
            self.read_namespace(table);
        }
    }

    #[cold]
    fn read_namespace(&mut self, table: &RouteTable) {
        let record = table.map.namespaces.get(&self.namespace);
        self.is_deleted = record.is_none();
        self.site = SiteView::of(&table.map, self.namespace).or(self.site.map(|_| SiteView::REMOVED));
        if let Some(record) = record {
            (self.layout, self.reads.of_namespace) = (record.layout, record.consistency);
            self.reads.position.follow(record.generation);
            self.is_grown = record.layout == Layout::Colocated && table.shards_of(self.namespace).nth(1).is_some();
        }
    }
}
