//! A restart keeps each replica's durable term and vote. A replica that lost them could vote twice in a term, which
//! seldom elects two leaders, so this rule finds the loss where it happens.

use super::{Broken, Recoveries};
use std::collections::BTreeMap;
use stdx::{NodeId, ShardId};
use storage::log::{Record, WriteSet};

/// A term, and the vote in it (0 for none).
pub type Ballot = (u64, u64);

/// The durable ballot of each replica.
#[derive(Default)]
pub struct Votes(BTreeMap<(ShardId, NodeId), Ballot>);

impl Votes {
    /// These changes were synced.
    pub fn durable(&mut self, node: NodeId, set: &WriteSet) {
        for record in &set.records {
            match record {
                Record::HardState { shard, state } => drop(self.0.insert((*shard, node), (state.term, state.vote))),
                Record::Remove { shard } => drop(self.0.remove(&(*shard, node))),
                Record::Entries { .. } | Record::Start { .. } => {}
            }
        }
    }

    /// A process has started. Only a quarantined replica may have lost its ballot.
    pub fn recovered(&mut self, node: NodeId, found: &Recoveries) -> Result<(), Broken> {
        for replica in &found.replicas {
            let (shard, (term, vote)) = (replica.shard, replica.ballot);
            if replica.quarantined {
                self.0.remove(&(shard, node));
            }
            let Some(&(old_term, old_vote)) = self.0.get(&(shard, node)) else { continue };
            // A write that was under way at the crash may have added a later term, or the first vote of this one.
            if term < old_term || (term == old_term && old_vote != 0 && vote != old_vote) {
                return Err(format!(
                    "{node} restarts {shard} with vote {vote} in term {term}; vote {old_vote} in term {old_term} was durable"
                ));
            }
        }
        Ok(())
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
