//! Chooses the site that a restore loads. The other sites copy from it afterwards, each when it is reachable.

use cluster::{ClusterMap, NamespacePlan, Site, SiteState};
use std::collections::BTreeSet;

/// Lists the sites of a plan with the reachable ones first. An existing namespace has its own sites, not those of the backup.
pub(super) fn prefer_reachable(plan: &mut NamespacePlan, map: &ClusterMap, is_alive: impl Fn(u64) -> bool) {
    if let Some(own) = map.namespace(&plan.name).and_then(|(_, record)| record.sites.as_ref()) {
        plan.settings.sites = Some(own.names());
    }
    let is_down = |name: &String| {
        let site = Site { name: name.clone(), state: SiteState::Joining, done: BTreeSet::new() };
        let inside = map.nodes.iter().filter(|(id, node)| !map.is_gateway(**id) && site.contains(node));
        let (alive, unreachable): (Vec<u64>, Vec<u64>) = inside.map(|(id, _)| *id).partition(|id| is_alive(*id));
        alive.len() <= unreachable.len()
    };
    if let Some(names) = &mut plan.settings.sites {
        // Liveness may change during the sort, so each site is judged once.
        names.sort_by_cached_key(is_down);
    }
}
