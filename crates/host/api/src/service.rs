//! The service registry: services, their instances, and the checks of those.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most services or instances of one page.
pub const SERVICE_PAGE_MAX: usize = 500;
/// A page ends with the entry that takes it beyond this size.
pub const SERVICE_PAGE_BYTES: usize = 1 << 20;
/// The most tags that a list shows for one service.
pub const SERVICE_TAGS_SHOWN_MAX: usize = 32;

/// The state of an instance or a check, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceHealth {
    /// Healthy, or without checks.
    Passing,
    /// Degraded. DNS still returns the instance.
    Warning,
    /// Down, or not checked yet.
    Critical,
    /// Taken out of rotation by an operator. The Consul port reports this as critical.
    Maintenance,
}

impl ServiceHealth {
    /// Its name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ServiceHealth::Passing => "passing",
            ServiceHealth::Warning => "warning",
            ServiceHealth::Critical => "critical",
            ServiceHealth::Maintenance => "maintenance",
        }
    }
}

/// How recent a read of the registry must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceConsistency {
    /// It shows every acknowledged change, and needs a majority. This is the default.
    Linearizable,
    /// It shows the answering node's copy.
    Eventual,
}

/// The query parameters of a list of services.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceQuery {
    /// One of `registry.namespaces`; by default the first.
    pub namespace: Option<String>,
    /// `linearizable` (the default) or `eventual`.
    pub consistency: Option<ServiceConsistency>,
    /// The last name of the previous page.
    pub after: Option<String>,
}

/// A page of the services that the caller may read.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceList {
    /// The registry's namespace.
    pub namespace: String,
    /// By name, whatever its case.
    pub services: Vec<ServiceSummary>,
    /// Whether another page follows.
    pub more: bool,
}

/// A service without its instances.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSummary {
    /// Its name.
    pub name: String,
    /// The first 32 tags of its instances, sorted.
    pub tags: Vec<String>,
    /// Its instances, by health.
    pub counts: HealthCounts,
}

/// Numbers of instances. Each counts once, under its worst check.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct HealthCounts {
    /// Those that pass.
    pub passing: u64,
    /// Those with a warning.
    pub warning: u64,
    /// Those that fail.
    pub critical: u64,
    /// Those in maintenance.
    pub maintenance: u64,
}

/// The query parameters of a service's instances.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InstanceQuery {
    /// One of `registry.namespaces`; by default the first.
    pub namespace: Option<String>,
    /// `linearizable` (the default) or `eventual`.
    pub consistency: Option<ServiceConsistency>,
    /// Only the instances in this state: `passing`, `warning`, `critical` or `maintenance`.
    pub health: Option<ServiceHealth>,
    /// The node of the previous page's last instance.
    pub after_node: Option<String>,
    /// The ID of that instance.
    pub after_id: Option<String>,
}

/// A service with a page of its instances.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceDetail {
    /// The registry's namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// All of its instances, by health.
    pub counts: HealthCounts,
    /// Whether the caller may change it. The cluster's own services cannot be changed.
    pub writable: bool,
    /// By node and ID.
    pub instances: Vec<ServiceInstance>,
    /// Whether another page follows.
    pub more: bool,
}

/// An instance of a service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceInstance {
    /// The registry's name for its host.
    pub node: String,
    /// Unique on its node.
    pub id: String,
    /// Its own address, or else its node's.
    pub address: String,
    /// 0 if it has none.
    pub port: u32,
    /// Its tags.
    pub tags: Vec<String>,
    /// Its metadata.
    pub meta: BTreeMap<String, String>,
    /// Its weight while it passes.
    pub weight: u32,
    /// The state of its worst check.
    pub health: ServiceHealth,
    /// The checks of its node, and then its own.
    pub checks: Vec<ServiceCheck>,
}

/// A health check. The headers and the body of an HTTP check are left out, since they may hold secrets.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceCheck {
    /// Unique on its node.
    pub id: String,
    /// `http`, `tcp`, `grpc`, `ttl` or `maintenance`; empty if only registrations set its state.
    pub kind: String,
    /// Whether it applies to every instance of the node.
    pub of_node: bool,
    /// What is probed, without a user and password.
    pub target: Option<String>,
    /// The time between two probes, or the TTL.
    pub interval_ms: Option<u64>,
    /// Its state.
    pub health: ServiceHealth,
    /// What explains the last change of its state, or the reason for maintenance.
    pub output: String,
}

/// An instance to register. It replaces the one with the same node and ID, and that one's checks.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegisterInstance {
    /// One of `registry.namespaces`; by default the first. It is created if it does not exist.
    pub namespace: Option<String>,
    /// The service.
    pub name: String,
    /// By default the service's name.
    pub id: Option<String>,
    /// By default a node that is named after the address.
    pub node: Option<String>,
    /// An IP address or a host name; by default the caller's address.
    pub address: Option<String>,
    /// Its port.
    #[serde(default)]
    pub port: u16,
    /// Its tags.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Its metadata.
    #[serde(default)]
    pub meta: BTreeMap<String, String>,
    /// Its weight while it passes; by default 1.
    #[schemars(range(min = 1))]
    pub weight: Option<u16>,
    /// Without checks it counts as passing until it is deregistered.
    #[serde(default)]
    pub checks: Vec<RegisterCheck>,
}

/// A check to register. It starts critical.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegisterCheck {
    /// How it learns the instance's state.
    pub kind: CheckKind,
    /// A URL for `http`, `host:port` for `tcp` and `grpc`, and nothing for `ttl`.
    pub target: Option<String>,
    /// The time between two probes, or the TTL; by default 10 seconds.
    #[schemars(range(min = 1))]
    pub interval_ms: Option<u64>,
    /// How long a probe may take; by default 10 seconds.
    pub timeout_ms: Option<u64>,
    /// Removes the instance once the check has been critical for this long, which is at least a minute.
    pub deregister_after_ms: Option<u64>,
}

/// The kind of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// A GET of a URL.
    Http,
    /// A TCP connection.
    Tcp,
    /// A call of gRPC's health service.
    Grpc,
    /// Heartbeats on the Consul port.
    Ttl,
}

/// What a change applied to.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangedInstance {
    /// The node.
    pub node: String,
    /// The instance's ID; null for the maintenance of a whole node.
    pub id: Option<String>,
}

/// An instance to remove, with its checks.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeregisterInstance {
    /// One of `registry.namespaces`; by default the first.
    pub namespace: Option<String>,
    /// Its node. It may be left out if only one node has the ID.
    pub node: Option<String>,
    /// Its ID.
    pub id: String,
}

/// Begins or ends maintenance.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetMaintenance {
    /// One of `registry.namespaces`; by default the first.
    pub namespace: Option<String>,
    /// The node. It may be left out if only one node has the ID.
    pub node: Option<String>,
    /// The instance's ID. Without it, the change applies to the whole node.
    pub id: Option<String>,
    /// True to begin, and false to end.
    pub enabled: bool,
    /// Why.
    #[serde(default)]
    pub reason: String,
}
