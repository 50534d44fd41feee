//! The catalog and the lock sessions in memory, as of one revision.

mod apply;
#[cfg(test)]
mod tests;

pub(crate) use apply::Changes;

use crate::indexes::Indexes;
use crate::keys::{CheckKey, InstanceKey};
use crate::model::{Assignment, Check, LockSession, Node, Service, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

/// A record with the revisions of its key.
#[derive(Clone, PartialEq, Debug)]
pub struct Stored<T> {
    /// The record.
    pub value: T,
    /// The revision that created it.
    pub create_index: i64,
    /// The revision that last wrote it.
    pub modify_index: i64,
    /// An estimate of its memory.
    pub(crate) bytes: usize,
}

impl<T> Deref for Stored<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// A node with what belongs to it. Entries are boxed, because most of these maps hold one.
#[derive(Debug)]
pub struct NodeEntry {
    /// The node.
    pub node: Stored<Node>,
    /// Its instances, by ID.
    pub instances: BTreeMap<String, Box<Instance>>,
    /// Its own checks, by ID.
    pub checks: BTreeMap<String, Box<CheckEntry>>,
}

/// An instance with its checks.
#[derive(Debug)]
pub struct Instance {
    /// The instance.
    pub service: Stored<Service>,
    /// Its checks, by ID.
    pub checks: BTreeMap<String, Box<CheckEntry>>,
}

/// A check with the members' state of it.
#[derive(Debug)]
pub struct CheckEntry {
    /// The check.
    pub check: Stored<Check>,
    /// The lease of its last heartbeat, until that expires.
    pub(crate) lease: Option<i64>,
    pub(crate) assignment: Assignment,
    /// The revision of the assignment's key, or 0.
    pub(crate) assignment_index: i64,
}

/// A lock session, which may have ended with its locks still to be released.
#[derive(Debug)]
pub struct SessionEntry {
    /// The session.
    pub session: Stored<LockSession>,
    /// Its lease, or 0 without a TTL. `None` once it has ended.
    pub(crate) lease: Option<i64>,
}

/// An instance on its node.
#[derive(Clone, Copy, Debug)]
pub struct InstanceRef<'v> {
    /// The node.
    pub node: &'v NodeEntry,
    /// The instance.
    pub instance: &'v Instance,
}

impl<'v> InstanceRef<'v> {
    /// The instance's record.
    #[must_use]
    pub fn service(self) -> &'v Stored<Service> {
        &self.instance.service
    }

    /// Its name in the catalog.
    #[must_use]
    pub fn key(self) -> InstanceKey {
        InstanceKey { node: self.node.node.name.clone(), id: self.service().id.clone() }
    }

    /// Its own address, or else its node's.
    #[must_use]
    pub fn address(self) -> &'v str {
        if self.service().address.is_empty() { &self.node.node.address } else { &self.service().address }
    }

    /// The checks of its node, and then its own.
    pub fn checks(self) -> impl Iterator<Item = &'v Stored<Check>> {
        self.node.checks.values().chain(self.instance.checks.values()).map(|entry| &entry.check)
    }

    /// The worst status of those checks.
    #[must_use]
    pub fn status(self) -> Status {
        self.checks().map(|check| check.status()).max().unwrap_or(Status::Passing)
    }
}

/// A set of results that change together. A query blocks on one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Topic {
    /// The names of all services, and their tags. As in Consul, it changes with every instance: clients use it to learn of those.
    Services,
    /// All nodes' own records.
    Nodes,
    /// All nodes and instances.
    Catalog,
    /// All checks, with the names and tags of their instances.
    Checks,
    /// All lock sessions.
    Sessions,
    /// A service's instances and their nodes. Build it with [`Topic::service`].
    Service(String),
    /// The same, and the checks of both. Build it with [`Topic::health`].
    Health(String),
    /// A node with its instances and all their checks.
    Node(String),
    /// A KV entry.
    Key(String),
    /// The KV entries with a prefix.
    Prefix(String),
}

impl Topic {
    /// The topic of a service's instances.
    #[must_use]
    pub fn service(name: &str) -> Topic {
        Topic::Service(name.to_ascii_lowercase())
    }

    /// The topic of a service's instances with their checks.
    #[must_use]
    pub fn health(name: &str) -> Topic {
        Topic::Health(name.to_ascii_lowercase())
    }
}

/// How many instances have one spelling of a service's name, and each tag.
#[derive(Debug, Default)]
struct Summary {
    instances: usize,
    tags: BTreeMap<String, usize>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct View {
    /// 0 until it is loaded.
    revision: i64,
    generation: u64,
    nodes: BTreeMap<String, NodeEntry>,
    sessions: BTreeMap<String, SessionEntry>,
    /// The sessions that depend on a check.
    bound_sessions: BTreeSet<String>,
    /// Instances, by their service's name in lower case.
    by_service: BTreeMap<String, BTreeSet<InstanceKey>>,
    /// Pairs of an instance's ID and its node.
    by_id: BTreeSet<(String, String)>,
    /// Pairs of a node's address and its name.
    by_address: BTreeSet<(String, String)>,
    /// Who has registered an instance through the agent API, and the instance.
    by_registrant: BTreeSet<(String, InstanceKey)>,
    /// A check's ID, its node and its instance's ID.
    by_check_id: BTreeSet<(String, String, String)>,
    summaries: BTreeMap<String, Summary>,
    members: BTreeSet<u64>,
    /// The last change of each topic of the catalog, by [`index_name`].
    changed: Indexes,
    /// The last deletion of each KV entry.
    deleted: Indexes,
    bytes: usize,
}

/// The name of a catalog topic among the indexes.
fn index_name(topic: &Topic) -> String {
    let (kind, name) = match topic {
        Topic::Services => ('S', ""),
        Topic::Nodes => ('N', ""),
        Topic::Catalog => ('A', ""),
        Topic::Checks => ('C', ""),
        Topic::Sessions => ('L', ""),
        Topic::Service(name) => ('s', name.as_str()),
        Topic::Health(name) => ('h', name.as_str()),
        Topic::Node(name) => ('n', name.as_str()),
        Topic::Key(_) | Topic::Prefix(_) => unreachable!("KV entries have indexes of their own"),
    };
    format!("{kind}{name}")
}

impl View {
    /// Whether it holds the namespace's state.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.revision > 0
    }

    /// The revision that it shows.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// How many times it has been loaded. After a forced recovery an index can recur with another result, but not in one generation.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Becomes a newly loaded view, and returns the old one.
    pub(crate) fn replace(&mut self, loaded: View) -> View {
        let generation = self.generation + 1;
        std::mem::replace(self, View { generation, ..loaded })
    }

    /// An estimate of its memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A revision since which a topic has not changed. For KV topics it covers only deletions.
    #[must_use]
    pub fn index(&self, topic: &Topic) -> i64 {
        match topic {
            Topic::Key(key) => self.deleted.get(key),
            Topic::Prefix(prefix) => self.deleted.under(prefix),
            topic => self.changed.get(&index_name(topic)),
        }
    }

    /// All nodes, by name.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeEntry> {
        self.nodes.values()
    }

    /// The node of a name.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&NodeEntry> {
        self.nodes.get(name)
    }

    /// The names of the nodes with an address.
    pub(crate) fn nodes_at<'v>(&'v self, address: &'v str) -> impl Iterator<Item = &'v str> {
        let found = self.by_address.range((address.to_owned(), String::new())..);
        found.take_while(move |(known, _)| known == address).map(|(_, node)| node.as_str())
    }

    /// The node of each instance that a caller has registered.
    pub(crate) fn nodes_used_by(&self, registrant: String) -> impl Iterator<Item = &str> {
        let first = (registrant.clone(), InstanceKey { node: String::new(), id: String::new() });
        let found = self.by_registrant.range(first..).take_while(move |(known, _)| *known == registrant);
        found.map(|(_, key)| key.node.as_str())
    }

    /// Each spelling of a service's name, with the tags of its instances.
    pub fn services(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = &str>)> {
        self.summaries.iter().map(|(name, summary)| (name.as_str(), summary.tags.keys().map(String::as_str)))
    }

    /// The instances of a service, by node and ID. The name's case is ignored.
    pub fn instances<'v>(&'v self, service: &str) -> impl Iterator<Item = InstanceRef<'v>> + use<'v> {
        self.by_service.get(&service.to_ascii_lowercase()).into_iter().flatten().filter_map(|key| self.instance(key))
    }

    /// All instances, by node and ID.
    pub fn all_instances(&self) -> impl Iterator<Item = InstanceRef<'_>> {
        self.nodes().flat_map(|node| node.instances.values().map(move |instance| InstanceRef { node, instance }))
    }

    /// The number of instances and of checks.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        (self.by_id.len(), self.by_check_id.len())
    }

    /// One instance.
    #[must_use]
    pub fn instance(&self, key: &InstanceKey) -> Option<InstanceRef<'_>> {
        let node = self.nodes.get(&key.node)?;
        Some(InstanceRef { node, instance: node.instances.get(&key.id)? })
    }

    /// The instances with an ID, on any node.
    pub fn instances_with_id<'v>(&'v self, id: &'v str) -> impl Iterator<Item = InstanceKey> + 'v {
        let found = self.by_id.range((id.to_owned(), String::new())..).take_while(move |(known, _)| known == id);
        found.map(|(id, node)| InstanceKey { node: node.clone(), id: id.clone() })
    }

    /// One check.
    #[must_use]
    pub fn check(&self, key: &CheckKey) -> Option<&CheckEntry> {
        let node = self.nodes.get(&key.node)?;
        let checks =
            if key.service_id.is_empty() { &node.checks } else { &node.instances.get(&key.service_id)?.checks };
        checks.get(&key.id).map(Box::as_ref)
    }

    /// The checks with an ID, on nodes from this name on.
    pub(crate) fn checks_with_id<'v>(
        &'v self,
        id: &'v str,
        from_node: &str,
    ) -> impl Iterator<Item = CheckKey> + use<'v> {
        let first = (id.to_owned(), from_node.to_owned(), String::new());
        self.by_check_id.range(first..).take_while(move |(known, ..)| known == id).map(check_key)
    }

    /// The check with an ID on a node.
    #[must_use]
    pub fn find_check(&self, node: &str, id: &str) -> Option<CheckKey> {
        self.checks_with_id(id, node).next().filter(|key| key.node == node)
    }

    pub(crate) fn check_keys(&self) -> impl Iterator<Item = CheckKey> {
        self.by_check_id.iter().map(check_key)
    }

    /// The valid lock sessions, by ID.
    pub fn sessions(&self) -> impl Iterator<Item = &Stored<LockSession>> {
        self.sessions.values().filter(|entry| entry.lease.is_some()).map(|entry| &entry.session)
    }

    /// A valid lock session.
    #[must_use]
    pub fn session(&self, id: &str) -> Option<&Stored<LockSession>> {
        self.sessions.get(id).filter(|entry| entry.lease.is_some()).map(|entry| &entry.session)
    }

    /// All lock sessions, also those that have ended.
    pub(crate) fn session_entries(&self) -> &BTreeMap<String, SessionEntry> {
        &self.sessions
    }

    /// The IDs of the cluster nodes that take part.
    #[must_use]
    pub fn members(&self) -> &BTreeSet<u64> {
        &self.members
    }
}

fn check_key((id, node, service_id): &(String, String, String)) -> CheckKey {
    CheckKey { node: node.clone(), service_id: service_id.clone(), id: id.clone() }
}
