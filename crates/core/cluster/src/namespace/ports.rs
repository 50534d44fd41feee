//! The ports of namespaces. Every node listens on a namespace's port. Nodes that share a host each add an offset, which they keep for as
//! long as they are members.

use super::{NamespaceId, Namespaces};
use crate::admin_command::Refusal;
use crate::map::Nodes;
use std::collections::{BTreeMap, BTreeSet};

fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

fn host(nodes: &Nodes, node: u64) -> Option<&str> {
    split(&nodes.get(&node)?.redis).map(|(host, _)| host)
}

/// The ports of a cluster map's nodes and namespaces.
#[derive(Clone, Copy)]
pub(super) struct Ports<'a> {
    pub(super) nodes: &'a Nodes,
    pub(super) namespaces: &'a Namespaces,
    pub(super) offsets: &'a BTreeMap<u64, u16>,
}

impl<'a> Ports<'a> {
    /// The host and port at which a node serves a namespace's own port, if it has one.
    pub(super) fn address(self, namespace: NamespaceId, node: u64) -> Option<(&'a str, u16)> {
        let port = self.namespaces.get(&namespace)?.port?.checked_add(*self.offsets.get(&node)?)?;
        Some((host(self.nodes, node)?, port))
    }

    /// Refuses a namespace's port if on any host a node or another namespace uses it.
    pub(super) fn check(self, namespace: NamespaceId) -> Result<(), Refusal> {
        let Some(port) = self.namespaces.get(&namespace).and_then(|record| record.port) else { return Ok(()) };
        let own: Option<BTreeSet<_>> = self.nodes.keys().map(|node| self.address(namespace, *node)).collect();
        let own = own.ok_or(Refusal::PortRange(port))?;
        let taken =
            |(host, port): (&str, u16), by: String| Refusal::PortTaken { address: format!("{host}:{port}"), by };
        for (node, record) in self.nodes {
            if let Some(address) = record.addresses().filter_map(split).find(|address| own.contains(address)) {
                return Err(taken(address, format!("node {node}")));
            }
            for (other, record) in self.namespaces.iter().filter(|(other, _)| **other != namespace) {
                if let Some(address) = self.address(*other, *node).filter(|address| own.contains(address)) {
                    return Err(taken(address, format!("namespace {}", record.name)));
                }
            }
        }
        Ok(())
    }
}

/// Gives each node that has none the lowest offset that is free on its host.
pub(super) fn assign_offsets(offsets: &mut BTreeMap<u64, u16>, nodes: &Nodes, namespaces: &Namespaces) {
    if namespaces.values().all(|namespace| namespace.port.is_none()) {
        return offsets.clear();
    }
    offsets.retain(|node, _| nodes.contains_key(node));
    let newcomers: Vec<u64> = nodes.keys().copied().filter(|node| !offsets.contains_key(node)).collect();
    for node in newcomers {
        let neighbours = offsets.iter().filter(|(other, _)| host(nodes, **other) == host(nodes, node));
        let taken: BTreeSet<u16> = neighbours.map(|(_, offset)| *offset).collect();
        offsets.extend((0..u16::MAX).find(|offset| !taken.contains(offset)).map(|offset| (node, offset)));
    }
}
