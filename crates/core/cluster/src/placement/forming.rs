//! New shards on unreachable nodes. The map does not say which nodes are down, so a shard's first placement may lack a majority.

use super::{Planner, Step, absent};
use crate::map::ShardRecord;

impl Planner<'_> {
    /// Replaces the unreachable members of a new, empty shard that cannot elect its first leader, if that gives it a majority.
    pub(super) fn form_elsewhere(&mut self, id: u32, shard: &ShardRecord) -> Option<Step> {
        shard.forming.as_ref().filter(|forming| forming.from.is_none())?;
        let (missing, needed) = absent(self.map, shard, |node| self.seen.unreachable.contains_key(&node));
        if needed == 0 {
            return None;
        }
        let mut replicas = Vec::from_iter(shard.replicas.iter().copied().filter(|node| !missing.contains(node)));
        let mut replaced = 0;
        while let Some(to) = self.best(shard.namespace, &replicas).filter(|_| replaced < missing.len()) {
            replicas.push(to);
            replaced += 1;
        }
        replicas.extend(missing.iter().skip(replaced));
        let reason = format!("the nodes of the new shard {id} are unreachable, so it begins on others");
        (replaced >= needed).then(|| self.step(id, shard, replicas, reason))
    }
}

#[cfg(test)]
mod tests {
    use crate::placement::{Rules, plan, stuck};
    use crate::recovery::testing::{in_regions, with_sites};
    use crate::testing::after;
    use crate::{AdminCommand, ClusterMap, Layout, NamespaceSettings, SiteChange};
    use std::collections::BTreeMap;
    use std::time::Duration;

    fn is_stuck_after_planning(mut map: ClusterMap, down: &[u64]) -> bool {
        let unreachable = BTreeMap::from_iter(down.iter().map(|node| (*node, Duration::from_secs(3))));
        let is_stuck = |map: &ClusterMap| {
            let mut shards = stuck(map, &unreachable).into_iter().flat_map(|stuck| stuck.shards);
            shards.any(|shard| map.shards[&shard].forming.is_some())
        };
        assert!(is_stuck(&map));
        for step in plan(&map.clone(), &unreachable, &Rules::default()) {
            map = after(&map, step.order);
            map.check_invariants();
        }
        is_stuck(&map)
    }

    #[test]
    fn a_new_namespace_begins_on_reachable_nodes() {
        let map = in_regions(&["eu/a", "eu/b", "eu/c", "us/a", "us/b", "ap/a"]);
        let (layout, settings) = (Layout::Sharded, NamespaceSettings::default());
        let map = after(&map, AdminCommand::CreateNamespace { name: "late".into(), layout, shards: Some(6), settings });
        assert!(!is_stuck_after_planning(map.clone(), &[1, 2, 3]));
        assert!(!is_stuck_after_planning(map.clone(), &[1, 2, 3, 4]), "two nodes are a majority of three");
        assert!(is_stuck_after_planning(map, &[1, 2, 3, 4, 5]));
    }

    #[test]
    fn a_new_site_stays_in_its_region() {
        let map = with_sites(&in_regions(&["eu/a", "us/a", "ap/a", "ap/b"]), &["eu", "us"], Layout::Sharded, 1);
        let change = SiteChange::Add { namespace: "carts".into(), site: "ap".into() };
        let map = after(&map, AdminCommand::Sites { change });
        assert!(!is_stuck_after_planning(map.clone(), &[3]));
        assert!(is_stuck_after_planning(map, &[3, 4]));
    }
}
