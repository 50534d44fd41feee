//! How far followers are behind the groups that are led here.

use super::ConsensusSide;
use stdx::{NodeId, ShardId};
use storage::Disk;

/// A follower that has not confirmed all committed entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerLag {
    /// The shard.
    pub shard: ShardId,
    /// The follower.
    pub node: NodeId,
    /// The last index that it has confirmed to this leader; 0 until it first answers.
    pub matched: u64,
    /// The leader's commit index.
    pub committed: u64,
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// The followers that are behind. It visits every group, so call it rarely.
    pub fn lagging_followers(&self) -> impl Iterator<Item = FollowerLag> + '_ {
        self.slots.iter().flat_map(|(shard, slot)| {
            let committed = slot.group.commit_index();
            let behind = slot.group.progress().into_iter().filter(move |peer| peer.matched < committed);
            behind.map(move |peer| FollowerLag { shard: *shard, node: peer.id, matched: peer.matched, committed })
        })
    }
}
