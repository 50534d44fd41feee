//! The few times and numbers that every request carries in its waiter. They are the keys into the journals.

use node::Milestone;
use stdx::{Mono, NodeId, ShardId};

/// Where a request was last sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Hop {
    /// It has not left the gateway or the dispatcher.
    #[default]
    None,
    /// To a worker or a long read of this node.
    Local(Milestones),
    /// To a peer, under the dispatcher's request ID.
    Forwarded {
        /// The peer.
        node: NodeId,
        /// The shard that the request is for.
        shard: ShardId,
        /// The dispatcher's request ID.
        id: u64,
        /// When it was sent.
        sent: Mono,
    },
}

/// The progress of a request on the node that serves it. Zero stands for a step that it has not reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Milestones {
    /// The shard that it is for.
    pub shard: ShardId,
    /// When it was queued for a worker.
    pub queued: Mono,
    /// When its evaluation began.
    pub evaluating: Mono,
    /// The log entry that its reply waits for.
    pub index: u64,
    /// When its reply was released.
    pub answered: Mono,
}

impl Milestones {
    /// Those of a request that has just been queued.
    pub fn new(shard: ShardId, queued: Mono) -> Milestones {
        Milestones { shard, queued, evaluating: Mono(0), index: 0, answered: Mono(0) }
    }
}

impl Hop {
    /// Records a milestone of a local request.
    pub fn stamp(&mut self, milestone: Milestone) {
        let Hop::Local(milestones) = self else { return };
        match milestone {
            // A request whose proposal was refused is evaluated again.
            Milestone::Evaluating(now) => (milestones.evaluating, milestones.index) = (now, 0),
            Milestone::Proposed(index) => milestones.index = index,
        }
    }
}
