//! A group's initial state and its output.

use crate::barrier::Barrier;
use crate::message::{Entry, HardState, Membership, Message, SnapshotMeta};
use stdx::NodeId;

/// A replica's state on disk at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The last durable hard state.
    pub hard_state: HardState,
    /// The membership in force at `applied`: that of the snapshot or initial configuration, with every membership
    /// entry up to `applied` on top.
    pub membership: Membership,
    /// Index and term after which the log begins.
    pub start: (u64, u64),
    /// Index and term of the last durable entry; `start` when the log is empty.
    pub last: (u64, u64),
    /// The state machine contains everything up to here.
    pub applied: u64,
}

impl Restored {
    /// An initial member of a group. All initial members must pass the same membership. Their log begins after a first entry that
    /// does not exist, so that a replica that joins later is sent a snapshot, and with it the membership.
    #[must_use]
    pub fn initial_member(membership: Membership) -> Restored {
        let hard_state = HardState { term: 1, vote: NodeId(0), commit: 1 };
        Restored { hard_state, membership, start: (1, 1), last: (1, 1), applied: 1 }
    }

    /// An empty replica that waits for a snapshot from a leader. It does not vote or campaign, and its responses do not count.
    /// Give it the members with `Group::introduce`.
    #[must_use]
    pub fn joining() -> Restored {
        let hard_state = HardState::default();
        Restored { hard_state, membership: Membership::default(), start: (0, 0), last: (0, 0), applied: 0 }
    }
}

/// Where a proposal was appended. Its outcome is known once `index` is committed: it succeeded if that entry has this `term`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    /// The leader's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

/// A write to make durable. Write them in the order of their numbers, each atomically: `install`, then `hard_state` and
/// `entries`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persist {
    /// To be given to `persisted`. Numbers rise.
    pub number: u64,
    /// Consecutive entries; entries from the first one's index on that were there before are replaced.
    pub entries: Vec<Entry>,
    /// The hard state, when it changed. Its commit index must be stored together with `entries`: a replica that restarts
    /// must know as committed any membership change that precedes a later one it holds.
    pub hard_state: Option<HardState>,
    /// The state machine and the log are to be replaced by this snapshot, whose data is already here. The log then
    /// begins after it. Entries emitted before and not yet applied are void. Report it persisted only when the state
    /// machine's switch is durable too: from then on everything up to its index counts as applied.
    pub install: Option<Box<SnapshotMeta>>,
}

/// Messages are boxed, because each passes through several queues.
pub type Messages = Vec<Box<Message>>;

/// How soon a follower wants its committed entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Not while its log holds further entries, whose commit will follow.
    Deferred,
    /// When it learns the commit index: with the next append, or at the leader's next tick.
    Normal,
    /// Requests wait for them, so the leader sends the commit index at once, for one more message.
    Eager,
}

/// One batch of output. All of it must be acted on.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Ready {
    /// To be sent at once: the state that they claim is durable. Any may be lost. A leader's appends are here before its own disk
    /// has the entries (Raft dissertation, 10.2.1); messages that depend on `persist` are held until `persisted`.
    pub messages: Messages,
    /// To be made durable.
    pub persist: Option<Persist>,
    /// Committed entries, each exactly once and in order. Only entries that are durable *here* are emitted, also on a leader
    /// whose followers were faster, so the state machine is never ahead of the local log.
    pub committed: Vec<Entry>,
    /// Role, term or known leader changed: publish `role`, `leader` and `lease_until` before sending `messages`.
    pub role_changed: bool,
    /// Reads that may be served once the state machine has applied the index.
    pub barriers: Vec<(Barrier, u64)>,
    /// Reads that must start again: leadership was lost.
    pub barriers_lost: Vec<Barrier>,
    /// Peers that lost their state: a snapshot in flight to one of them is void.
    pub rejoined: Vec<NodeId>,
    /// Peers that need a snapshot: answer with `provide_snapshot`. Repeated while it is not provided.
    pub snapshot_wanted: Vec<NodeId>,
    /// Unless this is set, there is no further batch before the group gets another input.
    pub may_continue: bool,
}

impl Ready {
    /// Whether every list and the persist have been taken.
    pub(crate) fn is_drained(&self) -> bool {
        let Ready { messages, persist, committed, barriers, barriers_lost, rejoined, snapshot_wanted, .. } = self;
        persist.is_none()
            && messages.len()
                + committed.len()
                + barriers.len()
                + barriers_lost.len()
                + rejoined.len()
                + snapshot_wanted.len()
                == 0
    }
}
