//! What the host offers to a node's trials of itself, and what its readiness takes from them.

use crate::Node;
use crate::net::probe::{self, Outcome};
use parking_lot::Mutex;
use stdx::NodeId;

/// The results of trials that decide readiness.
#[derive(Debug, Default)]
pub struct Trials {
    /// Why this node should neither serve nor lead. Set only while another node is known to be better.
    pub failure: Mutex<Option<String>>,
}

impl Node {
    /// Sends a probe to a peer: to the address of the link while that is up, which spares a DNS lookup.
    pub async fn probe_link(&self, peer: NodeId) -> Outcome {
        let announced = || Some(self.shared.table().map.nodes.get(&peer.0)?.peer.clone());
        match self.peers.linked_address(peer).map(|address| address.to_string()).or_else(announced) {
            Some(address) => probe::send(&address).await,
            None => Outcome::Unanswered,
        }
    }
}
