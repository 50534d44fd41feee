//! A replica must not vote twice in a term. That seldom elects two leaders, so these rules find its causes:
//!
//! - A vote is durable before it leaves.
//! - A restart keeps the durable term and vote, unless the log's last write was damaged: see the [atlas](crate::atlas).
//! - A replica that has lost its log votes only for the other voter of a pair.

use super::{Broken, Recoveries};
use consensus::{Message, MessageKind};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{NodeId, ShardId};
use storage::log::{Record, WriteSet};

/// A term, and the vote in it (0 for none).
pub type Ballot = (u64, u64);

/// What each replica has promised.
#[derive(Default)]
pub struct Votes {
    synced: BTreeMap<(ShardId, NodeId), Ballot>,
    /// The ballots at the latest start, which may be from a write that was under way at a crash.
    recovered: BTreeMap<(ShardId, NodeId), Ballot>,
    /// The candidates that have asked a voter as the other one of a pair, with that voter.
    pairs: BTreeSet<(ShardId, NodeId, NodeId)>,
}

impl Votes {
    /// These changes were synced.
    pub fn durable(&mut self, node: NodeId, set: &WriteSet) {
        for record in &set.records {
            match record {
                Record::HardState { shard, state } => {
                    self.synced.insert((*shard, node), (state.term, state.vote));
                }
                Record::Remove { shard } => _ = self.synced.remove(&(*shard, node)),
                Record::Entries { .. } | Record::Start { .. } => {}
            }
        }
    }

    /// The node may have lost its latest ballots unnoticed.
    pub fn forget(&mut self, node: NodeId) {
        self.synced.retain(|(_, holder), _| *holder != node);
    }

    /// A process has started. Only a quarantined replica may have lost its ballot.
    pub fn recovered(&mut self, node: NodeId, found: &Recoveries) -> Result<(), Broken> {
        for replica in &found.replicas {
            let (shard, (term, vote)) = (replica.shard, replica.ballot);
            self.recovered.insert((shard, node), replica.ballot);
            if replica.quarantined {
                self.synced.remove(&(shard, node));
            }
            let Some(&(old_term, old_vote)) = self.synced.get(&(shard, node)) else { continue };
            // A write that was under way at the crash may have added a later term, or the first vote of this one.
            if term < old_term || (term == old_term && old_vote != 0 && vote != old_vote) {
                return Err(format!(
                    "{node} restarts {shard} with vote {vote} in term {term}; vote {old_vote} in term {old_term} was durable"
                ));
            }
        }
        Ok(())
    }

    /// A message leaves a replica, whose durable log ends at `last`.
    pub fn sent(&mut self, shard: ShardId, message: &Message, last: impl FnOnce() -> u64) -> Result<(), Broken> {
        let Message { kind, from, to, term, reject, pair, .. } = *message;
        if kind == MessageKind::RequestVote && pair {
            self.pairs.insert((shard, from, to));
        }
        if kind != MessageKind::RequestVoteResponse || reject {
            return Ok(());
        }
        if last() == 0 && !self.pairs.contains(&(shard, to, from)) {
            return Err(format!("{from} votes for {to} in {shard}, although it has lost its log"));
        }
        if !self.is_durable(shard, from, (term, to.0)) {
            return Err(format!("{from} sends its vote for {to} in term {term} of {shard} before it is durable"));
        }
        Ok(())
    }

    /// Whether a replica has synced this ballot or a later term. Without any record of it, that is assumed.
    fn is_durable(&self, shard: ShardId, node: NodeId, ballot: Ballot) -> bool {
        let covers = |known: &Ballot| *known == ballot || known.0 > ballot.0;
        self.synced.get(&(shard, node)).is_none_or(covers) || self.recovered.get(&(shard, node)).is_some_and(covers)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Recovery;
    use super::*;
    use storage::log::HardState;

    #[test]
    fn only_a_quarantined_replica_may_lose_its_term_or_vote() {
        let restart = |(term, vote), ballot, quarantined| {
            let (mut votes, shard) = (Votes::default(), ShardId(1));
            let state = HardState { term, vote, commit: 0 };
            votes.durable(NodeId(1), &WriteSet { records: vec![Record::HardState { shard, state }] });
            let replica = Recovery::empty(shard, ballot, quarantined);
            votes.recovered(NodeId(1), &Recoveries { replicas: vec![replica], damage: Vec::new() }).is_ok()
        };
        assert!(restart((3, 2), (3, 2), false) && restart((3, 2), (4, 0), false) && restart((3, 0), (3, 2), false));
        assert!(!restart((3, 2), (3, 0), false) && !restart((3, 2), (3, 1), false) && !restart((3, 0), (2, 0), false));
        assert!(restart((3, 2), (0, 0), true));
    }
}
