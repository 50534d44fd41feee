//! Merging a shard into its neighbour, as the cluster map records it.
//!
//! ```text
//!   Merge ─▶ the shard is merging ─┬─ its log: it owns no slots ─▶ the neighbour's log: it owns those too ─▶ EndMerge, merged
//!                                  └─ its log: it keeps everything ────────────────────────────────────────▶ EndMerge
//! ```
//!
//! Until `EndMerge` both shards keep their slots in the map, and neither takes part in another split or merge.

use crate::admin_command::Refusal;
use crate::map::ClusterMap;
use crate::namespace::{NamespaceId, SiteState};
use crate::version::Feature;
use serde::{Deserialize, Serialize};

/// A merge in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Merging {
    /// The shard with the preceding slots.
    pub into: u32,
    /// Identifies the merge among merges and splits. It is drawn from the numbers of shards.
    pub number: u32,
}

impl ClusterMap {
    /// Begins to merge a shard into the shard with the preceding slots.
    pub(crate) fn merge(&mut self, shard: u32) -> Result<(), Refusal> {
        let record = self.reshardable(shard)?;
        self.check_merges_in(record.namespace)?;
        let before = self.shards_of(record.namespace).find(|(_, other)| other.slots.end + 1 == record.slots.start);
        let (into, _) = before.ok_or(Refusal::NoNeighbour(shard))?;
        self.reshardable(into.0)?;
        let merging = Merging { into: into.0, number: self.next_number() };
        self.shards.entry(shard).and_modify(|record| record.merging = Some(merging));
        Ok(())
    }

    /// Refuses merges in a site that joins or leaves, because each of its shards reports when it is done.
    pub(crate) fn check_merges_in(&self, namespace: NamespaceId) -> Result<(), Refusal> {
        match self.site(namespace).map(|site| site.state) {
            Some(_) if !self.cluster_version.allows(Feature::SiteMerges) => Err(Refusal::NotYet(Feature::SiteMerges)),
            Some(SiteState::Joining | SiteState::Leaving) => {
                Err(Refusal::Sites("the shards of a site cannot be merged while it joins or leaves".to_owned()))
            }
            Some(SiteState::Serving | SiteState::Detached) | None => Ok(()),
        }
    }

    /// Ends the merge with this number. A report about an earlier merge changes nothing.
    pub(crate) fn end_merge(&mut self, shard: u32, number: u32, merged: bool) {
        let Some(record) = self.shards.get_mut(&shard) else { return };
        let Some(merging) = record.merging.take_if(|merging| merging.number == number) else { return };
        let slots = record.slots;
        if merged && let Some(neighbour) = self.shards.get_mut(&merging.into) {
            (neighbour.slots.end, neighbour.grown) = (slots.end, true);
            self.retire(shard);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::admin_command::{AdminCommand, Refusal};
    use crate::testing::{after, map};
    use crate::{ClusterMap, SlotRange};
    use stdx::ShardId;

    #[test]
    fn the_neighbour_has_the_slots_and_the_cluster_is_the_same() {
        let map = map(&["", "", ""]);
        let merging = after(&map, AdminCommand::Merge { shard: 3 });
        assert_eq!(merging.shards[&2], map.shards[&2]);
        let merged = after(&merging, AdminCommand::EndMerge { shard: 3, number: 19, merged: true });
        assert_eq!(merged.shards[&2].slots, SlotRange { start: 0, end: 2047 });
        assert!(merged.is_gone(ShardId(3)) && merged.founded().eq(map.founded()));
        assert_eq!(merged.namespace_of(ShardId(3)), Some(2));
        assert_eq!(ClusterMap::from_json(&merged.to_json()), Ok(merged));
    }

    #[test]
    fn what_is_said_of_an_earlier_merge_ends_no_later_one() {
        let end = |merged| AdminCommand::EndMerge { shard: 3, number: 19, merged };
        let map = map(&["", "", ""]);
        let declined = after(&after(&map, AdminCommand::Merge { shard: 3 }), end(false));
        assert_eq!(declined.shards, map.shards);
        let again = after(&declined, AdminCommand::Merge { shard: 3 });
        assert_eq!((again.after(&end(true)), again.after(&end(false))), (Ok(None), Ok(None)));
    }

    #[test]
    fn a_shard_trades_slots_with_one_other_at_a_time() {
        let map = after(&map(&["", "", ""]), AdminCommand::Merge { shard: 5 });
        let merge = |shard| map.after(&AdminCommand::Merge { shard }).err();
        assert_eq!([4, 5, 6].map(merge), [4, 5, 5].map(|shard| Some(Refusal::Splitting(shard))));
        assert_eq!([1, 2, 7].map(merge), [Some(Refusal::NotSharded(1)), Some(Refusal::NoNeighbour(2)), None]);
        assert_eq!(map.after(&AdminCommand::Split { shard: 4, at: Some(2_500) }), Err(Refusal::Splitting(4)));
    }
}
