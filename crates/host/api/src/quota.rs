//! Quotas and fair shares.

use cluster::Resource;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

/// All quotas, as the answering node sees them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuotaList {
    /// Whether heavy tenants are slowed down while lighter ones wait.
    pub fair_shares: bool,
    /// One entry for each limit, namespaces first.
    pub limits: Vec<QuotaLimit>,
}

/// One limit of a namespace or a user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuotaLimit {
    /// `namespace` or `user`.
    pub kind: String,
    /// The namespace or the user.
    pub name: String,
    /// `rate`, `burst`, `bandwidth`, `connections`, `script-time`, `storage`, `cache` or `weight`.
    pub resource: String,
    /// The unit of `limit` and `used`.
    pub unit: String,
    /// The limit.
    pub limit: u64,
    /// The use on all nodes; a rate is the mean of the last seconds. Null for `burst`, `cache` and `weight`.
    pub used: Option<u64>,
    /// For `storage`, the part of `used` that is stored responses of idempotent requests. Otherwise 0.
    #[serde(default)]
    pub stored_responses: u64,
}

/// Changes of a quota. An absent field keeps its value, and null removes the limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateQuota {
    /// Requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub rate: Option<Option<u64>>,
    /// Requests that may arrive at once after a pause. The default is one second of `rate`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub burst: Option<Option<u64>>,
    /// Bytes per second, received and sent together.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub bandwidth: Option<Option<u64>>,
    /// Open connections.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub connections: Option<Option<u64>>,
    /// Milliseconds of script execution per second.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub script_time: Option<Option<u64>>,
    /// The logical size in bytes. Only for namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub storage: Option<Option<u64>>,
    /// The percentage of each node's value cache. Only for namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub cache: Option<Option<u64>>,
    /// The relative share of the cluster under overload. The default is 1.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[schemars(range(min = 1))]
    pub weight: Option<Option<u64>>,
}

pub(crate) fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<u64>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl UpdateQuota {
    /// Removes every limit.
    pub const REMOVAL: UpdateQuota = UpdateQuota {
        rate: Some(None),
        burst: Some(None),
        bandwidth: Some(None),
        connections: Some(None),
        script_time: Some(None),
        storage: Some(None),
        cache: Some(None),
        weight: Some(None),
    };

    /// The limits that it changes.
    #[must_use]
    pub fn limits(&self) -> Vec<(Resource, Option<u64>)> {
        let fields = [
            (Resource::Rate, self.rate),
            (Resource::Burst, self.burst),
            (Resource::Bandwidth, self.bandwidth),
            (Resource::Connections, self.connections),
            (Resource::ScriptTime, self.script_time),
            (Resource::Storage, self.storage),
            (Resource::Cache, self.cache),
            (Resource::Weight, self.weight),
        ];
        fields.into_iter().filter_map(|(resource, limit)| Some((resource, limit?))).collect()
    }
}

/// Turns fair shares on or off.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetFairShares {
    /// Whether they apply.
    pub enabled: bool,
}
