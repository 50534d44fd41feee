//! Builds the transaction of a change to the catalog. Its conditions fail if the view that it was planned on is out of date.

use crate::Error;
use crate::error::require_write;
use crate::keys::{self, CheckKey, InstanceKey};
use crate::model::{Check, Health, Node, Service, Status};
use crate::resolve::poses_as_another_host;
use crate::validate::CHECKS_MAX;
use crate::view::{CheckEntry, View};
use bytes::Bytes;
use layer::{Permissions, Span, Txn};
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;

/// The lease of a check with a longer TTL is revoked when the check needs it no more. Other leases are left to expire.
const EXPIRING_TTL_MS_MAX: u64 = 60_000;

/// One attempt at a change.
pub(crate) struct Plan<'a> {
    pub view: &'a View,
    pub permissions: &'a Permissions,
    /// The leases that earlier attempts were granted for TTL checks.
    pub granted: &'a BTreeMap<CheckKey, i64>,
    pub steps: Steps,
}

/// What an attempt needs done.
#[derive(Default)]
pub(crate) struct Steps {
    /// Leases to grant, after which the change is planned again.
    pub grants: Vec<(CheckKey, Duration)>,
    /// Leases to renew before the transaction.
    pub renewals: Vec<i64>,
    pub txn: Txn,
    /// Leases to revoke after the transaction.
    pub revocations: Vec<i64>,
    /// The transaction makes the catalog larger.
    pub grows: bool,
}

impl Plan<'_> {
    /// Adds an implicit node unless the node exists. Any registration may do that, except under another host's name.
    pub fn ensure_node(&mut self, node: &Node) -> Result<(), Error> {
        if poses_as_another_host(node) {
            if self.view.node(&node.name).is_some() {
                self.steps.txn.if_present(keys::node(&node.name));
                return Ok(());
            }
            require_write(self.permissions, keys::node_resource(&node.name))?;
        }
        let mut create = Txn::default();
        create.if_revision(keys::node(&node.name), 0).put(keys::node(&node.name), node.encode_to_vec());
        self.steps.txn.nest(create);
        Ok(())
    }

    /// Gives an implicit node the address from which its agent calls. Returns whether that is a change.
    pub fn readdress_node(&mut self, node: &Node) -> bool {
        let known = self.view.node(&node.name).map(|entry| &entry.node);
        let known = known.filter(|known| known.is_implicit && known.address != node.address);
        let Some(known) = known.filter(|_| !poses_as_another_host(node)) else { return false };
        let key = keys::node(&node.name);
        self.steps.txn.if_revision(key.clone(), known.modify_index).put(key, node.encode_to_vec());
        true
    }

    /// Removes the `serfHealth` that a node was imported with, because its agent is calling.
    pub fn revive_node(&mut self, node: &str) {
        let id = crate::LockSession::AGENT_CHECK.to_owned();
        let key = CheckKey { node: node.to_owned(), service_id: String::new(), id };
        let stored = self.view.check(&key).map(|entry| &entry.check);
        if let Some(frozen) = stored.filter(|check| check.ttl_ms == 0 && check.probe.is_none()) {
            self.steps.txn.if_revision(key.path(), frozen.modify_index);
            self.delete_check(&key);
        }
    }

    /// Removes the instances that a registration replaces on other nodes, and returns the checks to register. An instance that
    /// `is_moved` keeps its checks' status, its maintenance, and unless `replaces_checks` its other checks that are run.
    pub fn take_over(
        &mut self,
        strays: &[InstanceKey],
        is_moved: bool,
        checks: &[Check],
        replaces_checks: bool,
    ) -> Result<Vec<Check>, Error> {
        let mut checks = checks.to_vec();
        let moved = strays.first().filter(|_| is_moved).and_then(|key| self.view.instance(key));
        for old in moved.into_iter().flat_map(|found| found.instance.checks.values()).map(|entry| &entry.check.value) {
            let is_run = old.ttl_ms > 0 || old.probe.is_some();
            match checks.iter_mut().find(|check| check.id == old.id) {
                Some(check) => check.health = Some(Health::new(old.status(), "")),
                None if old.is_maintenance() || (is_run && !replaces_checks) => checks.push(old.clone()),
                None => {}
            }
        }
        for stray in strays {
            self.guard_instance(stray)?;
            self.remove_instance(stray);
        }
        Ok(checks)
    }

    /// Binds the sessions that depend on an instance's checks to those of its replacement on `node`, so that their locks stay.
    pub fn move_sessions(&mut self, from: &InstanceKey, node: &str, checks: &[Check]) {
        let is_kept =
            |id: &str| self.view.check(&from.check(id)).is_some() && checks.iter().any(|check| check.id == id);
        for session in self.view.sessions() {
            let moved = Vec::from_iter(session.checks().filter(|id| session.node_of(id) == from.node && is_kept(id)));
            if !moved.is_empty() {
                let (key, mut rebound) = (keys::session(&session.id), session.value.clone());
                rebound.moved_checks.extend(moved.into_iter().map(|id| (id.to_owned(), node.to_owned())));
                self.steps.txn.if_revision(key.clone(), session.modify_index).put(key, rebound.encode_to_vec());
            }
        }
    }

    /// Notes that the transaction deletes or replaces the heartbeats of these checks.
    pub fn release<'c>(&mut self, checks: impl IntoIterator<Item = &'c CheckEntry>) {
        let lasting = checks.into_iter().filter(|entry| entry.check.ttl_ms > EXPIRING_TTL_MS_MAX);
        self.steps.revocations.extend(lasting.filter_map(|entry| entry.lease));
    }

    pub fn delete_check(&mut self, key: &CheckKey) {
        self.release(self.view.check(key));
        self.steps.txn.delete(Span::prefix(&key.path()));
    }

    pub fn put_node(&mut self, node: &Node) -> Result<(), Error> {
        let known = self.view.node(&node.name).map(|entry| &entry.node);
        self.steps.txn.if_revision(keys::node(&node.name), known.map_or(0, |known| known.modify_index));
        if known.is_none_or(|known| known.value != *node) {
            require_write(self.permissions, keys::node_resource(&node.name))?;
            self.steps.grows |= known.is_none_or(|known| known.encoded_len() < node.encoded_len());
            self.steps.txn.put(keys::node(&node.name), node.encode_to_vec());
        }
        Ok(())
    }

    /// Requires that an instance is as the view has it, and that the caller may change it.
    pub fn guard_instance(&mut self, key: &InstanceKey) -> Result<(), Error> {
        let known = self.view.instance(key).map(|found| found.service());
        self.steps.txn.if_revision(key.path(), known.map_or(0, |known| known.modify_index));
        known.map_or(Ok(()), |known| require_write(self.permissions, keys::service_resource(&known.name)))
    }

    /// Requires that the instance or node of a check exists, and that the caller may change it.
    pub fn guard_owner(&mut self, key: &CheckKey) -> Result<(), Error> {
        match key.instance() {
            Some(instance) if self.view.instance(&instance).is_none() => {
                Err(Error::Refused(format!("ServiceID {:?} does not exist", instance.id)))
            }
            Some(instance) => self.guard_instance(&instance),
            None => require_write(self.permissions, keys::node_resource(&key.node)),
        }
    }

    pub fn put_service(&mut self, key: &InstanceKey, service: &Service) -> Result<(), Error> {
        require_write(self.permissions, keys::service_resource(&service.name))?;
        self.guard_instance(key)?;
        let known = self.view.instance(key).map(|found| &found.service().value);
        // Behind a proxy the caller's address varies, and that alone is no change.
        let is_same =
            |known: &Service| *known == Service { registered_from: known.registered_from.clone(), ..service.clone() };
        if !known.is_some_and(is_same) {
            self.steps.grows |= known.is_none_or(|known| known.encoded_len() < service.encoded_len());
            self.steps.txn.put(key.path(), service.encode_to_vec());
        }
        Ok(())
    }

    /// Refuses checks that would take their instance or node beyond the limit.
    pub fn limit_checks(&self, node: &str, checks: &[Check]) -> Result<(), Error> {
        let mut counts = BTreeMap::new();
        for check in checks {
            let key = CheckKey { node: node.to_owned(), service_id: check.service_id.clone(), id: check.id.clone() };
            let known = || match key.instance() {
                Some(instance) => self.view.instance(&instance).map_or(0, |found| found.instance.checks.len()),
                None => self.view.node(node).map_or(0, |entry| entry.checks.len()),
            };
            let count = counts.entry(&check.service_id).or_insert_with(known);
            *count += usize::from(self.view.check(&key).is_none());
            if *count > CHECKS_MAX {
                return Err(Error::Invalid(format!("Too many checks: the limit is {CHECKS_MAX}")));
            }
        }
        Ok(())
    }

    /// Writes a check unless it is unchanged, and restarts its TTL. The caller has guarded its owner.
    pub fn put_check(&mut self, node: &str, check: &Check) -> Result<(), Error> {
        let key = CheckKey { node: node.to_owned(), service_id: check.service_id.clone(), id: check.id.clone() };
        if let Some(other) = self.view.find_check(node, &check.id).filter(|other| *other != key) {
            self.guard_owner(&other)?;
            self.delete_check(&other);
        }
        let known = self.view.check(&key);
        self.steps.txn.if_revision(key.path(), known.map_or(0, |known| known.check.modify_index));
        if known.is_none_or(|known| known.check.value != *check) {
            // A heartbeat must succeed in a full registry, so the output does not count.
            let size = |check: &Check| Check { health: None, ..check.clone() }.encoded_len();
            self.steps.grows |= known.is_none_or(|known| size(&known.check) < size(check));
            self.steps.txn.put(key.path(), check.encode_to_vec());
        }
        if known.is_some_and(|known| known.assignment_index != 0 && known.check.probe != check.probe) {
            self.steps.txn.delete(Span::key(key.assignment_path()));
        }
        let outdated = known.filter(|known| known.lease.is_some() && known.check.ttl_ms != check.ttl_ms);
        self.release(outdated);
        if check.ttl_ms == 0 || check.status() == Status::Critical {
            if outdated.is_some() {
                self.steps.txn.delete(Span::key(key.alive_path()));
            }
            return Ok(());
        }
        let current = known.filter(|known| known.check.ttl_ms == check.ttl_ms).and_then(|known| known.lease);
        match (current, self.granted.get(&key)) {
            (Some(lease), _) => self.steps.renewals.push(lease),
            (None, Some(lease)) => drop(self.steps.txn.put_leased(key.alive_path(), Bytes::new(), *lease)),
            (None, None) => self.steps.grants.push((key, Duration::from_millis(check.ttl_ms))),
        }
        Ok(())
    }

    /// The same for the agent API, where a check that exists keeps its status.
    pub fn register_check(&mut self, node: &str, check: &Check) -> Result<(), Error> {
        let known = self.view.find_check(node, &check.id).filter(|known| known.service_id == check.service_id);
        let kept = known.and_then(|key| self.view.check(&key)).map(|known| {
            // The output of another probe is dropped, so that the first result of this one is written.
            let output = if known.check.probe == check.probe { known.check.output() } else { "" };
            Health::new(known.check.status(), output)
        });
        let health = kept.or_else(|| check.health.clone()).unwrap_or_else(|| Health::new(Status::Critical, ""));
        self.put_check(node, &Check { health: Some(health), ..check.clone() })
    }

    pub fn remove_instance(&mut self, key: &InstanceKey) {
        let found = self.view.instance(key);
        self.release(found.iter().flat_map(|found| found.instance.checks.values().map(Box::as_ref)));
        self.remove(&key.node, &key.path());
    }

    pub fn remove_check(&mut self, key: &CheckKey) {
        self.release(self.view.check(key));
        self.remove(&key.node, &key.path());
    }

    /// Deletes an instance or a check by its path, and its node if that is implicit and has nothing else.
    fn remove(&mut self, node: &str, path: &str) {
        let removed = Span::prefix(path);
        if let Some(entry) = self.view.node(node).filter(|entry| entry.node.is_implicit) {
            let (all, mut prune) = (Span::prefix(&keys::node(node)), Txn::default());
            prune.if_revision(all.start.clone(), entry.node.modify_index);
            prune.if_not_after(Span::between(Span::after(&all.start), removed.start.clone()), 0);
            prune.if_not_after(Span::between(removed.end.clone(), all.end), 0);
            prune.delete(Span::key(all.start));
            self.steps.txn.nest(prune);
        }
        self.steps.txn.delete(removed);
    }
}
