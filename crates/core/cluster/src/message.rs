//! The messages between nodes. The encoding lives in `protocol::peer`.

use crate::{ClientMessage, ClusterMap, HealthSample, NamespaceId, Request};
use bytes::Bytes;
use command::{ChangedKeys, Command, Fault, Reply, SessionId};
use consensus::{Message, SnapshotMeta};
use std::sync::Arc;
use stdx::{NodeId, ShardId};

/// The answer to a forwarded request.
#[derive(Clone, Debug)]
pub enum ForwardedReply {
    /// It was carried out. The reply reflects no entry after this log index, which is 0 from a release that does not report it.
    Done(Reply, u64),
    /// It failed, or its outcome is unknown.
    Failed(Fault),
    /// An interim reply: the command blocks, for up to its own timeout. If it is later sent elsewhere, it must be sent as this
    /// command, if one is given.
    Waits(Option<Command>),
}

/// Why a blocked command ends early.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Unblock {
    /// The client has disconnected, and will not read the reply.
    Gone = 1,
    /// CLIENT UNBLOCK, as a timeout.
    Timeout = 2,
    /// CLIENT UNBLOCK with an error.
    Error = 3,
    /// The client's node is shutting down.
    Forced = 4,
}

impl Unblock {
    /// The value with this number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Unblock> {
        [Unblock::Gone, Unblock::Timeout, Unblock::Error, Unblock::Forced].into_iter().find(|u| *u as u8 == number)
    }

    /// The reply to the client.
    ///
    /// # Errors
    /// The fault, when the node and not a client ends the wait.
    pub fn answer(self) -> Result<Reply, Fault> {
        match self {
            Unblock::Timeout => Ok(Reply::NullArray),
            Unblock::Error => Ok(Reply::error("UNBLOCKED client unblocked via CLIENT UNBLOCK")),
            Unblock::Gone | Unblock::Forced => Err(Fault::Unblocked),
        }
    }
}

/// Names one snapshot of one shard on the node that offers it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SnapshotId(pub u64);

/// A run of a snapshot's pairs in key order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotChunk {
    /// Keys and values.
    pub pairs: Vec<(Bytes, Bytes)>,
    /// CRC-32C over all pairs (key length, key, value length, value), checked before anything is written.
    pub checksum: u32,
    /// Whether nothing follows.
    pub last: bool,
}

impl SnapshotChunk {
    /// Asks whether the receiver still has the transfer. Receivers that do not know probes write nothing for it.
    pub const PROBE: SnapshotChunk = SnapshotChunk { pairs: Vec::new(), checksum: 0, last: false };

    /// Whether this is `PROBE`. Any other chunk has pairs, or is the last.
    #[must_use]
    pub fn is_probe(&self) -> bool {
        self.pairs.is_empty() && !self.last
    }
}

/// Whether a node can lead shards.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Eligibility {
    /// It can.
    #[default]
    Eligible,
    /// Its disk has no free space for entries: it should not lead, and soon cannot follow either.
    Full,
    /// It is shutting down, and should not lead. Earlier releases send this for every reason.
    Ineligible,
    /// A write to its log has stalled: it should not lead.
    Stalled,
    /// It is slow or partially partitioned: other nodes should lead if they can.
    Impaired,
}

/// A pub/sub message on its way to subscribers. It is delivered at most once and never stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publication {
    /// The channel's namespace.
    pub namespace: NamespaceId,
    /// Whether it is for a shard channel, whose names are apart from those of other channels.
    pub sharded: bool,
    /// The channel.
    pub channel: Bytes,
    /// The message.
    pub payload: Bytes,
}

impl Publication {
    /// A copy for each other site that listens. It is sent like any message, and so arrives at most once.
    pub fn for_other_sites(&self, map: &ClusterMap) -> impl Iterator<Item = Publication> {
        map.listening_sites(self.namespace).map(|namespace| Publication { namespace, ..self.clone() })
    }
}

/// The latest state of CLIENT PAUSE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pause {
    /// The namespace whose clients wait. `None` stands for both `default` and `cluster`.
    pub namespace: Option<NamespaceId>,
    /// The pause with the higher stamp wins.
    pub stamp: u64,
    /// Whether reads are paused too.
    pub everything: bool,
    /// The remaining milliseconds, from receipt; 0 ends the pause.
    pub left_ms: u64,
}

/// Changed keys, for invalidating client-side cache entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changes {
    /// The keys' namespace.
    pub namespace: NamespaceId,
    /// The keys. A list is never empty.
    pub keys: ChangedKeys,
}

/// The clocks of a heartbeat's sender, in microseconds since the epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Clocks {
    /// The wall clock of its machine.
    pub machine_us: u64,
    /// Its cluster time; `None` until it has synchronised.
    pub cluster_us: Option<u64>,
}

/// The part of a heartbeat that lets the receiver's replicas serve bounded reads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReadMarks {
    /// Shards that the sender leads under a valid lease, with their applied index. Each covers every write that was acknowledged when the
    /// receiver sent the heartbeat that this one echoes.
    pub applied: Vec<(ShardId, u64)>,
    /// Shards that the receiver leads and the sender serves bounded reads of. They must not hibernate, because that ends their lease.
    pub wanted: Vec<ShardId>,
}

/// A message between two nodes. Links may lose messages when they break; nothing relies on delivery.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    /// A Raft message of one shard.
    Raft {
        /// The group.
        shard: ShardId,
        /// The message.
        message: Box<Message>,
    },
    /// Sent both ways at the heartbeat interval: "I am alive, and these are the shards I lead, in these terms".
    Liveness {
        /// The sender's monotonic clock, echoed by the answer.
        sent_at: u64,
        /// The receiver's latest `sent_at` as seen here; 0 before the first.
        echo: u64,
        /// Shards led by the sender, with their terms; only when it changed or once in a while (`full`).
        leading: Vec<(ShardId, u64)>,
        /// Whether `leading` is the complete list.
        full: bool,
        /// Version of the sender's cluster map.
        map_version: u64,
        /// Version of the sender's users.
        users_version: u64,
        /// Whether the sender can lead.
        eligibility: Eligibility,
        /// Microseconds that the sender held `echo` before this message; `None` if it does not report that.
        held_us: Option<u64>,
        /// The sender's recent measurements; `None` if it does not report them.
        health_sample: Option<Arc<HealthSample>>,
        /// Whether the receiver keeps the sender's previous `HealthSample::reaches`. The list is then empty on the wire. Below protocol
        /// version 4 the list is always sent, and this arrives as false.
        omits_round_trips: bool,
        /// What bounded reads rest on.
        marks: Box<ReadMarks>,
        /// `None` below protocol version 5.
        clocks: Option<Clocks>,
    },
    /// "All your replicas of these groups match mine: let us stop ticking until one of us fails or something happens."
    Hibernate {
        /// Groups with the leader's term and last index.
        shards: Vec<(ShardId, u64, u64)>,
    },
    /// The state of the sender's data directory. It is the first message of a link, and is repeated when it changes.
    Directory {
        /// An encoded [`crate::directories::DirectoryRecord`].
        record: Bytes,
    },
    /// Asks the receiver for its cluster map.
    MapWanted,
    /// A cluster map, JSON.
    Map {
        /// The encoded map.
        json: Bytes,
    },
    /// Asks for a `MapDelta`, or for the whole map if the receiver cannot make one. Below protocol version 4 it arrives as `MapWanted`.
    MapDeltaWanted {
        /// The version of the sender's map.
        since: u64,
    },
    /// The answer to `MapDeltaWanted`.
    MapDelta {
        /// An encoded [`crate::MapDelta`].
        json: Bytes,
    },
    /// Asks the receiver for the users it knows.
    UsersWanted,
    /// All users, as `access::Users` encodes them.
    Users {
        /// The encoded users.
        encoded: Bytes,
    },
    /// Work for a shard the receiver is believed to lead.
    Forward {
        /// Chosen by the sender, returned in the answer.
        id: u64,
        /// The work.
        request: Box<Request>,
    },
    /// A `Forward` from a later release, whose work this release cannot decode. Its sender still needs an answer.
    UnknownRequest {
        /// As in the request.
        id: u64,
    },
    /// The answer to `Forward`.
    ForwardReply {
        /// As in the request.
        id: u64,
        /// The outcome.
        outcome: ForwardedReply,
    },
    /// A long script holds a shard that the sender leads, so its answers are late. Not sent below protocol version 5.
    ScriptRunning {
        /// The shard.
        shard: ShardId,
    },
    /// Transactions or scripts publish at a shard of a grown namespace that the sender leads. Needs `Feature::TransactionalMessages`.
    Publishing {
        /// The shard.
        shard: ShardId,
    },
    /// Drops the watches of a closed connection.
    SessionClosed {
        /// The session.
        session: SessionId,
    },
    /// Ends a session's blocked command, if it is still blocked.
    Unblock {
        /// The shard it waits on.
        shard: ShardId,
        /// The session.
        session: SessionId,
        /// The number of the blocked command (`Work::Blocking`).
        number: u64,
        /// Why.
        how: Unblock,
    },
    /// For the subscribers on the receiver.
    Publish(Publication),
    /// Applies the sender's CLIENT PAUSE on the receiver.
    Pause(Pause),
    /// The sender has tracking clients, and subscribes to the changed keys of the shards that the receiver leads.
    TrackingOn,
    /// Ends `TrackingOn`: the sender has no tracking clients left.
    TrackingOff,
    /// Changed keys, for a node that sent `TrackingOn`.
    Changed(Changes),
    /// An encoded `backup::Message`.
    Backup(Bytes),
    /// A message about Redis clients or settings.
    Clients(ClientMessage),
    /// "You fell behind my log: fetch this snapshot." The Raft message is to be stepped once the data is here.
    SnapshotOffer {
        /// The group.
        shard: ShardId,
        /// The snapshot on the sender.
        id: SnapshotId,
        /// Its log position and membership.
        meta: Box<SnapshotMeta>,
        /// The shard's time stamp at `meta.index`, in wall-clock milliseconds.
        stamp_ms: u64,
        /// The Raft message of kind `Snapshot`.
        message: Box<Message>,
    },
    /// Asks for the pairs that follow `after`; sent again after a break: this is how a transfer resumes.
    SnapshotFetch {
        /// The group.
        shard: ShardId,
        /// The snapshot.
        id: SnapshotId,
        /// The last key received; `None` for the beginning.
        after: Option<Bytes>,
        /// Bytes the answer should not exceed (one pair may).
        max_bytes: u32,
    },
    /// Pairs of a snapshot.
    SnapshotData {
        /// The group.
        shard: ShardId,
        /// The snapshot.
        id: SnapshotId,
        /// As asked.
        after: Option<Bytes>,
        /// The pairs.
        chunk: SnapshotChunk,
    },
    /// The snapshot is not held any more; a fresh offer will come.
    SnapshotGone {
        /// The group.
        shard: ShardId,
        /// The snapshot.
        id: SnapshotId,
    },
    /// The receiver of an offer reports the outcome.
    SnapshotDone {
        /// The group.
        shard: ShardId,
        /// The snapshot.
        id: SnapshotId,
        /// The reporting node.
        node: NodeId,
        /// Whether it was installed.
        installed: bool,
    },
}
