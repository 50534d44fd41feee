//! The closed input and output enums of a worker's two machines.

use crate::blocking::{Blocking, Ended};
use crate::prefix::Place;
use crate::read::SnapshotRead;
use crate::shared::ShardHandle;
use crate::space::{Claim, Space};
use crate::worker::{Copied, CopyTask, Fetch, Fetched, Offload, Placement, ReplicaBoot, Returned};
use access::Users;
use bytes::Bytes;
use cluster::{
    AdminCommand, Changes, ClusterMap, ClusterVersion, Control, Eligibility, PeerMessage, Publication, Request,
    TransactionMessages, Unblock, Work,
};
use command::{Command, Fault, Reply, SessionId};
use consensus::{Entry, Membership, Message, Role, SnapshotMeta};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::log::WriteSet;

/// A pending request. `R` identifies its waiter; the shell chooses the type.
#[derive(Clone, Debug)]
pub struct Task<R> {
    /// Boxed, because a task is moved a dozen times before it is answered.
    pub request: Box<Request>,
    /// When the request times out.
    pub deadline: Mono,
    /// The waiter that gets the reply.
    pub to: R,
    /// Set for a blocking command, which may wait beyond its deadline.
    pub blocking: Option<Box<Blocking>>,
    /// Its place in the pipeline of a connection of this node, if it must not run behind a dropped write.
    pub place: Option<Place>,
    /// Later requests of its session may reach a leader without passing the worker that holds it.
    pub may_be_overtaken: bool,
    /// A write follows it in its pipeline. If it is a read, a second attempt could see that write.
    pub(crate) precedes_write: bool,
    /// Its evaluations that have stopped at a miss.
    pub(crate) misses: u8,
    /// Whether its keys were fetched while it was parked behind another task.
    pub(crate) is_fetched_ahead: bool,
    /// The seed of its random numbers after a miss.
    pub(crate) seed: u32,
}

impl<R> Task<R> {
    /// The task for a request that arrived at `now`.
    #[inline(always)]
    #[must_use]
    pub fn new(request: impl Into<Box<Request>>, now: Mono, to: R) -> Task<R> {
        let request = request.into();
        let blocking = match &request.work {
            Work::Blocking { waited_ms, .. } => {
                Some(Box::new(Blocking { since: now - Duration::from_millis(*waited_ms), ended: Ended::default() }))
            }
            _ => None,
        };
        let mut task = Task {
            request,
            deadline: now,
            to,
            blocking,
            place: None,
            may_be_overtaken: false,
            precedes_write: false,
            misses: 0,
            is_fetched_ahead: false,
            seed: 0,
        };
        task.renew(now);
        task
    }

    /// Restarts the request's timeout at `now`.
    pub fn renew(&mut self, now: Mono) {
        self.deadline = self.deadline_from(now);
    }

    /// When a timeout that begins at `start` ends.
    #[inline]
    pub(crate) fn deadline_from(&self, start: Mono) -> Mono {
        Mono(start.0.saturating_add(u64::from(self.request.timeout_ms) * 1_000_000))
    }

    /// Whether the worker on `node` gives it back for another attempt when its log entry is overwritten. Forwarded requests are
    /// retried by their sender.
    #[must_use]
    pub fn is_retried_by(&self, node: NodeId) -> bool {
        let Request { session, forwarding, work, .. } = &*self.request;
        session.node == node && forwarding.is_none() && !self.may_be_overtaken && !matches!(work, Work::Control(_))
    }

    /// How the command was unblocked from outside, if it was.
    #[must_use]
    pub fn ended(&self) -> Option<Unblock> {
        self.blocking.as_ref().and_then(|p| p.ended.get())
    }

    /// Whether it is blocking command number `wait` of `session`.
    #[must_use]
    pub fn is_wait(&self, session: SessionId, wait: u64) -> bool {
        self.request.session == session && matches!(self.request.work, Work::Blocking { number, .. } if number == wait)
    }
}

/// The inputs of the consensus side.
#[derive(Debug)]
pub enum ConsensusInput {
    /// Time has passed; to be sent at least every `Config::tick`.
    Tick,
    /// A Raft message from a peer.
    Raft(ShardId, Box<Message>),
    /// A link to a node broke: evidence that the process died.
    LinkDown(NodeId),
    /// A node is reachable again.
    LinkUp(NodeId),
    /// A node's heartbeats have stopped, though its link may be up: the groups that it leads must tick again.
    Unreachable(NodeId),
    /// A leader asks its followers to stop ticking for groups at (term, last index).
    Hibernate(NodeId, Vec<(ShardId, u64, u64)>),
    /// Entries for the log of a shard, in order; `sequence` counts the proposals of the shard's state side.
    Propose {
        /// The shard.
        shard: ShardId,
        /// Identifies the state that the proposals were evaluated on. After a refusal, later proposals of the same epoch are refused too,
        /// because they may depend on the refused proposal.
        epoch: u64,
        /// The first proposal's sequence; the rest follow consecutively.
        sequence: u64,
        /// The term in which the proposer believes that it leads.
        term: u64,
        /// Encoded entries.
        entries: Vec<Bytes>,
        /// Their claim to the reserve of a full disk. Unless the disks are full, it is `Growth`.
        claim: Claim,
    },
    /// The write sets up to this ticket are durable.
    Persisted(u64),
    /// The state side has applied a shard up to `applied`, and has `flushed` durably in the engine.
    Applied {
        /// The shard.
        shard: ShardId,
        /// Last applied index.
        applied: u64,
        /// Last index and term the engine holds durably: the log may be truncated up to here.
        flushed: (u64, u64),
    },
    /// The state side requests a leadership confirmation (ReadIndex) for the reads that have arrived so far.
    Barrier {
        /// The shard.
        shard: ShardId,
        /// Returned in `StateEvent::BarrierPassed`.
        token: u64,
    },
    /// The state side took a snapshot that a lagging peer may fetch.
    SnapshotTaken {
        /// The shard.
        shard: ShardId,
        /// The peer.
        to: NodeId,
        /// The snapshot's position; `None` when none could be taken.
        meta: Option<Box<SnapshotMeta>>,
    },
    /// A snapshot's data is installed in the engine; the Raft message may be stepped.
    SnapshotInstalled {
        /// The shard.
        shard: ShardId,
        /// The leader's message of kind `Snapshot`.
        message: Box<Message>,
    },
    /// A peer reported how a transfer ended.
    SnapshotReported {
        /// The shard.
        shard: ShardId,
        /// The peer.
        to: NodeId,
        /// Whether the peer installed the snapshot.
        installed: bool,
    },
    /// Hand all leaderships to others and take none (drain, or a disk that stalls).
    StepDown,
    /// Leaderships may be taken again.
    Resume,
    /// The leader eligibility of a node, possibly this one, changed.
    Eligibility(NodeId, Eligibility),
    /// Transfer a shard's leadership to a node.
    Transfer(ShardId, NodeId),
    /// A new local replica, which waits for a snapshot or bootstraps its group. The state side knows it already.
    Host(Box<ReplicaBoot>),
    /// The cluster map has a new placement for a shard.
    Place(ShardId, Placement),
    /// A shard was removed: delete its replica.
    Abandon(ShardId),
    /// An operator declared the shard's majority lost for good, and chose the local replica as the recovery source (`cluster::recovery`).
    ForceSoleVoter(ShardId),
    /// The replica's data is damaged: it discards its log and state, and is rebuilt from a peer's snapshot.
    Rebuild(ShardId, String),
    /// Only the replica's applied state is damaged: it keeps its log and its vote, and asks for a snapshot.
    Quarantine(ShardId),
    /// A quarantined replica has installed a snapshot at this index, and needs `StateEvent::Replayed`.
    Repaired(ShardId, u64),
    /// This worker's log is out of free space (true), or has space again. While it is full, leaderships move to nodes with free space. If
    /// those are not a majority, leaderships stay, and writes that add data are refused.
    DiskFull(bool),
    /// The free space on this node's disk.
    Space(Space),
    /// A purge needs the shard's log truncated up to this index, however few entries that frees.
    Truncate(ShardId, u64),
}

impl ConsensusInput {
    /// Whether delivery may wait for the next input. `Applied` only frees memory and log space, and no request waits for that.
    #[must_use]
    pub fn can_wait(&self) -> bool {
        matches!(self, ConsensusInput::Applied { .. })
    }
}

/// The effects of the consensus side.
#[derive(Debug)]
pub enum ConsensusOutput {
    /// Send to a peer.
    Send(NodeId, PeerMessage),
    /// Make durable, then answer `Persisted` with this ticket or a later one. Tickets rise by one.
    Persist(u64, WriteSet),
    /// Tell the state side.
    State(StateEvent),
    /// Ask the system shard to change the cluster map. The reply is ignored.
    AdminCommand(Box<AdminCommand>),
    /// The log cannot be read, perhaps temporarily: the process must exit, and recovers from disk on restart.
    Failed(String),
}

/// Events from the consensus side to the state side.
#[derive(Debug)]
pub enum StateEvent {
    /// The role of the local replica changed.
    Role {
        /// The shard.
        shard: ShardId,
        /// The role.
        role: Role,
        /// The term.
        term: u64,
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Proposals were appended to the leader's log at consecutive indexes.
    Proposed {
        /// The shard.
        shard: ShardId,
        /// First sequence.
        sequence: u64,
        /// How many.
        count: u64,
        /// Term.
        term: u64,
        /// Index of the first.
        index: u64,
    },
    /// Proposals from this sequence on were refused, and will never be in the log.
    Refused {
        /// The shard.
        shard: ShardId,
        /// First sequence.
        sequence: u64,
        /// How many.
        count: u64,
        /// Why.
        fault: Fault,
    },
    /// Entries are committed and durable here; consecutive, each emitted once.
    Committed(ShardId, Vec<Entry>),
    /// Everything up to `index` was committed when the barrier was asked for: reads may be served once it is applied.
    BarrierPassed {
        /// The shard.
        shard: ShardId,
        /// As asked.
        token: u64,
        /// The index to wait for.
        index: u64,
    },
    /// The barrier failed, because leadership is lost or unconfirmed.
    BarrierFailed {
        /// The shard.
        shard: ShardId,
        /// As asked.
        token: u64,
    },
    /// A peer fell behind the log: take a snapshot for it.
    SnapshotWanted(ShardId, NodeId),
    /// The message that announces a snapshot taken before.
    SnapshotAnnounced(ShardId, Box<Message>),
    /// The membership in force from the entry at this index on.
    MembershipChanged(ShardId, u64, Box<Membership>),
    /// The log of the replica is damaged or lost: nothing of its state may be trusted until a snapshot is installed.
    Damaged(ShardId, String),
    /// A quarantined peer needs a snapshot, whose offer carries this message.
    RepairWanted(ShardId, Box<Message>),
    /// Redelivers all entries after this index that `Committed` has delivered.
    Replayed(ShardId, u64, Vec<Entry>),
    /// The shard's disks are full, and take only requests with at least this claim; `None` ends that.
    ClaimRequired(ShardId, Option<Claim>),
    /// Raft accepted the installed snapshot: the replica continues from it.
    SnapshotAccepted(ShardId, Box<SnapshotMeta>),
    /// The replica has left its group, and the cluster map does not place it here: it is removed.
    Released(ShardId),
}

impl StateEvent {
    /// Whether delivery may wait for the next event. A proposal's log position matters only once it has an outcome.
    #[must_use]
    pub fn can_wait(&self) -> bool {
        matches!(self, StateEvent::Proposed { .. })
    }
}

/// The inputs of the state side.
#[derive(Debug)]
pub enum StateInput<R> {
    /// Work from clients and peers, in order of arrival.
    Tasks(Vec<Task<R>>),
    /// From the consensus side.
    Event(StateEvent),
    /// Time has passed (expiry, deadlines); to be sent at least every 50 ms.
    Tick,
    /// Unblocks a blocking command, if it still waits here.
    Unblock {
        /// The shard it waits on.
        shard: ShardId,
        /// The session that sent it.
        session: SessionId,
        /// The number of the wait within that session.
        number: u64,
        /// Why.
        how: Unblock,
    },
    /// A node's link broke, or its heartbeats stopped. Replies cannot reach its clients, so their blocked commands must not consume anything.
    PeerLost(NodeId),
    /// A node is linked and reachable.
    PeerFound(NodeId),
    /// The leader eligibility of a node, possibly this one, changed.
    Eligibility(NodeId, Eligibility),
    /// The cluster version has risen.
    ClusterVersion(ClusterVersion),
    /// A new local replica.
    Host(Arc<ShardHandle>),
    /// A session ended: its watches are dropped.
    SessionClosed(SessionId),
    /// A flush of the engine finished.
    Flushed,
    /// A snapshot message (`SnapshotOffer`, `SnapshotFetch`, `SnapshotData`, `SnapshotGone`, `SnapshotDone`) from a peer.
    Snapshot(NodeId, Box<PeerMessage>),
    /// The outcome of a `StateOutput::Copy`.
    Copied(Box<Copied>),
    /// The outcome of a `StateOutput::Offload`.
    Returned(Returned<R>),
    /// A `StateOutput::Fetch` has ended.
    Fetched(Fetched),
    /// Stop accepting work, and finish pending requests.
    Drain,
}

/// The effects of the state side.
#[derive(Debug)]
pub enum StateOutput<R> {
    /// Answer a waiter.
    Reply(R, Result<Reply, Fault>),
    /// A peer's request blocks here, with no deadline. If a command is given, it replaces the original in a resend.
    Waits(R, Option<Command>),
    /// This node does not lead the shard: dispatch the task again. Nothing was proposed.
    Bounce(Task<R>, Option<NodeId>),
    /// Tell the consensus side.
    Consensus(ConsensusInput),
    /// Invalidate client-side cache entries, on this node and on nodes with tracking clients.
    Changed(Changes),
    /// Deliver to the subscribers on all nodes.
    Publish(Publication),
    /// Deliver to the subscribers on this node.
    PublishHere(Publication),
    /// Send a control message to a shard's leader. The reply is ignored.
    SendControl(ShardId, Control),
    /// The same, once this node's earlier `Publish` outputs have reached all nodes with subscribers, or after `MESSAGE_WAIT_MAX`.
    SendAfterMessages(ShardId, TransactionMessages),
    /// Run a read from its snapshot off the worker's thread, and answer the waiter.
    Read(R, Box<SnapshotRead>),
    /// The result of a consistency check: how any replicas differ, or `None` when all were compared and are equal.
    Compared(ShardId, Option<String>),
    /// Send to a peer (snapshot traffic).
    Send(NodeId, PeerMessage),
    /// Run a step of a snapshot transfer in the background, then answer `Copied`.
    Copy(Box<CopyTask>),
    /// A snapshot transfer has met an I/O error, and will be repeated. The reason is for the operator's log.
    TransferFailed(ShardId, String),
    /// Run a shard's long work off the worker's thread, then answer `Returned`.
    Offload(Offload<R>),
    /// Read from the disk off the worker's thread, then answer `Fetched`.
    Fetch(Fetch),
    /// The system shard's leader changes the map by the placement rules. The reason is for the operator's log.
    Planned(String),
    /// The system shard applied a new map.
    MapChanged(Arc<ClusterMap>),
    /// The system shard applied a change of users. This is the complete set.
    UsersChanged(Arc<Users>),
    /// The replica's data is damaged: it is quarantined and being rebuilt.
    Quarantined(ShardId, String),
    /// The engine cannot be read or written, perhaps temporarily: the process must exit, and recovers from disk on restart.
    Failed(String),
    /// A quarantined replica was rebuilt.
    Restored(ShardId),
    /// The state side has released a replica: its data may be removed.
    Released(ShardId),
}

impl<R> StateOutput<R> {
    /// Sends a message to every node in a shard's cluster map but the `own` one.
    pub(crate) fn broadcast(message: &PeerMessage, handle: &ShardHandle, own: NodeId, out: &mut Vec<StateOutput<R>>) {
        let Some(map) = handle.map() else { return };
        let peers = map.nodes.keys().map(|id| NodeId(*id)).filter(|node| *node != own);
        out.extend(peers.map(|peer| StateOutput::Send(peer, message.clone())));
    }
}

// These move through several queues for each log entry. Up to this size a move is a few instructions, and beyond it a call of
// `memcpy`, so large and rare payloads are boxed.
const _: () = {
    const MOVED_INLINE_BYTES_MAX: usize = 128;
    assert!(size_of::<ConsensusInput>() <= MOVED_INLINE_BYTES_MAX);
    assert!(size_of::<ConsensusOutput>() <= MOVED_INLINE_BYTES_MAX);
    assert!(size_of::<StateInput<u64>>() <= MOVED_INLINE_BYTES_MAX);
};
