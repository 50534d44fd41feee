//! Node roles: which replicas a node may hold.
//!
//! | role | data shards | system shard |
//! |---|---|---|
//! | all | yes | yes |
//! | storage | yes | only while the cluster has too few nodes of the roles all and control, or its region has none |
//! | control | no | yes |
//! | gateway | no | no |
//!
//! Invariant: no shard lists a gateway. The other roles are goals for placement: after bootstrap or a change of role, a node keeps a
//! replica until another node can take it. So a node may change among those three, but never to or from gateway.

use crate::admin_command::Refusal;
use crate::map::{ClusterMap, NodeRecord};
use crate::version::Feature;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

/// The numbers that gateways derive from their addresses: far above those that operators choose.
const GATEWAY_NUMBERS: Range<u64> = 1_000_000_000..2_000_000_000;

/// What a node is for. Nodes of every role serve clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Holds any shard.
    #[default]
    All,
    /// Holds no replica and no durable state.
    Gateway,
    /// Holds data shards.
    Storage,
    /// Holds the system shard.
    Control,
}

impl Role {
    /// The name in settings and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Role::All => "all",
            Role::Gateway => "gateway",
            Role::Storage => "storage",
            Role::Control => "control",
        }
    }

    /// The role with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Role> {
        [Role::All, Role::Gateway, Role::Storage, Role::Control].into_iter().find(|role| role.name() == name)
    }

    /// Whether it is the default, which the cluster map omits.
    #[must_use]
    pub fn is_all(&self) -> bool {
        *self == Role::All
    }

    /// Whether it is [`Role::Gateway`].
    #[must_use]
    pub fn is_gateway(self) -> bool {
        self == Role::Gateway
    }

    /// Whether placement gives data shards to such a node.
    #[must_use]
    pub fn holds_data(self) -> bool {
        matches!(self, Role::All | Role::Storage)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The number of a gateway that has none configured, from its advertised peer address.
#[must_use]
pub fn gateway_number(peer_address: &str) -> u64 {
    let hash = u64::from(stdx::crc::crc32c(peer_address.as_bytes()));
    GATEWAY_NUMBERS.start + hash % (GATEWAY_NUMBERS.end - GATEWAY_NUMBERS.start)
}

impl ClusterMap {
    /// The role of a node; the default if the map does not list it.
    #[must_use]
    pub fn role(&self, node: u64) -> Role {
        self.nodes.get(&node).map_or(Role::All, |record| record.role)
    }

    /// Whether the map lists this node as a gateway.
    #[must_use]
    pub fn is_gateway(&self, node: u64) -> bool {
        self.role(node).is_gateway()
    }

    /// The nodes that have a data directory: all but the gateways.
    pub fn stateful_nodes(&self) -> impl Iterator<Item = u64> {
        self.nodes.iter().filter(|(_, record)| !record.role.is_gateway()).map(|(id, _)| *id)
    }

    /// The nodes whose role is to hold data shards.
    pub fn data_nodes(&self) -> impl Iterator<Item = u64> {
        self.nodes.iter().filter(|(_, record)| record.role.holds_data()).map(|(id, _)| *id)
    }

    /// Whether the map lists this node, and agrees on whether it is a gateway. If not, the number has passed to another node.
    #[must_use]
    pub fn lists(&self, node: u64, role: Role) -> bool {
        self.nodes.get(&node).is_some_and(|record| record.role.is_gateway() == role.is_gateway())
    }

    /// Checks that a node with this role may use this number.
    ///
    /// # Errors
    /// When the number belongs to a gateway and the node is none, or the converse.
    pub fn check_number(&self, node: u64, role: Role) -> Result<(), Refusal> {
        match self.nodes.get(&node) {
            Some(known) if !self.lists(node, role) => Err(Refusal::OtherRole { node, known: known.role, wanted: role }),
            _ => Ok(()),
        }
    }

    /// A node's record as this map can store it: without the role while the cluster version does not allow roles.
    #[must_use]
    pub fn storable(&self, record: &NodeRecord) -> NodeRecord {
        let role = if self.cluster_version.allows(Feature::Roles) { record.role } else { Role::All };
        NodeRecord { role, ..record.clone() }
    }

    /// The gateways other than `node` that have one of the addresses in `record`.
    pub fn gateways_at(&self, node: u64, record: &NodeRecord) -> impl Iterator<Item = u64> {
        let others = self.nodes.iter().filter(move |(id, other)| **id != node && other.role.is_gateway());
        others.filter(|(_, other)| record.shared_address(other).is_some()).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests;
