//! Pages of services and of instances.

use super::{Context, Scope, denied, not_found};
use api::{
    Error, HealthCounts, InstanceQuery, SERVICE_PAGE_BYTES, SERVICE_PAGE_MAX, SERVICE_TAGS_SHOWN_MAX, ServiceCheck,
    ServiceConsistency, ServiceDetail, ServiceHealth, ServiceInstance, ServiceList, ServiceQuery, ServiceSummary,
};
use host::admin::admission::ERRORS;
use host::admission::KeyAccess;
use registry::keys::{SERVICE_RESOURCES, service_resource};
use registry::{Check, Consistency, InstanceRef, Status, View};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

pub async fn list(cx: Context<'_>, query: ServiceQuery) -> Result<ServiceList, Error> {
    let scope = cx.admit(query.namespace.as_deref()).await?;
    let after = query.after.unwrap_or_default().to_ascii_lowercase();
    let read = |view: &View| {
        let names = spellings(view).into_iter().filter(|(lower, _)| *lower > after);
        let readable = names.filter(|(lower, _)| scope.permissions.may_read(&service_resource(lower)));
        Ok(page(readable.map(|(_, name)| summarise(view, name))))
    };
    let all = KeyAccess::named(false, SERVICE_RESOURCES, true);
    let (services, more) = scope.read(all, query.consistency, read).await?;
    Ok(ServiceList { namespace: scope.permit.namespace().to_owned(), services, more })
}

pub async fn show(cx: Context<'_>, name: &str, query: InstanceQuery) -> Result<ServiceDetail, Error> {
    let (scope, resource) = (cx.admit(query.namespace.as_deref()).await?, service_resource(name));
    let access = KeyAccess::named(false, &resource, false);
    if !scope.permissions.may_read(&resource) {
        let error = denied(&resource);
        scope.permit.audit_denial(&error, &ERRORS, &[access]);
        return Err(error);
    }
    let after = (query.after_node.as_deref().unwrap_or_default(), query.after_id.as_deref().unwrap_or_default());
    let read = |view: &View| {
        let first = view.instances(name).next().ok_or_else(|| not_found(format!("there is no service {name:?}")))?;
        let later = view.instances(name).filter(|found| (&*found.node.node.name, &*found.service().id) > after);
        let wanted = later.filter(|found| query.health.is_none_or(|health| health == health_of(*found)));
        let (instances, more) = page(wanted.map(describe));
        Ok(ServiceDetail {
            namespace: scope.permit.namespace().to_owned(),
            name: first.service().name.clone(),
            counts: count(view, name),
            writable: first.node.node.member == 0 && scope.permissions.may_write(&resource),
            instances,
            more,
        })
    };
    scope.read(access, query.consistency, read).await
}

impl Scope<'_> {
    /// Reads the view, and records that if an audit rule selects the access.
    async fn read<T>(
        &self,
        access: KeyAccess,
        consistency: Option<ServiceConsistency>,
        read: impl FnOnce(&View) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let is_eventual = consistency == Some(ServiceConsistency::Eventual);
        let hosted = self.synced(if is_eventual { Consistency::Eventual } else { Consistency::Linearizable }).await?;
        let read = async {
            match hosted {
                Some(hosted) => read(&hosted.registry.view()),
                None => read(&View::default()),
            }
        };
        self.permit.audited(&[access], &ERRORS, read).await
    }
}

/// The entries that fit one page, and whether more follow.
fn page<T: Serialize>(mut entries: impl Iterator<Item = T>) -> (Vec<T>, bool) {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while taken.len() < SERVICE_PAGE_MAX && bytes < SERVICE_PAGE_BYTES {
        let Some(entry) = entries.next() else { return (taken, false) };
        bytes += serde_json::to_vec(&entry).map_or(0, |encoded| encoded.len());
        taken.push(entry);
    }
    (taken, entries.next().is_some())
}

/// One spelling of each service's name, by its lower case.
fn spellings(view: &View) -> BTreeMap<String, &str> {
    view.services().map(|(name, _)| (name.to_ascii_lowercase(), name)).collect()
}

fn summarise(view: &View, name: &str) -> ServiceSummary {
    let tags: BTreeSet<_> = view.instances(name).flat_map(|found| &found.service().value.tags).collect();
    let tags = tags.into_iter().take(SERVICE_TAGS_SHOWN_MAX).cloned().collect();
    ServiceSummary { name: name.to_owned(), tags, counts: count(view, name) }
}

fn count(view: &View, name: &str) -> HealthCounts {
    let mut counts = HealthCounts::default();
    for found in view.instances(name) {
        match health_of(found) {
            ServiceHealth::Passing => counts.passing += 1,
            ServiceHealth::Warning => counts.warning += 1,
            ServiceHealth::Critical => counts.critical += 1,
            ServiceHealth::Maintenance => counts.maintenance += 1,
        }
    }
    counts
}

fn health_of(found: InstanceRef<'_>) -> ServiceHealth {
    found.checks().map(|check| health_of_check(check)).max().unwrap_or(ServiceHealth::Passing)
}

fn health_of_check(check: &Check) -> ServiceHealth {
    match check.status() {
        Status::Passing => ServiceHealth::Passing,
        Status::Warning => ServiceHealth::Warning,
        Status::Critical if check.is_maintenance() => ServiceHealth::Maintenance,
        Status::Critical => ServiceHealth::Critical,
    }
}

fn describe(found: InstanceRef<'_>) -> ServiceInstance {
    let service = found.service();
    ServiceInstance {
        node: found.node.node.name.clone(),
        id: service.id.clone(),
        address: found.address().to_owned(),
        port: service.port,
        tags: service.tags.clone(),
        meta: service.meta.clone(),
        weight: service.weight_passing,
        health: health_of(found),
        checks: found.checks().map(|check| describe_check(check)).collect(),
    }
}

fn describe_check(check: &Check) -> ServiceCheck {
    let probe = check.probe.as_deref();
    ServiceCheck {
        id: check.id.clone(),
        kind: check.kind_name().to_owned(),
        of_node: check.service_id.is_empty(),
        target: probe.map(|probe| without_credentials(&probe.target)),
        interval_ms: probe.map(|probe| probe.interval_ms).or((check.ttl_ms > 0).then_some(check.ttl_ms)),
        health: health_of_check(check),
        output: if check.is_maintenance() { check.notes.clone() } else { check.output().to_owned() },
    }
}

fn without_credentials(target: &str) -> String {
    // The parser of probes also finds credentials in `http:user:password@host`.
    if let Ok(mut url) = url::Url::parse(target)
        && !target.contains("://")
        && url.set_password(None).and(url.set_username("")).is_ok()
    {
        return url.into();
    }
    let Some((scheme, rest)) = target.split_once("://") else { return target.to_owned() };
    let authority = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
    format!("{scheme}://{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}
