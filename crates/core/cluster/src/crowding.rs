//! How many of a shard's replicas would fail together with one more. Placement prefers the least crowded node.

use crate::map::NodeRecord;

/// The other replicas in a node's failure domains. The fields compare in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Crowding {
    /// In its region. Counted only for a shard that spans regions.
    pub region: usize,
    /// In its zone. Nodes without a zone share none.
    pub zone: usize,
    /// In zones of the same name, in any region. Counted only for a shard that does not span regions: clusters rely on repeated
    /// zone names to keep such a shard, and so its commits, within a region.
    pub zone_name: usize,
}

impl Crowding {
    pub(crate) fn of<'a>(
        node: &NodeRecord,
        others: impl Iterator<Item = &'a NodeRecord>,
        spans_regions: bool,
    ) -> Crowding {
        let mut crowding = Crowding::default();
        for other in others {
            let (shares_region, shares_name) =
                (other.region == node.region, !node.zone.is_empty() && other.zone == node.zone);
            crowding.region += usize::from(spans_regions && shares_region);
            crowding.zone += usize::from(shares_region && shares_name);
            crowding.zone_name += usize::from(!spans_regions && shares_name);
        }
        crowding
    }
}
