//! Changes to the catalog. A change that leaves everything as it is writes nothing.
//!
//! Methods that take a key expect the caller to have found it in a view that was synced for this request.

mod plan;

use crate::error::require_write;
use crate::keys::{self, CheckKey, InstanceKey};
use crate::model::{Check, Health, Node, Service, Status};
use crate::resolve::Origin;
use crate::view::{NodeEntry, Topic};
use crate::{ATTEMPTS_MAX, Error, Registry, validate};
use layer::{Consistency, Permissions, Span};
use plan::{Plan, Steps};
use std::collections::{BTreeMap, BTreeSet};

/// A registration through the agent API.
#[derive(Clone, Debug, Default)]
pub struct Registration {
    /// The instance.
    pub service: Service,
    /// Its checks.
    pub checks: Vec<Check>,
    /// Its other checks are removed, except that for maintenance.
    pub replaces_checks: bool,
}

/// A registration through the catalog API, which names its node and sets its checks' status.
#[derive(Clone, Debug, Default)]
pub struct CatalogEntry {
    /// The node.
    pub node: Node,
    /// A node that exists stays as it is.
    pub skips_node_update: bool,
    /// An instance on it.
    pub service: Option<Service>,
    /// Checks of the node, or of any of its instances.
    pub checks: Vec<Check>,
}

fn validate_checks(checks: &mut [Check]) -> Result<(), Error> {
    if checks.len() > validate::CHECKS_MAX {
        return Err(Error::Invalid(format!("Too many checks: the limit is {}", validate::CHECKS_MAX)));
    }
    checks.iter_mut().try_for_each(validate::check)?;
    let mut ids = BTreeSet::new();
    match checks.iter().find(|check| !ids.insert(&check.id)) {
        Some(check) => Err(Error::Invalid(format!("Duplicate check ID {:?}", check.id))),
        None => Ok(()),
    }
}

impl Registration {
    /// Checks it, fills in its defaults, and points checks of `localhost` at its host. Returns its node.
    /// [`Registry::register`] does this too.
    ///
    /// # Errors
    /// It is invalid.
    pub fn complete(&mut self, origin: &Origin) -> Result<Node, Error> {
        let Registration { service, checks, .. } = self;
        service.registered_from = origin.registrant();
        validate::service(service)?;
        let mut node = origin.node_for(&service.address);
        validate::node(&mut node)?;
        let is_single = checks.len() == 1;
        for (number, check) in (1..).zip(checks.iter_mut()) {
            if check.id.is_empty() {
                let suffix = if is_single { String::new() } else { format!(":{number}") };
                check.id = format!("service:{}{suffix}", service.id);
            }
            if check.name.is_empty() {
                check.name = format!("Service '{}' check", service.name);
            }
            check.service_id.clone_from(&service.id);
            check.probe.iter_mut().for_each(|probe| origin.redirect(probe, origin.host_of(&service.address)));
        }
        validate_checks(checks).map(|()| node)
    }
}

impl Registry {
    /// Plans and commits a change, again and again while the view turns out to be behind.
    ///
    /// Unless `is_synced`, the first attempt uses the view as it is. That saves a round trip, and is safe for a plan that writes,
    /// because its conditions cover all that it read. A refusal or an empty plan is checked on a synced view.
    async fn change(
        &self,
        permissions: &Permissions,
        mut is_synced: bool,
        build: impl Fn(&mut Plan<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.sync(Consistency::Eventual).await?;
        let mut granted = BTreeMap::new();
        for _ in 0..ATTEMPTS_MAX {
            let steps = match self.plan(permissions, &granted, &build) {
                Ok(steps) if is_synced || !steps.txn.is_empty() => steps,
                Err(error) if is_synced => return Err(error),
                _ => {
                    self.sync(Consistency::Linearizable).await?;
                    is_synced = true;
                    continue;
                }
            };
            if !steps.grants.is_empty() {
                let keyspace = self.keyspace_for(&steps);
                for (check, ttl) in steps.grants {
                    granted.insert(check, keyspace.grant(ttl).await?);
                }
                continue;
            }
            match self.carry_out(steps).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(layer::Error::Refused(etcd::Error::LeaseNotFound)) => granted.clear(),
                Err(error) => return Err(error.into()),
            }
            self.sync(Consistency::Linearizable).await?;
            is_synced = true;
        }
        Err(layer::Error::Contended.into())
    }

    fn plan(
        &self,
        permissions: &Permissions,
        granted: &BTreeMap<CheckKey, i64>,
        build: impl Fn(&mut Plan<'_>) -> Result<(), Error>,
    ) -> Result<Steps, Error> {
        let view = self.view();
        let mut plan = Plan { view: &view, permissions, granted, steps: Steps::default() };
        build(&mut plan)?;
        if plan.steps.grows {
            self.require_room(view.bytes())?;
        }
        Ok(plan.steps)
    }

    pub(crate) fn require_room(&self, bytes: usize) -> Result<(), Error> {
        if bytes < self.catalog_bytes_max {
            return Ok(());
        }
        let limit = self.catalog_bytes_max >> 20;
        Err(Error::Refused(format!(
            "The registry is full at {limit} MiB; remove instances, or raise limits.memory.total"
        )))
    }

    /// A change that does not enlarge the catalog passes the namespace's quota, or dead instances would stay healthy.
    fn keyspace_for(&self, steps: &Steps) -> layer::Keyspace {
        if steps.grows { self.keyspace.clone() } else { self.keyspace.over_quota() }
    }

    /// Returns whether the plan still applied.
    async fn carry_out(&self, steps: Steps) -> Result<bool, layer::Error> {
        let keyspace = self.keyspace_for(&steps);
        for lease in steps.renewals {
            if !self.keyspace.renew(lease).await? {
                return Ok(false);
            }
        }
        if steps.txn.is_empty() {
            // The write that left nothing to do must be visible on every node before this one is acknowledged.
            let changed = [Topic::Catalog, Topic::Checks].map(|topic| self.view().index(&topic));
            return self.confirm(changed[0].max(changed[1])).await.map(|()| true);
        }
        if !keyspace.commit(steps.txn).await?.succeeded {
            return Ok(false);
        }
        for lease in steps.revocations {
            // The change has happened, and a lease that stays behind expires.
            if self.keyspace.revoke(lease).await.is_err() {
                break;
            }
        }
        Ok(true)
    }

    /// Registers an instance on the caller's node, or replaces the caller's instance with that ID.
    ///
    /// # Errors
    /// It is invalid or not permitted, the registry is full, or the namespace fails.
    pub async fn register(
        &self,
        permissions: &Permissions,
        origin: &Origin,
        mut registration: Registration,
    ) -> Result<InstanceKey, Error> {
        let node = registration.complete(origin)?;
        let Registration { service, checks, replaces_checks } = &registration;
        require_write(permissions, keys::service_resource(&service.name))?;
        let key = InstanceKey { node: node.name.clone(), id: service.id.clone() };
        self.change(permissions, false, |plan| {
            let known = plan.view.instance(&key);
            let is_readdressed = origin.is_named_agent() && plan.readdress_node(&node);
            if known.is_none() && !is_readdressed {
                plan.ensure_node(&node)?;
            }
            plan.put_service(&key, service)?;
            let strays = origin.strays(plan.view, service);
            plan.revive_node(&key.node);
            let checks = &plan.take_over(&strays, known.is_none(), checks, *replaces_checks)?;
            strays.first().into_iter().for_each(|stray| plan.move_sessions(stray, &key.node, checks));
            if *replaces_checks {
                let others = known.into_iter().flat_map(|known| known.instance.checks.values());
                let is_replaced = |old: &Check| !old.is_maintenance() && checks.iter().all(|check| check.id != old.id);
                for old in others.filter(|old| is_replaced(&old.check)) {
                    plan.delete_check(&key.check(&old.check.id));
                }
                plan.steps.txn.if_not_after(Span::prefix(&key.path()), plan.view.revision());
            } else {
                plan.limit_checks(&key.node, checks)?;
            }
            checks.iter().try_for_each(|check| plan.register_check(&key.node, check))
        })
        .await?;
        Ok(key)
    }

    /// Registers a check through the agent API: on an instance, or with `None` on the caller's node.
    ///
    /// # Errors
    /// It is invalid or not permitted, its instance is gone, or the namespace fails.
    pub async fn register_check(
        &self,
        permissions: &Permissions,
        origin: &Origin,
        instance: Option<&InstanceKey>,
        mut check: Check,
    ) -> Result<(), Error> {
        let mut node = origin.own_node();
        if let Some(instance) = instance {
            node.name.clone_from(&instance.node);
            let address = self.view().instance(instance).map(|found| origin.host_of(found.address()).to_owned());
            node.address = address.unwrap_or(node.address);
        }
        validate::node(&mut node)?;
        check.service_id = instance.map(|instance| instance.id.clone()).unwrap_or_default();
        check.probe.iter_mut().for_each(|probe| origin.redirect(probe, &node.address));
        validate::check(&mut check)?;
        let key = CheckKey { node: node.name.clone(), service_id: check.service_id.clone(), id: check.id.clone() };
        self.change(permissions, false, |plan| {
            plan.guard_owner(&key)?;
            if instance.is_none() && plan.view.check(&key).is_none() {
                plan.ensure_node(&node)?;
            }
            plan.limit_checks(&key.node, std::slice::from_ref(&check))?;
            plan.register_check(&key.node, &check)
        })
        .await
    }

    /// Registers through the catalog API.
    ///
    /// # Errors
    /// It is invalid or not permitted, a check's instance does not exist, or the namespace fails.
    pub async fn register_entry(&self, permissions: &Permissions, mut entry: CatalogEntry) -> Result<(), Error> {
        if entry.node.address.is_empty() && !entry.skips_node_update {
            return Err(Error::Refused("Must provide address if SkipNodeUpdate is not set".to_owned()));
        }
        entry.node.is_implicit = false;
        validate::node(&mut entry.node)?;
        entry.service.iter_mut().try_for_each(validate::service)?;
        validate_checks(&mut entry.checks)?;
        for check in &mut entry.checks {
            check.health.get_or_insert_with(|| Health::new(Status::Critical, ""));
        }
        let CatalogEntry { node, skips_node_update, service, checks } = &entry;
        self.change(permissions, false, |plan| {
            let kept = plan.view.node(&node.name).filter(|_| *skips_node_update);
            plan.put_node(kept.map_or(node, |known| &known.node))?;
            if let Some(service) = service {
                plan.put_service(&InstanceKey { node: node.name.clone(), id: service.id.clone() }, service)?;
            }
            plan.limit_checks(&node.name, checks)?;
            for check in checks {
                if service.as_ref().is_none_or(|service| service.id != check.service_id) {
                    let (node, service_id) = (node.name.clone(), check.service_id.clone());
                    plan.guard_owner(&CheckKey { node, service_id, id: check.id.clone() })?;
                }
                plan.put_check(&node.name, check)?;
            }
            Ok(())
        })
        .await
    }

    /// Removes an instance with its checks, if it exists.
    ///
    /// # Errors
    /// It is not permitted, or the namespace fails.
    pub async fn deregister(&self, permissions: &Permissions, key: &InstanceKey) -> Result<(), Error> {
        validate::foreign_node(&key.node)?;
        self.change(permissions, false, |plan| {
            if plan.view.instance(key).is_some() {
                plan.guard_instance(key)?;
                plan.remove_instance(key);
            }
            Ok(())
        })
        .await
    }

    /// Removes the instance of a check, if the check is still at this revision.
    pub(crate) async fn deregister_critical(&self, check: &CheckKey, revision: i64) -> Result<(), Error> {
        let Some(instance) = check.instance() else { return Ok(()) };
        self.change(&Permissions::ALL, false, |plan| {
            if plan.view.check(check).is_some_and(|entry| entry.check.modify_index == revision) {
                plan.steps.txn.if_revision(check.path(), revision);
                plan.remove_instance(&instance);
            }
            Ok(())
        })
        .await
    }

    /// Removes a check, if it exists.
    ///
    /// # Errors
    /// It is not permitted, or the namespace fails.
    pub async fn deregister_check(&self, permissions: &Permissions, key: &CheckKey) -> Result<(), Error> {
        self.change(permissions, false, |plan| {
            if plan.view.check(key).is_some() {
                plan.guard_owner(key)?;
                plan.remove_check(key);
            }
            Ok(())
        })
        .await
    }

    /// Removes a node with everything on it, and ends its sessions. The caller must be able to write the node and all of its services.
    ///
    /// # Errors
    /// It is not permitted, or the namespace fails.
    pub async fn deregister_node(&self, permissions: &Permissions, name: &str) -> Result<(), Error> {
        validate::foreign_node(name)?;
        require_write(permissions, keys::node_resource(name))?;
        self.change(permissions, false, |plan| {
            let Some(entry) = plan.view.node(name) else { return Ok(()) };
            for instance in entry.instances.values() {
                require_write(permissions, keys::service_resource(&instance.service.name))?;
            }
            let all = Span::prefix(&keys::node(name));
            if !permissions.may_write_all(keys::SERVICE_RESOURCES) {
                plan.steps.txn.if_not_after(all.clone(), plan.view.revision());
            }
            plan.steps.txn.delete(all);
            let of_instances = entry.instances.values().flat_map(|instance| instance.checks.values());
            plan.release(entry.checks.values().chain(of_instances).map(Box::as_ref));
            Ok(())
        })
        .await?;
        self.end_sessions_of(name).await
    }

    /// Sets the status of a TTL check, and restarts its TTL. A heartbeat that repeats the last one writes nothing.
    ///
    /// # Errors
    /// The check is gone or has no TTL, it is not permitted, or the namespace fails.
    pub async fn heartbeat(&self, permissions: &Permissions, key: &CheckKey, mut health: Health) -> Result<(), Error> {
        validate::health(&mut health);
        self.change(permissions, true, |plan| {
            let known =
                plan.view.check(key).ok_or_else(|| Error::NotFound(format!("Unknown check ID {:?}", key.id)))?;
            plan.guard_owner(key)?;
            if known.check.ttl_ms == 0 {
                let is_frozen = known.check.probe.is_none() && !known.check.is_maintenance();
                let hint =
                    if is_frozen { "; it is from an import or the catalog API, so register it again" } else { "" };
                return Err(Error::Refused(format!("CheckID {:?} does not have associated TTL{hint}", key.id)));
            }
            plan.put_check(&key.node, &Check { health: Some(health.clone()), ..known.check.value.clone() })?;
            // The output is bounded, and a failure must be recorded in a full registry.
            plan.steps.grows = false;
            Ok(())
        })
        .await
    }

    /// Puts an instance into maintenance with a reason, which may be empty, or with `None` takes it out. An empty `key.id` means
    /// the node.
    ///
    /// # Errors
    /// The instance or node does not exist, it is not permitted, or the namespace fails.
    pub async fn set_maintenance(
        &self,
        permissions: &Permissions,
        key: &InstanceKey,
        reason: Option<&str>,
    ) -> Result<(), Error> {
        self.maintain(permissions, key, None, reason).await
    }

    /// The same for the caller's node, which need not have an entry yet, and for the imported nodes that hold its instances.
    ///
    /// # Errors
    /// It is not permitted, or the namespace fails.
    pub async fn set_own_maintenance(
        &self,
        permissions: &Permissions,
        origin: &Origin,
        reason: Option<&str>,
    ) -> Result<(), Error> {
        let mut node = origin.own_node();
        validate::node(&mut node)?;
        let key_of = |node: &Node| InstanceKey { node: node.name.clone(), id: String::new() };
        self.sync(Consistency::Linearizable).await?;
        let is_concerned = |entry: &&NodeEntry| reason.is_none() || !entry.instances.is_empty();
        let others =
            Vec::from_iter(origin.other_nodes(&self.view()).filter(is_concerned).map(|entry| key_of(&entry.node)));
        self.maintain(permissions, &key_of(&node), Some(&node), reason).await?;
        for key in others {
            self.maintain(permissions, &key, None, reason).await?;
        }
        Ok(())
    }

    async fn maintain(
        &self,
        permissions: &Permissions,
        key: &InstanceKey,
        own: Option<&Node>,
        reason: Option<&str>,
    ) -> Result<(), Error> {
        validate::foreign_node(&key.node)?;
        let (id, name, what) = if key.id.is_empty() {
            (Check::NODE_MAINTENANCE.to_owned(), "Node Maintenance Mode", "node")
        } else {
            (format!("{}{}", Check::SERVICE_MAINTENANCE, key.id), "Service Maintenance Mode", "service")
        };
        let check_key = key.check(&id);
        let Some(reason) = reason else { return self.deregister_check(permissions, &check_key).await };
        let notes = if reason.is_empty() {
            format!("This {what} is in maintenance; no reason was given.")
        } else {
            reason.to_owned()
        };
        let health = Some(Health::new(Status::Critical, ""));
        let check = Check { id, name: name.to_owned(), notes, service_id: key.id.clone(), health, ..Check::default() };
        validate::size("reason", &check, validate::OUTPUT_BYTES_MAX)?;
        self.change(permissions, false, |plan| {
            let is_new = plan.view.node(&key.node).is_none();
            if is_new {
                let unknown = || Error::NotFound(format!("Unknown node {:?}: nothing is registered on it", key.node));
                plan.ensure_node(own.ok_or_else(unknown)?)?;
            } else {
                plan.steps.txn.if_present(keys::node(&key.node));
            }
            plan.guard_owner(&check_key)?;
            plan.put_check(&key.node, &check)?;
            // Draining an instance must work in a full registry.
            plan.steps.grows = is_new;
            Ok(())
        })
        .await
    }
}
