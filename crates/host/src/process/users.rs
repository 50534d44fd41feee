//! The cluster's user list on this node: installing a newer one, saving it for the next start, and fetching it when a
//! change may have been missed.
//!
//! Changes normally arrive from the system shard's log or from other nodes. A node that has just started or was cut off
//! cannot tell whether it missed one. So it asks the system shard's leader, and treats its list as possibly stale until
//! it has the answer.
//!
//! Until then a data node enforces the list that it saved. A gateway saves nothing, and takes the newest list of the nodes it reaches.

use crate::{Json, Node, clock};

use access::{Change, Digest, Users};
use bytes::Bytes;
use cluster::{Layout, PeerMessage, Query, Work};
use command::{Command, Reply};
use gateway::{Gateway, RequestPath};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The pause between attempts. Without a leader, each attempt also waits as long as any request does.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Asks for [`KnownUsers::version`].
pub(super) static USERS_VERSION: Json<(), Option<u64>> = Json::new("users-version");

/// A user name cannot contain a space.
const IMPOSSIBLE_USER: &str = " ";

/// Whether this node has a user list of the cluster yet. The Redis ports accept no client before that.
pub struct KnownUsers {
    gateway: Arc<Gateway>,
    are_known: watch::Sender<bool>,
}

impl KnownUsers {
    pub(super) fn new(gateway: Arc<Gateway>) -> KnownUsers {
        KnownUsers { gateway, are_known: watch::Sender::new(false) }
    }

    /// Declares the gateway's user list to be one of the cluster.
    pub fn set_known(&self) {
        self.are_known.send_replace(true);
    }

    /// Whether this node has a user list of the cluster.
    pub fn are_known(&self) -> bool {
        *self.are_known.borrow()
    }

    /// Completes once this node has a user list.
    pub async fn wait_until_known(&self) {
        crate::net::wait_until_set(&mut self.are_known.subscribe()).await;
    }

    /// The version of the user list that this node enforces; `None` while it has none.
    pub fn version(&self) -> Option<u64> {
        self.are_known().then(|| self.gateway.users.version())
    }
}

impl Node {
    /// Installs and saves a user list, if it is newer.
    pub(crate) fn adopt_users(&self, users: &Arc<Users>) {
        if self.gateway.adopt_users(users) {
            self.users_changed();
        }
    }

    /// Follows up on a newly installed list: ends the browser sessions that it does not admit, and saves it.
    pub fn users_changed(&self) {
        let users = self.gateway.users.get();
        self.admission.login_limits.sessions.retain_valid(&users, clock::wall());
        self.save_users();
    }

    /// Fetches and installs the leader's user list; `None` if no leader answers.
    pub async fn refresh_users(&self) -> Option<Arc<Users>> {
        let users = Arc::new(fetch_users(self).await?);
        self.adopt_users(&users);
        Some(users)
    }

    /// Installs a list that was just committed and sends it to the reachable nodes, which would otherwise learn of it a
    /// moment later. Waits for their answer to a query that follows it.
    pub async fn spread_users(&self, users: &Arc<Users>) {
        self.adopt_users(users);
        self.peers.send_to_all(&PeerMessage::Users { encoded: users.encode() });
        self.calls.ask(Query::Barrier, false, self.membership.others(), None).await;
    }

    /// Gives the cluster a key for auth tokens, unless it has one. Without a leader it still has none afterwards.
    pub async fn create_token_key(&self) {
        let mut random = [0; 32];
        if !self.gateway.users.get().has_token_key() && platform::fill_secret(&mut random) {
            let words = Change::CreateTokenKey.words(Digest::of(&random).to_string().into(), Vec::new());
            if let Some(users) = change_users(self, words).await {
                self.spread_users(&Arc::new(users)).await;
            }
        }
    }

    /// Stores a key of the pseudonyms in legal holds with the users. `None` if the system shard has not confirmed it.
    pub async fn add_hold_key(&self, key: [u8; 32]) -> Option<()> {
        if self.gateway.users.get().hold_keys().any(|known| known == key) {
            return Some(());
        }
        change_users(self, Change::AddHoldKey.words(Digest::from(key).to_string().into(), Vec::new())).await.map(drop)
    }

    /// The work of [`Node::save_users`]. Blocks on the disk.
    pub(super) fn write_users(&self) {
        let users = self.gateway.users.get();
        tracing::info!(version = users.version(), "adopted a new list of users");
        if let Err(error) = crate::datadir::save_users(&self.store, &users) {
            tracing::warn!(%error, "the users could not be saved; they will be learned again");
        }
    }
}

/// Fetches the user list at startup and after a peer was unreachable. Calls `KnownUsers::set_known` once there is a list to enforce.
pub async fn learn_users(node: Arc<Node>) {
    if !node.users.are_known() {
        tracing::info!("clients of the Redis ports are served when this node knows the cluster's users");
    }
    loop {
        let users = loop {
            if let Some(users) = fetch_users(&node).await {
                break Arc::new(users);
            }
            if node.config.is_gateway() && node.users.version().is_none() && has_users_of_peers(&node).await {
                tracing::warn!("the system shard is unavailable; this gateway enforces the users that its peers know");
                node.users.set_known();
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        node.adopt_users(&users);
        node.gateway.users.trust();
        if !node.users.are_known() {
            // Save even the unchanged list of a new cluster, so that the next start can serve without a leader.
            node.save_users();
            node.users.set_known();
        }
        node.membership.peer_unreachable.notified().await;
        // The peer was last reachable an election timeout ago.
        node.gateway.users.doubt(clock::now() - node.config.raft.election_timeout);
    }
}

/// Whether some reachable node enforces a user list, and none a newer one than this node has. Heartbeats bring newer lists, but do not
/// tell a cluster without passwords from a peer that knows no users either.
async fn has_users_of_peers(node: &Node) -> bool {
    let versions = node.calls.gather(&USERS_VERSION, &()).await.reports;
    versions.into_values().flatten().max().is_some_and(|newest| node.gateway.users.version() >= newest)
}

/// Fetches the current user list; `None` without a readable answer.
///
/// The answer to any ACL change contains the whole list. Deleting a user that cannot exist is therefore a query that
/// leaders of every release understand, which matters during a rolling upgrade.
async fn fetch_users(node: &Node) -> Option<Users> {
    change_users(node, ["acl", "deluser", IMPOSSIBLE_USER].map(|word| Bytes::from_static(word.as_bytes()))).await
}

/// Runs an ACL change as the node itself, and returns the users after it.
async fn change_users(node: &Node, words: impl IntoIterator<Item = Bytes>) -> Option<Users> {
    let system = node.shared.table().shards.values().find(|shard| shard.layout == Layout::System)?.id;
    let request = node.gateway.own_request(system, Work::Single(Command::parse(words.into_iter().collect()).ok()?));
    users_in(&node.call(request, RequestPath::Dispatched).await.answer.ok()?)
}

/// The user list in the system shard's answer to a change.
pub fn users_in(answer: &Reply) -> Option<Users> {
    let Reply::Array(parts) = answer else { return None };
    let [_, Reply::Bulk(encoded)] = &parts[..] else { return None };
    Users::decode(encoded).ok()
}
