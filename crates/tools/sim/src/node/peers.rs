//! The peers of a process.

use super::{NodeEffect, SimNode};
use cluster::{ClusterMap, Eligibility};
use std::sync::Arc;
use stdx::{Mono, NodeId};

impl SimNode {
    /// Makes the other nodes of the cluster map the only peers.
    pub(super) fn meet(&mut self, now: Mono, out: &mut Vec<NodeEffect>) {
        let others = self.table().map.nodes.keys().map(|id| NodeId(*id)).filter(|id| *id != self.id).collect();
        for gone in self.liveness.meet(&others, now) {
            self.tell_eligibility(gone, Eligibility::Eligible, out);
        }
    }

    /// Whether this process's cluster map has a node.
    pub fn knows(&self, node: NodeId) -> bool {
        self.shared.table().map.nodes.contains_key(&node.0)
    }

    /// Whether this is the process of a node.
    pub fn is(&self, node: NodeId) -> bool {
        self.id == node
    }

    /// Whether a node's heartbeats arrive.
    pub fn hears(&self, node: NodeId) -> bool {
        self.liveness.alive(node)
    }

    /// Whether the link to a node is up.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    /// The cluster maps before and after the changes since the previous call.
    pub fn take_map_change(&mut self) -> Option<(Arc<ClusterMap>, Arc<ClusterMap>)> {
        self.map_change.take()
    }
}
