//! Which nodes may hold the replicas of a namespace, by their roles, regions, sites and zones. The view knows no shard.

use crate::admin_command::Refusal;
use crate::map::Nodes;
use crate::namespace::{Layout, NamespaceId, Namespaces, site_of};
use crate::role::Role;
use crate::version::ClusterVersion;
use std::collections::BTreeSet;

/// The system shard grows to three replicas whatever its replication factor is.
const SYSTEM_REPLICAS_MIN: usize = 3;

/// The nodes of a cluster map, and the constraints of its namespaces.
#[derive(Clone, Copy, Debug)]
pub struct Topology<'a> {
    pub(crate) nodes: &'a Nodes,
    pub(crate) draining: &'a BTreeSet<u64>,
    pub(crate) namespaces: &'a Namespaces,
    pub(crate) cluster_version: ClusterVersion,
}

impl<'a> Topology<'a> {
    pub(crate) fn role(self, node: u64) -> Role {
        self.nodes.get(&node).map_or(Role::All, |record| record.role)
    }

    pub(crate) fn known(self, node: u64) -> Result<(), Refusal> {
        if self.nodes.contains_key(&node) { Ok(()) } else { Err(Refusal::NoNode(node)) }
    }

    /// The largest replication factor of any namespace.
    #[must_use]
    pub fn largest_factor(self) -> usize {
        self.namespaces.values().map(|n| usize::from(n.replication_factor)).max().unwrap_or(1)
    }

    /// A node's region. All nodes without one share the empty name.
    pub(crate) fn region(self, node: u64) -> &'a str {
        self.nodes.get(&node).map_or("", |record| record.region.as_str())
    }

    /// A node's failure domain: its region and zone, or without a zone the node alone.
    pub(crate) fn zone(self, node: u64) -> (&'a str, &'a str, Option<u64>) {
        let zone = self.nodes.get(&node).map_or("", |record| record.zone.as_str());
        (self.region(node), zone, zone.is_empty().then_some(node))
    }

    /// Nodes that are not gateways and are not being drained.
    pub(crate) fn staying(self) -> impl Iterator<Item = u64> {
        let stateful = self.nodes.iter().filter(|(_, record)| !record.role.is_gateway()).map(|(id, _)| *id);
        stateful.filter(move |node| !self.draining.contains(node))
    }

    /// The staying nodes that could hold a namespace if others left: `holders`, and for the system shard the storage nodes too.
    pub(crate) fn candidates(self, namespace: NamespaceId) -> impl Iterator<Item = u64> {
        self.staying().filter(move |node| self.role_suits(*node, namespace) && self.is_in_regions(*node, namespace))
    }

    /// The staying nodes whose role and region allow them a replica of a namespace.
    pub fn holders(self, namespace: NamespaceId) -> impl Iterator<Item = u64> {
        self.staying().filter(move |node| self.may_hold(*node, namespace))
    }

    /// Whether a node's role and region allow it a replica of a namespace.
    #[must_use]
    pub fn may_hold(self, node: u64, namespace: NamespaceId) -> bool {
        self.role_allows(node, namespace) && self.is_in_regions(node, namespace)
    }

    /// Whether a node is in one of the regions that a namespace is kept in, and in its site.
    pub(crate) fn is_in_regions(self, node: u64, namespace: NamespaceId) -> bool {
        let regions = self.namespaces.get(&namespace).map(|n| &n.regions).filter(|regions| !regions.is_empty());
        regions.is_none_or(|regions| self.nodes.get(&node).is_some_and(|node| regions.contains(&node.region)))
            && site_of(self.namespaces, namespace)
                .is_none_or(|site| self.nodes.get(&node).is_some_and(|node| site.contains(node)))
    }

    /// Whether a node's role allows it a replica of a namespace, given the other nodes of the cluster.
    pub(crate) fn role_allows(self, node: u64, namespace: NamespaceId) -> bool {
        self.role_suits(node, namespace)
            && (!self.is_substitute(node, namespace)
                || self.lacks_control_nodes(namespace)
                || self.region_lacks_control_node(node, namespace))
    }

    /// Whether a node's role would allow it a replica of a namespace if no other node could take it.
    pub(crate) fn role_suits(self, node: u64, namespace: NamespaceId) -> bool {
        match self.role(node) {
            Role::All | Role::Storage => true,
            Role::Control => self.is_system(namespace),
            Role::Gateway => false,
        }
    }

    /// Whether this is a storage node and the system shard, which such a node holds only in place of a missing control node.
    pub(crate) fn is_substitute(self, node: u64, namespace: NamespaceId) -> bool {
        self.role(node) == Role::Storage && self.is_system(namespace)
    }

    /// The refusal for too few nodes, which mentions roles where some nodes did not count because of theirs.
    pub(crate) fn too_few_nodes(self, left: usize, replicas: usize) -> Refusal {
        if self.nodes.values().all(|record| record.role.holds_data()) {
            Refusal::TooFewNodes { left, replicas }
        } else {
            Refusal::TooFewWithRole { left, replicas }
        }
    }

    pub(crate) fn is_system(self, namespace: NamespaceId) -> bool {
        self.namespaces.get(&namespace).is_some_and(|record| record.layout == Layout::System)
    }

    fn lacks_control_nodes(self, system: NamespaceId) -> bool {
        let factor = self.namespaces.get(&system).map_or(1, |record| usize::from(record.replication_factor));
        let capable = self.candidates(system).filter(|node| self.role(*node) != Role::Storage);
        capable.count() < factor.max(SYSTEM_REPLICAS_MIN)
    }

    /// Whether only a storage node can give the region of `node` its replica of the system shard.
    fn region_lacks_control_node(self, node: u64, system: NamespaceId) -> bool {
        let mut neighbours = self.candidates(system).filter(|other| self.region(*other) == self.region(node));
        self.spans_regions(system) && neighbours.all(|other| self.role(other) == Role::Storage)
    }
}
