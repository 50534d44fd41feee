//! Messages and log entries of one group as plain values, free of any codec. The peer protocol encodes them.

use bytes::Bytes;
use stdx::NodeId;
use stdx::codec::{DecodeError, Put, Reader};

/// What an entry carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryKind {
    /// Opaque bytes of the state machine. Empty for the group's own entries: a new leader's no-op, and the marks used to rebuild
    /// a replica that lost its disk.
    Normal,
    /// A membership change, in this crate's own encoding.
    Membership,
}

/// One log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: u64,
    /// Its position, from 1.
    pub index: u64,
    /// The kind of payload.
    pub kind: EntryKind,
    /// The payload.
    pub data: Bytes,
}

/// The Raft state that must survive a restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    /// The latest term seen.
    pub term: u64,
    /// The candidate that this replica voted for in `term`; `NodeId(0)` for none.
    pub vote: NodeId,
    /// The highest index known to be committed (an optimisation: it may lag).
    pub commit: u64,
}

/// Membership: voters and learners, both halves of a joint configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    /// Replicas that vote.
    pub voters: Vec<NodeId>,
    /// Replicas that only follow.
    pub learners: Vec<NodeId>,
    /// The outgoing voters while a joint configuration is in force.
    pub voters_outgoing: Vec<NodeId>,
    /// Voters that become learners when the joint configuration is left.
    pub learners_next: Vec<NodeId>,
    /// Whether a joint configuration is left automatically.
    pub auto_leave: bool,
}

impl Membership {
    /// The bytes kept with the applied state: four lists of node ids, then the flag.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for list in [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next] {
            out.put_varint(list.len() as u64);
            list.iter().for_each(|id| out.put_varint(id.0));
        }
        out.put_u8(u8::from(self.auto_leave));
        out.into()
    }

    /// Reads what `encode` wrote.
    ///
    /// # Errors
    /// On anything else.
    pub fn decode(bytes: Bytes) -> Result<Membership, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut list = || {
            let n = r.varint()?;
            (0..n).map(|_| r.varint().map(NodeId)).collect::<Result<Vec<_>, _>>()
        };
        let (voters, learners, voters_outgoing, learners_next) = (list()?, list()?, list()?, list()?);
        let auto_leave = r.u8()? != 0;
        r.finish()?;
        Ok(Membership { voters, learners, voters_outgoing, learners_next, auto_leave })
    }
}

/// The log position and membership of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotMeta {
    /// The last entry it includes.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The membership in force at `index`.
    pub membership: Membership,
}

/// The kinds of message. Values are wire tags: never reuse one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[repr(u8)]
pub enum MessageKind {
    /// Entries to append (or an empty probe).
    Append = 1,
    /// Answer to `Append`.
    AppendResponse = 2,
    /// A candidate asks for a vote.
    RequestVote = 3,
    /// Answer to `RequestVote`.
    RequestVoteResponse = 4,
    /// The metadata of a snapshot, whose data travels outside Raft.
    Snapshot = 5,
    /// The leader is alive.
    Heartbeat = 6,
    /// Answer to `Heartbeat`.
    HeartbeatResponse = 7,
    /// "Campaign at once": leadership is being transferred to the receiver.
    TimeoutNow = 8,
    /// "Would you vote for me?", without raising the term.
    RequestPreVote = 9,
    /// Answer to `RequestPreVote`.
    RequestPreVoteResponse = 10,
    /// A follower asks its leader to hand leadership to it.
    TransferLeader = 11,
    /// The sender is empty: the leader must discard its earlier acknowledgements and send a snapshot. `context` is the sender's
    /// incarnation, which that `Snapshot` repeats.
    Joining = 12,
    /// The sender hears from no leader and is placed elsewhere, and asks whether it is still a member. `context` is the request
    /// ID.
    Leaving = 13,
    /// The leader's answer to `Leaving`: the receiver is not a member. `context` repeats the request ID.
    Released = 14,
    /// The sender's state machine is damaged and its log is intact: it needs a snapshot, and must not be handed leadership. The
    /// leader's offer of that snapshot carries a message of this kind, which is never stepped.
    Repair = 15,
}

/// Size of `Message::context` when it holds an incarnation or the ID of a `Leaving` request.
pub(crate) const CONTEXT_BYTES: usize = 8;

/// One message between two replicas of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The kind.
    pub kind: MessageKind,
    /// Sender.
    pub from: NodeId,
    /// Receiver.
    pub to: NodeId,
    /// The sender's term (or the prospective one, for a pre-vote).
    pub term: u64,
    /// Term of the entry at `index`.
    pub log_term: u64,
    /// The log index that the message refers to. In a `Heartbeat`: the first index that some member lacks, or 0 if not reported.
    pub index: u64,
    /// The sender's commit index.
    pub commit: u64,
    /// Term of the entry at `commit`, where the kind carries it.
    pub commit_term: u64,
    /// Entries of an `Append`, consecutive from `index + 1`.
    pub entries: Vec<Entry>,
    /// The metadata of a `Snapshot`. Boxed, because few messages have one.
    pub snapshot: Option<Box<SnapshotMeta>>,
    /// Whether a request was refused.
    pub reject: bool,
    /// With a rejection: the index at which the sender's log may match.
    pub reject_hint: u64,
    /// A request ID that the answer repeats (read barriers, transfer, leaving), or the incarnation of a joining replica.
    pub context: Bytes,
    /// From a candidate: its priority. From a leader: the vote guard that it asks for, in
    /// milliseconds. From a follower: 1 if it is eager for the commit index.
    pub priority: i64,
    /// The leader's monotonic clock at sending, echoed unchanged by the answer. Leases are measured from it. 0 = none.
    pub sent_at: u64,
    /// From a leader or a candidate: the two are the only voters, so every quorum with the receiver included the sender. Set
    /// while the receiver may be joining.
    pub pair: bool,
}

impl Message {
    /// A message with only its kind, addresses and term.
    #[must_use]
    pub fn new(kind: MessageKind, from: NodeId, to: NodeId, term: u64) -> Message {
        Message {
            kind,
            from,
            to,
            term,
            log_term: 0,
            index: 0,
            commit: 0,
            commit_term: 0,
            entries: Vec::new(),
            snapshot: None,
            reject: false,
            reject_hint: 0,
            context: Bytes::new(),
            priority: 0,
            sent_at: 0,
            pair: false,
        }
    }

    /// A message of a kind that this crate adds to Raft. It carries no log position.
    pub(crate) fn with_context(kind: MessageKind, from: NodeId, to: NodeId, term: u64, context: Bytes) -> Message {
        Message { context, ..Message::new(kind, from, to, term) }
    }
}
