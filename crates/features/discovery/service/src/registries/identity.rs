//! Decides which agent a request comes from. Every endpoint takes the answer from here.
//!
//! The node is the one that the user's name or else the certificate's common name gives. Without either, it is `registry.shared_agent`,
//! or else named after the host.
//! The host is the one that a trusted proxy reports, by `X-Forwarded-For` or the PROXY protocol, or else the source address.

use super::{Registries, member};
use ::registry::Origin;
use axum::http::HeaderMap;
use host::admission::Permit;
use host::net::forwarded_client;
use std::net::{Ipv4Addr, SocketAddr};

/// What a request shows of its sender, besides its login.
#[derive(Clone, Copy)]
pub struct Evidence<'a> {
    /// The connection's client. The listener has applied the PROXY protocol.
    pub address: SocketAddr,
    /// The request's headers.
    pub headers: &'a HeaderMap,
    /// The common name of the connection's verified certificate.
    pub common_name: Option<&'a str>,
}

impl Registries {
    /// The origin of an admitted request, which may name a `node`. A client on this node's machine counts as the host that the node
    /// announces.
    pub fn origin(&self, permit: &Permit, evidence: Evidence<'_>, node: Option<String>) -> Origin {
        let config = &self.node.config;
        let user = permit.caller().cluster_user().and_then(|user| str::from_utf8(&user.identity.name).ok());
        let agent = user.into_iter().chain(evidence.common_name).find_map(Origin::agent_named_by);
        let caller = forwarded_client(&config.trusted_proxies.forwarded_for, evidence.address, evidence.headers);
        let caller = caller.to_canonical();
        let is_local = caller == Ipv4Addr::LOCALHOST || (caller.is_ipv6() && caller.is_loopback());
        let own = || member::host(config).filter(|host| !host.is_loopback()).map(|host| member::bare(&host));
        let host = if is_local { own().unwrap_or_else(|| Ipv4Addr::LOCALHOST.to_string()) } else { caller.to_string() };
        let node = node.or_else(|| config.registry.shared_agent.clone().filter(|_| agent.is_none()));
        Origin { host, agent: agent.map(str::to_owned), node }
    }
}
