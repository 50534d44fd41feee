//! A read barrier passes only when a majority has answered a message that the leader sent after the barrier was
//! requested. An answer to an earlier message does not prove that it still leads.
//!
//! This checker observes the inputs and outputs of a consensus side. `members` decides whether the followers that
//! answered are a majority.

use super::Seen;
use consensus::MessageKind;
use node::{ConsensusInput, StateEvent};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, NodeId, ShardId};

/// The open barriers of one consensus side, by shard and token: when each was requested, and the followers that have
/// confirmed the leader since.
#[derive(Default)]
pub struct Barriers(BTreeMap<(ShardId, u64), (Mono, BTreeSet<NodeId>)>);

impl Barriers {
    /// Notes an input of the consensus side.
    pub fn input(&mut self, input: &ConsensusInput, now: Mono) {
        match input {
            ConsensusInput::Barrier { shard, token } => drop(self.0.insert((*shard, *token), (now, BTreeSet::new()))),
            ConsensusInput::Raft(shard, answer) if answer.kind == MessageKind::HeartbeatResponse => {
                self.answered(*shard, answer.from, Mono(answer.sent_at));
            }
            _ => {}
        }
    }

    /// A follower answers the heartbeat that was sent at `sent_at`.
    fn answered(&mut self, shard: ShardId, from: NodeId, sent_at: Mono) {
        for (asked, confirmed) in self.0.range_mut((shard, 0)..=(shard, u64::MAX)).map(|(_, barrier)| barrier) {
            if *asked <= sent_at {
                confirmed.insert(from);
            }
        }
    }

    /// Notes an event for the state side. For a barrier that passed, returns the followers that confirmed it.
    pub fn event(&mut self, event: &StateEvent) -> Option<Seen> {
        match event {
            StateEvent::BarrierPassed { shard, token, .. } => {
                self.0.remove(&(*shard, *token)).map(|(_, confirmed)| Seen::Confirmed(*shard, confirmed))
            }
            StateEvent::BarrierFailed { shard, token } => self.0.remove(&(*shard, *token)).and(None),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_to_what_left_later_confirm() {
        let (shard, token) = (ShardId(1), 7);
        let mut barriers = Barriers::default();
        barriers.input(&ConsensusInput::Barrier { shard, token }, Mono(10));
        barriers.answered(shard, NodeId(2), Mono(9));
        barriers.answered(shard, NodeId(3), Mono(10));
        barriers.answered(ShardId(2), NodeId(4), Mono(11));
        let seen = barriers.event(&StateEvent::BarrierPassed { shard, token, index: 1 });
        assert!(matches!(&seen, Some(Seen::Confirmed(_, by)) if by.iter().eq(&[NodeId(3)])), "{seen:?}");
    }
}
