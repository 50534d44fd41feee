//! Requests that may change something: parsed, resolved to the entries that they mean, and applied.

use crate::error::quoted;
use crate::fields::Fields;
use crate::records::SessionRecord;
use crate::{Endpoint, Error, Query, Resource, Response, Route, definitions, import, kv};
use bytes::Bytes;
use registry::kv::{Import, Operation};
use registry::{
    CatalogEntry, Check, CheckKey, Consistency, Health, InstanceKey, LockSession, Origin, Permissions, Probe,
    Registration, Registry, Status, View, keys,
};
use std::collections::{BTreeMap, BTreeSet};

/// A `PUT` or `DELETE`.
pub struct WriteRequest<'r> {
    /// Its endpoint.
    pub route: &'r Route,
    /// Its parameters.
    pub query: &'r Query,
    /// Its body.
    pub body: Bytes,
    /// The caller's host.
    pub origin: &'r Origin,
    /// The caller's permissions, which limit what the lookup of IDs reveals.
    pub permissions: &'r Permissions,
    /// The namespace that it addresses.
    pub namespace: &'r str,
    /// The datacenter's name.
    pub datacenter: &'r str,
    /// The largest KV value.
    pub value_bytes_max: usize,
    /// That namespace's registry.
    pub registry: &'r Registry,
}

/// What a request asks for.
pub struct Change<'r> {
    request: WriteRequest<'r>,
    action: Action,
}

enum Action {
    Register(Registration),
    RegisterCheck(Option<InstanceKey>, Check),
    RegisterEntry(Box<CatalogEntry>),
    Deregister(InstanceKey),
    DeregisterCheck(CheckKey),
    DeregisterNode(String),
    Heartbeat(CheckKey, Health),
    /// `None` ends the maintenance.
    Maintenance(InstanceKey, Option<String>),
    NodeMaintenance(Option<String>),
    Kv(Operation),
    Txn(Vec<Operation>),
    CreateSession(LockSession),
    RenewSession,
    DestroySession,
    Import(Import),
}

impl<'r> WriteRequest<'r> {
    /// Parses the request, and looks up the IDs in it.
    ///
    /// # Errors
    /// It is invalid, an ID is unknown or ambiguous, or the namespace fails.
    pub async fn resolve(self) -> Result<Change<'r>, Error> {
        use Endpoint::*;
        let WriteRequest { route, query, origin, .. } = self;
        let action = match route.endpoint {
            KvPut | KvDelete => Action::Kv(kv::operation(route, query, self.body.clone())?),
            Txn => Action::Txn(kv::operations(&self.body, self.value_bytes_max)?),
            ServiceRegister => self.registration()?,
            ServiceDeregister => Action::Deregister(self.instance(&route.name).await?),
            ServiceMaintenance => {
                let reason = self.reason()?;
                Action::Maintenance(self.instance(&route.name).await?, reason)
            }
            NodeMaintenance => Action::NodeMaintenance(self.reason()?),
            CheckRegister => self.check_registration().await?,
            CheckDeregister => Action::DeregisterCheck(self.check().await?),
            CheckPass | CheckWarn | CheckFail | CheckUpdate => {
                let health = self.health()?;
                Action::Heartbeat(self.check().await?, health)
            }
            CatalogRegister => self.catalog_entry()?,
            CatalogDeregister => self.catalog_removal().await?,
            ForceLeave => Action::DeregisterNode(route.name.clone()),
            Endpoint::Import => Action::Import(import::parse(self.fields()?, self.value_bytes_max)?),
            SessionCreate => {
                let fields = if self.body.trim_ascii().is_empty() { Fields::default() } else { self.fields()? };
                Action::CreateSession(definitions::session(fields, origin.node_name())?)
            }
            // A session that another node has just created must be in the view, so that the audit log can name it.
            SessionRenew => self.look_up_session().await.map(|()| Action::RenewSession)?,
            SessionDestroy => self.look_up_session().await.map(|()| Action::DestroySession)?,
            other => unreachable!("{other:?} is a read"),
        };
        Ok(Change { request: self, action })
    }

    /// The body's fields. It must not name another namespace or datacenter than the request.
    fn fields(&self) -> Result<Fields, Error> {
        let mut fields = Fields::of_body(&self.body)?;
        let (namespace, datacenter): (String, String) = (fields.get("Namespace")?, fields.get("Datacenter")?);
        if !["", "default", self.namespace].contains(&namespace.as_str()) {
            return Err(Error::bad_request(format!("Choose namespace {} with ?ns=", quoted(&namespace))));
        }
        if !datacenter.is_empty() && !datacenter.eq_ignore_ascii_case(self.datacenter) {
            return Err(Error::no_datacenter());
        }
        fields.default_partition().map(|()| fields)
    }

    async fn sync(&self) -> Result<(), Error> {
        Ok(self.registry.sync(Consistency::Linearizable).await?)
    }

    async fn instance(&self, id: &str) -> Result<InstanceKey, Error> {
        self.sync().await?;
        Ok(self.origin.instance(&self.registry.view(), self.permissions, id)?)
    }

    async fn check(&self) -> Result<CheckKey, Error> {
        self.sync().await?;
        Ok(self.origin.check(&self.registry.view(), self.permissions, &self.route.name)?)
    }

    async fn look_up_session(&self) -> Result<(), Error> {
        let is_known = self.registry.view().session(&self.route.name).is_some();
        if is_known { Ok(()) } else { self.sync().await }
    }

    fn registration(&self) -> Result<Action, Error> {
        let replaces_checks = self.query.boolean("replace-existing-checks")?.unwrap_or(false);
        let mut registration = definitions::registration(self.fields()?, replaces_checks)?;
        registration.complete(self.origin)?;
        Ok(Action::Register(registration))
    }

    fn catalog_entry(&self) -> Result<Action, Error> {
        let mut entry = definitions::catalog_entry(self.fields()?)?;
        let host = if entry.node.address.is_empty() { &self.origin.host } else { &entry.node.address };
        for probe in entry.checks.iter_mut().filter_map(|check| check.probe.as_mut()) {
            self.origin.redirect(probe, host);
        }
        Ok(Action::RegisterEntry(Box::new(entry)))
    }

    async fn check_registration(&self) -> Result<Action, Error> {
        let mut check = definitions::agent_check(self.fields()?)?;
        if check.name.is_empty() {
            return Err(Error::bad_request("Missing check name"));
        }
        let instance = if check.service_id.is_empty() { None } else { Some(self.instance(&check.service_id).await?) };
        if let Some(probe) = &mut check.probe {
            let view = self.registry.view();
            let found = instance.as_ref().and_then(|instance| view.instance(instance));
            self.origin.redirect(probe, self.origin.host_of(found.map_or("", |found| found.address())));
        }
        Ok(Action::RegisterCheck(instance, check))
    }

    fn reason(&self) -> Result<Option<String>, Error> {
        let given = self.query.text("enable").map(|_| self.query.boolean("enable")).transpose()?.flatten();
        let is_enabled = given.ok_or_else(|| Error::bad_request("Missing value for enable"))?;
        Ok(is_enabled.then(|| self.query.get("reason").unwrap_or_default().to_owned()))
    }

    fn health(&self) -> Result<Health, Error> {
        let status = match self.route.endpoint {
            Endpoint::CheckPass => Status::Passing,
            Endpoint::CheckWarn => Status::Warning,
            Endpoint::CheckFail => Status::Critical,
            _ => {
                let mut fields = self.fields()?;
                let (name, output): (String, String) = (fields.get("Status")?, fields.get("Output")?);
                let invalid = || Error::bad_request(format!("Invalid check status: {}", quoted(&name)));
                return Ok(Health::new(Status::parse(&name).ok_or_else(invalid)?, output));
            }
        };
        Ok(Health::new(status, self.query.get("note").unwrap_or_default()))
    }

    async fn catalog_removal(&self) -> Result<Action, Error> {
        let mut fields = self.fields()?;
        let node = definitions::node_name(&mut fields)?;
        let (service, id): (String, String) = (fields.get("ServiceID")?, fields.get("CheckID")?);
        if !service.is_empty() {
            return Ok(Action::Deregister(InstanceKey { node, id: service }));
        }
        if id.is_empty() {
            return Ok(Action::DeregisterNode(node));
        }
        self.sync().await?;
        let found = self.registry.view().find_check(&node, &id);
        Ok(Action::DeregisterCheck(found.unwrap_or(CheckKey { node, service_id: String::new(), id })))
    }
}

/// The name that guards an instance, or with an empty ID its node.
fn owner(view: &View, node: &str, id: &str) -> String {
    let instance = view.node(node).and_then(|entry| entry.instances.get(id));
    instance.map_or_else(|| keys::node_resource(node), |instance| keys::service_resource(&instance.service.name))
}

impl Change<'_> {
    /// The probes that it would start.
    pub fn probes(&self) -> impl Iterator<Item = &Probe> {
        let checks = match &self.action {
            Action::Register(registration) => &registration.checks[..],
            Action::RegisterEntry(entry) => &entry.checks,
            Action::RegisterCheck(_, check) => std::slice::from_ref(check),
            _ => &[],
        };
        checks.iter().filter_map(|check| check.probe.as_deref())
    }

    /// The names that it reads or changes.
    #[must_use]
    pub fn resources(&self) -> Vec<Resource> {
        let (view, origin) = (self.request.registry.view(), self.request.origin);
        let names = match &self.action {
            Action::Kv(operation) => return vec![kv::resource(operation)],
            Action::Txn(operations) => return operations.iter().map(kv::resource).collect(),
            Action::Import(_) => {
                let all = |prefix| Resource { is_write: true, ..Resource::read_all(prefix) };
                return vec![all(keys::KV), all(keys::SESSION_RESOURCES)];
            }
            Action::Register(registration) => vec![keys::service_resource(&registration.service.name)],
            Action::RegisterCheck(None, _) | Action::NodeMaintenance(_) => {
                vec![keys::node_resource(&origin.node_name())]
            }
            Action::RegisterCheck(Some(key), _) | Action::Deregister(key) | Action::Maintenance(key, _) => {
                vec![owner(&view, &key.node, &key.id)]
            }
            Action::DeregisterCheck(key) | Action::Heartbeat(key, _) => vec![owner(&view, &key.node, &key.service_id)],
            Action::RegisterEntry(entry) => {
                let service = entry.service.iter().map(|service| keys::service_resource(&service.name));
                let owners = entry.checks.iter().map(|check| owner(&view, &entry.node.name, &check.service_id));
                service.chain(owners).chain([keys::node_resource(&entry.node.name)]).collect()
            }
            Action::DeregisterNode(node) => {
                let ids = view.node(node).into_iter().flat_map(|entry| entry.instances.keys());
                ids.map(|id| owner(&view, node, id)).chain([keys::node_resource(node)]).collect()
            }
            Action::CreateSession(session) => vec![keys::session_resource(&session.node)],
            Action::RenewSession | Action::DestroySession => {
                Vec::from_iter(view.session(&self.request.route.name).map(|found| keys::session_resource(&found.node)))
            }
        };
        BTreeSet::from_iter(names).into_iter().map(Resource::write).collect()
    }

    /// Carries it out.
    ///
    /// # Errors
    /// It is invalid or not permitted, or the namespace fails.
    pub async fn apply(self, permissions: &Permissions) -> Result<Response, Error> {
        let WriteRequest { route, query, origin, registry, .. } = self.request;
        let is_pretty = query.has("pretty");
        match self.action {
            Action::Register(registration) => drop(registry.register(permissions, origin, registration).await?),
            Action::RegisterCheck(on, check) => {
                registry.register_check(permissions, origin, on.as_ref(), check).await?
            }
            Action::RegisterEntry(entry) => registry.register_entry(permissions, *entry).await?,
            Action::Deregister(key) => registry.deregister(permissions, &key).await?,
            Action::DeregisterCheck(key) => registry.deregister_check(permissions, &key).await?,
            Action::DeregisterNode(name) => registry.deregister_node(permissions, &name).await?,
            Action::Heartbeat(key, health) => registry.heartbeat(permissions, &key, health).await?,
            Action::Maintenance(key, reason) => registry.set_maintenance(permissions, &key, reason.as_deref()).await?,
            Action::NodeMaintenance(why) => registry.set_own_maintenance(permissions, origin, why.as_deref()).await?,
            Action::DestroySession => registry.destroy_session(permissions, &route.name).await?,
            Action::Import(part) => return Ok(import::response(&registry.import(permissions, part).await?)),
            Action::Kv(operation) => {
                return Ok(Response::json(&registry.kv_write(permissions, operation).await?, is_pretty));
            }
            Action::Txn(operations) => {
                return Ok(kv::txn_response(&registry.kv_txn(permissions, &operations).await?, is_pretty));
            }
            Action::CreateSession(session) => {
                let id = registry.create_session(permissions, session).await?;
                return Ok(Response::json(&BTreeMap::from([("ID", id)]), is_pretty));
            }
            Action::RenewSession => {
                let session = registry.renew_session(permissions, &route.name).await?;
                return Ok(Response::json(&[SessionRecord::of(&session)], is_pretty));
            }
        }
        Ok(match route.endpoint {
            Endpoint::CatalogRegister | Endpoint::CatalogDeregister | Endpoint::SessionDestroy => {
                Response::json(&true, is_pretty)
            }
            _ => Response::empty(200),
        })
    }
}
