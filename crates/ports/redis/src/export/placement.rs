//! Chooses the replicas that an export reads, and opens a session on each of their nodes.

use super::ExportError::{self, Failed, Unavailable};
use super::cut::Cut;
use super::piece::{Answer, SessionStep};
use super::session::LEASE;
use bytes::Bytes;
use cluster::{ExportStep, ExportedShard};
use command::export::ExportOptions;
use command::{Command, Reply, SlotRange};
use gateway::{ExportRequest, RequestPath};
use host::{Node, tasks};
use node::RouteTable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Backoff, NodeId, ShardId};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// How long opening is retried, which covers an election, a split or a merge; and the pauses between attempts.
const OPEN_LIMIT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(200));
/// How long a node may take to answer one request.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The coordinator's end of a session. The session is kept alive until this is dropped.
pub(super) struct SessionHandle {
    pub(super) holder: NodeId,
    id: u64,
    _close_on_drop: oneshot::Sender<()>,
}

impl SessionHandle {
    fn new(node: &Arc<Node>, holder: NodeId) -> SessionHandle {
        let (node, id) = (node.clone(), node.calls.draw_id());
        let (_close_on_drop, mut dropped) = oneshot::channel();
        tasks::spawn("export", async move {
            while timeout(LEASE / 6, &mut dropped).await.is_err() {
                send(&node, holder, id, ExportStep::KeepAlive).await;
            }
            // If this is lost, the lease ends the session.
            send(&node, holder, id, ExportStep::Close).await;
        });
        SessionHandle { holder, id, _close_on_drop }
    }

    /// `None` if no answer arrives.
    pub(super) async fn send(&self, node: &Arc<Node>, step: ExportStep) -> Option<Answer> {
        send(node, self.holder, self.id, step).await
    }
}

async fn send(node: &Arc<Node>, holder: NodeId, session: u64, step: ExportStep) -> Option<Answer> {
    node.calls.call_node(holder, &SessionStep, &(session, step), ANSWER_LIMIT).await
}

/// Opens sessions whose snapshots hold every slot of the namespace exactly once.
pub(super) async fn open_sessions(
    node: &Arc<Node>,
    request: &ExportRequest,
) -> Result<Vec<SessionHandle>, ExportError> {
    let deadline = Instant::now() + OPEN_LIMIT;
    let (mut failures, mut backoff) = (BTreeMap::new(), BACKOFF);
    loop {
        match attempt(node, request, &mut failures).await {
            Err(Unavailable(_)) if Instant::now() < deadline && !node.lifecycle.is_refusing() => {
                sleep(backoff.next_pause()).await
            }
            outcome => return outcome,
        }
    }
}

/// One attempt with one version of the cluster map. `failures` counts the attempts that each node has failed.
async fn attempt(
    node: &Arc<Node>,
    request: &ExportRequest,
    failures: &mut BTreeMap<NodeId, u32>,
) -> Result<Vec<SessionHandle>, ExportError> {
    let table = node.shared.table();
    let mut by_holder: BTreeMap<NodeId, Vec<ExportedShard>> = BTreeMap::new();
    let shards = shards_of(&table, request)?;
    if !table.map.is_grown(request.namespace) {
        for shard in read_barriers(node, &table, shards).await? {
            by_holder.entry(choose_replica(node, &table, shard.shard, failures)?).or_default().push(shard);
        }
        return open_at(node, request, by_holder, failures).await;
    }
    let cut = Cut::mark(node, &shards).await;
    let opened = match cut.by_leader(&table, shards.len()) {
        Some(by_leader) => open_at(node, request, by_leader, failures).await,
        None => Err(Unavailable("a shard of the namespace has no leader, or is busy".to_owned())),
    };
    let has_held = cut.release(node).await;
    opened.and_then(|sessions| {
        has_held
            .then_some(sessions)
            .ok_or_else(|| Unavailable("the shards could not be held at one instant".to_owned()))
    })
}

async fn open_at(
    node: &Arc<Node>,
    request: &ExportRequest,
    by_holder: BTreeMap<NodeId, Vec<ExportedShard>>,
    failures: &mut BTreeMap<NodeId, u32>,
) -> Result<Vec<SessionHandle>, ExportError> {
    let mut opening = JoinSet::new();
    for (holder, shards) in by_holder {
        // Every shard has the functions, and Redis refuses a file that holds a library twice.
        let has_first_slot = shards.iter().any(|shard| shard.slots.start == 0);
        let options = ExportOptions { functions: request.options.functions && has_first_slot, ..request.options };
        let (node, has_outlines) = (node.clone(), request.replica.is_some());
        opening.spawn(async move {
            let session = SessionHandle::new(&node, holder);
            let answer = session.send(&node, ExportStep::Open { shards, options, has_outlines }).await;
            (session, answer)
        });
    }
    let (mut sessions, mut failure) = (Vec::new(), None);
    for (session, answer) in opening.join_all().await {
        let no_answer = || Err(Unavailable(format!("node {} does not answer", session.holder.0)));
        if let Err(error) = answer.unwrap_or_else(no_answer) {
            *failures.entry(session.holder).or_default() += 1;
            failure = Some(error);
        }
        sessions.push(session);
    }
    sessions.sort_by_key(|session| session.holder);
    failure.map_or(Ok(sessions), Err)
}

/// The shards to read, with their slots.
fn shards_of(table: &RouteTable, request: &ExportRequest) -> Result<Vec<(ShardId, SlotRange)>, ExportError> {
    if !table.map.namespaces.contains_key(&request.namespace) {
        return Err(Failed("the namespace was deleted".to_owned()));
    }
    let slots_of = |id: ShardId| Some((id, table.map.shards.get(&id.0)?.slots));
    let mut shards: Vec<_> = table.shards_of(request.namespace).filter_map(|shard| slots_of(shard.id)).collect();
    let end = shards.iter().try_fold(0, |next, (_, slots)| (slots.start == next).then_some(slots.end + 1));
    if end != Some(command::SLOT_COUNT) {
        return Err(Unavailable("some slots of the namespace have no shard".to_owned()));
    }
    if !request.options.keys && request.replica.is_none() {
        shards.truncate(1);
    }
    Ok(shards)
}

/// Gets from each shard's leader a log index that covers every acknowledged write, by a linearizable `DBSIZE`.
async fn read_barriers(
    node: &Arc<Node>,
    table: &RouteTable,
    shards: Vec<(ShardId, SlotRange)>,
) -> Result<Vec<ExportedShard>, ExportError> {
    let command = Command::parse([Bytes::from_static(b"dbsize")].into_iter().collect()).expect("DBSIZE is served");
    let mut reads = JoinSet::new();
    for (shard, slots) in shards {
        let (node, work) = (node.clone(), table.on_all_keys(shard, command.clone()));
        reads.spawn(async move {
            let delivery = node.call(node.gateway.own_request(shard, work), RequestPath::Dispatched).await;
            let why = match delivery.answer.unwrap_or_else(Reply::from) {
                Reply::Error(why) => why,
                _ if delivery.index == 0 => "its replica has moved".into(),
                _ => return Ok(ExportedShard { shard, slots, index: delivery.index }),
            };
            Err(Unavailable(format!("shard {} is not available: {}", shard.0, &*why)))
        });
    }
    let mut shards = reads.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    shards.sort_by_key(|shard| shard.slots.start);
    Ok(shards)
}

/// The reachable replica that has failed least often; among those, the local one or else the nearest.
fn choose_replica(
    node: &Node,
    table: &RouteTable,
    shard: ShardId,
    failures: &BTreeMap<NodeId, u32>,
) -> Result<NodeId, ExportError> {
    let replicas = table.map.shards.get(&shard.0).into_iter().flat_map(|record| &record.replicas);
    let is_reachable = |id: &NodeId| *id == node.id || (node.gateway.alive(*id) && node.peers.is_up(*id));
    let mut candidates: Vec<_> = replicas.map(|id| NodeId(*id)).filter(is_reachable).collect();
    node.shared.sort_by_distance(&mut candidates);
    let best = candidates.into_iter().min_by_key(|id| (failures.get(id).copied().unwrap_or(0), *id != node.id));
    best.ok_or_else(|| Unavailable(format!("no replica of shard {} is reachable", shard.0)))
}
