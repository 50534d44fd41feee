//! The lineage of data directories: which directory of a node is its current one, and whether two nodes share one history.
//!
//! Raft is safe only if a replica remembers its votes and acknowledgements. A copy of a data directory has forgotten the later ones,
//! and a directory that was replaced has missed those of its replacement. A node cannot notice either alone, so its peers are witnesses:
//!
//! ```text
//!   a node votes ─▶ its lineage advances, durably ─▶ it announces its `DirectoryRecord` ─▶ each peer keeps that in its `Ledger`
//!   a handshake ─▶ the answer has the peer's `Ledger` ─▶ `Ledger::judge` at a start, `Ledger::meet` for a link
//! ```
//!
//! "Vote" stands for every binding Raft message: votes, appends, their acknowledgements, and snapshots.
//!
//! Invariants:
//! - A record is announced only once it is durable, so no witness is ahead of a node's current directory.
//! - A ledger has only what the peers themselves sent. The witnesses of an abandoned history go with its directories.
//! - Only votes count. A directory or a copy that never voted outdates nothing.
//! - A directory that leaves its side of a fork takes nothing along but the only replicas of shards from before the fork.
//!
//! Not here: two live processes of one node, and peers that keep no ledger (`identity`).

mod followed;
mod record;
mod refusal;
mod shards;
#[cfg(test)]
mod tests;
mod verdict;

pub use followed::{Followed, Side};
pub use record::{DirectoryRecord, Shards};
pub use refusal::Outdated;
pub use verdict::{Meeting, PeerMaps, Return, Testimony, Verdict};

use crate::map::ClusterMap;
use consensus::{Message, MessageKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{NodeId, ShardId, WallMs};

/// The most directories that a ledger keeps of one peer.
const DIRECTORIES_MAX: usize = 4;

/// Whether a Raft message makes a promise, or follows from one. Pre-votes and heartbeats need no durable state.
#[must_use]
pub fn is_vote(message: &Message) -> bool {
    use MessageKind::{Append, AppendResponse, RequestVoteResponse, Snapshot};
    matches!(message.kind, Append | AppendResponse | RequestVoteResponse | Snapshot)
}

/// What a node knows of its own data directory, and of those that its peers have run with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ledger {
    node: u64,
    own: DirectoryRecord,
    /// By peer. The directory that announced itself last is at the end.
    seen: BTreeMap<u64, Vec<DirectoryRecord>>,
    /// The peers that were on another side of a fork when they last answered.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    forked: BTreeSet<u64>,
    /// The votes since the last `advanced`.
    #[serde(skip)]
    unsaved: Votes,
    /// Whether anything has changed since the last `advanced`.
    #[serde(skip)]
    is_dirty: bool,
}

/// The kinds of shards in which a node has voted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
enum Votes {
    #[default]
    None,
    /// Only in sites, whose rollbacks merge without loss.
    Sites,
    Strong,
}

impl Votes {
    fn of(map: &ClusterMap, shard: ShardId) -> Votes {
        let is_site = map.shards.get(&shard.0).is_some_and(|record| map.site(record.namespace).is_some());
        if is_site { Votes::Sites } else { Votes::Strong }
    }
}

impl Ledger {
    /// The ledger of a directory that has none yet. `replicas` are the shards in which it may have voted.
    #[must_use]
    pub fn new(node: NodeId, directory: u64, joined: u64, replicas: Shards) -> Ledger {
        let own = DirectoryRecord::new(directory, joined, replicas);
        let (seen, forked) = (BTreeMap::new(), BTreeSet::new());
        Ledger { node: node.0, own, seen, forked, unsaved: Votes::None, is_dirty: false }
    }

    /// The record of this node's directory.
    #[must_use]
    pub fn own(&self) -> &DirectoryRecord {
        &self.own
    }

    /// The ledger with which a process begins: a new epoch, at the next position. It takes effect by `confirm`.
    #[must_use]
    pub fn begun(&mut self, epoch: u64) -> Ledger {
        self.own.lineage.begin_epoch(epoch);
        let mut next = self.clone();
        next.own.advance(Votes::None);
        next
    }

    /// The ledger to save next, if anything has changed. It takes effect by `confirm`.
    #[must_use]
    pub fn advanced(&mut self, now: WallMs) -> Option<Ledger> {
        let votes = std::mem::take(&mut self.unsaved);
        if !std::mem::take(&mut self.is_dirty) {
            return None;
        }
        let mut next = self.clone();
        if votes != Votes::None {
            next.own.advance(votes);
            next.own.used_ms = now.0;
        }
        Some(next)
    }

    /// Takes the lineage of a ledger that is durable by now. From here on `own` may be announced with it.
    pub fn confirm(&mut self, saved: &Ledger) {
        assert!(saved.own.lineage.compare(&self.own.lineage).is_included(), "a saved ledger continues this one");
        (self.own.lineage, self.own.used_ms) = (saved.own.lineage.clone(), saved.own.used_ms);
        self.own.merge_votes(&saved.own);
    }

    /// Notes that the result of `advanced` could not be saved.
    pub fn retry(&mut self) {
        self.is_dirty = true;
    }

    /// Notes a vote that a peer has sent; without a peer, a write to a shard that has no other replica.
    pub fn note_vote(&mut self, peer: Option<NodeId>, shard: ShardId, map: &ClusterMap) {
        let votes = Votes::of(map, shard);
        (self.unsaved, self.is_dirty) = (self.unsaved.max(votes), true);
        self.own.note(votes);
        // The peer may stop before it announces this itself.
        if let Some(theirs) = peer.and_then(|peer| self.seen.get_mut(&peer.0)?.last_mut()) {
            theirs.note(votes);
            theirs.replicas.insert(shard.0);
        }
    }

    /// Notes which of the replicas that the map places here are intact, and drops the nodes that have left.
    pub fn review(&mut self, map: &ClusterMap, is_intact: impl Fn(ShardId) -> bool) {
        let peers = self.seen.len();
        self.seen.retain(|node, _| map.nodes.contains_key(node));
        self.forked.retain(|node| map.nodes.contains_key(node));
        self.is_dirty |= self.seen.len() != peers;
        let Shards::Only(before) = &self.own.replicas else { return };
        let hosted = || map.shards.keys().map(|shard| ShardId(*shard)).filter(|id| map.hosts(NodeId(self.node), *id));
        let replicas = if hosted().all(&is_intact) {
            Shards::All
        } else {
            Shards::Only(hosted().filter(|id| is_intact(*id)).map(|id| id.0).chain(before.iter().copied()).collect())
        };
        self.is_dirty |= replicas != self.own.replicas;
        self.own.replicas = replicas;
    }

    /// Keeps the record that a peer has announced on its link.
    pub fn witness(&mut self, peer: NodeId, mut announced: DirectoryRecord) {
        let records = self.seen.entry(peer.0).or_default();
        if let Some(at) = records.iter().position(|known| known.directory == announced.directory) {
            announced.succeed(&records.remove(at));
        }
        records.push(announced);
        if records.len() > DIRECTORIES_MAX {
            let earlier = records[..DIRECTORIES_MAX].iter().enumerate();
            let least = earlier.min_by_key(|(_, record)| (!record.replicas.is_empty(), record.joined));
            records.remove(least.map_or(0, |(at, _)| at));
        }
        self.is_dirty = true;
    }

    /// Notes whether a peer's answer has shown it on another side of a fork.
    pub fn note_side(&mut self, peer: &Ledger, is_forked: bool) {
        self.is_dirty |= if is_forked { self.forked.insert(peer.node) } else { self.forked.remove(&peer.node) };
    }

    /// Whether a peer was on another side of a fork when it last answered.
    #[must_use]
    pub fn was_forked(&self, peer: NodeId) -> bool {
        self.forked.contains(&peer.0)
    }

    /// This ledger with the own record of a later state. Peers are judged by what was known before a handshake, and this node by what it
    /// is afterwards, so that an announcement in between makes neither look outdated.
    #[must_use]
    pub fn with_own(self, own: DirectoryRecord) -> Ledger {
        Ledger { own, ..self }
    }

    /// What this ledger has of a node's directories.
    fn records_of(&self, node: u64) -> &[DirectoryRecord] {
        if node == self.node {
            std::slice::from_ref(&self.own)
        } else {
            self.seen.get(&node).map_or(&[], Vec::as_slice)
        }
    }

    /// The form in `lineage.json` and in handshakes.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a ledger has only numbers")
    }

    /// Reads what `to_json` wrote.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn from_json(json: &[u8]) -> Result<Ledger, String> {
        serde_json::from_slice(json).map_err(|error| error.to_string())
    }
}
