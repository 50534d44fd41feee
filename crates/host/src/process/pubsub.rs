//! Forwarding published messages, and confirming subscriptions (docs/adr/0044-publishers-filter-under-a-lease.md).

use super::queries::Calls;
use super::relay::Relay;
use crate::clock;
use cluster::{PeerMessage, Publication, Query};
use command::Reply;
use stdx::NodeId;

impl Relay {
    /// Sends published messages to the other nodes that may have a subscriber.
    pub fn publish_to_peers(&self, publications: Vec<Publication>) {
        for publication in publications {
            // A filter lease outlasts its grant if the clock misses a pause, as a leader lease does.
            let uninterested = if self.has_filter_leases {
                self.gateway.hub.uninterested_peers(&publication, clock::now())
            } else {
                Default::default()
            };
            self.peers.send_to_all_except(&uninterested, &PeerMessage::Publish(publication));
        }
    }
}

impl Calls {
    /// Waits until every other node either knows this node's subscriptions, or sends it all messages. Returns the answers of the former.
    pub async fn subscription_barrier(&self, site: Option<cluster::NamespaceId>) -> Vec<(NodeId, Reply)> {
        let grants = self.gateway.hub.grants();
        let mut unanswered = self.neighbours(site);
        let answers = self.ask(Query::Barrier, false, unanswered.clone(), None).await;
        for (peer, _) in &answers {
            unanswered.remove(peer);
        }
        let wait = grants.expiry(unanswered).since(clock::now());
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        answers
    }
}
