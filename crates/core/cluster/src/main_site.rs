//! Chooses another main site for an available namespace whose main site is unreachable.
//!
//! Backups copy only the main site, and each change costs a full backup. So a short outage changes nothing, and a site that returns
//! does not become the main one again.

use crate::admin_command::AdminCommand;
use crate::map::ClusterMap;
use crate::namespace::{NamespaceId, SiteChange};
use crate::placement::{Rules, Step, stuck};
use crate::version::Feature;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest wait for a main site. A longer `Rules::repair_after` avoids moves, and must not hold up backups.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The changes that are due. `unreachable` has the time since each unreachable node was last heard.
#[must_use]
pub fn plan(map: &ClusterMap, unreachable: &BTreeMap<u64, Duration>, rules: &Rules) -> Vec<Step> {
    let timeout = rules.repair_after.min(OUTAGE_MAX);
    let mut overdue = unreachable.clone();
    overdue.retain(|_, unheard_for| *unheard_for >= timeout);
    if overdue.is_empty() || !map.cluster_version.allows(Feature::MainSites) {
        return Vec::new();
    }
    let (lost, down) = (without_majority(map, &overdue), without_majority(map, unreachable));
    let steps = map.namespaces.iter().filter_map(|(id, namespace)| {
        let sites = namespace.sites.as_ref()?;
        let old = sites.members.get(&Some(map.main_copy(*id)).filter(|main| lost.contains(main))?)?;
        let (successor, new) = sites.serving().find(|(site, _)| !down.contains(site))?;
        Some(Step {
            order: AdminCommand::Sites { change: SiteChange::Main(successor) },
            reason: format!(
                "namespace {}: site {} is unreachable, so backups copy site {}",
                namespace.name, old.name, new.name
            ),
        })
    });
    steps.collect()
}

/// The namespaces and sites in which a shard that serves clients has no majority.
fn without_majority(map: &ClusterMap, unreachable: &BTreeMap<u64, Duration>) -> BTreeSet<NamespaceId> {
    let shards = stuck(map, unreachable).into_iter().flat_map(|stuck| stuck.shards).map(|shard| &map.shards[&shard]);
    shards.filter(|shard| shard.parent().is_none() && !shard.is_hidden()).map(|shard| shard.namespace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{after, map};
    use crate::{ClusterVersion, Layout, NamespaceSettings, Refusal};

    /// Namespace `carts`, with a site on each of the nodes 1 to 3.
    fn cluster() -> ClusterMap {
        let sites = Some(["a", "b", "c"].map(String::from).into());
        let settings = NamespaceSettings { replicas: Some(1), sites, ..NamespaceSettings::default() };
        let create =
            AdminCommand::CreateNamespace { name: "carts".into(), layout: Layout::Colocated, shards: None, settings };
        let map = after(&ClusterMap { cluster_version: ClusterVersion::LATEST, ..map(&["a", "b", "c"]) }, create);
        let forming = map.shards.iter().filter(|(_, shard)| shard.forming.is_some());
        forming.fold(map.clone(), |map, (shard, _)| after(&map, AdminCommand::Formed { shard: *shard }))
    }

    fn main_name(map: &ClusterMap) -> &str {
        &map.site(map.main_copy(map.namespace("carts").unwrap().0)).unwrap().name
    }

    /// The map after the steps for nodes that have been unreachable for so many seconds.
    fn planned(map: &ClusterMap, unreachable: &[(u64, u64)]) -> ClusterMap {
        let unreachable = unreachable.iter().map(|(node, seconds)| (*node, Duration::from_secs(*seconds))).collect();
        let rules = Rules { repair_after: Duration::from_hours(1), ..Rules::default() };
        plan(map, &unreachable, &rules).into_iter().fold(map.clone(), |map, step| after(&map, step.order))
    }

    #[test]
    fn the_oldest_reachable_site_takes_over_after_a_long_outage() {
        let map = cluster();
        assert_eq!(main_name(&planned(&map, &[(1, 29)])), "a");
        assert_eq!(main_name(&planned(&map, &[(2, 99)])), "a");
        assert_eq!(main_name(&planned(&map, &[(1, 30)])), "b");
        assert_eq!(main_name(&planned(&map, &[(1, 30), (2, 1)])), "c");
        assert_eq!(main_name(&planned(&map, &[(1, 30), (2, 1), (3, 1)])), "a");
    }

    #[test]
    fn the_choice_lasts_while_its_site_serves() {
        let before = cluster();
        let (map, (id, _)) = (planned(&before, &[(1, 30)]), before.namespace("carts").unwrap());
        assert_eq!(map.sites(id).unwrap().version, before.sites(id).unwrap().version, "the sites exchange as before");
        assert_eq!(ClusterMap::from_json(&map.to_json()).unwrap(), map);
        assert_eq!(planned(&map, &[(3, 30)]), map);
        let remove = SiteChange::Remove { namespace: "carts".into(), site: "b".into(), force: false };
        let leaving = after(&map, AdminCommand::Sites { change: remove });
        assert_eq!(main_name(&leaving), "a");
        let stale = AdminCommand::Sites { change: SiteChange::Main(map.main_copy(id)) };
        assert!(matches!(leaving.after(&stale), Err(Refusal::Sites(_))));
    }

    #[test]
    fn an_earlier_cluster_version_keeps_the_oldest_site() {
        let map = ClusterMap { cluster_version: ClusterVersion(Feature::Sites as u32), ..cluster() };
        assert_eq!(planned(&map, &[(1, 99)]), map);
        let command = AdminCommand::Sites { change: SiteChange::Main(1) };
        assert_eq!(map.cluster_version.permits(&command), Err(Refusal::NotYet(Feature::MainSites)));
    }
}
