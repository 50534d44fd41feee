//! The JSON of nodes, instances, checks and sessions. Each type borrows from the view, so rendering copies nothing twice.
//!
//! Consul writes some empty maps as `null` and others as `{}`, depending on the endpoint. These types do the same.

use registry::{Check, InstanceRef, LockSession, Node, NodeEntry, Service, Status, Stored};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;
use std::net::IpAddr;

type Meta = BTreeMap<String, String>;

fn unless_empty(meta: &Meta) -> Option<&Meta> {
    (!meta.is_empty()).then_some(meta)
}

/// `{}`.
#[derive(Serialize)]
struct Empty {}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NoProxy {
    mesh_gateway: Empty,
    expose: Empty,
}

const NO_PROXY: NoProxy = NoProxy { mesh_gateway: Empty {}, expose: Empty {} };

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Indexes {
    create_index: i64,
    modify_index: i64,
}

fn indexes<T>(stored: &Stored<T>) -> Indexes {
    Indexes { create_index: stored.create_index, modify_index: stored.modify_index }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u32,
    warning: u32,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NamedPort<'v> {
    name: &'v str,
    port: u32,
    default: bool,
}

fn ports(service: &Service) -> Vec<NamedPort<'_>> {
    service.ports.iter().map(|it| NamedPort { name: &it.name, port: it.port, default: it.is_default }).collect()
}

fn weights(service: &Service) -> Weights {
    Weights { passing: service.weight_passing, warning: service.weight_warning }
}

/// An instance's tagged addresses. The agent API adds its own IP address as `lan_ipv4` and `wan_ipv4`, or the like for IPv6.
struct TaggedAddresses<'v>(&'v Service);

impl TaggedAddresses<'_> {
    fn defaults(&self) -> &'static [&'static str] {
        match self.0.address.parse() {
            _ if self.0.registered_from.is_empty() => &[],
            Ok(IpAddr::V4(_)) => &["lan_ipv4", "wan_ipv4"],
            Ok(IpAddr::V6(_)) => &["lan_ipv6", "wan_ipv6"],
            Err(_) => &[],
        }
    }

    fn is_empty(&self) -> bool {
        self.0.tagged_addresses.is_empty() && self.defaults().is_empty()
    }
}

impl Serialize for TaggedAddresses<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Address<'v> {
            address: &'v str,
            port: u32,
        }
        let Service { tagged_addresses: given, address, port, .. } = self.0;
        let defaults = self.defaults().iter().filter(|tag| !given.contains_key(**tag));
        let defaults = defaults.map(|tag| (*tag, Address { address, port: *port }));
        let given = given.iter().map(|(tag, at)| (tag.as_str(), Address { address: &at.address, port: at.port }));
        serializer.collect_map(given.chain(defaults))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeRecord<'v> {
    #[serde(rename = "ID")]
    id: &'v str,
    node: &'v str,
    address: &'v str,
    datacenter: &'v str,
    tagged_addresses: Option<&'v Meta>,
    meta: Option<&'v Meta>,
    create_index: i64,
    modify_index: i64,
}

impl<'v> NodeRecord<'v> {
    pub fn of(node: &'v Stored<Node>, datacenter: &'v str) -> NodeRecord<'v> {
        let (create_index, modify_index) = (node.create_index, node.modify_index);
        NodeRecord { create_index, modify_index, ..NodeRecord::unstored(node, datacenter) }
    }

    /// The caller's own node, before anything is registered on it.
    pub fn unstored(node: &'v Node, datacenter: &'v str) -> NodeRecord<'v> {
        NodeRecord {
            id: &node.id,
            node: &node.name,
            address: &node.address,
            datacenter,
            tagged_addresses: unless_empty(&node.tagged_addresses),
            meta: unless_empty(&node.meta),
            create_index: 0,
            modify_index: 0,
        }
    }
}

/// An instance without its node.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceRecord<'v> {
    #[serde(rename = "ID")]
    id: &'v str,
    service: &'v str,
    tags: &'v [String],
    address: &'v str,
    #[serde(skip_serializing_if = "TaggedAddresses::is_empty")]
    tagged_addresses: TaggedAddresses<'v>,
    meta: Option<&'v Meta>,
    port: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<NamedPort<'v>>,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(flatten)]
    in_catalog: Option<InCatalog>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_hash: Option<String>,
}

/// The fields of an instance that the agent API leaves out.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct InCatalog {
    proxy: NoProxy,
    connect: Empty,
    #[serde(flatten)]
    indexes: Indexes,
}

impl<'v> ServiceRecord<'v> {
    pub fn for_agent(service: &'v Service) -> ServiceRecord<'v> {
        ServiceRecord {
            id: &service.id,
            service: &service.name,
            tags: &service.tags,
            address: &service.address,
            tagged_addresses: TaggedAddresses(service),
            meta: Some(&service.meta),
            port: service.port,
            ports: ports(service),
            weights: weights(service),
            enable_tag_override: service.enable_tag_override,
            in_catalog: None,
            content_hash: None,
        }
    }

    pub fn of(service: &'v Stored<Service>) -> ServiceRecord<'v> {
        let in_catalog = Some(InCatalog { proxy: NO_PROXY, connect: Empty {}, indexes: indexes(service) });
        ServiceRecord { meta: unless_empty(&service.meta), in_catalog, ..ServiceRecord::for_agent(service) }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CheckRecord<'v> {
    pub node: &'v str,
    #[serde(rename = "CheckID")]
    pub id: &'v str,
    name: &'v str,
    pub status: &'static str,
    notes: &'v str,
    output: &'v str,
    #[serde(rename = "ServiceID")]
    pub service_id: &'v str,
    pub service_name: &'v str,
    service_tags: &'v [String],
    #[serde(rename = "Type")]
    kind: &'static str,
    /// A definition may hold credentials in its headers, so it is never shown.
    definition: Empty,
    create_index: i64,
    modify_index: i64,
}

impl<'v> CheckRecord<'v> {
    /// `service` is `None` for a check of the node.
    pub fn of(node: &'v Node, service: Option<&'v Service>, check: &'v Stored<Check>) -> CheckRecord<'v> {
        CheckRecord {
            node: &node.name,
            id: &check.id,
            name: &check.name,
            status: check.status().name(),
            notes: &check.notes,
            output: check.output(),
            service_id: &check.service_id,
            service_name: service.map_or("", |service| &service.name),
            service_tags: service.map_or(&[], |service| &service.tags),
            kind: check.kind_name(),
            definition: Empty {},
            create_index: check.create_index,
            modify_index: check.modify_index,
        }
    }

    /// `serfHealth`, which Consul has on every node with an agent. Here those are the cluster's nodes and the callers of the agent API.
    pub fn of_agent(node: &'v Node, index: i64) -> Option<CheckRecord<'v>> {
        (node.is_implicit || node.member != 0).then_some(CheckRecord {
            node: &node.name,
            id: LockSession::AGENT_CHECK,
            name: "Serf Health Status",
            status: Status::Passing.name(),
            notes: "",
            output: "",
            service_id: "",
            service_name: "",
            service_tags: &[],
            kind: "",
            definition: Empty {},
            create_index: index,
            modify_index: index,
        })
    }

    /// The same for a node of the catalog, unless it has a check with that ID.
    pub fn of_agent_on(entry: &'v NodeEntry) -> Option<CheckRecord<'v>> {
        CheckRecord::of_agent(&entry.node, entry.node.create_index).filter(|check| !entry.checks.contains_key(check.id))
    }

    /// The checks of an instance's node, and then its own.
    pub fn all_of(found: InstanceRef<'v>) -> impl Iterator<Item = CheckRecord<'v>> {
        found.checks().map(move |check| {
            let service = (!check.service_id.is_empty()).then_some(&found.service().value);
            CheckRecord::of(&found.node.node, service, check)
        })
    }
}

/// An entry of `/health/service`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthRecord<'v> {
    node: NodeRecord<'v>,
    service: ServiceRecord<'v>,
    checks: Vec<CheckRecord<'v>>,
}

impl<'v> HealthRecord<'v> {
    pub fn of(found: InstanceRef<'v>, datacenter: &'v str) -> HealthRecord<'v> {
        HealthRecord {
            node: NodeRecord::of(&found.node.node, datacenter),
            service: ServiceRecord::of(found.service()),
            checks: CheckRecord::of_agent_on(found.node).into_iter().chain(CheckRecord::all_of(found)).collect(),
        }
    }
}

/// An entry of `/catalog/service`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CatalogRecord<'v> {
    #[serde(rename = "ID")]
    id: &'v str,
    node: &'v str,
    address: &'v str,
    datacenter: &'v str,
    tagged_addresses: Option<&'v Meta>,
    node_meta: Option<&'v Meta>,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'v str,
    service_name: &'v str,
    service_tags: &'v [String],
    service_address: &'v str,
    #[serde(skip_serializing_if = "TaggedAddresses::is_empty")]
    service_tagged_addresses: TaggedAddresses<'v>,
    service_weights: Weights,
    service_meta: &'v Meta,
    service_port: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_ports: Vec<NamedPort<'v>>,
    service_enable_tag_override: bool,
    service_proxy: NoProxy,
    service_connect: Empty,
    create_index: i64,
    modify_index: i64,
}

impl<'v> CatalogRecord<'v> {
    pub fn of(found: InstanceRef<'v>, datacenter: &'v str) -> CatalogRecord<'v> {
        let (node, service) = (&found.node.node, found.service());
        CatalogRecord {
            id: &node.id,
            node: &node.name,
            address: &node.address,
            datacenter,
            tagged_addresses: unless_empty(&node.tagged_addresses),
            node_meta: unless_empty(&node.meta),
            service_kind: "",
            service_id: &service.id,
            service_name: &service.name,
            service_tags: &service.tags,
            service_address: &service.address,
            service_tagged_addresses: TaggedAddresses(service),
            service_weights: weights(service),
            service_meta: &service.meta,
            service_port: service.port,
            service_ports: ports(service),
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: NO_PROXY,
            service_connect: Empty {},
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SessionRecord<'v> {
    #[serde(rename = "ID")]
    id: &'v str,
    name: &'v str,
    node: &'v str,
    lock_delay: u64,
    behavior: &'static str,
    #[serde(rename = "TTL")]
    ttl: &'v str,
    node_checks: &'v [String],
    service_checks: Option<Vec<ServiceCheck<'v>>>,
    #[serde(flatten)]
    indexes: Indexes,
}

#[derive(Serialize)]
struct ServiceCheck<'v> {
    #[serde(rename = "ID")]
    id: &'v str,
}

impl<'v> SessionRecord<'v> {
    pub fn of(session: &'v Stored<LockSession>) -> SessionRecord<'v> {
        let service_checks = || session.service_checks.iter().map(|id| ServiceCheck { id }).collect();
        SessionRecord {
            id: &session.id,
            name: &session.name,
            node: &session.node,
            lock_delay: session.lock_delay_ns,
            behavior: if session.deletes_keys { "delete" } else { "release" },
            ttl: &session.ttl_text,
            node_checks: &session.node_checks,
            service_checks: (!session.service_checks.is_empty()).then(service_checks),
            indexes: indexes(session),
        }
    }
}
