//! Routes a peer's messages. A batch costs one send per worker.

use crate::inbox::Hurry;
use crate::mailbox::{Waiter, Wakes};
use crate::trace::Recorder;
use crate::{Node, clock};

use cluster::{ForwardedReply, PeerMessage, Request, Work};
use command::{Fault, Reply};
use consensus::{Message, MessageKind};
use node::{CachedTable, ConsensusInput, LARGE_BYTES, Read, StateInput, Task, worker_of};
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId};

/// The error for an unknown request, which a node of a later release has forwarded.
const UNSUPPORTED: &str = "ERR the shard's leader runs an earlier release, which does not support this; nothing was \
                       written, retry when all nodes are upgraded";

/// The space for a worker's tasks, once a batch has more than one.
const TASKS_EXPECTED: usize = 16;

/// Collects a batch of one peer's messages.
pub struct Router {
    node: Arc<Node>,
    from: NodeId,
    workers: Vec<Batch>,
    replies: Vec<(u64, ForwardedReply)>,
    wakes: Wakes,
    table: CachedTable,
    recorder: Recorder,
    /// When the batch's first write was queued. The timeouts of all its writes count from then.
    queued_at: Option<Mono>,
}

/// What one worker gets from a batch.
#[derive(Default)]
struct Batch {
    consensus: Vec<ConsensusInput>,
    raft: usize,
    /// How many of `consensus` need no round of their own.
    patient: usize,
    tasks: Vec<Task<Waiter>>,
}

impl Router {
    /// A router for the messages of `from`.
    pub fn new(node: Arc<Node>, from: NodeId) -> Router {
        let workers = node.workers.iter().map(|_| Batch::default()).collect();
        let table = CachedTable::new(&node.shared);
        let (wakes, recorder) = (Wakes::default(), Recorder::default());
        Router { node, from, workers, replies: Vec::new(), wakes, table, recorder, queued_at: None }
    }

    /// Takes one message.
    #[inline]
    pub fn take(&mut self, message: PeerMessage) {
        match message {
            PeerMessage::Raft { shard, message } if !self.workers.is_empty() => {
                let can_wait = message.kind == MessageKind::AppendResponse && self.is_superfluous(shard, &message);
                let batch = self.batch(shard);
                batch.raft += 1;
                batch.patient += usize::from(can_wait);
                batch.consensus.push(ConsensusInput::Raft(shard, message));
            }
            message => self.take_other(message),
        }
    }

    /// Whether an acknowledgement is of the entry that other replicas have just committed, by a follower that waits for nothing.
    #[inline]
    fn is_superfluous(&mut self, shard: ShardId, message: &Message) -> bool {
        let is_plain = !message.reject && message.priority == 0 && message.commit < message.index;
        let table = self.table.refresh(&self.node.shared);
        is_plain && table.shards.get(&shard).is_some_and(|handle| handle.committed() == message.index)
    }

    fn take_other(&mut self, message: PeerMessage) {
        match message {
            // A gateway has no workers. What is meant for a replica reaches it only from a peer with an outdated map.
            PeerMessage::Raft { .. } => {}
            PeerMessage::Hibernate { .. } | PeerMessage::Unblock { .. } if self.workers.is_empty() => {}
            PeerMessage::Forward { id, .. } if self.workers.is_empty() => {
                self.reply(id, ForwardedReply::Failed(Fault::NotLeader { leader: None }));
            }
            // `Observer` has taken it.
            PeerMessage::Directory { .. } => {}
            PeerMessage::Hibernate { shards } => self.hibernate(shards),
            PeerMessage::Forward { id, request } => self.forward(id, request),
            PeerMessage::UnknownRequest { id } => self.reply(id, ForwardedReply::Done(Reply::error(UNSUPPORTED), 0)),
            PeerMessage::ForwardReply { id, outcome } => self.replies.push((id, outcome)),
            PeerMessage::Unblock { shard, session, number, how } => {
                let worker = worker_of(shard, self.workers.len());
                self.send_in_order(worker, StateInput::Unblock { shard, session, number, how });
            }
            PeerMessage::ScriptRunning { shard } => {
                if let Some(shard) = self.node.shared.table().shards.get(&shard) {
                    shard.note_running_script(clock::now());
                }
            }
            PeerMessage::Publishing { shard } => {
                if let Some(shard) = self.node.shared.table().shards.get(&shard) {
                    shard.messages.note_announcement(clock::now());
                }
            }
            PeerMessage::SessionClosed { session } => {
                self.node.routing.forwards_abandoned(self.from, session.client..=session.client);
                for worker in 0..self.workers.len() {
                    self.send_in_order(worker, StateInput::SessionClosed(session));
                }
            }
            PeerMessage::Publish(publication) => {
                self.node.gateway.publish(&publication, clock::now());
            }
            notice @ PeerMessage::Backup(_) => self.node.calls.take_notice(self.from, &notice),
            PeerMessage::Clients(message) => self.node.calls.client_message(self.from, message),
            PeerMessage::Pause(pause) => self.node.relay.adopt_pause(pause),
            PeerMessage::TrackingOn => self.node.relay.set_tracking_peer(self.from, true),
            PeerMessage::TrackingOff => self.node.relay.set_tracking_peer(self.from, false),
            PeerMessage::Changed(changes) => self.node.relay.peer_keys_changed(self.from, &changes),
            PeerMessage::Liveness { .. }
            | PeerMessage::MapWanted
            | PeerMessage::Map { .. }
            | PeerMessage::MapDeltaWanted { .. }
            | PeerMessage::MapDelta { .. }
            | PeerMessage::UsersWanted
            | PeerMessage::Users { .. } => self.liveness(&message),
            PeerMessage::SnapshotOffer { shard, .. }
            | PeerMessage::SnapshotFetch { shard, .. }
            | PeerMessage::SnapshotData { shard, .. }
            | PeerMessage::SnapshotGone { shard, .. }
            | PeerMessage::SnapshotDone { shard, .. } => {
                self.node.send_to_state(shard, StateInput::Snapshot(self.from, message.into()));
            }
        }
    }

    fn batch(&mut self, shard: ShardId) -> &mut Batch {
        let count = self.workers.len();
        &mut self.workers[worker_of(shard, count)]
    }

    /// Sends a cancellation in its place among the peer's requests. Any earlier, it would miss its request. Any later, it
    /// would cancel that request's resend.
    fn send_in_order(&mut self, worker: usize, cancellation: StateInput<Waiter>) {
        self.submit_tasks(worker);
        self.node.workers[worker].state.send(cancellation);
    }

    fn submit_tasks(&mut self, worker: usize) {
        let tasks = &mut self.workers[worker].tasks;
        if !tasks.is_empty() {
            self.node.submit_local(worker, std::mem::take(tasks), &mut self.wakes);
        }
    }

    fn hibernate(&mut self, shards: Vec<(ShardId, u64, u64)>) {
        let mut split: Vec<Vec<_>> = self.workers.iter().map(|_| Vec::new()).collect();
        let count = split.len();
        for entry in shards {
            split[worker_of(entry.0, count)].push(entry);
        }
        for (batch, shards) in self.workers.iter_mut().zip(split).filter(|(_, s)| !s.is_empty()) {
            batch.consensus.push(ConsensusInput::Hibernate(self.from, shards));
        }
    }

    /// Answers a read from the local replica where it qualifies, unless earlier requests of its connection are under way.
    fn forward(&mut self, id: u64, request: Box<Request>) {
        if self.node.lifecycle.is_refusing() {
            return self.reply(id, ForwardedReply::Failed(Fault::ShuttingDown));
        }
        // The sender's own budget made it wait. Several senders together may still be too much.
        if !matches!(request.work, Work::Control(_))
            && request.work.size_bytes() >= LARGE_BYTES
            && self.node.memory.must_refuse(0)
        {
            return self.reply(id, ForwardedReply::Failed(Fault::Overloaded));
        }
        let is_unordered = request.is_replica_read();
        if !is_unordered && !request.work.is_read() {
            let now = *self.queued_at.get_or_insert_with(clock::now);
            if self.recorder.is_in_step() {
                self.recorder.end_step(clock::now());
            }
            return self.queue(id, request, now);
        }
        let is_first = || is_unordered || !self.node.routing.forwards_under_way(self.from, request.session.client);
        let handle = self.table.refresh(&self.node.shared).shards.get(&request.shard);
        let leader = handle.and_then(|handle| handle.leader());
        let readable = handle.filter(|_| request.work.is_read() && is_first());
        let (budget, now) = (&self.node.memory.budget, clock::now());
        let read = readable.map_or(Read::Pass, |handle| node::read(handle, &request, budget, now, clock::wall_at(now)));
        match read {
            Read::Done(..) => self.recorder.read_directly(self.from, id, request.shard, now),
            Read::Long(_) | Read::Miss(_) | Read::Pass => self.recorder.end_step(now),
        }
        match read {
            Read::Done(reply, index) => {
                let is_large = reply.size_bytes() >= LARGE_BYTES;
                self.reply(id, ForwardedReply::Done(reply, index));
                if is_large {
                    // It counts against the budget from when it is queued, which has to be before the next read.
                    self.wakes.finish(&self.node.peers);
                }
            }
            Read::Long(read) => {
                let mut to = self.node.forward_began(self.from, id, &request);
                to.stamp_queued(request.shard, now);
                self.node.read_long(to, read, &mut self.wakes)
            }
            Read::Pass if is_unordered && leader != Some(self.node.id) => {
                self.reply(id, ForwardedReply::Failed(Fault::NotLeader { leader }))
            }
            Read::Miss(_) | Read::Pass => self.queue(id, request, now),
        }
    }

    #[inline(always)]
    fn queue(&mut self, id: u64, request: Box<Request>, now: Mono) {
        let to = self.node.forward_began(self.from, id, &request);
        let tasks = &mut self.batch(request.shard).tasks;
        if tasks.len() == 1 {
            tasks.reserve(TASKS_EXPECTED);
        }
        tasks.push(Task::new(request, now, to));
    }

    fn reply(&mut self, id: u64, outcome: ForwardedReply) {
        self.wakes.send(self.from, PeerMessage::ForwardReply { id, outcome });
    }

    fn liveness(&mut self, message: &PeerMessage) {
        let (from, now) = (self.from, clock::now());
        self.node.clone().liveness(&mut self.wakes, |liveness, out| liveness.heard(from, message, now, out));
    }

    /// Hands the batch over.
    pub fn finish(&mut self) {
        self.queued_at = None;
        if !self.recorder.is_empty() {
            self.recorder.flush(&self.node.tracer.journal, self.from.0 as usize, clock::now());
        }
        for worker in 0..self.workers.len() {
            let (batch, inbox) = (&mut self.workers[worker], &self.node.workers[worker]);
            if batch.raft > 0 && !inbox.raft.admit(batch.raft) {
                batch.consensus.retain(|input| !matches!(input, ConsensusInput::Raft(..)));
            }
            batch.raft = 0;
            self.submit_tasks(worker);
        }
        if !self.replies.is_empty() {
            self.node.replied(&mut self.replies, &mut self.wakes);
        }
        self.wakes.finish(&self.node.peers);
        for (batch, inbox) in self.workers.iter_mut().zip(&self.node.workers) {
            let can_wait = std::mem::take(&mut batch.patient) == batch.consensus.len();
            inbox.send_and_step(&mut batch.consensus, if can_wait { Hurry::Later } else { Hurry::Soon });
        }
    }
}

/// Routes the messages that a node sends to itself, like those of a peer.
pub fn loop_back(node: Arc<Node>) -> impl Future<Output = ()> {
    let mut queue = node.peers.open_loopback(node.id);
    let mut router = Router::new(node.clone(), node.id);
    async move {
        while let Some(messages) = queue.recv().await {
            messages.into_iter().for_each(|message| router.take(message));
            router.finish();
        }
    }
}
