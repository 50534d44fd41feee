//! A leader hibernates only when every follower has acknowledged its last entry. Otherwise a follower lags until the next write.

use super::Broken;
use cluster::PeerMessage;
use consensus::MessageKind;
use node::{ConsensusInput, ConsensusOutput};
use std::collections::BTreeMap;
use stdx::{NodeId, ShardId};

/// The highest term and index that each follower has acknowledged to one consensus side.
#[derive(Default)]
pub struct Hibernation(BTreeMap<(ShardId, NodeId), (u64, u64)>);

impl Hibernation {
    pub fn input(&mut self, input: &ConsensusInput) {
        if let ConsensusInput::Raft(shard, message) = input
            && message.kind == MessageKind::AppendResponse
            && !message.reject
        {
            let highest = self.0.entry((*shard, message.from)).or_default();
            *highest = (message.term, message.index).max(*highest);
        }
    }

    pub fn output(&self, output: &ConsensusOutput) -> Result<(), Broken> {
        let ConsensusOutput::Send(follower, PeerMessage::Hibernate { shards }) = output else { return Ok(()) };
        match shards.iter().find(|(shard, term, last)| self.0.get(&(*shard, *follower)) < Some(&(*term, *last))) {
            Some((shard, _, last)) => {
                Err(format!("{shard} hibernates before {follower} has acknowledged entry {last}"))
            }
            None => Ok(()),
        }
    }
}
