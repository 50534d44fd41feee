//! Whether a peer's answers can arrive.
//!
//! Requests leave on this node's connection to the peer, and answers come on the peer's connection to this node. The
//! peer drops answers without notice while it has none. So the dispatcher uses a link only while both connections are
//! open.

use crate::mailbox::Wakes;
use crate::{Node, clock};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use stdx::NodeId;

/// For each peer, the source address of its current connection, once that has delivered a message.
#[derive(Default)]
pub(super) struct ReturnPaths(Mutex<BTreeMap<NodeId, SocketAddr>>);

impl Node {
    /// The peer's connection from `source` has delivered its first message.
    pub(crate) fn return_path_up(&self, peer: NodeId, source: SocketAddr) {
        self.gateway.hub.revoke_lease(peer);
        self.routing.return_paths.0.lock().insert(peer, source);
        self.with_wakes(|wakes| self.resume_forwarding(peer, wakes));
    }

    /// The peer's connection from `source` has ended; with `None`, whichever it had. Answers that were on it are lost.
    pub(crate) fn return_path_down(&self, peer: NodeId, source: Option<SocketAddr>) {
        let ReturnPaths(paths) = &self.routing.return_paths;
        paths.lock().retain(|id, current| *id != peer || source.is_some_and(|ended| ended != *current));
        self.link_down(peer);
        if self.peers.is_up(peer) {
            self.link_up(peer);
        }
    }

    /// Lets the dispatcher use the link, if both connections are open.
    pub(super) fn resume_forwarding(&self, peer: NodeId, wakes: &mut Wakes) {
        self.dispatch(wakes, |dispatcher, out| {
            // Checked under the dispatcher's lock, so that a `link_down` is either seen here or follows.
            if self.peers.is_up(peer) && self.routing.return_paths.0.lock().contains_key(&peer) {
                dispatcher.link_up(peer, clock::now(), out);
            }
        });
    }
}
