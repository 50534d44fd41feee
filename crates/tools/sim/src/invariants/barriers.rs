//! A read barrier passes only when a majority has answered to something that the leader sent after the barrier was asked for. An answer
//! to anything earlier says nothing about who leads since.
//!
//! This looks at what goes into a consensus side and what comes out; whether those who answered are a majority is for `members` to say.

use super::Seen;
use consensus::MessageKind;
use node::{ConsensusInput, StateEvent};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, NodeId, ShardId};

/// The open barriers of one consensus side by shard and token: when each was asked for, and who has confirmed the leader since.
#[derive(Default)]
pub struct Barriers(BTreeMap<(ShardId, u64), (Mono, BTreeSet<NodeId>)>);

impl Barriers {
    /// The consensus side is given something.
    pub fn input(&mut self, input: &ConsensusInput, now: Mono) {
        match input {
            ConsensusInput::Barrier { shard, token } => drop(self.0.insert((*shard, *token), (now, BTreeSet::new()))),
            ConsensusInput::Raft(shard, answer) if answer.kind == MessageKind::HeartbeatResponse => {
                self.answered(*shard, answer.from, Mono(answer.sent_at));
            }
            _ => {}
        }
    }

    /// A follower answers to what left at this time.
    fn answered(&mut self, shard: ShardId, from: NodeId, sent_at: Mono) {
        for (asked, confirmed) in self.0.range_mut((shard, 0)..=(shard, u64::MAX)).map(|(_, barrier)| barrier) {
            if *asked <= sent_at {
                confirmed.insert(from);
            }
        }
    }

    /// It tells the state side something. Of a barrier that passed: who had confirmed.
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
