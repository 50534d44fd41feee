//! The ports of namespaces. Every node listens on a namespace's port. Nodes that share a host each add an offset, which they keep for as
//! long as they are members.

use super::NamespaceId;
use crate::admin_command::Refusal;
use crate::map::ClusterMap;
use std::collections::BTreeSet;

fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

impl ClusterMap {
    /// The host and port at which a node serves a namespace's own port, if it has one.
    #[must_use]
    pub fn namespace_port(&self, namespace: NamespaceId, node: u64) -> Option<(&str, u16)> {
        let port = self.namespaces.get(&namespace)?.port?.checked_add(*self.port_offsets.get(&node)?)?;
        Some((self.host(node)?, port))
    }

    fn host(&self, node: u64) -> Option<&str> {
        split(&self.nodes.get(&node)?.redis).map(|(host, _)| host)
    }

    /// Gives each node that has none the lowest offset that is free on its host.
    pub(super) fn assign_port_offsets(&mut self) {
        if self.namespaces.values().all(|namespace| namespace.port.is_none()) {
            return self.port_offsets.clear();
        }
        self.port_offsets.retain(|node, _| self.nodes.contains_key(node));
        let newcomers: Vec<u64> =
            self.nodes.keys().copied().filter(|node| !self.port_offsets.contains_key(node)).collect();
        for node in newcomers {
            let neighbours = self.port_offsets.iter().filter(|(other, _)| self.host(**other) == self.host(node));
            let taken: BTreeSet<u16> = neighbours.map(|(_, offset)| *offset).collect();
            self.port_offsets.extend((0..u16::MAX).find(|offset| !taken.contains(offset)).map(|offset| (node, offset)));
        }
    }

    /// Refuses a namespace's port if on any host a node or another namespace uses it.
    pub(super) fn check_port(&self, namespace: NamespaceId) -> Result<(), Refusal> {
        let Some(port) = self.namespaces.get(&namespace).and_then(|record| record.port) else { return Ok(()) };
        let own: Option<BTreeSet<_>> = self.nodes.keys().map(|node| self.namespace_port(namespace, *node)).collect();
        let own = own.ok_or(Refusal::PortRange(port))?;
        let taken =
            |(host, port): (&str, u16), by: String| Refusal::PortTaken { address: format!("{host}:{port}"), by };
        for (node, record) in &self.nodes {
            if let Some(address) = record.addresses().filter_map(split).find(|address| own.contains(address)) {
                return Err(taken(address, format!("node {node}")));
            }
            for (other, record) in self.namespaces.iter().filter(|(other, _)| **other != namespace) {
                if let Some(address) = self.namespace_port(*other, *node).filter(|address| own.contains(address)) {
                    return Err(taken(address, format!("namespace {}", record.name)));
                }
            }
        }
        Ok(())
    }
}
