//! The reads of `/agent`, which show what belongs to the caller's host.

use super::catalog::checks_on;
use super::{Reader, Selection};
use crate::records::{CheckRecord, ServiceRecord};
use crate::{CONTENT_HASH, Error, Response};
use registry::{InstanceRef, NodeEntry, Status, View, keys};
use serde::Serialize;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

const MAINTENANCE: &str = "maintenance";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LocalHealth<'v> {
    aggregated_status: &'static str,
    service: Option<ServiceRecord<'v>>,
    checks: Option<Vec<CheckRecord<'v>>>,
}

impl<'v> LocalHealth<'v> {
    fn of(found: InstanceRef<'v>) -> LocalHealth<'v> {
        LocalHealth {
            aggregated_status: aggregate(&[found]),
            service: Some(ServiceRecord::for_agent(found.service())),
            checks: Some(CheckRecord::all_of(found).collect()),
        }
    }
}

/// The worst state of some instances.
fn aggregate(instances: &[InstanceRef<'_>]) -> &'static str {
    if instances.iter().flat_map(|found| found.checks()).any(|check| check.is_maintenance()) {
        return MAINTENANCE;
    }
    instances.iter().map(|found| found.status()).max().unwrap_or(Status::Critical).name()
}

fn is_own<'a>(view: &'a View, reader: Reader<'a>) -> impl Fn(&InstanceRef<'_>) -> bool + 'a {
    let is_own = reader.origin.owned(view);
    move |found| is_own(&found.node.node.name, &found.service().id)
}

fn require_service(reader: Reader<'_>, name: &str) -> Result<(), registry::Error> {
    if reader.may_read_service(name) { Ok(()) } else { Err(registry::Error::Denied(keys::service_resource(name))) }
}

impl Selection<'_> {
    pub(super) fn agent_services<'v>(&self, view: &'v View, reader: Reader<'v>) -> Response {
        let on_node = |node: &'v NodeEntry| node.instances.values().map(move |instance| InstanceRef { node, instance });
        let own = reader.origin.nodes(view).flat_map(on_node).filter(is_own(view, reader)).map(InstanceRef::service);
        let readable = own.filter(|service| reader.may_read_service(&service.name));
        let records = readable.map(|service| (&service.id, ServiceRecord::for_agent(service)));
        self.json(&records.filter(|(_, record)| self.accepts(reader, record)).collect::<BTreeMap<_, _>>())
    }

    pub(super) fn agent_checks(&self, view: &View, reader: Reader<'_>) -> Response {
        let all = reader.origin.nodes(view).flat_map(|entry| checks_on(entry, reader));
        let is_own = reader.origin.owned(view);
        let own = all.filter(|check| is_own(check.node, check.service_id) && self.accepts(reader, check));
        self.json(&own.map(|check| (check.id, check)).collect::<BTreeMap<_, _>>())
    }

    /// The instance that the ID in the path means.
    fn instance<'v>(&self, view: &'v View, reader: Reader<'_>) -> Result<InstanceRef<'v>, registry::Error> {
        let key = reader.origin.instance(view, reader.permissions, self.name)?;
        let found = view.instance(&key).expect("the key comes from this view");
        require_service(reader, &found.service().name).map(|()| found)
    }

    pub(super) fn agent_service(&self, view: &View, reader: Reader<'_>) -> Result<Response, Error> {
        let mut record = ServiceRecord::for_agent(self.instance(view, reader)?.service());
        let mut hasher = DefaultHasher::new();
        Response::json(&record, false).body.hash(&mut hasher);
        let hash = format!("{:x}", hasher.finish());
        record.content_hash = Some(hash.clone());
        Ok(Response { header: Some((CONTENT_HASH, hash)), ..self.json(&record) })
    }

    pub(super) fn agent_health_by_id(&self, view: &View, reader: Reader<'_>) -> Result<Response, Error> {
        match self.instance(view, reader) {
            Ok(found) => Ok(self.health(&[found], &LocalHealth::of(found))),
            Err(registry::Error::NotFound(_)) => {
                Ok(self.health(&[], &LocalHealth { aggregated_status: aggregate(&[]), service: None, checks: None }))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn agent_health_by_name(&self, view: &View, reader: Reader<'_>) -> Result<Response, Error> {
        require_service(reader, self.name)?;
        let own: Vec<_> = view.instances(self.name).filter(is_own(view, reader)).collect();
        Ok(self.health(&own, &own.iter().copied().map(LocalHealth::of).collect::<Vec<_>>()))
    }

    /// A response whose status tells a load balancer the instances' state.
    fn health(&self, instances: &[InstanceRef<'_>], json: &impl Serialize) -> Response {
        let state = aggregate(instances);
        let status = match Status::parse(state) {
            _ if instances.is_empty() => 404,
            Some(Status::Passing) => 200,
            Some(Status::Warning) => 429,
            Some(Status::Critical) | None => 503,
        };
        let response = if self.as_text { Response::text(status, state) } else { self.json(json).with_status(status) };
        Response { header: Some(("x-consul-reason", state.to_owned())), ..response }
    }
}
