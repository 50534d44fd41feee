//! The messages between nodes. They travel as JSON, and a lost one is replaced by the next.

use cluster::{NamespaceId, QuotaHolder};
use serde::{Deserialize, Serialize};

/// A message to another node's `Tenants`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    /// The sender's load.
    Report(Report),
    /// Time that the sender has spent on requests of the receiver's clients.
    Spent(Vec<Spent>),
}

/// The timed execution of a script, a bulk write or a long read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Spent {
    /// The connection's ID on its node.
    pub client: u64,
    /// Whether the time counts as script time.
    pub is_script: bool,
    /// The time.
    pub nanos: u64,
}

/// One node's load in the last tick. Whatever is missing is idle.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub(crate) quotas: Vec<(QuotaHolder, QuotaLoad)>,
    pub(crate) tenants: Vec<TenantLoad>,
    /// The logical sizes of the shards that it leads in namespaces with a storage quota.
    pub(crate) sizes: Vec<(u32, u64)>,
}

/// One node's use of one quota.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct QuotaLoad {
    /// In the order of `limiter::FLOWS`.
    pub flows: [Demand; 3],
    pub connections: u64,
}

/// One node's use of a resource that is limited per second.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Demand {
    /// The recent mean per second.
    pub used: f64,
    /// Whether the node's share held requests back.
    pub is_throttled: bool,
}

/// One tenant's load on one node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct TenantLoad {
    pub namespace: NamespaceId,
    pub user: String,
    /// CPU seconds per second.
    pub cores: f64,
    /// Whether its small requests wait behind other work.
    pub is_delayed: bool,
}
