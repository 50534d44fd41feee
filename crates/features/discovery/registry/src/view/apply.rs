//! Applies the namespace's puts and deletions to the view, and notes what they change.
//!
//! A parent's key sorts and is written before its children. Its deletion removes them, so their own events find nothing. Records
//! that cannot be decoded or contradict their keys, which only an etcd client can write, count as absent.

use super::{CheckEntry, Instance, NodeEntry, SessionEntry, Stored, Topic, View, index_name};
use crate::indexes::Indexes;
use crate::keys::{CheckKey, InstanceKey, Key};
use crate::model::{Assignment, Check, Health, LockSession, Node, Service, Status};
use layer::KeyValue;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// The memory of a record besides its encoding: structs, map nodes and index entries.
const RECORD_BYTES: usize = 1024;
/// The same for each tag, header or pair of metadata.
const ELEMENT_BYTES: usize = 96;

/// What some events have changed.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub topics: BTreeSet<Topic>,
    pub checks: BTreeSet<CheckKey>,
    pub sessions: BTreeSet<String>,
    /// Every duty must be assigned again.
    pub members: bool,
}

fn decode<T: Message + Default>(stored: Option<&KeyValue>, elements: impl Fn(&T) -> usize) -> Option<Stored<T>> {
    let stored = stored?;
    let value = T::decode(&stored.value[..]).ok()?;
    let bytes = RECORD_BYTES + 3 * stored.key.len() + stored.value.len() + ELEMENT_BYTES * elements(&value);
    Some(Stored { value, create_index: stored.create_revision, modify_index: stored.mod_revision, bytes })
}

impl View {
    /// A view of the keys that existed at a revision, given in key order.
    pub(crate) fn load<'k>(revision: i64, entries: impl IntoIterator<Item = &'k KeyValue>) -> View {
        assert!(revision > 0, "an empty namespace has revision 1");
        let mut view = View::default();
        for entry in entries {
            view.apply(&entry.key, Some(entry), revision, &mut Changes::default());
        }
        View { revision, changed: Indexes::starting_at(revision), deleted: Indexes::starting_at(revision), ..view }
    }

    /// A view without a namespace behind it. Each instance has one check with the given status.
    pub fn of_instances(revision: i64, instances: impl IntoIterator<Item = (Node, Service, Status)>) -> View {
        let mut records = BTreeMap::new();
        for (node, service, status) in instances {
            let key = InstanceKey { node: node.name.clone(), id: service.id.clone() };
            let health = Some(Health::new(status, ""));
            let check = Check { id: key.id.clone(), service_id: key.id.clone(), health, ..Check::default() };
            records.insert(crate::keys::node(&node.name), node.encode_to_vec());
            records.insert(key.path(), service.encode_to_vec());
            records.insert(key.check(&check.id).path(), check.encode_to_vec());
        }
        let entry =
            |(key, value): (String, Vec<u8>)| KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() };
        View::load(revision, &records.into_iter().map(entry).collect::<Vec<_>>())
    }

    /// Notes that all events up to a revision are applied.
    pub(crate) fn advance(&mut self, revision: i64) {
        assert!(revision >= self.revision, "a view goes back only by being loaded again");
        self.revision = revision;
    }

    /// Applies a put, or with `None` a deletion.
    pub(crate) fn apply(&mut self, key: &[u8], put: Option<&KeyValue>, revision: i64, changes: &mut Changes) {
        let Some(key) = Key::parse(key) else { return };
        let mut edit = Edit { view: self, changes, revision };
        match key {
            Key::Node(name) => {
                let node = decode::<Node>(put, |node| node.meta.len() + node.tagged_addresses.len());
                edit.node(&name, node.filter(|node| node.name == name));
            }
            Key::Instance(key) => {
                let service = decode::<Service>(put, |s| {
                    2 * s.tags.len() + s.ports.len() + s.meta.len() + s.tagged_addresses.len()
                });
                edit.instance(&key, service.filter(|service| service.id == key.id));
            }
            Key::Check(key) => {
                let check = decode::<Check>(put, |check| check.probe.as_ref().map_or(0, |probe| probe.headers.len()));
                edit.check(&key, check.filter(|check| check.id == key.id && check.service_id == key.service_id));
            }
            Key::CheckAlive(key) => edit.check_state(key, |entry| entry.lease = put.map(|put| put.lease)),
            Key::Assignment(key) => edit.check_state(key, |entry| {
                entry.assignment = put.and_then(|put| Assignment::decode(&put.value[..]).ok()).unwrap_or_default();
                entry.assignment_index = put.map_or(0, |put| put.mod_revision);
            }),
            Key::Session(id) => {
                let session = decode::<LockSession>(put, |session| session.checks().count());
                edit.session(&id, session.filter(|session| session.id == id));
            }
            Key::SessionAlive(id) => edit.session_lease(id, put.map(|put| put.lease)),
            Key::Kv(key) => {
                if put.is_none() {
                    edit.view.deleted.set(&key, revision);
                }
                edit.changes.topics.insert(Topic::Key(key));
            }
        }
    }

    fn checks_mut(&mut self, key: &CheckKey) -> Option<&mut BTreeMap<String, Box<CheckEntry>>> {
        let node = self.nodes.get_mut(&key.node)?;
        Some(if key.service_id.is_empty() {
            &mut node.checks
        } else {
            &mut node.instances.get_mut(&key.service_id)?.checks
        })
    }
}

/// One event on its way into the view.
struct Edit<'a> {
    view: &'a mut View,
    changes: &'a mut Changes,
    revision: i64,
}

impl Edit<'_> {
    fn touch(&mut self, topics: impl IntoIterator<Item = Topic>) {
        for topic in topics {
            self.view.changed.set(&index_name(&topic), self.revision);
            self.changes.topics.insert(topic);
        }
    }

    fn services_on(&self, node: &str) -> BTreeSet<String> {
        let instances = self.view.nodes.get(node).into_iter().flat_map(|node| node.instances.values());
        instances.map(|instance| instance.service.name.clone()).collect()
    }

    fn node(&mut self, name: &str, node: Option<Stored<Node>>) {
        if node.is_none() {
            let Some(entry) = self.view.nodes.get(name) else { return };
            let key = |id: &String| InstanceKey { node: name.to_owned(), id: id.clone() };
            let instances: Vec<_> = entry.instances.keys().map(key).collect();
            let checks: Vec<_> = entry.checks.keys().map(|id| key(&String::new()).check(id)).collect();
            instances.iter().for_each(|key| self.instance(key, None));
            checks.iter().for_each(|key| self.check(key, None));
        }
        let before = self.view.nodes.remove(name);
        let member = |node: &Stored<Node>| Some(node.member).filter(|id| *id != 0);
        let (was, is) = (before.as_ref().and_then(|entry| member(&entry.node)), node.as_ref().and_then(member));
        self.view.members.retain(|id| Some(*id) != was);
        self.view.members.extend(is);
        self.changes.members |= was != is;
        self.view.bytes -= before.as_ref().map_or(0, |entry| entry.node.bytes);
        before.iter().for_each(|entry| _ = self.view.by_address.remove(&(entry.node.address.clone(), name.to_owned())));
        if let Some(node) = node {
            self.view.bytes += node.bytes;
            self.view.by_address.insert((node.address.clone(), name.to_owned()));
            let (instances, checks) = before.map(|entry| (entry.instances, entry.checks)).unwrap_or_default();
            self.view.nodes.insert(name.to_owned(), NodeEntry { node, instances, checks });
        }
        for service in self.services_on(name) {
            self.touch([Topic::service(&service), Topic::health(&service)]);
        }
        // Checks can be selected by their node's metadata.
        self.touch([Topic::Nodes, Topic::Catalog, Topic::Checks, Topic::Node(name.to_owned())]);
    }

    fn instance(&mut self, key: &InstanceKey, service: Option<Stored<Service>>) {
        if service.is_none() {
            let Some(found) = self.view.instance(key) else { return };
            let checks: Vec<_> = found.instance.checks.keys().map(|id| key.check(id)).collect();
            checks.iter().for_each(|key| self.check(key, None));
        }
        let Some(node) = self.view.nodes.get_mut(&key.node) else { return };
        let (before, checks) = match node.instances.remove(&key.id) {
            Some(instance) => (Some(instance.service), instance.checks),
            None => (None, BTreeMap::new()),
        };
        service.iter().for_each(|service| self.add_to_summary(service));
        if let Some(before) = &before {
            self.remove_from_summary(before);
            self.unlist(key, before);
        }
        // As in Consul, every removal raises the index of the checks.
        let touches_checks = !checks.is_empty() || service.is_none();
        if let Some(service) = service {
            self.list(key, &service);
            let node = self.view.nodes.get_mut(&key.node).expect("the node was found above");
            node.instances.insert(key.id.clone(), Box::new(Instance { service, checks }));
        }
        self.touch([Topic::Catalog, Topic::Services, Topic::Node(key.node.clone())]);
        self.touch(touches_checks.then_some(Topic::Checks));
    }

    fn list(&mut self, key: &InstanceKey, service: &Stored<Service>) {
        self.view.bytes += service.bytes;
        self.view.by_id.insert((key.id.clone(), key.node.clone()));
        if !service.registered_from.is_empty() {
            self.view.by_registrant.insert((service.registered_from.clone(), key.clone()));
        }
        self.view.by_service.entry(service.name.to_ascii_lowercase()).or_default().insert(key.clone());
        self.touch([Topic::service(&service.name), Topic::health(&service.name)]);
    }

    fn unlist(&mut self, key: &InstanceKey, service: &Stored<Service>) {
        self.view.bytes -= service.bytes;
        self.view.by_id.remove(&(key.id.clone(), key.node.clone()));
        self.view.by_registrant.remove(&(service.registered_from.clone(), key.clone()));
        let name = service.name.to_ascii_lowercase();
        let instances = self.view.by_service.get_mut(&name).expect("every instance is listed");
        instances.remove(key);
        if instances.is_empty() {
            self.view.by_service.remove(&name);
        }
        self.touch([Topic::service(&name), Topic::health(&name)]);
    }

    fn add_to_summary(&mut self, service: &Service) {
        let summary = self.view.summaries.entry(service.name.clone()).or_default();
        summary.instances += 1;
        service.tags.iter().for_each(|tag| *summary.tags.entry(tag.clone()).or_default() += 1);
    }

    fn remove_from_summary(&mut self, service: &Service) {
        let summary = self.view.summaries.get_mut(&service.name).expect("every instance is counted");
        summary.instances -= 1;
        for tag in &service.tags {
            let count = summary.tags.get_mut(tag).expect("every tag is counted");
            *count -= 1;
            if *count == 0 {
                summary.tags.remove(tag);
            }
        }
        if summary.instances == 0 {
            self.view.summaries.remove(&service.name);
        }
    }

    fn check(&mut self, key: &CheckKey, check: Option<Stored<Check>>) {
        let Some(checks) = self.view.checks_mut(key) else { return };
        let added = check.as_ref().map(|check| check.bytes);
        let removed = match (checks.get_mut(&key.id), check) {
            (Some(entry), Some(check)) => std::mem::replace(&mut entry.check, check).bytes,
            (Some(_), None) => checks.remove(&key.id).map_or(0, |entry| entry.check.bytes),
            (None, Some(check)) => {
                let entry = CheckEntry { check, lease: None, assignment: Assignment::default(), assignment_index: 0 };
                checks.insert(key.id.clone(), Box::new(entry));
                0
            }
            (None, None) => return,
        };
        self.view.bytes = self.view.bytes + added.unwrap_or(0) - removed;
        let listed = (key.id.clone(), key.node.clone(), key.service_id.clone());
        if added.is_some() {
            self.view.by_check_id.insert(listed);
        } else {
            self.view.by_check_id.remove(&listed);
        }
        let services = match key.instance() {
            Some(instance) => {
                self.view.instance(&instance).map(|found| found.service().name.clone()).into_iter().collect()
            }
            None => self.services_on(&key.node),
        };
        // As in Consul, a service has one index with and without its checks.
        self.touch(services.iter().flat_map(|name| [Topic::service(name), Topic::health(name)]));
        self.touch([Topic::Checks, Topic::Node(key.node.clone())]);
        self.changes.checks.insert(key.clone());
        let depends = |id: &&String| self.view.sessions[*id].session.checks().any(|check| check == key.id);
        self.changes.sessions.extend(self.view.bound_sessions.iter().filter(depends).cloned());
    }

    fn check_state(&mut self, key: CheckKey, change: impl FnOnce(&mut CheckEntry)) {
        if let Some(entry) = self.view.checks_mut(&key).and_then(|checks| checks.get_mut(&key.id)) {
            change(entry);
            self.changes.checks.insert(key);
        }
    }

    fn session(&mut self, id: &str, session: Option<Stored<LockSession>>) {
        let before = self.view.sessions.remove(id);
        self.view.bytes -= before.as_ref().map_or(0, |entry| entry.session.bytes);
        self.view.bound_sessions.remove(id);
        let lease = before.and_then(|entry| entry.lease);
        if let Some(session) = session {
            self.view.bytes += session.bytes;
            self.view.bound_sessions.extend(session.checks().next().map(|_| id.to_owned()));
            self.view.sessions.insert(id.to_owned(), SessionEntry { session, lease });
        }
        self.touch(lease.map(|_| Topic::Sessions));
        self.changes.sessions.insert(id.to_owned());
    }

    fn session_lease(&mut self, id: String, lease: Option<i64>) {
        if let Some(entry) = self.view.sessions.get_mut(&id) {
            entry.lease = lease;
            self.touch([Topic::Sessions]);
            self.changes.sessions.insert(id);
        }
    }
}
