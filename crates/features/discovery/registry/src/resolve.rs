//! Stands in for Consul's agent on each host: decides which node and which entries a call of the agent API is about.
//!
//! A registration belongs to its caller's node, whatever its address. A later call names only an ID, and means:
//!
//! 1. the entry on the caller's node, or on the one that the call names;
//! 2. else the one that an operator or an import put on a node with the caller's address;
//! 3. else the one that the caller registered on another node.
//!
//! So no caller keeps alive, lists or removes what another host registered for itself.

use crate::Error;
use crate::keys::{self, CheckKey, InstanceKey};
use crate::model::{Node, Probe, ProbeKind, Service};
use crate::view::{InstanceRef, NodeEntry, View};
use layer::Permissions;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The names of hosts that an ambiguity lists.
const SHOWN_MAX: usize = 5;
/// How the name of an IP address's node begins.
const IP_PREFIX: &str = "ip-";

/// How the name of a user, or a certificate's common name, begins if the rest names its node.
const AGENT_PREFIX: &str = "consul-agent@";

/// Where a call of the agent API comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// The caller's host: its IP address in canonical form, or for a local caller the node's own host.
    pub host: String,
    /// The node that the caller's credentials name.
    pub agent: Option<String>,
    /// The node that the call names with `?node=`.
    pub node: Option<String>,
}

fn is_loopback(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// The name of a host's node. That of an IP address is one DNS label.
fn node_name(host: &str) -> String {
    match host.parse::<IpAddr>() {
        Ok(ip) => format!("{IP_PREFIX}{}", ip.to_canonical().to_string().replace(['.', ':'], "-")),
        Err(_) if is_name_of_address(host) => format!("host-{}", host.to_ascii_lowercase()),
        Err(_) => host.to_ascii_lowercase(),
    }
}

fn is_name_of_address(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let spells = |rest: &str, separator| rest.replace('-', separator).parse::<IpAddr>().is_ok();
    name.strip_prefix(IP_PREFIX).is_some_and(|rest| !rest.contains('.') && (spells(rest, ".") || spells(rest, ":")))
}

/// Whether a node has the name of another address than its own. Instances of that host would inherit its address.
pub(crate) fn poses_as_another_host(node: &Node) -> bool {
    is_name_of_address(&node.name) && node.name != node_name(&node.address)
}

/// Whether a caller may learn where an instance or a check is.
fn may_know(view: &View, permissions: &Permissions, key: &CheckKey) -> bool {
    let service = key.instance().and_then(|key| view.instance(&key)).map(|found| &found.service().name);
    let owner = service.map_or_else(|| keys::node_resource(&key.node), |name| keys::service_resource(name));
    permissions.may_read(&owner) || permissions.may_write(&owner)
}

impl Origin {
    /// The node that a user's name or a certificate's common name stands for, if any.
    #[must_use]
    pub fn agent_named_by(name: &str) -> Option<&str> {
        name.strip_prefix(AGENT_PREFIX).filter(|node| !node.is_empty())
    }

    /// The name of the caller's node.
    #[must_use]
    pub fn node_name(&self) -> String {
        self.node.as_ref().or(self.agent.as_ref()).cloned().unwrap_or_else(|| node_name(&self.host))
    }

    /// The record that the caller's node gets with its first entry.
    #[must_use]
    pub fn own_node(&self) -> Node {
        self.node_for("")
    }

    /// The same caller as an operator, who registers an instance on the host in its address unless it names a node.
    #[must_use]
    pub fn on_behalf_of(self, address: &str) -> Origin {
        let host = self.host_of(address.trim().trim_matches(['[', ']']));
        let node = if self.node.is_some() || host == self.host { self.node_name() } else { node_name(host) };
        Origin { node: Some(node), ..self }
    }

    /// Who has registered an instance, as it is stored.
    pub(crate) fn registrant(&self) -> String {
        self.agent.as_ref().map_or_else(|| self.host.clone(), |agent| format!("{AGENT_PREFIX}{agent}"))
    }

    /// The host at which an instance with this address runs.
    #[must_use]
    pub fn host_of<'a>(&'a self, address: &'a str) -> &'a str {
        let is_own = address.is_empty() || (is_loopback(address) && !is_loopback(&self.host));
        if is_own { &self.host } else { address }
    }

    /// The node for an instance with this address. Only a node that the call names takes the instance's address.
    pub(crate) fn node_for(&self, address: &str) -> Node {
        let host = if self.node.is_some() { self.host_of(address) } else { &self.host };
        let address = host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |ip| ip.to_canonical().to_string());
        Node { name: self.node_name(), address, is_implicit: true, ..Node::default() }
    }

    /// Whether the caller's node is known by its credentials, and so may come back with another address.
    pub(crate) fn is_named_agent(&self) -> bool {
        self.agent.is_some() && self.node.is_none()
    }

    /// The caller's instances with an ID on other nodes than its own. A registration of that ID replaces them.
    pub(crate) fn strays(&self, view: &View, service: &Service) -> Vec<InstanceKey> {
        let (own, id) = (self.node_name(), &service.id);
        let was_named = |node: &Node| node.is_implicit && node.name != node_name(&node.address);
        let is_stray = |entry: &NodeEntry| self.claim_elsewhere(entry, id).is_some() && !was_named(&entry.node);
        let elsewhere = view.instances_with_id(id).filter(|key| key.node != own);
        let is_copy = |key: &InstanceKey| view.instance(key).is_some_and(|found| self.is_imported_copy(found, service));
        elsewhere.filter(|key| view.node(&key.node).is_some_and(is_stray) || is_copy(key)).collect()
    }

    /// Whether the catalog API has registered this service at the same endpoint. Its host may call from another address.
    fn is_imported_copy(&self, found: InstanceRef<'_>, service: &Service) -> bool {
        let (known, node) = (found.service(), &found.node.node);
        self.node.is_none()
            && !node.is_implicit
            && node.member == 0
            && known.registered_from.is_empty()
            && (&known.name, known.port, found.address())
                == (&service.name, service.port, self.host_of(&service.address))
    }

    /// The nodes on which the caller may own something, by name.
    pub fn nodes<'v>(&'v self, view: &'v View) -> impl Iterator<Item = &'v NodeEntry> {
        let (own, may_claim) = (view.node(&self.node_name()), self.node.is_none());
        let elsewhere = may_claim.then(|| view.nodes_at(&self.host).chain(view.nodes_used_by(self.registrant())));
        let names =
            BTreeSet::from_iter(elsewhere.into_iter().flatten().chain(own.map(|entry| entry.node.name.as_str())));
        names.into_iter().filter_map(|name| view.node(name))
    }

    /// The nodes with the caller's address that an import or the catalog API has registered.
    pub(crate) fn other_nodes<'v>(&'v self, view: &'v View) -> impl Iterator<Item = &'v NodeEntry> {
        let own = self.node_name();
        self.nodes(view).filter(move |entry| entry.node.name != own && self.claim_elsewhere(entry, "").is_some())
    }

    /// Points a remote caller's probe of `localhost` at `host`. Members would otherwise probe themselves.
    pub fn redirect(&self, probe: &mut Probe, host: &str) {
        if is_loopback(&self.host) {
            if probe.kind() != ProbeKind::Http && probe.target.starts_with(':') {
                probe.target.insert_str(0, "localhost");
            }
            return;
        }
        let (scheme, rest) = match probe.target.split_once("://") {
            Some((scheme, rest)) if probe.kind() == ProbeKind::Http => (format!("{scheme}://"), rest),
            _ => (String::new(), probe.target.as_str()),
        };
        let authority = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
        let start = authority.rfind('@').map_or(0, |at| at + 1);
        let end =
            authority.rfind(':').filter(|at| *at >= start && !authority.ends_with(']')).unwrap_or(authority.len());
        let named = &authority[start..end];
        if named.is_empty() || is_loopback(named) || matches!(named, "0.0.0.0" | "[::]") {
            let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
            probe.target = format!("{scheme}{}{host}{}", &rest[..start], &rest[end..]);
        }
    }

    /// Which rule of the module makes an entry the caller's, if any. `own` is the name of the caller's node.
    fn claim(&self, view: &View, own: &str, node: &str, service_id: &str) -> Option<u8> {
        if node == own { Some(1) } else { self.claim_elsewhere(view.node(node)?, service_id) }
    }

    fn claim_elsewhere(&self, entry: &NodeEntry, service_id: &str) -> Option<u8> {
        if self.node.is_some() || entry.node.member != 0 {
            return None;
        }
        let from = entry.instances.get(service_id).map(|instance| instance.service.registered_from.as_str());
        let is_callers = |from: &str| match &self.agent {
            Some(agent) => Origin::agent_named_by(from) == Some(agent),
            None => from == self.host,
        };
        // Agents with names may share an address.
        let is_unnamed = from.map_or(!entry.node.is_implicit, |from| Origin::agent_named_by(from).is_none());
        if self.agent.is_none() && is_unnamed && entry.node.address == self.host {
            return Some(2);
        }
        from.is_some_and(is_callers).then_some(3)
    }

    /// Tells by node and instance ID whether an entry is the caller's, as for `/agent/services`. The ID is empty for a check of the node.
    pub fn owned<'a>(&'a self, view: &'a View) -> impl Fn(&str, &str) -> bool + 'a {
        let own = self.node_name();
        move |node, service_id| self.claim(view, &own, node, service_id).is_some()
    }

    fn choose(&self, view: &View, what: &str, id: &str, all: Vec<CheckKey>) -> Result<CheckKey, Error> {
        let own = self.node_name();
        let claim = |key: &CheckKey| self.claim(view, &own, &key.node, &key.service_id);
        // Consul's text, which clients match.
        let unknown = format!("Unknown {what} ID {id:?}. Ensure that the {what} ID is passed, not the {what} name.");
        let nodes =
            |keys: &[&CheckKey]| keys.iter().take(SHOWN_MAX).map(|key| &*key.node).collect::<Vec<_>>().join(", ");
        let best = all.iter().filter_map(claim).min();
        let chosen: Vec<_> = all.iter().filter(|key| best.is_some() && claim(key) == best).collect();
        let hint = "name the node with ?node=";
        match chosen[..] {
            [only] => Ok(only.clone()),
            [] if all.is_empty() => Err(Error::NotFound(unknown)),
            [] => {
                let others = nodes(&all.iter().collect::<Vec<_>>());
                Err(Error::NotFound(format!("{unknown} It exists on {others}, not on {own}: {hint}")))
            }
            _ => Err(Error::Ambiguous(format!(
                "The {what} ID {id:?} exists on several nodes ({}): {hint}",
                nodes(&chosen)
            ))),
        }
    }

    /// The instance that the caller means by an ID.
    ///
    /// # Errors
    /// There is none, or more than one.
    pub fn instance(&self, view: &View, permissions: &Permissions, id: &str) -> Result<InstanceKey, Error> {
        let own = InstanceKey { node: self.node_name(), id: id.to_owned() };
        if view.instance(&own).is_some() {
            return Ok(own);
        }
        let all = view.instances_with_id(id).map(|instance| instance.check(""));
        let is_own = self.owned(view);
        let all = all.filter(|key| is_own(&key.node, id) || may_know(view, permissions, key));
        self.choose(view, "service", id, all.collect()).map(|key| InstanceKey { node: key.node, id: key.service_id })
    }

    /// The check that the caller means by an ID.
    ///
    /// # Errors
    /// There is none, or more than one.
    pub fn check(&self, view: &View, permissions: &Permissions, id: &str) -> Result<CheckKey, Error> {
        if let Some(own) = view.find_check(&self.node_name(), id) {
            return Ok(own);
        }
        let is_own = self.owned(view);
        let is_known = |key: &CheckKey| is_own(&key.node, &key.service_id) || may_know(view, permissions, key);
        self.choose(view, "check", id, view.checks_with_id(id, "").filter(is_known).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_has_the_node_name_of_that_address() {
        let poses = |name: Option<&str>, address| {
            let origin = Origin { host: "192.0.2.1".into(), agent: None, node: name.map(str::to_owned) };
            poses_as_another_host(&origin.on_behalf_of(address).node_for(address))
        };
        assert!(poses(Some("ip-192-0-2-7"), "203.0.113.9"));
        assert!(poses(Some("ip-2001-db8--1"), ""));
        assert!(poses(Some("ip-192-0-2-7"), "ip-192-0-2-7"));
        for (name, address) in
            [(None, "192.0.2.7"), (None, "ip-192-0-2-7"), (None, "2001:db8::1"), (Some("ip-phones"), "")]
        {
            assert!(!poses(name, address), "{name:?} at {address}");
        }
    }

    #[test]
    fn a_remote_callers_localhost_is_its_own_host() {
        let target = |from: &str, kind: ProbeKind, target: &str, host: &str| {
            let mut probe = Probe { kind: kind as i32, target: target.to_owned(), ..Probe::default() };
            Origin { host: from.to_owned(), ..Origin::default() }.redirect(&mut probe, host);
            probe.target
        };
        for (kind, given, host, expected) in [
            (ProbeKind::Http, "http://localhost:80/a:b", "192.0.2.1", "http://192.0.2.1:80/a:b"),
            (ProbeKind::Http, "https://u:p@[::1]?x", "2001:db8::1", "https://u:p@[2001:db8::1]?x"),
            (ProbeKind::Http, "http://web.example/localhost", "192.0.2.1", "http://web.example/localhost"),
            (ProbeKind::Tcp, ":5432", "192.0.2.1", "192.0.2.1:5432"),
            (ProbeKind::Grpc, "127.0.0.1:50051/shop", "192.0.2.1", "192.0.2.1:50051/shop"),
        ] {
            assert_eq!(target("192.0.2.1", kind, given, host), expected);
            assert_eq!(target("127.0.0.1", kind, given, host), if given == ":5432" { "localhost:5432" } else { given });
        }
    }
}
