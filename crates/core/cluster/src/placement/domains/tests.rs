use super::*;
use crate::placement::tests::{LONG, settle};
use crate::testing::{after, in_regions, survive};
use crate::{AdminCommand, ClusterVersion, Role, Survival};
use std::collections::BTreeMap;

fn settled(mut map: ClusterMap) -> ClusterMap {
    settle(&mut map, &BTreeMap::new());
    map
}

/// The regions of a shard's replicas, sorted.
fn regions(map: &ClusterMap, shard: u32) -> String {
    let mut regions = Vec::from_iter(map.shards[&shard].replicas.iter().map(|node| map.topology().region(*node)));
    regions.sort_unstable();
    regions.join(" ")
}

/// The nodes of `default`, which begins on the first three, once placement is done.
fn nodes_of_default(nodes: &str) -> Vec<u64> {
    settled(in_regions(nodes)).shards[&1].replicas.clone()
}

#[test]
fn zones_of_one_name_in_two_regions_are_different_zones() {
    assert_eq!(nodes_of_default("eu/a us/a ap/a eu/b eu/c"), [1, 2, 3], "no zone has two replicas");
    assert_eq!(nodes_of_default("eu/a eu/a us/b eu/b"), [1, 4, 3], "eu/b has none");
    let mut map = in_regions("eu/a eu/b eu/c eu/a us/a");
    settle(&mut map, &BTreeMap::from([(3, LONG)]));
    assert_eq!(map.shards[&1].replicas, [1, 2, 5], "a repair takes the unused zone");
}

#[test]
fn a_repeated_zone_name_draws_no_replica_into_another_region() {
    assert_eq!(nodes_of_default("eu/a eu/a eu/b us/a us/b"), [1, 2, 3]);
    assert_eq!(nodes_of_default("eu/a eu/a us/b us/a"), [1, 2, 3], "eu keeps its majority");
    assert_eq!(nodes_of_default("eu/a eu/a eu/b us/c"), [1, 4, 3], "an unused name does");
}

#[test]
fn balancing_leaves_a_region_only_for_a_zone_name_that_is_free() {
    let mut map = in_regions("eu/a eu/b eu/c");
    map.nodes = in_regions("eu/a eu/b eu/c us/a us/a").nodes;
    let map = settled(map);
    for (id, shard) in map.shards_of(2) {
        assert!(shard.replicas.contains(&2) && shard.replicas.contains(&3), "{id} keeps its majority in eu: {shard:?}");
    }
    assert!(map.held(4) > 1 && map.held(5) > 1, "zone a is shared");
}

#[test]
fn the_system_shard_is_in_every_region() {
    for (nodes, expected) in [
        ("eu/a eu/b eu/c us/a", "eu eu us"),
        ("eu/a eu/b eu/c us/a us/b us/c", "eu eu eu us us"),
        ("eu/a eu/b eu/c us/a ap/a", "ap eu us"),
        ("eu/a eu/b eu/c us/a us/b ap/a", "ap eu eu us us"),
        ("eu/a us/a ap/a sa/a", "ap eu sa us"),
        ("eu/a eu/a us/a ap/a sa/a", "ap eu eu sa us"),
        ("a/ b/ c/ d/ e/ f/ g/ h/", "a b c d e f g"),
    ] {
        let map = settled(in_regions(nodes));
        assert_eq!((regions(&map, 0).as_str(), map.shards[&0].replicas[0]), (expected, 1), "{nodes}");
    }
    let mut pair = in_regions("eu/a");
    pair.nodes = in_regions("eu/a us/a").nodes;
    let pair = settled(pair);
    assert_eq!(regions(&pair, 0), "eu us");
    assert_eq!(regions(&settled(after(&pair, AdminCommand::Drain { node: 2 })), 0), "eu");
}

#[test]
fn the_system_shard_stays_until_the_upgrade_is_finished() {
    let map = ClusterMap { cluster_version: ClusterVersion(25), ..in_regions("eu/a eu/b eu/c us/a us/b us/c") };
    assert_eq!(regions(&settled(map), 0), "eu eu eu");
}

#[test]
fn a_storage_node_holds_the_system_shard_while_its_region_has_no_control_node() {
    let mut map = in_regions("eu/a eu/b eu/c eu/a us/a us/a");
    map.nodes.values_mut().skip(3).for_each(|node| node.role = Role::Storage);
    let mut map = settled(map);
    assert_eq!(regions(&map, 0), "eu eu us");
    assert!(!map.topology().may_hold(4, 0));
    let spare = if map.shards[&0].replicas.contains(&5) { 6 } else { 5 };
    map.nodes.entry(spare).and_modify(|node| node.role = Role::Control);
    assert_eq!(settled(map).shards[&0].replicas, [1, 2, spare]);
}

#[test]
fn a_namespace_is_spread_again_when_a_lost_region_returns() {
    let mut map = settled(after(&in_regions("eu/a eu/b eu/c us/a ap/a"), survive("default", Survival::Region)));
    assert_eq!((regions(&map, 1).as_str(), survival_shortages(&map, &BTreeMap::new())), ("ap eu us", vec![]));
    let lost = BTreeMap::from([(5, LONG)]);
    settle(&mut map, &lost);
    assert_eq!(regions(&map, 1), "eu eu us");
    assert!(survival_shortages(&map, &lost)[0].to_string().ends_with("it lacks 1 node in another region"));
    assert_eq!(regions(&settled(map), 1), "ap eu us");
}

#[test]
fn any_cluster_in_regions_comes_to_rest_with_its_goals_met() {
    let mut surviving = 0;
    for seed in 0..200 {
        let mut rng = stdx::Rng::new(seed);
        let count = rng.range(4, 11);
        let place = |_| format!("r{}/z{}", rng.below(4), rng.below(3));
        let mut map = in_regions(&Vec::from_iter((0..count).map(place)).join(" "));
        if count >= 5 && rng.one_in(2) {
            map = after(&map, AdminCommand::Replicate { namespace: Some("cluster".into()), replicas: 5 });
        }
        let goal = map.after(&survive("cluster", Survival::Region)).ok().flatten();
        let has_goal = goal.is_some();
        let map = settled(goal.unwrap_or(map));
        let counts = |shard: &ShardRecord| map.topology().count_by_region(shard.replicas.iter().copied());
        let survives = |shard: &ShardRecord| counts(shard).values().all(|count| 2 * count < shard.replicas.len());
        let (system, regions) = (&map.shards[&0], map.topology().regions_of(0).len());
        assert_eq!((counts(system).len(), survives(system)), (regions, regions >= 3), "seed {seed}");
        assert!(!has_goal || map.shards_of(2).all(|(_, shard)| survives(shard)), "seed {seed}");
        surviving += usize::from(has_goal);
    }
    assert!(surviving > 50, "only {surviving} clusters had the goal");
}
