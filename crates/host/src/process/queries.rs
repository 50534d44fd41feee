//! Sends a `Query` to all reachable nodes, answers theirs, and implements the gateway's hooks for peers and scripts.

use super::calls::Handlers;
use crate::link::Peers;
use crate::{Node, clock, tasks};
use access::User;
use bytes::Bytes;
use cluster::{ClientMessage, Layout, PeerMessage, Publication, Query};
use command::{Command, Reply};
use gateway::{Context, Gateway, PeerSender};
use node::{MESSAGE_WAIT_MAX, ScriptServer, Shared};
use parking_lot::Mutex;
use state::DataStats;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use stdx::NodeId;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

/// How often large counts of expiring keys are checked for renewal.
const EXPIRY_COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// This node's unanswered queries, and its handlers of other nodes' calls.
pub struct Calls {
    pub(super) shared: Arc<Shared>,
    pub(super) gateway: Arc<Gateway>,
    peers: Arc<Peers>,
    election_timeout: Duration,
    pub(super) handlers: Handlers,
    next_id: AtomicU64,
    /// By the node that was asked and the query's ID. Dropping a sender ends the wait for that node.
    waiting: Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<Reply>>>,
    /// Keys are counted for one `INFO` at a time. The others then mostly reuse its count.
    counting: Semaphore,
}

impl Calls {
    pub(super) fn new(
        shared: Arc<Shared>,
        gateway: Arc<Gateway>,
        peers: Arc<Peers>,
        election_timeout: Duration,
    ) -> Calls {
        let (handlers, waiting) = Default::default();
        let (next_id, counting) = (AtomicU64::new(super::first_request()), Semaphore::new(1));
        Calls { shared, gateway, peers, election_timeout, handlers, next_id, waiting, counting }
    }

    /// An ID that this process has not used, nor an earlier one on this node.
    pub fn draw_id(&self) -> u64 {
        self.next_id.fetch_add(1, Relaxed)
    }

    /// Stops waiting for a node that has become unreachable.
    pub(super) fn abandon(&self, node: NodeId) {
        self.waiting.lock().retain(|(asked, _), _| *asked != node);
    }
}

/// Removes a query from `Calls` when its asker stops waiting.
struct Asked<'a> {
    calls: &'a Calls,
    id: u64,
    answers: Vec<(NodeId, oneshot::Receiver<Reply>)>,
}

impl Asked<'_> {
    async fn collect(mut self, deadline: Instant) -> Vec<(NodeId, Reply)> {
        let mut answers = Vec::new();
        for (peer, answer) in &mut self.answers {
            if let Ok(Ok(reply)) = timeout_at(deadline, answer).await {
                answers.push((*peer, reply));
            }
        }
        answers
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        let mut waiting = self.calls.waiting.lock();
        self.answers.iter().for_each(|(node, _)| drop(waiting.remove(&(*node, self.id))));
    }
}

impl Calls {
    /// The other nodes that may have clients of the same copy of a namespace: all but those in other sites than `site`.
    #[must_use]
    pub fn neighbours(&self, site: Option<cluster::NamespaceId>) -> BTreeSet<NodeId> {
        let table = self.shared.table();
        let is_near = |node: &u64| site.is_none_or(|site| !table.map.is_in_other_site(*node, site));
        table.map.nodes.keys().copied().filter(is_near).map(NodeId).filter(|node| *node != self.shared.node).collect()
    }

    /// Whether a query to a peer can be expected to arrive.
    pub(super) fn reaches(&self, peer: NodeId) -> bool {
        self.gateway.alive(peer) && self.peers.is_up(peer)
    }

    /// Asks this node if `own`, and the reachable ones of `peers`. Returns the answers that arrive before their node is
    /// suspected to be down, and within `limit`.
    pub async fn ask(
        &self,
        query: Query,
        own: bool,
        peers: BTreeSet<NodeId>,
        limit: Option<Duration>,
    ) -> Vec<(NodeId, Reply)> {
        let (deadline, mut answers) = (self.deadline(limit), Vec::new());
        let asked = self.send_query(&query, peers);
        if own {
            answers.push((self.shared.node, self.answer_query(query).await));
        }
        answers.extend(asked.collect(deadline).await);
        answers
    }

    /// Waits until the messages that this node has published have reached these nodes, but not for long.
    pub(super) async fn flush_messages(&self, nodes: &[NodeId]) {
        let peers = nodes.iter().copied().filter(|node| *node != self.shared.node);
        self.send_query(&Query::Flush(Vec::new()), peers).collect(self.deadline(Some(MESSAGE_WAIT_MAX))).await;
    }

    /// A node that sends heartbeats but no answer is given twice as long as an unreachable one.
    fn deadline(&self, limit: Option<Duration>) -> Instant {
        Instant::now() + limit.unwrap_or(Duration::MAX).min(2 * self.election_timeout)
    }

    fn send_query(&self, query: &Query, peers: impl IntoIterator<Item = NodeId>) -> Asked<'_> {
        let id = self.draw_id();
        let mut asked = Asked { calls: self, id, answers: Vec::new() };
        for peer in peers.into_iter().filter(|peer| self.reaches(*peer)) {
            let (sender, answer) = oneshot::channel();
            self.waiting.lock().insert((peer, id), sender);
            asked.answers.push((peer, answer));
            self.peers.send(peer, PeerMessage::Clients(ClientMessage::Query { id, query: query.clone() }));
        }
        asked
    }

    /// Asks one other node. `None` if it has no link, becomes unreachable, or does not answer within `limit`.
    pub(super) async fn ask_peer(&self, peer: NodeId, query: Query, limit: Duration) -> Option<Reply> {
        let (id, (sender, answer)) = (self.draw_id(), oneshot::channel());
        self.waiting.lock().insert((peer, id), sender);
        let mut asked = Asked { calls: self, id, answers: vec![(peer, answer)] };
        // A link that breaks after this check ends the wait.
        if !self.peers.is_up(peer) {
            return None;
        }
        self.peers.send(peer, PeerMessage::Clients(ClientMessage::Query { id, query }));
        timeout_at(Instant::now() + limit, &mut asked.answers[0].1).await.ok()?.ok()
    }

    pub(super) fn send_answer(&self, to: NodeId, id: u64, reply: Reply) {
        self.peers.send(to, PeerMessage::Clients(ClientMessage::Answer { id, reply }));
    }

    /// Handles another node's message about clients. Only counts of keys, flushes and typed calls are answered out of order.
    pub(crate) fn client_message(self: &Arc<Self>, from: NodeId, message: ClientMessage) {
        match message {
            ClientMessage::Query { id, query } if counts_keys(&query) || matches!(query, Query::Flush(_)) => {
                let calls = self.clone();
                let answer = async move { calls.send_answer(from, id, calls.answer_query(query).await) };
                tasks::spawn("peer-call", answer);
            }
            ClientMessage::Query { id, query } => {
                if !self.take_call(from, id, &query) {
                    self.send_answer(from, id, with_context(&self.gateway, &self.shared, |cx| cx.answer(&query)));
                }
            }
            ClientMessage::Answer { id, reply } => {
                if let Some(asker) = self.waiting.lock().remove(&(from, id)) {
                    // The asker may just have given up.
                    let _ = asker.send(reply);
                }
            }
            notice @ ClientMessage::Tenancy(_) => self.take_notice(from, &PeerMessage::Clients(notice)),
            message => self.gateway.receive(from, message, clock::now()),
        }
    }

    async fn answer_query(&self, query: Query) -> Reply {
        if let Query::Flush(nodes) = &query {
            self.flush_messages(nodes).await;
        }
        if !counts_keys(&query) {
            return with_context(&self.gateway, &self.shared, |cx| cx.answer(&query));
        }
        let _guard = self.counting.acquire().await;
        let (gateway, shared) = (self.gateway.clone(), self.shared.clone());
        tasks::blocking(move || with_context(&gateway, &shared, |cx| cx.answer(&query))).await
    }

    /// Lets the gateway send to other nodes.
    pub fn connect_gateway(&self) {
        self.gateway.connect_peers(Box::new(Links(Arc::downgrade(&self.peers))), &self.shared.table().map);
    }

    /// The handler of the server commands that scripts call.
    #[must_use]
    pub fn script_server(&self) -> Arc<dyn ScriptServer> {
        Arc::new(ScriptGateway { gateway: self.gateway.clone(), shared: self.shared.clone() })
    }
}

fn counts_keys(query: &Query) -> bool {
    matches!(query, Query::Info { keyspace: true, .. })
}

fn with_context<T>(gateway: &Gateway, shared: &Shared, work: impl FnOnce(Context<'_>) -> T) -> T {
    work(Context { gateway, table: &shared.table(), now: clock::now(), wall: clock::wall() })
}

/// Renews the counts of expiring keys that are too large for `INFO` to wait for.
pub async fn count_expiring_keys(node: Arc<Node>) {
    loop {
        tokio::time::sleep(EXPIRY_COUNT_INTERVAL).await;
        let node = node.clone();
        tasks::blocking(move || with_context(&node.gateway, &node.shared, |cx| cx.gateway.count_expiring_keys(cx)))
            .await;
    }
}

/// Weak, so that the links end with the node, whoever still holds its gateway.
#[derive(Debug)]
struct Links(Weak<Peers>);

impl PeerSender for Links {
    fn send(&self, to: NodeId, message: PeerMessage) {
        if let Some(peers) = self.0.upgrade() {
            peers.send(to, message);
        }
    }

    fn send_to_all(&self, message: &PeerMessage) {
        if let Some(peers) = self.0.upgrade() {
            peers.send_to_all(message);
        }
    }
}

#[derive(Debug)]
struct ScriptGateway {
    gateway: Arc<Gateway>,
    shared: Arc<Shared>,
}

impl ScriptServer for ScriptGateway {
    fn time_limit(&self) -> Duration {
        self.gateway.settings.script_time()
    }

    fn reduced_limit(&self, namespace: u32, user: Option<&User>) -> Option<(Duration, String)> {
        let refusal = self.gateway.tenants.probation(namespace, &user?.name, clock::now())?;
        Some((tenancy::PROBATION_SCRIPT_TIME, refusal.line()))
    }

    fn timed_out(&self, namespace: u32, user: Option<&User>) {
        if let Some(user) = user {
            self.gateway.tenants.script_timed_out(namespace, &user.name, clock::now());
        }
    }

    fn receivers(&self, namespace: u32, channel: &Bytes, sharded: bool) -> usize {
        let (hub, table) = (&self.gateway.hub, self.shared.table());
        let message = Publication { namespace, sharded, channel: channel.clone(), payload: Bytes::new() };
        let stays = sharded && table.map.namespaces.get(&namespace).is_some_and(|it| it.layout == Layout::Sharded);
        let copies = message.for_other_sites(&table.map).filter(|_| !stays);
        hub.receivers(&message) + copies.map(|copy| hub.receivers(&copy)).sum::<usize>()
    }

    fn call(&self, namespace: u32, command: &Command, data: &mut dyn FnMut(bool) -> DataStats) -> Reply {
        with_context(&self.gateway, &self.shared, |cx| cx.answer_script(namespace, command, data))
    }
}
