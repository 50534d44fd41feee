//! Whom a process speaks with.

use super::{NodeEffect, SimNode};
use cluster::{ClusterMap, Eligibility};
use std::sync::Arc;
use stdx::{Mono, NodeId};

impl SimNode {
    /// Speaks with the other nodes of the cluster map from here on, and with nobody else.
    pub(super) fn meet(&mut self, now: Mono, out: &mut Vec<NodeEffect>) {
        let others = self.table().map.nodes.keys().map(|id| NodeId(*id)).filter(|id| *id != self.id).collect();
        for gone in self.liveness.meet(&others, now) {
            self.tell_fitness(gone, Eligibility::Eligible, out);
        }
    }

    /// Whether the cluster has such a node, as far as this process has heard.
    pub fn cluster_version_max(&self, node: NodeId) -> bool {
        self.shared.table().map.nodes.contains_key(&node.0)
    }

    /// Whether this is the process of a node.
    pub fn is(&self, node: NodeId) -> bool {
        self.id == node
    }

    /// Whether a node is heard.
    pub fn hears(&self, node: NodeId) -> bool {
        self.liveness.alive(node)
    }

    /// Whether a link to a node stands.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.links.contains(&node)
    }

    /// The cluster map that it had, and the newer one that it has heard of since this was asked last.
    pub fn take_news(&mut self) -> Option<(Arc<ClusterMap>, Arc<ClusterMap>)> {
        self.news.take()
    }
}
