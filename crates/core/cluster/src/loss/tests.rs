use super::Outcome::{Lost, NeedsRecovery, Serves};
use super::*;
use crate::recovery::testing::{in_regions, with_sites};
use crate::recovery::{LogEnd, assess};
use crate::testing::after;
use crate::{AdminCommand, Layout, SiteChange};

const TWO_REGIONS: [&str; 6] = ["eu/a", "eu/b", "eu/c", "us/a", "us/d", "us/e"];

/// `default` and `coordination` are on the nodes 1 2 3, and `cluster` on 1 2 3 and 2 3 4. `carts` has a site in each region.
fn cluster(system: &[u64]) -> ClusterMap {
    let mut map = in_regions(&TWO_REGIONS);
    map.shards.get_mut(&0).unwrap().replicas = system.to_vec();
    with_sites(&map, &["eu", "us"], Layout::Colocated, 3)
}

fn of(map: &ClusterMap, lost: &[u64], namespace: &str) -> (Outcome, String) {
    let predictions = predict(map, &lost.iter().copied().collect());
    let found = predictions.into_iter().find(|prediction| prediction.namespace == namespace).unwrap();
    (found.outcome, found.reason)
}

#[test]
fn each_namespace_is_listed_once_with_its_worst_shard_or_its_best_site() {
    let predictions = predict(&cluster(&[1, 2, 4]), &[1, 2, 3].into());
    let rows = Vec::from_iter(predictions.iter().map(|it| (it.namespace.as_str(), it.outcome, it.reason.as_str())));
    let expected = [
        ("system", NeedsRecovery, "only a minority is left of its shard"),
        ("default", Lost, "no replica is left of its shard"),
        ("cluster", Lost, "no replica is left of 1 of 2 shards"),
        ("coordination", Lost, "no replica is left of its shard"),
        ("carts", Serves, "served by us"),
    ];
    assert_eq!(rows, expected);
}

#[test]
fn an_available_namespace_needs_one_whole_site() {
    let map = cluster(&[1, 2, 4]);
    assert_eq!(of(&map, &[1, 5], "carts"), (Serves, "served by eu, us".into()));
    let minority = (NeedsRecovery, "in site us, only a minority is left of its shard".into());
    assert_eq!(of(&map, &[1, 2, 3, 5, 6], "carts"), minority);
    assert_eq!(of(&map, &[1, 2, 3, 4, 5, 6], "carts").0, Lost);
    let change = SiteChange::Remove { namespace: "carts".into(), site: "us".into(), force: false };
    let leaving = after(&map, AdminCommand::Sites { change });
    assert_eq!(
        of(&leaving, &[1, 2, 3], "carts"),
        (NeedsRecovery, "only site us, which is leaving, keeps all data".into())
    );
}

#[test]
fn nothing_is_recovered_without_the_system_shard() {
    let map = cluster(&[1, 2, 3]);
    assert_eq!(["system", "carts"].map(|name| of(&map, &[1, 2, 3], name).0), [Lost, Serves]);
    let (outcome, reason) = of(&map, &[1, 2, 3, 5, 6], "carts");
    assert!(outcome == Lost && reason.ends_with("without the system shard"), "{reason}");
    let merging = after(&cluster(&[1, 2, 4]), AdminCommand::Merge { shard: 3 });
    assert_eq!(of(&merging, &[1, 2, 3], "system").0, NeedsRecovery);
}

#[test]
fn a_moving_shard_needs_both_majorities() {
    let mut map = cluster(&[1, 2, 4]);
    let record = map.shards.get_mut(&1).unwrap();
    (record.from, record.replicas, record.moving) = (vec![1, 2, 3], vec![1, 2, 4], true);
    assert_eq!(
        [&[3, 4], &[1, 3], &[1, 4]].map(|lost| of(&map, lost, "default").0),
        [Serves, NeedsRecovery, NeedsRecovery]
    );
}

#[test]
fn every_loss_is_predicted_as_a_recovery_treats_it() {
    let map = cluster(&[1, 2, 4]);
    let logs = |node: u64| {
        let held = map.shards.iter().filter(|(_, record)| record.replicas.contains(&node));
        (node, held.map(|(shard, _)| (*shard, LogEnd::default())).collect())
    };
    for bits in 1..64_u64 {
        let (lost, left): (Vec<u64>, Vec<u64>) = (1..=6).partition(|node| (bits >> (node - 1)) & 1 == 1);
        let Ok(recovery) = assess(&map, &left.into_iter().map(logs).collect()) else {
            assert_eq!(of(&map, &lost, "system").0, Lost, "{lost:?}");
            continue;
        };
        let inherited = BTreeSet::from_iter(recovery.recovery_sources.into_keys());
        let nodes = lost.iter().copied().collect();
        let recovered =
            after(&map, AdminCommand::Lose { nodes, inherited: inherited.clone(), emptied: recovery.emptied });
        for (id, record) in map.namespaces.iter().filter(|(_, record)| record.is_listed()) {
            let outcome = |(shard, _): (ShardId, _)| match shard.0 {
                shard if !map.shards.contains_key(&shard) => Lost,
                shard if inherited.contains(&shard) => NeedsRecovery,
                _ => Serves,
            };
            let actual = recovered.shards_of(recovered.main_copy(*id)).map(outcome).max();
            assert_eq!(Some(of(&map, &lost, &record.name).0), actual, "{} without {lost:?}", record.name);
        }
    }
}

#[test]
fn a_name_is_a_region_a_zone_or_a_node() {
    let map = in_regions(&TWO_REGIONS);
    let nodes = |name| Vec::from_iter(nodes_in(&map, name).unwrap());
    assert_eq!(["eu", "us/"].map(nodes), [[1, 2, 3], [4, 5, 6]]);
    assert_eq!(["us/a", "b", "5", "n6"].map(nodes), [[4], [2], [5], [6]]);
    let error = |name| nodes_in(&map, name).unwrap_err().to_string();
    assert_eq!(error("a"), r#""a" is ambiguous; name one of eu/a, us/a"#);
    let choices = "the cluster has eu, us, eu/a, eu/b, eu/c, us/a, us/d, us/e, n1, n2, n3, n4, n5, n6";
    for name in ["mars", "", "/", "eu/d", "7", "EU"] {
        assert_eq!(error(name), format!("there is no region, zone or node {name:?}; {choices}"));
    }
}

#[test]
fn every_choice_of_an_ambiguous_name_can_be_typed() {
    let map = in_regions(&["n2/x", "eu/n2", "/n2", "solo/solo"]);
    let Err(PlaceError::Ambiguous { choices, .. }) = nodes_in(&map, "n2") else { panic!("n2 has four meanings") };
    let meanings = Vec::from_iter(choices.iter().map(|name| (name.as_str(), nodes_in(&map, name).unwrap())));
    assert_eq!(meanings, [("/n2", [3].into()), ("2", [2].into()), ("eu/n2", [2].into()), ("n2/", [1].into())]);
    assert_eq!(nodes_in(&map, "solo"), Ok([4].into()), "both meanings have the same nodes");
}

#[test]
fn one_region_is_not_listed() {
    assert!(regions(&in_regions(&["eu/a", "eu/b", "/c"])).is_empty());
    assert_eq!(regions(&in_regions(&["eu/a", "us/a", "eu/b"])), [("eu", [1, 3].into()), ("us", [2].into())].into());
}
