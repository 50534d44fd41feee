//! Which of a node's two certificates a client port presents.
//!
//! It is the one for clients, unless the handshake shows that only the node's own would be accepted. Joining nodes, probes of
//! `localhost` and tools with the cluster's CA therefore keep working.

use crate::{Certificate, KeyPair, Service};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::net::IpAddr;
use std::sync::Arc;

/// The ALPN entry by which a joining node, which knows the CA only by its fingerprint, asks for the node's own certificate. It is never
/// selected.
pub(crate) const JOINING: &[u8] = b"polder-join";

#[derive(Debug)]
pub(crate) struct Selection {
    own: KeyPair,
    for_clients: KeyPair,
    /// The issuers in the node's chain that are not also in the other, in DER.
    own_issuers: Vec<Vec<u8>>,
    /// Whether a handshake without a server name gets the node's own certificate.
    is_own_by_default: bool,
}

impl Selection {
    pub fn new(own: &KeyPair, for_clients: &KeyPair, service: Service) -> Selection {
        let issuers = |pair: &KeyPair| -> Vec<_> {
            pair.chain().iter().flat_map(|der| Certificate::parse(der)).map(|parsed| parsed.issuer).collect()
        };
        let (mut own_issuers, others) = (issuers(own), issuers(for_clients));
        own_issuers.retain(|issuer| !others.contains(issuer));
        // An HTTP client sends no name only when it dials an address. Some Redis clients never send one.
        let has_address = for_clients.certificate().hosts.iter().any(|host| host.parse::<IpAddr>().is_ok());
        let is_own_by_default = service != Service::Redis && !has_address;
        Selection { own: own.clone(), for_clients: for_clients.clone(), own_issuers, is_own_by_default }
    }

    fn needs_own(&self, hello: &ClientHello<'_>) -> bool {
        let trusted = hello.certificate_authorities().unwrap_or_default();
        let is_only_own = |name| self.own.certificate().covers(name) && !self.for_clients.certificate().covers(name);
        hello.alpn().is_some_and(|mut protocols| protocols.any(|protocol| protocol == JOINING))
            || trusted.iter().any(|name| self.own_issuers.iter().any(|issuer| issuer == name.as_ref()))
            || hello.server_name().map_or(self.is_own_by_default, is_only_own)
    }
}

impl ResolvesServerCert for Selection {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(if self.needs_own(&hello) { &self.own } else { &self.for_clients }.certified())
    }
}
