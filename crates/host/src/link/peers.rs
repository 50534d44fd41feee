//! The outboxes of all peers, and the node's loopback to itself.

use super::health::PeerEvent;
use super::outbox::Outbox;
use cluster::PeerMessage;
use cluster::directories::Followed;
use node::MemoryBudget;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use stdx::NodeId;
use tokio::sync::{Notify, mpsc};

/// The outboxes of all peers. The set follows the cluster's membership.
#[derive(Debug, Default)]
pub struct Peers {
    /// On a gateway: the history of the peers that it links with.
    pub(crate) followed: Mutex<Followed>,
    outboxes: RwLock<BTreeMap<NodeId, Arc<Outbox>>>,
    limit: usize,
    memory: Arc<MemoryBudget>,
    changed: Notify,
    /// This node, and the queue of its messages to itself.
    loopback: OnceLock<(NodeId, mpsc::UnboundedSender<Vec<PeerMessage>>)>,
}

impl Peers {
    /// Starts without peers. Each lane of an outbox holds at most `limit` bytes.
    #[must_use]
    pub fn new(limit: usize, memory: Arc<MemoryBudget>) -> Peers {
        Peers { limit, memory, ..Peers::default() }
    }

    /// Returns the messages that node `own` sends to itself: resends that it has become the leader for, and their answers. The dispatcher's limit
    /// on forwarded requests bounds them.
    pub fn open_loopback(&self, own: NodeId) -> mpsc::UnboundedReceiver<Vec<PeerMessage>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        assert!(self.loopback.set((own, sender)).is_ok(), "a node has one loopback");
        receiver
    }

    /// Handles messages to a node without an outbox.
    fn loop_back_or_drop(&self, to: NodeId, messages: &mut Vec<PeerMessage>) {
        match self.loopback.get() {
            // This fails only when the runtime ends.
            Some((own, sender)) if *own == to && !messages.is_empty() => drop(sender.send(std::mem::take(messages))),
            _ => messages.clear(),
        }
    }

    /// Creates outboxes for new peers, and closes those of nodes that are not in `ids`.
    pub fn set_peers(&self, ids: &BTreeSet<NodeId>) {
        let mut outboxes = self.outboxes.write();
        outboxes.retain(|id, outbox| {
            let stays = ids.contains(id);
            if !stays {
                outbox.close();
            }
            stays
        });
        for id in ids {
            outboxes.entry(*id).or_insert_with(|| Arc::new(Outbox::new(self.limit, &self.memory)));
        }
        drop(outboxes);
        self.changed.notify_one();
    }

    /// Completes once `set_peers` has run since the previous call.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// A snapshot of the outboxes.
    #[must_use]
    pub fn outboxes(&self) -> BTreeMap<NodeId, Arc<Outbox>> {
        self.outboxes.read().clone()
    }

    /// Sends one message, which must not be a forwarded request. It is dropped if the link is down.
    pub fn send(&self, to: NodeId, message: PeerMessage) {
        self.send_all(to, &mut vec![message]);
    }

    /// Sends all `messages`, in order within each lane, and leaves the vector empty. Returns the IDs of the forwarded
    /// requests that did not fit.
    pub fn send_all(&self, to: NodeId, messages: &mut Vec<PeerMessage>) -> Vec<u64> {
        match self.outboxes.read().get(&to) {
            Some(outbox) if !messages.is_empty() => outbox.send(messages.drain(..)),
            _ => {
                self.loop_back_or_drop(to, messages);
                Vec::new()
            }
        }
    }

    /// Like `send_all`, but may write on the caller's thread. `messages` must contain no forwarded request.
    pub fn send_round(&self, to: NodeId, messages: &mut Vec<PeerMessage>) {
        match self.outboxes.read().get(&to).filter(|_| !messages.is_empty()) {
            Some(outbox) => outbox.send_round(messages),
            None => self.loop_back_or_drop(to, messages),
        }
    }

    /// Sends a message to every peer whose link is up.
    pub fn send_to_all(&self, message: &PeerMessage) {
        self.send_to_all_except(&[], message);
    }

    /// Like `send_to_all`, without the peers in `except`, which is sorted.
    pub fn send_to_all_except(&self, except: &[NodeId], message: &PeerMessage) {
        for (id, outbox) in self.outboxes.read().iter() {
            if except.binary_search(id).is_err() && outbox.is_up() {
                outbox.send(std::iter::once(message.clone()));
            }
        }
    }

    /// The number of dropped messages, over all peers.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.outboxes.read().values().map(|outbox| outbox.dropped()).sum()
    }

    /// Tells the task that dials a peer what an inbound connection revealed.
    pub fn notify(&self, id: NodeId, event: PeerEvent) {
        if let Some(outbox) = self.outboxes.read().get(&id) {
            outbox.health.notify(event);
        }
    }

    /// The address and error of the last attempt to connect to a peer, if it failed.
    #[must_use]
    pub fn link_error(&self, id: NodeId) -> Option<String> {
        self.outboxes.read().get(&id)?.health.failure()
    }

    /// The address of the link to a peer, while it is up.
    #[must_use]
    pub fn linked_address(&self, id: NodeId) -> Option<std::net::SocketAddr> {
        *self.outboxes.read().get(&id).filter(|outbox| outbox.is_up())?.health.address.lock()
    }

    /// Whether the link to a peer is up.
    #[must_use]
    pub fn is_up(&self, id: NodeId) -> bool {
        self.outboxes.read().get(&id).is_some_and(|outbox| outbox.is_up())
    }
}
