//! What a recovery does with the sites of available namespaces.
//!
//! A site that has lost committed state cannot exchange changes with sites that know that state, so it is replaced. One site of each
//! namespace has to stay as the source of the new ones: the one with the most surviving data.

use crate::map::ClusterMap;
use crate::namespace::{NamespaceId, Site, SiteState};
use crate::version::Feature;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use stdx::ShardId;

/// What one site loses, in slots.
#[derive(Clone, Copy, Default)]
struct SlotLoss {
    /// Those without a surviving replica.
    emptied: u32,
    /// Those that continue from one survivor, and may lack the latest writes.
    recovered: u32,
}

/// The sites that lose committed state in a recovery.
pub(super) struct RolledBackSites(BTreeMap<NamespaceId, SlotLoss>);

impl RolledBackSites {
    /// `map` must still have the emptied shards.
    pub(super) fn new(map: &ClusterMap, recovered: &BTreeSet<u32>, emptied: &BTreeSet<u32>) -> RolledBackSites {
        let mut sites = BTreeMap::<NamespaceId, SlotLoss>::new();
        for shard in recovered.union(emptied) {
            let Some(site) = map.namespace_of(ShardId(*shard)).filter(|id| map.site(*id).is_some()) else { continue };
            let serving = map.shards.get(shard).filter(|record| record.parent().is_none() && !record.is_hidden());
            let slots = serving.map_or(0, |record| u32::from(record.slots.end - record.slots.start) + 1);
            let loss = sites.entry(site).or_default();
            if emptied.contains(shard) { loss.emptied += slots } else { loss.recovered += slots }
        }
        RolledBackSites(sites)
    }

    /// Replaces them in a map that has lost the nodes, except for the best site of each namespace.
    pub(super) fn replace(&self, map: &mut ClusterMap) {
        for parent in BTreeSet::from_iter(self.0.keys().map(|site| map.parent_of(*site))) {
            let Some(best) = self.best_site(map, parent) else { continue };
            serve(map, parent, best);
            let mut sites = Vec::from_iter(self.0.keys().copied().filter(|site| map.parent_of(*site) == parent));
            // `replace_site` keeps the last site that serves.
            sites.sort_by_key(|site| *site == best);
            sites.into_iter().for_each(|site| map.replace_site(site));
        }
    }

    fn best_site(&self, map: &ClusterMap, parent: NamespaceId) -> Option<NamespaceId> {
        let rank = |id: NamespaceId, site: &Site| {
            let SlotLoss { emptied, recovered } = self.0.get(&id).copied().unwrap_or_default();
            let has_data = emptied < u32::from(crate::SLOT_COUNT);
            // A joining site has an unknown part of the data, which is only better than none.
            let is_copied = site.state != SiteState::Joining;
            let (is_serving, nodes) = (site.state == SiteState::Serving, map.topology().holders(id).count());
            (has_data, is_copied, Reverse(emptied), is_serving, Reverse(recovered), nodes)
        };
        let candidates = map.sites(parent)?.attached().filter(|(_, site)| may_stay(map, site));
        candidates.max_by_key(|(id, site)| rank(*id, site)).map(|(id, _)| id)
    }
}

/// Whether a recovery may make an attached site the one that serves.
pub(crate) fn may_stay(map: &ClusterMap, site: &Site) -> bool {
    site.state != SiteState::Leaving || map.cluster_version.allows(Feature::ReturningSites)
}

fn serve(map: &mut ClusterMap, parent: NamespaceId, id: NamespaceId) {
    let sites = map.namespaces.get_mut(&parent).and_then(|record| record.sites.as_mut());
    if let Some(site) = sites.and_then(|sites| sites.members.get_mut(&id)) {
        site.state = SiteState::Serving;
        site.done.clear();
    }
}

#[cfg(test)]
mod tests {
    use crate::SiteState::{self, Detached, Joining, Leaving, Serving};
    use crate::recovery::testing::{formed, in_regions, with_sites};
    use crate::recovery::{LogEnd, assess};
    use crate::testing::after;
    use crate::{AdminCommand, ClusterMap, ClusterVersion, Feature, Layout, SiteChange};

    const ORDERS: [[&str; 2]; 2] = [["eu", "us"], ["us", "eu"]];

    /// Nodes 1 to 3 in `eu`, and 4 to 6 in `us`. Each has the system shard.
    fn two_regions(sites: &[&str], layout: Layout, replicas: u8) -> ClusterMap {
        let mut map = in_regions(&["eu/a", "eu/b", "eu/c", "us/d", "us/e", "us/f"]);
        map.shards.get_mut(&0).unwrap().replicas = (1..=6).collect();
        with_sites(&map, sites, layout, replicas)
    }

    /// The map after the recovery that an operator would run.
    fn recover(map: &ClusterMap, lost: &[u64]) -> ClusterMap {
        let logs = |node: u64| {
            let held = map.shards.iter().filter(|(_, record)| record.replicas.contains(&node));
            (node, held.map(|(shard, _)| (*shard, LogEnd::default())).collect())
        };
        let survivors = map.nodes.keys().copied().filter(|node| !lost.contains(node)).map(logs).collect();
        let recovery = assess(map, &survivors).unwrap();
        let (nodes, inherited) = (lost.iter().copied().collect(), recovery.recovery_sources.into_keys().collect());
        let map = after(map, AdminCommand::Lose { nodes, inherited, emptied: recovery.emptied });
        map.check_invariants();
        map
    }

    /// By name, and then by age.
    fn states(map: &ClusterMap) -> Vec<(&str, SiteState)> {
        let sites = map.sites(map.namespace("carts").unwrap().0).unwrap();
        let mut states = Vec::from_iter(sites.members.values().map(|site| (site.name.as_str(), site.state)));
        states.sort_by_key(|(name, _)| *name);
        states
    }

    fn shards_of(map: &ClusterMap, site: &str) -> Vec<u32> {
        let site = map.sites(map.namespace("carts").unwrap().0).unwrap().find(site).unwrap();
        map.shards_of(site).map(|(shard, _)| shard.0).collect()
    }

    fn change(map: &ClusterMap, change: SiteChange) -> ClusterMap {
        formed(after(map, AdminCommand::Sites { change }))
    }

    fn leave(map: &ClusterMap, site: &str) -> ClusterMap {
        change(map, SiteChange::Remove { namespace: "carts".into(), site: site.into(), force: false })
    }

    #[test]
    fn the_site_with_a_surviving_replica_stays_in_either_order() {
        for order in ORDERS {
            let map = two_regions(&order, Layout::Colocated, 3);
            let left = recover(&map, &[1, 2, 3, 5, 6]);
            assert_eq!(states(&left), [("eu", Detached), ("us", Serving)], "{order:?}");
            assert_eq!(shards_of(&left, "us"), shards_of(&map, "us"));
        }
    }

    #[test]
    fn an_intact_site_stays_rather_than_a_recovered_one() {
        for order in ORDERS {
            let left = recover(&two_regions(&order, Layout::Colocated, 3), &[1, 2, 6]);
            assert_eq!(states(&left), [("eu", Detached), ("us", Serving)], "{order:?}");
        }
    }

    #[test]
    fn the_site_with_more_slots_stays_and_the_other_is_copied_anew() {
        for order in ORDERS {
            let mut map = two_regions(&order, Layout::Sharded, 1);
            for (site, nodes) in [("eu", [1, 1, 3]), ("us", [4, 5, 6])] {
                for (shard, node) in shards_of(&map, site).into_iter().zip(nodes) {
                    map.shards.get_mut(&shard).unwrap().replicas = vec![node];
                }
            }
            let left = recover(&map, &[1, 4]);
            assert_eq!(states(&left), [("eu", Detached), ("eu", Joining), ("us", Serving)], "{order:?}");
        }
    }

    #[test]
    fn a_leaving_site_serves_again_only_if_it_has_more_data() {
        for order in ORDERS {
            let mut map = leave(&two_regions(&order, Layout::Colocated, 3), "us");
            assert_eq!(states(&map), [("eu", Serving), ("us", Leaving)]);
            assert_eq!(states(&recover(&map, &[1, 2, 3])), [("eu", Detached), ("us", Serving)]);
            assert_eq!(states(&recover(&map, &[1, 2])), [("eu", Serving), ("us", Detached)]);
            map.cluster_version = ClusterVersion(Feature::Version25 as u32);
            assert_eq!(states(&recover(&map, &[1, 2, 3])), [("eu", Serving), ("us", Detached)]);
        }
    }

    #[test]
    fn a_joining_site_serves_only_if_no_other_has_data() {
        let map = two_regions(&ORDERS[0], Layout::Colocated, 3);
        let map = change(&map, SiteChange::Remove { namespace: "carts".into(), site: "us".into(), force: true });
        let map = change(&map, SiteChange::Add { namespace: "carts".into(), site: "us".into() });
        assert_eq!(states(&recover(&map, &[1, 2, 3])), [("eu", Detached), ("us", Serving)]);
        assert_eq!(states(&recover(&map, &[1, 2])), [("eu", Serving), ("us", Joining)]);
    }
}
