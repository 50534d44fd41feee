//! Stands in for Consul's agent on each host: decides which host a call of the agent API is about.
//!
//! A registration belongs to the host in its address, or else to its caller's. A later call names only an ID, and means:
//!
//! 1. the instance on the node that the call names;
//! 2. else the one on the caller's host;
//! 3. else the one that the caller's address registered;
//! 4. else the only one that was registered from another address than its own, since its callers come through a proxy.
//!
//! So a host whose instance was removed never keeps alive or removes the instance that another host registered itself.

use crate::Error;
use crate::keys::{self, CheckKey, InstanceKey};
use crate::model::{Node, Probe, ProbeKind};
use crate::view::View;
use layer::Permissions;
use std::net::IpAddr;

/// The names of hosts that an ambiguity lists.
const SHOWN_MAX: usize = 5;
/// How the name of an IP address's node begins.
const IP_PREFIX: &str = "ip-";

/// Where a call of the agent API comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Origin {
    /// The caller's host: its IP address in canonical form, or for a local caller the node's own host.
    pub host: String,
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
    /// The node of the caller itself.
    #[must_use]
    pub fn node_name(&self) -> String {
        self.node.clone().unwrap_or_else(|| node_name(&self.host))
    }

    /// The node for an instance with this address.
    pub(crate) fn node_for(&self, address: &str) -> Node {
        let is_own = address.is_empty() || (is_loopback(address) && !is_loopback(&self.host));
        let host = if is_own { &self.host } else { address };
        let name = self.node.clone().unwrap_or_else(|| node_name(host));
        let address = host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |ip| ip.to_canonical().to_string());
        Node { name, address, is_implicit: true, ..Node::default() }
    }

    /// Points a remote caller's probe of `localhost` at `host`. Members would otherwise probe themselves.
    pub fn redirect(&self, probe: &mut Probe, host: &str) {
        if is_loopback(&self.host) {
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

    /// Which rule of the module makes an entry the caller's, if any.
    fn claim(&self, view: &View, node: &str, service_id: &str) -> Option<u8> {
        if let Some(named) = &self.node {
            return (named == node).then_some(1);
        }
        let entry = view.node(node).filter(|entry| entry.node.member == 0)?;
        let from = entry.instances.get(service_id).map_or("", |instance| &instance.service.registered_from);
        match () {
            () if entry.node.address == self.host => Some(2),
            () if from == self.host => Some(3),
            () => (!from.is_empty() && from != entry.node.address).then_some(4),
        }
    }

    /// Whether an entry is listed as the caller's own, as by `/agent/services`. `service_id` is empty for a check of the node.
    #[must_use]
    pub fn owns(&self, view: &View, node: &str, service_id: &str) -> bool {
        self.claim(view, node, service_id).is_some_and(|rule| rule < 4)
    }

    /// Whether rule 1 or 2 applies. The other hosts that use the ID need no look then.
    fn is_on_own_node(&self, view: &View, key: &CheckKey) -> bool {
        self.claim(view, &key.node, &key.service_id).is_some_and(|rule| rule <= 2)
    }

    fn choose(&self, view: &View, what: &str, id: &str, all: Vec<CheckKey>) -> Result<CheckKey, Error> {
        let claim = |key: &CheckKey| self.claim(view, &key.node, &key.service_id);
        let nodes =
            |keys: &[&CheckKey]| keys.iter().take(SHOWN_MAX).map(|key| &*key.node).collect::<Vec<_>>().join(", ");
        let best = all.iter().filter_map(claim).min();
        let chosen: Vec<_> = all.iter().filter(|key| best.is_some() && claim(key) == best).collect();
        let hint = "name the node with ?node=";
        match chosen[..] {
            [only] => Ok(only.clone()),
            [] if all.is_empty() => Err(Error::NotFound(format!("Unknown {what} ID {id:?}"))),
            [] => {
                let others = nodes(&all.iter().collect::<Vec<_>>());
                Err(Error::NotFound(format!("Unknown {what} ID {id:?} on this host; it exists on {others}: {hint}")))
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
        if view.instance(&own).is_some() && self.is_on_own_node(view, &own.check("")) {
            return Ok(own);
        }
        let all = view.instances_with_id(id).map(|instance| instance.check(""));
        let all = all.filter(|key| self.owns(view, &key.node, id) || may_know(view, permissions, key));
        self.choose(view, "service", id, all.collect()).map(|key| InstanceKey { node: key.node, id: key.service_id })
    }

    /// The check that the caller means by an ID.
    ///
    /// # Errors
    /// There is none, or more than one.
    pub fn check(&self, view: &View, permissions: &Permissions, id: &str) -> Result<CheckKey, Error> {
        if let Some(own) = view.find_check(&self.node_name(), id).filter(|key| self.is_on_own_node(view, key)) {
            return Ok(own);
        }
        let is_known = |key: &CheckKey| self.owns(view, &key.node, &key.service_id) || may_know(view, permissions, key);
        self.choose(view, "check", id, view.checks_with_id(id, "").filter(is_known).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_has_the_node_name_of_that_address() {
        let poses = |name: Option<&str>, address| {
            poses_as_another_host(&Origin { host: "192.0.2.1".into(), node: name.map(str::to_owned) }.node_for(address))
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
            Origin { host: from.to_owned(), node: None }.redirect(&mut probe, host);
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
            assert_eq!(target("127.0.0.1", kind, given, host), given);
        }
    }
}
