//! Errors. Each tells the caller whether to retry, go elsewhere, or stop.

use crate::config::ConfigError;
use crate::log::LogUnavailable;
use stdx::NodeId;

/// Why a message was not processed. The replica is unharmed unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// It is addressed to another node, or claims to come from this one.
    #[error("message from {from} to {to} was delivered to {here}")]
    WrongReceiver {
        /// The sender it names.
        from: NodeId,
        /// The receiver it names.
        to: NodeId,
        /// This replica.
        here: NodeId,
    },
    /// No correct peer sends this.
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    /// A response from a node that is not a member.
    #[error("{0} is not a member of the group")]
    UnknownPeer(NodeId),
    /// This replica's disk lost entries that it acknowledged to the leader. Quarantine the replica and rebuild it from its peers.
    #[error(
        "the leader knows that this replica stored entry {expected}, but its log ends at {last}: acknowledged entries were lost"
    )]
    LogLost {
        /// The index of an acknowledged entry.
        expected: u64,
        /// The last index in the log.
        last: u64,
    },
    /// The log could not be read, and this replica has stopped participating.
    #[error("the replica is quarantined: {0}")]
    LogFault(LogUnavailable),
}

/// Why nothing was proposed. Nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Go to the leader, where it is known.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if this replica knows it.
        leader: Option<NodeId>,
    },
    /// Too many bytes are uncommitted: back off and retry.
    #[error("too much is waiting to be committed")]
    Busy,
    /// A leadership transfer is in progress: retry at the next leader.
    #[error("leadership is being transferred")]
    TransferInProgress,
    /// The entry exceeds `Config::max_uncommitted_bytes`, so a retry cannot succeed.
    #[error("the entry exceeds the limit of uncommitted bytes")]
    TooLarge,
}

/// Why the membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// As for any proposal.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// An earlier change is not applied yet, or the membership is joint: retry later.
    #[error("a membership change is in progress")]
    InProgress,
    /// The change is invalid for the current membership.
    #[error("invalid membership change: {0}")]
    Invalid(String),
    /// No majority of the current voters, or of the resulting ones, responds: retry later.
    #[error("a majority of the voters, before or after the change, does not answer")]
    NoMajority,
    /// A snapshot that includes the entry is being installed: stop applying, and discard the entries emitted before it.
    #[error("a snapshot that includes the entry is being installed")]
    Superseded,
    /// The entry is not a membership change in this crate's encoding: the log is foreign.
    #[error("the membership entry cannot be decoded")]
    Undecodable,
}

/// Why a group could not start from its restored state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The configuration is unusable.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The restored state contradicts itself: quarantine the replica.
    #[error("the restored state is inconsistent: {0}")]
    Inconsistent(String),
    /// The log could not be read: quarantine the replica if the log is damaged.
    #[error(transparent)]
    Log(#[from] LogUnavailable),
}
