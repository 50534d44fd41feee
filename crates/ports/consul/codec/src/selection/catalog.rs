//! `/catalog` and `/health`.

use super::{Reader, Selection};
use crate::records::{CatalogRecord, CheckRecord, HealthRecord, NodeRecord, ServiceRecord};
use crate::{Endpoint, Response};
use registry::{InstanceRef, Node, NodeEntry, Status, View};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServices<'v, S> {
    node: Option<NodeRecord<'v>>,
    services: Option<S>,
}

/// The checks of a node and of its instances that the reader may see.
pub(super) fn checks_on<'v>(entry: &'v NodeEntry, reader: Reader<'v>) -> impl Iterator<Item = CheckRecord<'v>> {
    let own = entry.checks.values().filter(move |_| reader.may_read_node(&entry.node.name));
    let instances = entry.instances.values().filter(move |instance| reader.may_read_service(&instance.service.name));
    own.map(|own| CheckRecord::of(&entry.node, None, &own.check)).chain(instances.flat_map(|instance| {
        instance.checks.values().map(|own| CheckRecord::of(&entry.node, Some(&instance.service), &own.check))
    }))
}

/// The same with `serfHealth`, which the agent API leaves out.
fn catalog_checks_on<'v>(entry: &'v NodeEntry, reader: Reader<'v>) -> impl Iterator<Item = CheckRecord<'v>> {
    let of_agent = CheckRecord::of_agent_on(entry).filter(|check| reader.may_read_node(check.node));
    of_agent.into_iter().chain(checks_on(entry, reader))
}

impl Selection<'_> {
    /// The caller's node, if the request names it and nothing is registered on it. An agent's node always exists.
    fn unstored_node(&self, view: &View, reader: Reader<'_>) -> Option<Node> {
        let is_unstored = view.node(self.name).is_none() && self.names_own_node(reader.origin);
        (is_unstored && reader.may_read_node(self.name)).then(|| reader.origin.own_node())
    }

    fn has_node_meta(&self, entry: &NodeEntry) -> bool {
        self.node_meta.iter().all(|(key, value)| entry.node.meta.get(*key).is_some_and(|own| own == value))
    }

    /// The instances of the named service that have the tags and the node's metadata.
    fn instances<'v>(&'v self, view: &'v View, reader: Reader<'_>) -> impl Iterator<Item = InstanceRef<'v>> {
        let all = reader.may_read_service(self.name).then(|| view.instances(self.name)).into_iter().flatten();
        all.filter(|found| self.tags.iter().all(|tag| found.service().has_tag(tag)) && self.has_node_meta(found.node))
    }

    pub(super) fn health_service(&self, view: &View, reader: Reader<'_>) -> Response {
        let found =
            self.instances(view, reader).filter(|found| !self.only_passing || found.status() == Status::Passing);
        self.list(reader, found.map(|found| HealthRecord::of(found, reader.datacenter)))
    }

    pub(super) fn health_checks(&self, view: &View, reader: Reader<'_>) -> Response {
        let checks = self.instances(view, reader).flat_map(CheckRecord::all_of);
        self.list(reader, checks.filter(|check| !check.service_id.is_empty()))
    }

    pub(super) fn health_node(&self, view: &View, reader: Reader<'_>) -> Response {
        if let Some(own) = self.unstored_node(view, reader) {
            return self.list(reader, CheckRecord::of_agent(&own, 0).into_iter());
        }
        self.list(reader, view.node(self.name).into_iter().flat_map(|entry| catalog_checks_on(entry, reader)))
    }

    pub(super) fn health_state(&self, view: &View, reader: Reader<'_>) -> Response {
        let checks =
            view.nodes().filter(|entry| self.has_node_meta(entry)).flat_map(|entry| catalog_checks_on(entry, reader));
        self.list(reader, checks.filter(|check| self.name == "any" || self.name == check.status))
    }

    pub(super) fn catalog_service(&self, view: &View, reader: Reader<'_>) -> Response {
        self.list(reader, self.instances(view, reader).map(|found| CatalogRecord::of(found, reader.datacenter)))
    }

    pub(super) fn catalog_services(&self, view: &View, reader: Reader<'_>) -> Response {
        let mut services = BTreeMap::<&str, BTreeSet<&str>>::new();
        if self.is_plain() {
            services.extend(view.services().map(|(name, tags)| (name, tags.collect())));
        } else {
            let is_selected = |found: &InstanceRef<'_>| {
                self.has_node_meta(found.node) && self.accepts(reader, &CatalogRecord::of(*found, reader.datacenter))
            };
            for service in view.all_instances().filter(is_selected).map(InstanceRef::service) {
                services.entry(&service.name).or_default().extend(service.tags.iter().map(String::as_str));
            }
        }
        services.retain(|name, _| reader.may_read_service(name));
        self.json(&services)
    }

    pub(super) fn catalog_nodes(&self, view: &View, reader: Reader<'_>) -> Response {
        let nodes = view.nodes().filter(|entry| self.has_node_meta(entry) && reader.may_read_node(&entry.node.name));
        self.list(reader, nodes.map(|entry| NodeRecord::of(&entry.node, reader.datacenter)))
    }

    /// `/catalog/node` has a map of the instances, and `/catalog/node-services` a list.
    pub(super) fn catalog_node(&self, view: &View, reader: Reader<'_>) -> Response {
        let as_list = self.endpoint == Endpoint::CatalogNodeServices;
        if let Some(own) = self.unstored_node(view, reader) {
            let none = if as_list { serde_json::json!([]) } else { serde_json::json!({}) };
            let node = Some(NodeRecord::unstored(&own, reader.datacenter));
            return self.json(&NodeServices { node, services: Some(none) });
        }
        let Some(entry) = view.node(self.name).filter(|_| reader.may_read_node(self.name)) else {
            return self.json(&as_list.then_some(NodeServices::<()> { node: None, services: None }));
        };
        let readable = entry.instances.iter().filter(|(_, instance)| reader.may_read_service(&instance.service.name));
        let records = readable.map(|(id, instance)| (id, ServiceRecord::of(&instance.service)));
        let services: BTreeMap<_, _> = records.filter(|(_, record)| self.accepts(reader, record)).collect();
        let node = Some(NodeRecord::of(&entry.node, reader.datacenter));
        if as_list {
            return self.json(&NodeServices { node, services: Some(services.into_values().collect::<Vec<_>>()) });
        }
        self.json(&NodeServices { node, services: Some(services) })
    }
}
