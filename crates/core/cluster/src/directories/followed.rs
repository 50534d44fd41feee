//! The history that a gateway follows. A gateway has no directory, but its cluster map and users belong to one side of a fork.
//!
//! Invariant: a gateway links only with peers of one history. When that history is given up, the gateway starts anew.

use super::{DirectoryRecord, Ledger};
use std::collections::BTreeMap;
use stdx::NodeId;

/// What a gateway's peers last said of their directories. A gateway keeps this in memory only.
#[derive(Clone, Debug, Default)]
pub struct Followed {
    peers: BTreeMap<u64, Ledger>,
    has_met_fork: bool,
    is_abandoned: bool,
}

/// Where a peer stands to the history that a gateway follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The gateway may link with the peer.
    Same,
    /// The peer is on another side of a fork.
    Other,
    /// A peer of this history has returned without it, so the gateway's map and users may be void.
    Abandoned,
}

impl Followed {
    /// The record of a peer's directory. An answer is judged by the record from before its handshake, so that an announcement in
    /// between does not make the answer look old.
    #[must_use]
    pub fn record_of(&self, peer: NodeId) -> Option<DirectoryRecord> {
        self.peers.get(&peer.0).map(|ledger| ledger.own.clone())
    }

    /// Keeps the record that a peer has announced, unless the peer has another directory or history by now.
    pub fn witness(&mut self, peer: NodeId, announced: DirectoryRecord) {
        if let Some(Ledger { own, .. }) = self.peers.get_mut(&peer.0)
            && announced.directory == own.directory
            && !has_broken_with(&announced, own)
        {
            *own = announced;
        }
    }

    /// Judges a peer's answer to a handshake.
    pub fn meet(&mut self, before: Option<&DirectoryRecord>, answer: &Ledger) -> Side {
        self.is_abandoned |= before.is_some_and(|before| {
            // After a fork, an operator sets aside the directories of the side that is given up.
            if before.directory == answer.own.directory {
                has_broken_with(&answer.own, before)
            } else {
                self.has_met_fork
            }
        });
        if self.is_abandoned {
            return Side::Abandoned;
        }
        if self.peers.values().any(|known| known.is_fork_of(answer)) {
            self.has_met_fork = true;
            return Side::Other;
        }
        self.peers.insert(answer.node, answer.clone());
        Side::Same
    }
}

/// Whether a directory lacks votes of its `earlier` record, or was accepted as a rollback since.
fn has_broken_with(record: &DirectoryRecord, earlier: &DirectoryRecord) -> bool {
    record.base != earlier.base || record.is_old_copy_of(earlier)
}
