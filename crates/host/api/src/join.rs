//! Certificates for nodes that join a cluster with TLS.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The CAs that a node trusts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CaBundle {
    /// Their certificates in PEM. The SHA-256 of their DER forms, in this order, is the pin in a join token.
    pub ca: String,
}

/// A joining node's request for its certificate.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateRequest {
    /// A join token. One for a node with data gets certificates for one key only.
    pub token: String,
    /// A PKCS #10 request in PEM. Only its public key is used.
    pub request: String,
    /// The DNS names and IP addresses of the node.
    pub hosts: Vec<String>,
}

impl fmt::Debug for CertificateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateRequest").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

/// What a joining node needs for mutual TLS, in PEM.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeCertificate {
    /// Its certificate.
    pub certificate: String,
    /// The cluster's revocation lists.
    pub crl: String,
}
