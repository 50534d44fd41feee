//! The messages between the leaders of a transaction, as Protocol Buffers. Tags are never reused.

use bytes::Bytes;
use command::{SessionId, SlotRange};
use state::Content;
use state::cross_shard::{Key, LockSet, Needs, Page, PageRequest, Records, StagedPage, TransactionId};
use state::records::Type;
use stdx::NodeId;

/// In place of the ticket of a shard's oldest waiter, if it has none.
pub(super) const NO_WAITER: u64 = u64::MAX;

/// One round's messages from one shard to another.
#[derive(prost::Message)]
pub(super) struct Envelope {
    #[prost(uint32, tag = 1)]
    pub from: u32,
    #[prost(message, repeated, tag = 2)]
    pub messages: Vec<Message>,
    /// The sender's latest evaluation, which the recipient's later tickets exceed.
    #[prost(uint64, tag = 3)]
    pub order: u64,
}

#[derive(Clone, prost::Message)]
pub(super) struct Message {
    #[prost(message, required, tag = 1)]
    pub id: TransactionId,
    /// Numbers an attempt's `Lock`, `Read` and `Stage` messages. Their answers and `Release` repeat it.
    #[prost(uint32, tag = 2)]
    pub round: u32,
    #[prost(
        oneof = "Body",
        tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29"
    )]
    pub body: Option<Body>,
}

#[derive(Clone, prost::Oneof)]
pub(super) enum Body {
    #[prost(message, tag = 3)]
    Lock(Lock),
    #[prost(message, tag = 4)]
    Granted(Granted),
    /// The locks are taken. `Granted` follows when they are free.
    #[prost(message, tag = 5)]
    Queued(()),
    /// The grant that was to be extended is gone, or was given up because the further locks are taken.
    #[prost(message, tag = 6)]
    Lost(()),
    /// The shard has other slots than the coordinator thinks, or a restore is replacing it.
    #[prost(message, tag = 7)]
    Refused(()),
    /// Drops locks in memory, unless a later round has asked for them.
    #[prost(message, tag = 8)]
    Release(()),
    #[prost(message, tag = 9)]
    Prepare(Prepare),
    #[prost(bool, tag = 10)]
    Vote(bool),
    /// From the coordinator to itself: the decision entry is applied.
    #[prost(message, tag = 11)]
    Decided(()),
    #[prost(message, tag = 12)]
    Commit(()),
    #[prost(message, tag = 13)]
    Abort(()),
    #[prost(message, tag = 14)]
    Installed(()),
    /// A participant has held its locks for long. Says whether it has prepared.
    #[prost(bool, tag = 15)]
    Inquire(bool),
    /// A key that a blocked command waits for has changed. The message's ID numbers the wake.
    #[prost(message, tag = 16)]
    Wake(Changed),
    #[prost(message, tag = 17)]
    Unwatch(Watcher),
    /// Answers `Wake`: no command takes the turn.
    #[prost(message, tag = 18)]
    Pass(Key),
    /// In place of `Queued`: a stuck transaction holds one of the locks. Needs `Feature::NamedObstacles`.
    #[prost(message, tag = 19)]
    Stuck(Stuck),
    /// Blocked commands still wait for these keys. Needs `Feature::SubscriptionRenewals`.
    #[prost(message, tag = 20)]
    Renew(Keys),
    /// Acknowledges the `Wake` with the same ID.
    #[prost(message, tag = 21)]
    Woken(Woken),
    /// This and the following ones need `Feature::Transfers`.
    #[prost(message, tag = 22)]
    Read(Read),
    #[prost(message, tag = 23)]
    Page(Page),
    #[prost(message, tag = 24)]
    Stage(Stage),
    /// The page is applied, in the copy with this version.
    #[prost(uint64, tag = 25)]
    Staged(u64),
    /// Answers `Read` or `Stage`: the grant is gone.
    #[prost(message, tag = 26)]
    Lapsed(()),
    /// Answers `Stage`.
    #[prost(message, tag = 27)]
    DiskFull(()),
    /// Answers `Inquire`: the attempt is copying, and needs its locks beyond their time.
    #[prost(message, tag = 28)]
    Prolong(()),
    /// In place of `Queued`: a key is reserved for a blocked command, which may need any other lock of the attempt. Needs
    /// `Feature::SubscriptionRenewals`.
    #[prost(message, tag = 29)]
    Deferred(()),
}

/// A [`Key`], and what it holds now.
#[derive(Clone, prost::Message)]
pub(super) struct Changed {
    #[prost(uint32, tag = 1)]
    db: u32,
    #[prost(bytes = "bytes", tag = 2)]
    name: Bytes,
    /// The number of its type, or `ABSENT`. Earlier releases omit it.
    #[prost(uint32, optional, tag = 3)]
    kind: Option<u32>,
    /// As in [`Content`].
    #[prost(uint64, optional, tag = 4)]
    pub elements: Option<u64>,
    /// Waiters with later tickets come after those of another shard.
    #[prost(uint64, optional, tag = 5)]
    pub last_ticket: Option<u64>,
}

impl Changed {
    const ABSENT: u32 = u32::MAX;

    pub fn new(key: &Key, found: Option<Content>, last_ticket: Option<u64>) -> Changed {
        let kind = Some(found.map_or(Changed::ABSENT, |found| found.kind as u32));
        let elements = found.and_then(|found| found.elements);
        Changed { db: key.db().into(), name: key.name.clone(), kind, elements, last_ticket }
    }

    /// `None` if the key is absent, or its owner has not said.
    pub fn known_type(&self) -> Option<Type> {
        Type::of_tag(u8::try_from(self.kind?).ok()?)
    }

    pub fn key(&self) -> Key {
        Key::new(self.db as u16, &self.name)
    }

    pub fn may_hold(&self, wanted: Type) -> bool {
        self.kind.is_none_or(|kind| kind == wanted as u32)
    }

    pub fn is_absent(&self) -> bool {
        self.kind == Some(Changed::ABSENT)
    }
}

/// What a coordinator's waiters need of a key after a `Wake`.
#[derive(Clone, prost::Message)]
pub(super) struct Woken {
    #[prost(message, required, tag = 1)]
    pub key: Key,
    /// The place at which it wants another `Wake`, even if the key does not change.
    #[prost(uint64, optional, tag = 2)]
    pub next: Option<u64>,
    /// The ticket of its oldest waiter.
    #[prost(uint64, optional, tag = 3)]
    pub oldest: Option<u64>,
    #[prost(bool, tag = 4)]
    pub reads_streams: bool,
    /// Whether one reads for a consumer group.
    #[prost(bool, tag = 5)]
    pub writes: bool,
}

/// Asks for a page of a renamed collection.
#[derive(Clone, prost::Message)]
pub(super) struct Read {
    #[prost(fixed64, tag = 1)]
    pub grant: u64,
    #[prost(message, required, tag = 2)]
    pub request: PageRequest,
}

/// Adds a page to the copy of a renamed collection.
#[derive(Clone, prost::Message)]
pub(super) struct Stage {
    #[prost(fixed64, tag = 1)]
    pub grant: u64,
    #[prost(message, required, tag = 2)]
    pub page: StagedPage,
}

#[derive(Clone, prost::Message)]
pub(super) struct Keys {
    #[prost(message, repeated, tag = 1)]
    pub keys: Vec<Key>,
}

/// All transactions that are stuck at a participant.
#[derive(Clone, prost::Message)]
pub(super) struct Stuck {
    #[prost(message, repeated, tag = 1)]
    pub holders: Vec<Holder>,
}

#[derive(Clone, prost::Message)]
pub(super) struct Holder {
    #[prost(message, required, tag = 1)]
    pub id: TransactionId,
    #[prost(message, required, tag = 2)]
    pub locks: LockSet,
    /// For how long it has been prepared.
    #[prost(uint64, tag = 3)]
    pub age_ms: u64,
}

/// Asks for locks and records.
#[derive(Clone, prost::Message)]
pub(super) struct Lock {
    #[prost(message, required, tag = 1)]
    pub needs: Needs,
    #[prost(bool, tag = 2)]
    pub is_exclusive: bool,
    /// The grant that it adds to.
    #[prost(fixed64, optional, tag = 3)]
    pub extends: Option<u64>,
    /// The participant's slots in the coordinator's cluster map.
    #[prost(uint32, tag = 4)]
    pub first_slot: u32,
    #[prost(uint32, tag = 5)]
    pub last_slot: u32,
    /// The locks are dropped when this node becomes unreachable, or after this time.
    #[prost(uint64, tag = 6)]
    pub node: u64,
    #[prost(uint32, tag = 7)]
    pub hold_ms: u32,
    /// Whether the grant depends on all proposals so far, because one holds an earlier request of the same connection.
    #[prost(bool, tag = 8)]
    pub follows_proposals: bool,
    #[prost(message, optional, tag = 9)]
    pub watch: Option<Watch>,
    /// The keys whose next change is reported by `Wake`.
    #[prost(message, repeated, tag = 10)]
    pub awaited: Vec<Key>,
    /// No command that awaits them reads a stream.
    #[prost(bool, tag = 11)]
    pub awaits_only_pops: bool,
    /// The oldest ticket of its commands, if they were woken.
    #[prost(uint64, optional, tag = 12)]
    pub ticket: Option<u64>,
    /// Whether it may take keys that are reserved for a blocked command.
    #[prost(bool, tag = 13)]
    pub ignores_reservations: bool,
}

/// Registers watches under the locks, or checks them.
#[derive(Clone, prost::Message)]
pub(super) struct Watch {
    #[prost(message, required, tag = 1)]
    pub watcher: Watcher,
    #[prost(message, repeated, tag = 2)]
    pub keys: Vec<Key>,
    #[prost(bool, tag = 3)]
    pub is_check: bool,
}

/// The session under which a participant keeps watches.
#[derive(Clone, Copy, prost::Message)]
pub(super) struct Watcher {
    #[prost(uint64, tag = 1)]
    pub node: u64,
    #[prost(fixed64, tag = 2)]
    pub client: u64,
}

#[derive(Clone, prost::Message)]
pub(super) struct Granted {
    /// Random, and the same for as long as the locks are held without a gap.
    #[prost(fixed64, tag = 1)]
    pub grant: u64,
    #[prost(message, required, tag = 2)]
    pub records: Records,
    #[prost(uint64, tag = 3)]
    pub time_ms: u64,
    /// The records depend on proposals that are not applied yet. Only a logged vote shows that those have committed.
    #[prost(bool, tag = 4)]
    pub is_unapplied: bool,
    #[prost(bool, tag = 5)]
    pub is_disk_full: bool,
    /// A watched key has changed, or the watches could not be registered.
    #[prost(bool, tag = 6)]
    pub has_failed_watch: bool,
    /// The records show all changes that wakes with lower IDs report. Present if the lock awaits keys.
    #[prost(message, optional, tag = 7)]
    pub covers_wakes: Option<TransactionId>,
}

/// Asks for a vote.
#[derive(Clone, prost::Message)]
pub(super) struct Prepare {
    #[prost(fixed64, tag = 1)]
    pub grant: u64,
    /// The transaction's time.
    #[prost(uint64, tag = 2)]
    pub time_ms: u64,
    /// The encoded `Changes` for the prepare record; `None` if the transaction logs nothing.
    #[prost(bytes = "bytes", optional, tag = 3)]
    pub changes: Option<Bytes>,
    /// The ticket of the coordinator's oldest waiter for the grant's awaited keys, or `NO_WAITER`. Absent if it is not known.
    #[prost(uint64, optional, tag = 4)]
    pub oldest_waiter: Option<u64>,
}

impl Message {
    pub fn new(id: TransactionId, body: Body) -> Message {
        Message::of_round(id, 0, body)
    }

    pub fn of_round(id: TransactionId, round: u32, body: Body) -> Message {
        Message { id, round, body: Some(body) }
    }

    /// Whether its recipient may then publish for a transaction that follows those of the sender.
    pub fn may_lead_to_messages(&self) -> bool {
        matches!(self.body, Some(Body::Vote(true) | Body::Commit(())))
    }

    /// Whether handling it may take long.
    pub fn is_large(&self) -> bool {
        matches!(&self.body, Some(Body::Lock(lock)) if lock.needs.is_large())
    }
}

impl Lock {
    pub fn slots(&self) -> SlotRange {
        SlotRange { start: self.first_slot as u16, end: self.last_slot as u16 }
    }
}

impl From<Watcher> for SessionId {
    fn from(Watcher { node, client }: Watcher) -> SessionId {
        SessionId { node: NodeId(node), client }
    }
}
