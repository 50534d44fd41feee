//! Join tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A join token to create.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateToken {
    /// How long it is valid.
    pub ttl_ms: u64,
    /// The number of the new node, whose earlier token it replaces. By default, the next free number.
    pub node: Option<u64>,
    /// Creates the reusable token for gateways instead, which replaces the previous one. It takes no `node`.
    // Left out when false, because earlier releases refuse the field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gateways: bool,
}

/// A join token. The cluster keeps only its digest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JoinToken {
    /// The secret. In a cluster with TLS between its nodes, it ends in the fingerprint of the CAs.
    pub token: String,
    /// The node that it admits, or 0 for the token for gateways.
    pub node: u64,
    /// A peer address to join at.
    pub address: String,
    /// With TLS, the HTTP address at which the new node gets its certificate. Absent if the answering node has no CA key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
}
