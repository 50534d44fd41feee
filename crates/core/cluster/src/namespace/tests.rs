use super::*;
use crate::admin_command::AdminCommand;
use crate::keyspace::Retention;
use crate::placement::{Rules, plan};
use crate::testing::{after, map};
use crate::version::ClusterVersion;

fn create(name: &str, layout: Layout, shards: Option<u16>, settings: NamespaceSettings) -> AdminCommand {
    AdminCommand::CreateNamespace { name: name.into(), layout, shards, settings }
}

fn single(name: &str) -> AdminCommand {
    create(name, Layout::Colocated, None, NamespaceSettings::default())
}

fn on_port(name: &str, port: u16) -> AdminCommand {
    create(name, Layout::Colocated, None, NamespaceSettings { port: Some(port), ..NamespaceSettings::default() })
}

fn formed(mut map: ClusterMap) -> ClusterMap {
    map.shards.values_mut().for_each(|shard| shard.forming = None);
    map
}

#[test]
fn a_namespace_serves_once_all_its_shards_are_formed() {
    let mut map = after(&map(&["a", "b", "c"]), create("app", Layout::Sharded, Some(3), NamespaceSettings::default()));
    let (id, _) = map.namespace("app").unwrap();
    let slots: Vec<_> = map.shards_of(id).map(|(_, shard)| (shard.slots.start, shard.slots.end)).collect();
    assert_eq!(slots, [(0, 5460), (5461, 10921), (10922, 16383)]);
    for shard in id..id + 3 {
        assert!(!map.is_ready(id));
        map = after(&map, AdminCommand::Formed { shard });
    }
    assert!(map.is_ready(id));
    assert_eq!(ClusterMap::from_json(&map.to_json()).unwrap(), map);
}

#[test]
fn the_number_of_a_deleted_namespace_is_not_used_again() {
    let first = after(&map(&["a", "b", "c"]), single("app"));
    let (id, _) = first.namespace("app").unwrap();
    let deleted = after(&first, AdminCommand::DeleteNamespace { name: "app".into() });
    assert!(deleted.namespace("app").is_none() && deleted.is_gone(stdx::ShardId(id)));
    assert!(after(&deleted, single("app")).namespace("app").unwrap().0 > id);
}

#[test]
fn bad_requests_are_refused() {
    let map = after(&map(&["a", "b", "c"]), on_port("app", 6400));
    let refusal = |order| map.after(&order).unwrap_err();
    for name in ["", "a/b", "a\nb", "App", "a.b", &"x".repeat(64)] {
        assert_eq!(refusal(single(name)), Refusal::NamespaceName(name.into()));
    }
    for name in ["app", "default", "coordination"] {
        assert_eq!(refusal(single(name)), Refusal::NamespaceExists(name.into()));
    }
    let plain = NamespaceSettings::default;
    assert_eq!(refusal(create("x", Layout::Coordination, Some(2), plain())), Refusal::ShardCount(2));
    assert_eq!(refusal(create("x", Layout::Sharded, Some(0), plain())), Refusal::ShardCount(0));
    assert_eq!(refusal(create("x", Layout::System, None, plain())), Refusal::SystemLayout);
    let five = NamespaceSettings { replicas: Some(5), ..plain() };
    assert_eq!(refusal(create("x", Layout::Colocated, None, five)), Refusal::TooFewNodes { left: 3, replicas: 5 });
    assert_eq!(
        refusal(on_port("x", 6400)),
        Refusal::PortTaken { address: "n1:6400".into(), by: "namespace app".into() }
    );
    assert_eq!(refusal(on_port("x", 2)), Refusal::PortTaken { address: "n1:2".into(), by: "node 1".into() });
    assert_eq!(refusal(AdminCommand::DeleteNamespace { name: "cluster".into() }), Refusal::BuiltIn("cluster".into()));
    assert_eq!(refusal(AdminCommand::DeleteNamespace { name: "x".into() }), Refusal::NoNamespace("x".into()));
}

#[test]
fn nodes_of_one_host_take_consecutive_ports() {
    let mut map = map(&["a", "b", "c"]);
    map.nodes.iter_mut().for_each(|(id, node)| node.redis = format!("host:{}", 6378 + id));
    let map = after(&map, on_port("app", 6400));
    let (id, _) = map.namespace("app").unwrap();
    assert_eq!([1, 2, 3].map(|node| map.namespace_port(id, node).unwrap().1), [6400, 6401, 6402]);
    assert!(matches!(map.after(&on_port("x", 6402)), Err(Refusal::PortTaken { .. })));
    assert_eq!(map.after(&on_port("x", 65535)), Err(Refusal::PortRange(65535)));
}

#[test]
fn new_namespaces_are_spread_so_that_placement_has_nothing_to_do() {
    let (silent, rules) = (BTreeMap::new(), Rules::default());
    let mut map = map(&["", "", "", "", ""]);
    while let Some(step) = plan(&map, &silent, &rules).into_iter().next() {
        map = after(&map, step.order);
        map.shards.values_mut().for_each(|shard| (shard.moving, shard.from) = (false, Vec::new()));
    }
    for number in 0..49 {
        map = formed(after(&map, single(&format!("tenant-{number}"))));
    }
    for node in 1..=5 {
        let singles = map.shards.values().filter(|shard| map.has_layout(shard, Layout::Colocated));
        assert_eq!(singles.filter(|shard| shard.replicas.contains(&node)).count(), 30);
    }
    assert_eq!(plan(&map, &silent, &rules), []);
}

#[test]
fn keyspaces_become_namespaces_when_the_cluster_version_rises() {
    let mut old = map(&["a", "b", "c"]);
    old.cluster_version = ClusterVersion(9);
    old.nodes.values_mut().for_each(|node| node.region = "eu".into());
    old = after(
        &old,
        AdminCommand::ConstrainRegions { namespace: "coordination".into(), regions: ["eu".to_owned()].into() },
    );
    for name in ["k8s", "cluster"] {
        old = formed(after(&old, AdminCommand::CreateKeyspace { name: name.into(), retention: Retention::default() }));
    }
    assert_eq!(old.namespaces.len(), 4, "earlier releases read this map");
    assert_eq!(old.after(&single("app")), Err(Refusal::NotYet(Feature::Namespaces)));
    let mut new = after(&old, AdminCommand::Raise { level: ClusterVersion::LATEST });
    for node in 1..=3 {
        new = after(&new, AdminCommand::AcknowledgeVersion { node, level: ClusterVersion::LATEST });
    }
    for (keyspace, namespace) in [("k8s", "k8s"), ("cluster", "cluster.etcd")] {
        let (id, record) = new.namespace(namespace).unwrap();
        assert_eq!(record.regions, ["eu".to_owned()].into());
        assert_eq!(new.served_keyspace(keyspace).unwrap().1.namespace, id);
        assert_eq!(new.keyspace(keyspace).unwrap().0, old.keyspace(keyspace).unwrap().0);
    }
    let fewer = after(&new, AdminCommand::Replicate { namespace: Some("coordination".into()), replicas: 1 });
    assert_eq!(fewer.namespace("k8s").unwrap().1.replication_factor, 1);
    assert!(after(&new, AdminCommand::DeleteKeyspace { name: "k8s".into() }).namespace("k8s").is_none());
}

#[test]
fn the_generation_rises_at_both_ends_of_a_split_and_not_with_a_move() {
    let generation = |map: &ClusterMap| map.namespaces[&CLUSTER_NAMESPACE].generation;
    let moved = after(&map(&["a", "b", "c"]), AdminCommand::Place { shard: 2, replicas: vec![3, 2, 1], epoch: 1 });
    let begun = after(&moved, AdminCommand::Split { shard: 2, at: Some(100) });
    let ended = after(&begun, AdminCommand::Formed { shard: begun.next_shard - 1 });
    assert_eq!([&moved, &begun, &ended].map(generation), [0, 1, 2]);
}

/// Namespace `carts`, with sites of one replica in the zones `a` and `b`.
fn with_sites() -> (ClusterMap, NamespaceId) {
    let settings = NamespaceSettings {
        replicas: Some(1),
        sites: Some(vec!["a".into(), "b".into()]),
        ..NamespaceSettings::default()
    };
    let map = formed(after(&map(&["a", "b", "c"]), create("carts", Layout::Colocated, None, settings)));
    let (id, _) = map.namespace("carts").unwrap();
    (map, id)
}

fn changed(map: &ClusterMap, change: SiteChange) -> ClusterMap {
    let map = after(map, AdminCommand::Sites { change });
    map.check_invariants();
    map
}

fn states(map: &ClusterMap, id: NamespaceId) -> Vec<(&str, SiteState)> {
    map.sites(id).unwrap().members.values().map(|site| (site.name.as_str(), site.state)).collect()
}

#[test]
fn sites_of_an_earlier_release_check_scripts_once_their_rule_is_set() {
    let (mut map, id) = with_sites();
    assert!(map.sites(id).unwrap().checks_scripts);
    map.namespaces.get_mut(&id).unwrap().sites.as_mut().unwrap().checks_scripts = false;
    let set = |map: &ClusterMap, settings| {
        after(map, AdminCommand::SetNamespace { name: "carts".into(), settings }).sites(id).unwrap().clone()
    };
    assert!(!set(&map, NamespaceSettings { shares_messages: Some(true), ..Default::default() }).checks_scripts);
    let rule = |allows| NamespaceSettings { allows_conditions: Some(allows), ..Default::default() };
    let checking = set(&map, rule(false));
    assert!(checking.checks_scripts && checking.version > map.sites(id).unwrap().version);
    map.cluster_version = ClusterVersion(25);
    assert!(!set(&map, rule(true)).checks_scripts);
}

#[test]
fn a_namespace_outlives_its_first_site() {
    let ((map, id), remove) =
        (with_sites(), |site: &str| SiteChange::Remove { namespace: "carts".into(), site: site.into(), force: false });
    let leaving = changed(&map, remove("a"));
    assert!(leaving.sites(id).unwrap().version > map.sites(id).unwrap().version);
    assert!(leaving.after(&AdminCommand::Sites { change: remove("b") }).is_err());
    let left = changed(&leaving, SiteChange::Done(id, SiteState::Leaving));
    assert_eq!((states(&left, id), left.shards_of(id).count()), (vec![("b", SiteState::Serving)], 0));
    assert_eq!(left.shards[&left.main_copy(id)].replicas, [2]);
    assert_eq!(after(&left, AdminCommand::DeleteNamespace { name: "carts".into() }).namespaces.len(), BUILT_IN.len());
}

#[test]
fn a_site_that_lost_state_never_meets_its_old_peers() {
    let (map, id) = with_sites();
    let rolled_back = |map: &ClusterMap, site| SiteChange::RolledBack(site, map.sites(id).unwrap().version);
    let once = changed(&map, rolled_back(&map, id));
    let expected = [("a", SiteState::Detached), ("b", SiteState::Serving), ("a", SiteState::Joining)];
    assert_eq!(states(&once, id), expected);
    assert_eq!(once.after(&AdminCommand::Sites { change: rolled_back(&map, id + 1) }), Ok(None), "the report is stale");
    let twice = changed(&once, rolled_back(&once, id + 1));
    assert_eq!(states(&twice, id), expected);
    assert!(twice.sites(id).unwrap().find("a") > once.sites(id).unwrap().find("a"));
}

#[test]
fn a_site_has_joined_when_its_last_open_split_is_abandoned() {
    let (mut map, id) = with_sites();
    map.namespaces.get_mut(&id).unwrap().layout = Layout::Sharded;
    let map = formed(changed(&map, SiteChange::Add { namespace: "carts".into(), site: "c".into() }));
    let (shard, child) = (map.sites(id).unwrap().find("c").unwrap(), map.peek_number());
    let map = after(&map, AdminCommand::Split { shard, at: Some(100) });
    let map = changed(&map, SiteChange::Done(shard, SiteState::Joining));
    assert_eq!(map.site(shard).unwrap().state, SiteState::Joining);
    assert_eq!(after(&map, AdminCommand::Abandon { shard: child }).site(shard).unwrap().state, SiteState::Serving);
}
