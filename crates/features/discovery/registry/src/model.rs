//! The stored records. They are protobuf messages: a field may be added, and a tag is never reused.

use prost::{Enumeration, Message};
use std::collections::BTreeMap;
use std::time::Duration;

/// The state of a check, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Enumeration)]
#[repr(i32)]
pub enum Status {
    /// Healthy.
    Passing = 0,
    /// Degraded. DNS still returns the instance.
    Warning = 1,
    /// Down, or not checked yet.
    Critical = 2,
}

impl Status {
    /// The name in Consul's API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Status::Passing => "passing",
            Status::Warning => "warning",
            Status::Critical => "critical",
        }
    }

    /// The status of a name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Status> {
        [Status::Passing, Status::Warning, Status::Critical].into_iter().find(|status| status.name() == name)
    }
}

/// A host with instances. It is not a node of the cluster, unless `member` is set.
#[derive(Clone, PartialEq, Message)]
pub struct Node {
    /// Its name, which is unique.
    #[prost(string, tag = "1")]
    pub name: String,
    /// A UUID, or empty.
    #[prost(string, tag = "2")]
    pub id: String,
    /// An IP address or a host name.
    #[prost(string, tag = "3")]
    pub address: String,
    /// Further addresses, such as `lan` and `wan`.
    #[prost(btree_map = "string, string", tag = "4")]
    pub tagged_addresses: BTreeMap<String, String>,
    /// Metadata.
    #[prost(btree_map = "string, string", tag = "5")]
    pub meta: BTreeMap<String, String>,
    /// It was created for a registration through the agent API, and is removed with its last instance or check.
    #[prost(bool, tag = "6")]
    pub is_implicit: bool,
    /// The ID of the cluster node that it stands for, or 0.
    #[prost(uint64, tag = "7")]
    pub member: u64,
}

/// An address with a port.
#[derive(Clone, PartialEq, Message)]
pub struct Endpoint {
    /// An IP address or a host name.
    #[prost(string, tag = "1")]
    pub address: String,
    /// At most 65,535.
    #[prost(uint32, tag = "2")]
    pub port: u32,
}

/// One instance of a service.
#[derive(Clone, PartialEq, Message)]
pub struct Service {
    /// Unique on its node. A registration without one gets the name.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The service. Queries ignore its case.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Tags, in the order given.
    #[prost(string, repeated, tag = "3")]
    pub tags: Vec<String>,
    /// Empty for the node's address.
    #[prost(string, tag = "4")]
    pub address: String,
    /// At most 65,535.
    #[prost(uint32, tag = "5")]
    pub port: u32,
    /// Metadata.
    #[prost(btree_map = "string, string", tag = "6")]
    pub meta: BTreeMap<String, String>,
    /// Further addresses, such as `lan` and `wan`.
    #[prost(btree_map = "string, message", tag = "7")]
    pub tagged_addresses: BTreeMap<String, Endpoint>,
    /// Its weight while it passes, from 1 to 65,535.
    #[prost(uint32, tag = "8")]
    pub weight_passing: u32,
    /// Its weight while a check warns, at most 65,535.
    #[prost(uint32, tag = "9")]
    pub weight_warning: u32,
    /// Stored for clients; nothing else overrides tags.
    #[prost(bool, tag = "10")]
    pub enable_tag_override: bool,
    /// The client that registered it through the agent API: its address, or `consul-agent@NODE`. The registry sets it.
    #[prost(string, tag = "11")]
    pub registered_from: String,
    /// The ports of an instance that has several. `port` is the default among them.
    #[prost(message, repeated, tag = "12")]
    pub ports: Vec<NamedPort>,
}

/// One of an instance's ports.
#[derive(Clone, PartialEq, Message)]
pub struct NamedPort {
    /// Unique within the instance.
    #[prost(string, tag = "1")]
    pub name: String,
    /// At most 65,535.
    #[prost(uint32, tag = "2")]
    pub port: u32,
    /// Whether it is the one for clients that name none.
    #[prost(bool, tag = "3")]
    pub is_default: bool,
}

impl Service {
    /// Whether it has a tag, in any case.
    #[must_use]
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }
}

/// The protocol of a [`Probe`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum ProbeKind {
    /// `target` is a URL.
    Http = 0,
    /// `target` is `host:port`.
    Tcp = 1,
    /// `target` is `host:port`, optionally followed by `/service`.
    Grpc = 2,
}

/// One header line of an HTTP probe.
#[derive(Clone, PartialEq, Message)]
pub struct Header {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// What a member sends to find out a check's status.
#[derive(Clone, PartialEq, Message)]
pub struct Probe {
    /// The protocol.
    #[prost(enumeration = "ProbeKind", tag = "1")]
    pub kind: i32,
    /// Where it goes.
    #[prost(string, tag = "2")]
    pub target: String,
    /// The time between two probes. A registration raises it to one second.
    #[prost(uint64, tag = "3")]
    pub interval_ms: u64,
    /// How long one may take. A registration turns 0 into 10 seconds, and caps it at a minute.
    #[prost(uint64, tag = "4")]
    pub timeout_ms: u64,
    /// The HTTP method; empty for GET.
    #[prost(string, tag = "5")]
    pub method: String,
    /// HTTP headers.
    #[prost(message, repeated, tag = "6")]
    pub headers: Vec<Header>,
    /// The HTTP body.
    #[prost(string, tag = "7")]
    pub body: String,
    /// Any certificate is accepted.
    #[prost(bool, tag = "8")]
    pub tls_skip_verify: bool,
    /// The name that the certificate must have; empty for the target's host.
    #[prost(string, tag = "9")]
    pub tls_server_name: String,
    /// A TCP or gRPC probe uses TLS.
    #[prost(bool, tag = "10")]
    pub use_tls: bool,
    /// An HTTP probe does not follow redirects.
    #[prost(bool, tag = "11")]
    pub disable_redirects: bool,
    /// Consecutive successes before they count.
    #[prost(uint32, tag = "12")]
    pub success_before_passing: u32,
    /// Consecutive failures before the status is warning; 0 for no such stage.
    #[prost(uint32, tag = "13")]
    pub failures_before_warning: u32,
    /// Consecutive failures before the status is critical.
    #[prost(uint32, tag = "14")]
    pub failures_before_critical: u32,
}

impl Probe {
    /// The time between two probes.
    #[must_use]
    pub fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms)
    }

    /// How long one may take.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

/// A status with the text that explains it.
#[derive(Clone, PartialEq, Message)]
pub struct Health {
    /// The status.
    #[prost(enumeration = "Status", tag = "1")]
    pub status: i32,
    /// What the probe or the client reported when the status last changed.
    #[prost(string, tag = "2")]
    pub output: String,
}

impl Health {
    /// A status and its text.
    pub fn new(status: Status, output: impl Into<String>) -> Health {
        Health { status: status as i32, output: output.into() }
    }
}

/// A health check of an instance or of a node. With neither `ttl_ms` nor `probe`, only a registration sets its status.
#[derive(Clone, PartialEq, Message)]
pub struct Check {
    /// Unique on its node. A registration without one gets `service:ID`, or else the name.
    #[prost(string, tag = "1")]
    pub id: String,
    /// For people.
    #[prost(string, tag = "2")]
    pub name: String,
    /// For people.
    #[prost(string, tag = "3")]
    pub notes: String,
    /// The instance's ID; empty for a check of the node.
    #[prost(string, tag = "4")]
    pub service_id: String,
    /// `None` in a registration means critical.
    #[prost(message, optional, tag = "5")]
    pub health: Option<Health>,
    /// It becomes critical after this time without a heartbeat; 0 if it takes none.
    #[prost(uint64, tag = "6")]
    pub ttl_ms: u64,
    /// What members send to its target.
    #[prost(message, optional, boxed, tag = "7")]
    pub probe: Option<Box<Probe>>,
    /// Its instance is removed once it has been critical for this long, at least a minute; 0 for never.
    #[prost(uint64, tag = "8")]
    pub deregister_after_ms: u64,
}

impl Check {
    /// The ID of the check that holds a node in maintenance.
    pub const NODE_MAINTENANCE: &str = "_node_maintenance";
    /// The prefix of the ID of the check that holds an instance in maintenance.
    pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

    /// Its status.
    #[must_use]
    pub fn status(&self) -> Status {
        self.health.as_ref().map_or(Status::Critical, Health::status)
    }

    /// The text that explains its status.
    #[must_use]
    pub fn output(&self) -> &str {
        self.health.as_ref().map_or("", |health| &health.output)
    }

    /// Whether it stands for maintenance mode.
    #[must_use]
    pub fn is_maintenance(&self) -> bool {
        self.id == Check::NODE_MAINTENANCE || self.id.starts_with(Check::SERVICE_MAINTENANCE)
    }

    /// Its `Type` in Consul's API.
    #[must_use]
    pub fn kind_name(&self) -> &'static str {
        match self.probe.as_deref().map(Probe::kind) {
            Some(ProbeKind::Http) => "http",
            Some(ProbeKind::Tcp) => "tcp",
            Some(ProbeKind::Grpc) => "grpc",
            None if self.ttl_ms > 0 => "ttl",
            None if self.is_maintenance() => "maintenance",
            None => "",
        }
    }
}

/// What members tell each other about a probed check. Clients never see it.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Assignment {
    /// The member that took the check over because it reaches the target; 0 if hashing decides.
    #[prost(uint64, tag = "1")]
    pub runner: u64,
    /// The member that saw a worse status and waits for another to confirm it, or 0.
    #[prost(uint64, tag = "2")]
    pub suspected_by: u64,
    /// The status that it saw.
    #[prost(enumeration = "Status", tag = "3")]
    pub suspected: i32,
}

/// A session in Consul's sense: the holder of locks.
#[derive(Clone, PartialEq, Message)]
pub struct LockSession {
    /// A UUID. The registry sets it.
    #[prost(string, tag = "1")]
    pub id: String,
    /// For people.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The node whose checks it is bound to. The node need not exist.
    #[prost(string, tag = "3")]
    pub node: String,
    /// How long its locks cannot be acquired after it has ended, at most a minute.
    #[prost(uint64, tag = "4")]
    pub lock_delay_ns: u64,
    /// Its keys are deleted when it ends, instead of released.
    #[prost(bool, tag = "5")]
    pub deletes_keys: bool,
    /// It ends after twice this time without a renewal; 0 for never.
    #[prost(uint64, tag = "6")]
    pub ttl_ms: u64,
    /// The TTL as the client wrote it.
    #[prost(string, tag = "7")]
    pub ttl_text: String,
    /// It ends when one of these checks of its node is critical or removed. `serfHealth` is accepted, and never fails.
    #[prost(string, repeated, tag = "8")]
    pub node_checks: Vec<String>,
    /// The same, for checks of instances.
    #[prost(string, repeated, tag = "9")]
    pub service_checks: Vec<String>,
    /// The nodes of those checks that have moved with their instance, by check ID.
    #[prost(btree_map = "string, string", tag = "10")]
    pub moved_checks: std::collections::BTreeMap<String, String>,
}

impl LockSession {
    /// The check of Consul's agents. It is not stored, and always passes.
    pub const AGENT_CHECK: &str = "serfHealth";

    /// The node that has one of its checks.
    #[must_use]
    pub fn node_of(&self, check: &str) -> &str {
        self.moved_checks.get(check).unwrap_or(&self.node)
    }

    /// The checks that can end it.
    pub fn checks(&self) -> impl Iterator<Item = &str> {
        self.node_checks.iter().chain(&self.service_checks).map(String::as_str).filter(|id| *id != Self::AGENT_CHECK)
    }
}
