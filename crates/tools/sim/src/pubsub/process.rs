//! A gateway whose messages to other nodes are collected.

use crate::node::NoHandle;
use cluster::{ClusterMap, DEFAULT_NAMESPACE, NamespaceId, NodeRecord, PeerMessage, bootstrap};
use gateway::pubsub::Subscriber;
use gateway::{Gateway, PeerSender};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use stdx::{Mono, NodeId};

/// The map of a cluster of the nodes from 1 to `nodes`.
pub fn map(nodes: u64) -> ClusterMap {
    bootstrap((1..=nodes).map(|id| (id, NodeRecord::at(&format!("n{id}"), [1, 2, 3, 4, 5]))).collect(), 1)
}

/// The part of a node's process that pub/sub needs.
pub struct Process {
    pub gateway: Gateway,
    pub peers: Vec<NodeId>,
    /// The messages that the gateway has sent, with their receivers.
    pub sent: Receiver<(NodeId, PeerMessage)>,
}

impl Process {
    pub fn start(id: NodeId, map: &ClusterMap, now: Mono) -> Process {
        let peers: Vec<NodeId> = map.nodes.keys().map(|peer| NodeId(*peer)).filter(|peer| *peer != id).collect();
        let (gateway, (queue, sent)) = (crate::node::gateway(id, now), channel());
        gateway.connect_peers(Box::new(Outbox { peers: peers.clone(), queue }), map);
        Process { gateway, peers, sent }
    }

    /// A new connection to `default` or to a sharded namespace.
    pub fn connect(&self, namespace: NamespaceId, now: Mono) -> Arc<Subscriber> {
        let client = self.gateway.clients.connect(String::new(), String::new(), now, Box::new(NoHandle));
        let client = client.expect("a simulated node has only a few subscribers at a time");
        Arc::new(Subscriber::new(client, namespace).shared(namespace == DEFAULT_NAMESPACE))
    }
}

#[derive(Debug)]
struct Outbox {
    peers: Vec<NodeId>,
    queue: Sender<(NodeId, PeerMessage)>,
}

impl PeerSender for Outbox {
    fn send(&self, to: NodeId, message: PeerMessage) {
        self.queue.send((to, message)).expect("the process holds the receiver");
    }

    fn send_to_all(&self, message: &PeerMessage) {
        self.peers.iter().for_each(|peer| self.send(*peer, message.clone()));
    }
}
