//! What the cluster map says about a shard's slots.

use cluster::{Merging, Retention, SlotRange};
use stdx::ShardId;

/// A shard's entry in the cluster map. Its own log decides which slots it actually holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// The slots that are routed to it, or will be once it is formed.
    pub slots: SlotRange,
    /// Whether it does not serve yet.
    pub forming: bool,
    /// The shard that is being split off from this one, with its slots.
    pub child: Option<(ShardId, SlotRange)>,
    /// Whether the cluster version allows splits.
    pub may_split: bool,
    /// The merge that moves all its slots to another shard.
    pub merging: Option<Merging>,
    /// The shard that is being merged into this one.
    pub absorbs: Option<Absorbed>,
    /// The number of its latest recovery from a single survivor.
    pub recovered: Option<u32>,
    /// Its retention limits as an etcd namespace.
    pub retention: Retention,
}

/// A shard that is being merged into another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Absorbed {
    /// The shard.
    pub shard: ShardId,
    /// Its slots.
    pub slots: SlotRange,
    /// The number of the merge.
    pub number: u32,
}

impl Extent {
    /// Whether the shard is on either side of a split or a merge.
    #[must_use]
    pub fn trades_slots(&self) -> bool {
        self.forming || self.child.is_some() || self.merging.is_some() || self.absorbs.is_some()
    }
}

impl Default for Extent {
    fn default() -> Extent {
        let (slots, retention) = (SlotRange::ALL, Retention::default());
        Extent {
            slots,
            forming: false,
            child: None,
            may_split: false,
            merging: None,
            absorbs: None,
            recovered: None,
            retention,
        }
    }
}
