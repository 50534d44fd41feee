use super::*;
use crate::testing::{after, in_regions, survive};
use crate::{AdminCommand, ClusterMap, ClusterVersion, Layout, NamespaceSettings};

fn create(settings: NamespaceSettings) -> AdminCommand {
    let settings = NamespaceSettings { survival: Some(Survival::Region), ..settings };
    AdminCommand::CreateNamespace { name: "shop".into(), layout: Layout::Sharded, shards: Some(6), settings }
}

fn with_replicas(replicas: u8) -> AdminCommand {
    create(NamespaceSettings { replicas: Some(replicas), ..NamespaceSettings::default() })
}

#[test]
fn a_refusal_names_the_missing_nodes() {
    for (nodes, replicas, end) in [
        (
            "eu/a eu/b eu/c us/a",
            3,
            "only 1 of its 3 replicas, and its nodes are 3 in eu, 1 in us; it lacks 1 node in another region",
        ),
        ("eu/a eu/b eu/c", 3, "it lacks 2 nodes in 2 other regions"),
        ("eu/a eu/b eu/c us/a ap/a", 5, "it lacks 1 node in ap"),
        ("eu/a eu/b eu/c eu/d us/a", 5, "it lacks 1 node in us and 1 node in another region"),
        ("eu/a eu/b us/a ap/a", 4, "it lacks 1 node in another region"),
        ("eu/a us/a ap/a", 2, "at least 3 replicas, not 2"),
        ("/a /b /c", 3, "has a `region`, and it needs nodes in at least three"),
    ] {
        let refusal = in_regions(nodes).after(&with_replicas(replicas)).unwrap_err();
        assert!(matches!(refusal, Refusal::TooFewRegions(_)) && refusal.to_string().ends_with(end), "{refusal}");
    }
}

#[test]
fn a_new_namespace_survives_a_region_from_its_first_write() {
    let map = in_regions("eu/a eu/b eu/c eu/d us/a us/b ap/a");
    for (replicas, most) in [(3, 1), (5, 2)] {
        let map = after(&map, with_replicas(replicas));
        let (id, _) = map.namespace("shop").unwrap();
        let largest = |nodes: &[u64]| map.topology().count_by_region(nodes.iter().copied()).into_values().max();
        assert_eq!(Vec::from_iter(map.shards_of(id).map(|(_, shard)| largest(&shard.replicas))), [Some(most); 6]);
    }
}

#[test]
fn no_command_gives_the_goal_up_silently() {
    let map = after(&in_regions("eu/a eu/b eu/c us/a ap/a"), survive("default", Survival::Region));
    let regions = ["eu".to_owned(), "us".to_owned()].into();
    let settings = NamespaceSettings { replicas: Some(1), ..NamespaceSettings::default() };
    let relaxed = after(&map, survive("default", Survival::Zone));
    for command in [
        AdminCommand::Replicate { namespace: None, replicas: 5 },
        AdminCommand::ConstrainRegions { namespace: "default".into(), regions },
        AdminCommand::SetNamespace { name: "default".into(), settings },
        AdminCommand::Drain { node: 5 },
    ] {
        let refusal = map.after(&command).unwrap_err();
        assert!(matches!(refusal, Refusal::TooFewRegions(_) | Refusal::NeededToSurvive { node: 5, .. }), "{refusal}");
        assert!(relaxed.after(&command).is_ok(), "{command:?}");
    }
    assert!(map.after(&AdminCommand::Drain { node: 1 }).is_ok());
}

#[test]
fn sites_exclude_the_goal() {
    let map = in_regions("eu/a eu/b eu/c us/a us/b us/c ap/a");
    let sites = NamespaceSettings { sites: Some(vec!["eu".into(), "us".into()]), ..NamespaceSettings::default() };
    assert_eq!(map.after(&create(sites.clone())), Err(Refusal::SurvivalWithSites));
    let mut strong = after(&map, with_replicas(3));
    strong.shards.values_mut().for_each(|shard| shard.forming = None);
    let convert = |settings| AdminCommand::SetNamespace { name: "shop".into(), settings };
    assert_eq!(strong.after(&convert(sites.clone())), Err(Refusal::SurvivalWithSites));
    let available = after(&strong, convert(NamespaceSettings { survival: Some(Survival::Zone), ..sites }));
    assert_eq!(available.after(&survive("shop", Survival::Region)), Err(Refusal::SurvivalWithSites));
}

#[test]
fn the_goal_is_stored_only_from_its_cluster_version() {
    let map = in_regions("eu/a us/a ap/a");
    let earlier = ClusterMap { cluster_version: ClusterVersion(25), ..map.clone() };
    let command = survive("default", Survival::Region);
    assert_eq!(earlier.after(&command), Err(Refusal::NotYet(Feature::RegionalPlacement)));
    let stored = |map: &ClusterMap| serde_json::to_string(&map.namespaces[&1]).unwrap();
    assert_eq!(stored(&map), r#"{"name":"default","layout":"colocated","replication_factor":3}"#);
    assert_eq!(
        stored(&after(&map, command)),
        r#"{"name":"default","layout":"colocated","replication_factor":3,"survival":"region"}"#
    );
    assert!(!serde_json::to_string(&NamespaceSettings::default()).unwrap().contains("survival"));
}
