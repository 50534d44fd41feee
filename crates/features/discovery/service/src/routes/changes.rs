//! Registration, deregistration and maintenance. Each is audited as an admin operation, under the key that its permission names.

use super::{Context, Scope, denied, invalid, not_found, of_open, of_registry};
use crate::registries::{Evidence, Hosted};
use api::{
    ChangedInstance, CheckKind, DeregisterInstance, Error, ErrorCode, RegisterCheck, RegisterInstance, SetMaintenance,
};
use registry::keys::{node_resource, service_resource};
use registry::{Check, Consistency, InstanceKey, InstanceRef, Probe, ProbeKind, Registration, Service, View};
use serde_json::{Value, json};
use std::sync::Arc;

const INTERVAL_MS_DEFAULT: u64 = 10_000;
/// The nodes that the error for an ambiguous ID names.
const NODES_SHOWN_MAX: usize = 5;

pub async fn register(cx: Context<'_>, request: RegisterInstance) -> Result<ChangedInstance, Error> {
    let scope = cx.admit(request.namespace.as_deref()).await?;
    let evidence = Evidence { address: cx.caller.address, headers: cx.head.headers(), common_name: None };
    let origin = cx.registries.origin(&scope.permit, evidence, request.node.clone());
    let origin = origin.on_behalf_of(request.address.as_deref().unwrap_or_default());
    let mut registration = to_registration(request)?;
    // Checked before the namespace is created.
    let node = registration.complete(&origin).map_err(of_registry)?;
    let Service { name, id, port, .. } = &registration.service;
    let detail = json!({ "node": node.name, "id": id, "address": node.address, "port": port });
    scope.authorize(service_resource(name), &detail)?;
    for probe in registration.checks.iter().filter_map(|check| check.probe.as_deref()) {
        cx.registries.probes.admit(probe).map_err(invalid)?;
    }
    let hosted = cx.registries.open(&scope.permit).await.map_err(of_open)?;
    hosted.registry.register(&scope.permissions, &origin, registration).await.map(changed).map_err(of_registry)
}

pub async fn deregister(cx: Context<'_>, request: DeregisterInstance) -> Result<ChangedInstance, Error> {
    let scope = cx.admit(request.namespace.as_deref()).await?;
    let hosted = scope.existing().await?;
    let (key, resource) = scope.find(&hosted.registry.view(), request.node, request.id)?;
    scope.authorize(resource, &json!({ "node": key.node, "id": key.id }))?;
    hosted.registry.deregister(&scope.permissions, &key).await.map_err(of_registry)?;
    Ok(changed(key))
}

pub async fn set_maintenance(cx: Context<'_>, request: SetMaintenance) -> Result<ChangedInstance, Error> {
    let SetMaintenance { namespace, node, id, enabled, reason } = request;
    let scope = cx.admit(namespace.as_deref()).await?;
    let hosted = scope.existing().await?;
    let (key, resource) = match (node, id) {
        (node, Some(id)) => scope.find(&hosted.registry.view(), node, id)?,
        (Some(node), None) => (InstanceKey { node: node.clone(), id: String::new() }, node_resource(&node)),
        (None, None) => return Err(invalid("name an instance with `id`, or a whole node with `node`")),
    };
    scope.authorize(resource, &json!({ "node": key.node, "id": key.id, "enabled": enabled }))?;
    if hosted.registry.view().node(&key.node).is_none() {
        return Err(not_found(format!("the registry has no node {:?}", key.node)));
    }
    let reason = enabled.then_some(reason.as_str());
    hosted.registry.set_maintenance(&scope.permissions, &key, reason).await.map_err(of_registry)?;
    Ok(changed(key))
}

impl Scope<'_> {
    /// Describes the change for the audit log, and fails unless the caller may write its resource.
    fn authorize(&self, resource: String, detail: &Value) -> Result<(), Error> {
        self.cx.node.audit.describe_change(|event| event.with_key(&resource).with_detail(detail.to_string()));
        if self.permissions.may_write(&resource) { Ok(()) } else { Err(denied(&resource)) }
    }

    async fn existing(&self) -> Result<Arc<Hosted>, Error> {
        let hosted = self.synced(Consistency::Linearizable).await?;
        hosted.ok_or_else(|| not_found(format!("nothing is registered in the namespace {:?}", self.permit.namespace())))
    }

    /// The instance with an ID, and its service's resource name. Instances that the caller can neither read nor write do not count.
    fn find(&self, view: &View, node: Option<String>, id: String) -> Result<(InstanceKey, String), Error> {
        let resource = |found: InstanceRef<'_>| service_resource(&found.service().name);
        let on_node = view.instances_with_id(&id).filter(|key| node.as_ref().is_none_or(|node| *node == key.node));
        let mut visible: Vec<_> = on_node
            .filter_map(|key| view.instance(&key).map(|found| (key, resource(found))))
            .filter(|(_, resource)| self.permissions.may_read(resource) || self.permissions.may_write(resource))
            .take(NODES_SHOWN_MAX)
            .collect();
        if visible.len() > 1 {
            let nodes = visible.iter().map(|(key, _)| key.node.as_str()).collect::<Vec<_>>().join(", ");
            let why = format!("several nodes have an instance {id:?}, such as {nodes}; name the node");
            return Err(Error::new(ErrorCode::Conflict, why));
        }
        let place = node.map(|node| format!(" on the node {node:?}")).unwrap_or_default();
        visible.pop().ok_or_else(|| not_found(format!("there is no instance with the ID {id:?}{place}")))
    }
}

fn changed(key: InstanceKey) -> ChangedInstance {
    ChangedInstance { node: key.node, id: Some(key.id).filter(|id| !id.is_empty()) }
}

fn to_registration(request: RegisterInstance) -> Result<Registration, Error> {
    let service = Service {
        id: request.id.unwrap_or_default(),
        name: request.name,
        tags: request.tags,
        address: request.address.unwrap_or_default(),
        port: request.port.into(),
        meta: request.meta,
        weight_passing: request.weight.unwrap_or(1).into(),
        weight_warning: 1,
        ..Service::default()
    };
    let checks = request.checks.into_iter().map(to_check).collect::<Result<_, _>>()?;
    Ok(Registration { service, checks, replaces_checks: true })
}

fn to_check(request: RegisterCheck) -> Result<Check, Error> {
    let interval_ms = request.interval_ms.unwrap_or(INTERVAL_MS_DEFAULT);
    if interval_ms == 0 {
        return Err(invalid("a check's interval or TTL must be above 0"));
    }
    let check = Check { deregister_after_ms: request.deregister_after_ms.unwrap_or(0), ..Check::default() };
    let kind = match request.kind {
        CheckKind::Http => ProbeKind::Http,
        CheckKind::Tcp => ProbeKind::Tcp,
        CheckKind::Grpc => ProbeKind::Grpc,
        CheckKind::Ttl if request.target.is_some() => return Err(invalid("a TTL check has no `target`")),
        CheckKind::Ttl => return Ok(Check { ttl_ms: interval_ms, ..check }),
    };
    let target = request.target.ok_or_else(|| invalid("an HTTP, TCP or gRPC check needs a `target`"))?;
    let timeout_ms = request.timeout_ms.unwrap_or(0);
    let probe = Probe { kind: kind as i32, target, interval_ms, timeout_ms, ..Probe::default() };
    Ok(Check { probe: Some(Box::new(probe)), ..check })
}
