//! One request of a client, and its way to the keyspace and back.

use super::auth::unexpired;
use super::header::Headed;
use super::port::{Port, addressed};
use super::status::{internal, is_refusal, no_keyspace, of, of_fault, of_text};
use super::watch::Watching;
use crate::clock;
use crate::mailbox::{Answer, Mailbox, Waiter, Wakes};
use crate::node::Node;
use crate::node::ranges;
use axum::http::HeaderMap;
use bytes::Bytes;
use cluster::{DEFAULT_KEYSPACE, Request, ShardRecord};
use command::{Auth, Coordinate, Fault, Reply, Right, SessionId, Work};
use etcd::Error;
use etcd::etcdserverpb::{AuthStatusResponse, ResponseHeader};
use node::{RouteTable, ShardHandle, Task};
use prost::Message;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::Replica;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Numbers of calls begin here; below are connections of the Redis protocols. Each call is a session of its own: calls have no order.
const FIRST_CALL: u64 = 1 << 63;

/// Which replica answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum By {
    /// The leader, or this node while it is sure to lead: nothing acknowledged is missing.
    Leader,
    /// This node, as far as it has come.
    Here,
}

/// What all calls to one keyspace share.
pub struct Api {
    /// The process.
    pub node: Arc<Node>,
    /// Watchers of this node.
    pub watching: Watching,
    /// What it shares with other keyspaces.
    pub port: Arc<Port>,
    /// The keyspace's name.
    pub name: String,
    shard: ShardId,
    cluster_id: u64,
    /// The highest term that was told to anybody.
    term: AtomicU64,
    calls: AtomicU64,
    /// Writes that the cluster could not carry out, or not in time.
    pub failed_writes: AtomicU64,
}

/// One request of a client.
#[derive(Clone)]
pub struct Call {
    /// What it shares with all others.
    pub api: Arc<Api>,
    /// The client wants to be told when there is no leader, instead of waiting.
    pub needs_leader: bool,
    /// What it shows as the answer to its login.
    token: Option<Bytes>,
}

impl Api {
    pub fn new(port: Arc<Port>, name: &str, shard: ShardId, record: &ShardRecord) -> Api {
        // Each keyspace has its own terms and revisions: to clients it is a cluster of its own.
        let seed = match shard {
            ShardId::SYSTEM => u64::MAX,
            _ if record.created => u64::from(shard.0),
            _ => 0,
        };
        Api {
            cluster_id: xxh3_64_with_seed(port.node.config.cluster.as_bytes(), seed).max(1),
            node: port.node.clone(),
            watching: Watching::default(),
            port,
            name: name.to_owned(),
            shard,
            term: AtomicU64::new(1),
            calls: AtomicU64::new(FIRST_CALL),
            failed_writes: AtomicU64::new(0),
        }
    }

    /// The shard that holds the keyspace.
    pub fn shard<'t>(&self, table: &'t RouteTable) -> Option<&'t Arc<ShardHandle>> {
        table.shards.get(&self.shard)
    }

    /// Whether the keyspace was not deleted.
    pub fn exists(&self) -> bool {
        !self.node.shared.table().map.is_gone(self.shard)
    }

    /// Whether a node is to hold a replica of the keyspace.
    pub fn votes(&self, node: NodeId) -> bool {
        self.node.shared.table().map.hosts(node, self.shard)
    }

    /// Bytes that the keyspace may hold.
    pub fn quota_bytes(&self) -> u64 {
        let own = self.shard(&self.node.shared.table()).and_then(|shard| shard.extent().retention.quota_bytes);
        own.unwrap_or(self.node.config.coordination_quota_bytes)
    }

    /// Says in an answer's header who answers. The revision is the answer's own.
    pub fn complete(&self, answer: &mut impl Headed) {
        let Some(header) = answer.header() else { return };
        let header = header.get_or_insert_with(ResponseHeader::default);
        // A login may be answered by another keyspace than the one that was asked.
        if header.cluster_id != 0 {
            return;
        }
        let known = self.shard(&self.node.shared.table()).map_or(0, |s| s.term());
        header.cluster_id = self.cluster_id;
        header.member_id = self.node.id.0;
        header.raft_term = self.term.fetch_max(known, Relaxed).max(known);
    }

    /// Asks the keyspace.
    ///
    /// # Errors
    /// etcd's, for refusals and for what the cluster cannot do at the moment.
    pub async fn ask<T: Message + Default>(&self, work: Coordinate, by: By) -> Result<T, Status> {
        let patience = match &work {
            Coordinate::Events { wait_ms, .. } => Duration::from_millis(u64::from(*wait_ms)),
            _ => Duration::ZERO,
        };
        let writes = !work.is_read();
        let refusal = |fault| {
            self.failed_writes.fetch_add(u64::from(writes), Relaxed);
            if self.exists() { of_fault(&fault) } else { no_keyspace(&self.name) }
        };
        decode(self.answer(work, by, patience).await.map_err(refusal)?)
    }

    async fn answer(&self, work: Coordinate, by: By, patience: Duration) -> Answer {
        let mailbox = Arc::new(Mailbox::default());
        if let Some(reply) = self.submit(work, by, patience, &mailbox)? {
            return Ok(reply);
        }
        let mut deliveries = Vec::new();
        // Nothing but the answer is ever put into this mailbox, and it comes by the deadline, or when a long range is read.
        poll_fn(|cx| mailbox.poll(cx, &mut deliveries)).await;
        deliveries.pop().map_or(Err(Fault::Deadline), |delivery| delivery.answer)
    }

    /// Answers from the local replica where that is allowed; else the answer comes to the mailbox.
    fn submit(
        &self,
        work: Coordinate,
        by: By,
        patience: Duration,
        mailbox: &Arc<Mailbox>,
    ) -> Result<Option<Reply>, Fault> {
        if self.node.is_refusing() {
            return Err(Fault::ShuttingDown);
        }
        // Read after the request arrived: a lease that holds at this time covers it.
        let now = clock::now();
        let table = self.node.shared.table();
        let shard = self.shard(&table).ok_or(Fault::NoLeader)?;
        if patience.is_zero()
            && !ranges::is_range(&work)
            && let Some(reply) = read(shard, &work, by, now)
        {
            return Ok(Some(reply));
        }
        let timeout = self.node.config.timeouts.request + patience;
        let request = Request {
            shard: shard.id,
            session: SessionId { node: self.node.id, client: self.calls.fetch_add(1, Relaxed) },
            db: 0,
            resp: 3,
            timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
            stale_ok: by == By::Here,
            user: None,
            work: Work::Coordinate(work),
        };
        let task = Task::new(request, now, Waiter::Client { mailbox: mailbox.clone(), slot: 0, part: 0 });
        let Some(task) = ranges::take(&self.node, task) else { return Ok(None) };
        let mut wakes = Wakes::default();
        if shard.local.is_some() && (by == By::Here || shard.leader() == Some(self.node.id)) {
            self.node.submit_local(shard.worker, vec![task], &mut wakes);
        } else {
            self.node.submit_elsewhere([task], &mut wakes);
        }
        wakes.finish(&self.node.peers);
        Ok(None)
    }

    /// The replica of this node, if there is one that may be read.
    pub fn replica(&self) -> Option<Arc<Replica>> {
        let table = self.node.shared.table();
        let shard = self.shard(&table).filter(|shard| !shard.fenced())?;
        shard.local.as_ref().map(|local| local.replica.clone())
    }

    /// Whether a majority follows a leader, as far as this node knows. A short election does not count.
    pub fn has_leader(&self) -> bool {
        let table = self.node.shared.table();
        self.shard(&table).is_some_and(|s| {
            s.leader().is_some() || clock::now().since(s.leaderless_since()) < self.node.config.timeouts.leader_wait
        })
    }
}

/// The message in an answer of the keyspace.
///
/// # Errors
/// etcd's, when it is a refusal.
pub fn decode<T: Message + Default>(reply: Reply) -> Result<T, Status> {
    match reply {
        Reply::Bulk(bytes) => T::decode(bytes).map_err(|e| internal(&e)),
        Reply::Error(text) => Err(of_text(&text)),
        _ => Err(internal(&"the keyspace answered in no known form")),
    }
}

fn read(shard: &ShardHandle, work: &Coordinate, by: By, now: Mono) -> Option<Reply> {
    // What changes something need not wait for the replica's lock.
    if !work.is_read() || shard.fenced() || (by == By::Leader && !shard.lease_valid(now)) {
        return None;
    }
    let view = shard.local.as_ref()?.replica.read();
    // The worker meets the same failure of the engine, and fences the replica.
    state::coordination::read(&view, work).ok().flatten()
}

impl Call {
    /// A request that came with these headers.
    ///
    /// # Errors
    /// When they name no keyspace that there is.
    pub fn new(port: &Arc<Port>, headers: &HeaderMap) -> Result<Call, Status> {
        let needs_leader = headers.get("hasleader").is_some_and(|v| v.as_bytes() == b"true");
        let (keyspace, token) = addressed(headers)?;
        let token = token.map(|token| unexpired(token.as_bytes(), port.node.config.timeouts.token));
        Ok(Call { api: port.keyspace(keyspace)?, needs_leader, token })
    }

    /// The same client as a stranger to another keyspace.
    ///
    /// # Errors
    /// When there is none of this name.
    pub fn in_keyspace(&self, name: &str) -> Result<Call, Status> {
        Ok(Call { api: self.api.port.keyspace(name)?, needs_leader: self.needs_leader, token: None })
    }

    /// A request as the client's own.
    pub fn on_behalf(&self, work: Coordinate) -> Coordinate {
        match &self.token {
            Some(token) => Coordinate::As { token: token.clone(), work: Box::new(work) },
            None => work,
        }
    }

    /// The same client before the keyspace that knows its users. The cluster's own has none: it is shown to the root of the default one.
    ///
    /// # Errors
    /// When there is no such keyspace.
    pub fn at_home(&self) -> Result<Call, Status> {
        let api = if self.api.shard == ShardId::SYSTEM {
            self.api.port.keyspace(DEFAULT_KEYSPACE)?
        } else {
            self.api.clone()
        };
        Ok(Call { api, ..self.clone() })
    }

    /// Refuses what the client may not ask of the cluster's own keyspace.
    async fn look_on(&self, work: &Coordinate) -> Result<(), Status> {
        self.at_home()?.check(Right::Root).await?;
        if state::coordination::is_for_onlookers(work) { Ok(()) } else { Err(of(Error::PermissionDenied)) }
    }

    /// Asks the keyspace on behalf of the client.
    pub async fn ask_by<T: Message + Default>(&self, work: Coordinate, by: By) -> Result<T, Status> {
        if self.api.shard == ShardId::SYSTEM {
            Box::pin(self.look_on(&work)).await?;
        }
        self.api.ask(self.on_behalf(work), by).await
    }

    /// Asks the keyspace, through the leader.
    pub async fn ask<T: Message + Default>(&self, work: Coordinate) -> Result<T, Status> {
        self.ask_by(work, By::Leader).await
    }

    /// Asks this node's replica. It may not know yet who was allowed what: before it refuses, the leader is asked.
    pub async fn ask_here<T: Message + Default>(&self, work: Coordinate) -> Result<T, Status> {
        match self.ask_by(work.clone(), By::Here).await {
            Err(status) if is_refusal(&status) => self.ask(work).await,
            answer => answer,
        }
    }

    /// Whether the client has a right, and the revision at which it had.
    ///
    /// # Errors
    /// Why it has not, or that this cannot be found out.
    pub async fn check(&self, right: Right) -> Result<i64, Status> {
        let answer: AuthStatusResponse = self.ask_here(Coordinate::Auth(Auth::Check(right))).await?;
        Ok(answer.header.map_or(0, |h| h.revision))
    }
}
