//! The cluster's users on this node: putting newer ones in force, keeping them for the next start, and learning them when this node
//! cannot know whether it has missed a change.
//!
//! Changes come by themselves, from the system shard's log or from other nodes. But a node that starts, or that was cut off, cannot tell
//! silence from nothing having changed. So it asks the system shard's leader, and doubts what it knows until it is answered.

use super::Node;
use crate::clock;

use access::Users;
use bytes::Bytes;
use cluster::Layout;
use cluster::Work;
use command::{Command, Reply};
use gateway::RequestPath;
use std::sync::Arc;
use std::time::Duration;

/// Pause before the question is asked again: without a leader the answer takes as long as requests wait for one.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// No user has a name with blanks.
const IMPOSSIBLE_USER: &str = " ";

impl Node {
    /// Puts newer users in force.
    pub fn adopt_users(&self, users: &Arc<Users>) {
        if self.gateway.adopt_users(users) {
            self.save_users();
        }
    }

    /// Keeps the users that are in force for the next start: they are so again before the system shard is there. Whoever saves last
    /// saves the newest, whatever brought them here.
    pub fn save_users(&self) {
        let _keeping = self.saving_users.lock();
        let users = self.gateway.users.get();
        tracing::info!(version = users.version(), "users in force");
        if let Err(error) = crate::datadir::save_users(&self.store, &users) {
            tracing::warn!(%error, "the users could not be saved; they will be learned again");
        }
    }
}

/// Asks whenever there is reason to, and sets `Node::knows_users` once this node has known the cluster's users.
pub async fn learn_users(node: Arc<Node>) {
    if !*node.knows_users.borrow() {
        tracing::info!("clients of the Redis ports are served when this node knows the cluster's users");
    }
    loop {
        let users = loop {
            match fetch_users(&node).await {
                Some(users) => break Arc::new(users),
                None => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        };
        node.adopt_users(&users);
        node.gateway.users.trust();
        if !*node.knows_users.borrow() {
            // Also those of a new cluster, which nobody ever changed: the next start needs no answer to serve.
            node.save_users();
            node.knows_users.send_replace(true);
        }
        node.peer_unreachable.notified().await;
        // What is silent for the whole timeout was heard last before it.
        node.gateway.users.doubt(clock::now() - node.config.raft.election_timeout);
    }
}

/// The cluster's users as they are; `None` without an answer that can be read.
///
/// The answer to a change holds all of them. So the removal of a user whom no cluster can have is a question that leaders of every version
/// understand: nodes of several ones work together while a cluster is upgraded.
async fn fetch_users(node: &Node) -> Option<Users> {
    let system = node.shared.table().shards.values().find(|shard| shard.layout == Layout::System)?.id;
    let words = ["acl", "deluser", IMPOSSIBLE_USER].map(|word| Bytes::from_static(word.as_bytes()));
    let request = node.gateway.own_request(system, Work::Single(Command::parse(words.into_iter().collect()).ok()?));
    match node.call(request, RequestPath::Dispatched).await.answer.ok()? {
        Reply::Array(parts) => match &parts[..] {
            [_, Reply::Bulk(encoded)] => Users::decode(encoded).ok(),
            _ => None,
        },
        _ => None,
    }
}
