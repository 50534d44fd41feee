use super::*;
use crate::testing::{after, in_regions, map};
use crate::{AdminCommand, ClusterVersion, Control, Feature, Survival};

fn namespace(name: &str, layout: Layout, first_slots: &[u16]) -> NamespacePlan {
    NamespacePlan {
        name: name.into(),
        layout,
        first_slots: first_slots.into(),
        settings: NamespaceSettings::default(),
        retention: Retention::default(),
        initial_shards: 1,
        privacy: None,
    }
}

fn begin(request_id: u64, namespaces: Vec<NamespacePlan>) -> AdminCommand {
    let plan = RestorePlan { request_id, time_ms: 1, timeout_ms: 1, replace: false, namespaces, policies: None };
    RestoreChange::Begin(Box::new(plan)).into()
}

/// Begins a restore, and lets its shards form.
fn begun(map: &ClusterMap, namespaces: Vec<NamespacePlan>) -> (ClusterMap, u32) {
    let map = after(map, begin(7, namespaces));
    let (id, _) = map.restore_of_request(7).unwrap();
    let formed = map
        .restore_shards(id)
        .fold(map.clone(), |map, (shard, _)| after(&map, AdminCommand::Formed { shard: shard.0 }));
    (formed, id)
}

fn publish(map: &ClusterMap, restore: u32) -> AdminCommand {
    let finished = map.restore_shards(restore).map(|(shard, _)| (shard.0, 9)).collect();
    let sealed = map.replaced_shards(&map.restores[&restore]).map(|(shard, _)| shard.0).collect();
    RestoreChange::Publish(Publication { restore, finished, sealed, inheritance: None }).into()
}

fn slots(map: &ClusterMap, name: &str) -> Vec<(u16, u16)> {
    map.shards_of(map.namespace(name).unwrap().0).map(|(_, shard)| (shard.slots.start, shard.slots.end)).collect()
}

#[test]
fn nothing_is_visible_before_everything_is() {
    let before = map(&["", "", ""]);
    let wanted = vec![
        namespace("cluster", Layout::Sharded, &[0, 300]),
        namespace("shop", Layout::Colocated, &[0]),
        namespace("locks", Layout::Coordination, &[0]),
    ];
    let (hidden, id) = begun(&before, wanted.clone());
    assert_eq!(ClusterMap::from_json(&hidden.to_json()).unwrap(), hidden);
    assert_eq!(slots(&hidden, "cluster"), slots(&before, "cluster"));
    assert!(hidden.namespace("shop").is_none() && hidden.served_keyspace("locks").is_none());
    assert_eq!(hidden.after(&begin(7, wanted)), Ok(None), "the request was repeated");

    let published = after(&hidden, publish(&hidden, id));
    assert_eq!(slots(&published, "cluster"), [(0, 299), (300, 16_383)]);
    assert_eq!(published.served_keyspace("locks").unwrap().1.restored_index, 9);
    assert!(published.is_ready(published.namespace("shop").unwrap().0));
    assert!(published.founded().eq(before.founded()), "nodes would take it for another cluster's map");
    assert!(published.has_restore_ended(id) && !hidden.has_restore_ended(id) && !before.has_restore_ended(id));
    assert_eq!(published.after(&RestoreChange::Abort(id).into()), Ok(None));
}

#[test]
fn an_abort_leaves_nothing() {
    let before = map(&["", "", ""]);
    let wanted = vec![namespace("default", Layout::Colocated, &[0]), namespace("shop", Layout::Colocated, &[0])];
    let (hidden, id) = begun(&before, wanted);
    let aborted = after(&hidden, RestoreChange::Abort(id).into());
    assert_eq!(aborted.shards, before.shards);
    assert!(aborted.namespaces.keys().eq(before.namespaces.keys()));
    assert_eq!(aborted.after(&publish(&hidden, id)), Err(Refusal::NoRestore(id)));
}

#[test]
fn a_running_restore_keeps_its_names_and_shards_to_itself() {
    let shop = || vec![namespace("shop", Layout::Sharded, &[0, 300])];
    let (hidden, restore) = begun(&map(&["", "", ""]), shop());
    let (name, settings) = ("shop".to_owned(), NamespaceSettings::default());
    for order in [
        begin(8, shop()),
        AdminCommand::CreateNamespace { name: name.clone(), layout: Layout::Colocated, shards: None, settings },
        AdminCommand::CreateKeyspace { name: name.clone(), retention: Retention::default() },
        AdminCommand::DeleteNamespace { name: name.clone() },
    ] {
        assert_eq!(hidden.after(&order), Err(Refusal::Restoring { namespace: name.clone(), restore }));
    }
    let shard = restore + 2;
    for order in [AdminCommand::Split { shard, at: Some(400) }, AdminCommand::Merge { shard }] {
        assert_eq!(hidden.after(&order), Err(Refusal::Splitting(shard)));
    }
}

#[test]
fn a_shard_that_is_not_sealed_or_not_finished_stops_the_publication() {
    let (hidden, id) = begun(&map(&["", "", ""]), vec![namespace("cluster", Layout::Sharded, &[0])]);
    let split = after(&hidden, AdminCommand::Split { shard: 2, at: Some(5) });
    assert_eq!(split.after(&publish(&hidden, id)), Err(Refusal::Splitting(id + 2)));

    let forming = after(&map(&["", "", ""]), begin(7, vec![namespace("shop", Layout::Colocated, &[0])]));
    let refounded = after(&forming, AdminCommand::Abandon { shard: id + 1 });
    assert_eq!(refounded.restore_shards(id).map(|(shard, _)| shard.0).collect::<Vec<_>>(), [id + 2]);
    assert!(matches!(refounded.after(&publish(&forming, id)), Err(Refusal::RestorePlan(_))));
}

#[test]
fn settings_are_fitted_to_a_smaller_cluster() {
    let mut wanted = namespace("shop", Layout::Colocated, &[0]);
    let regions = Some(["mars".to_owned()].into());
    wanted.settings = NamespaceSettings { replicas: Some(5), regions, port: Some(2), ..NamespaceSettings::default() };
    let (hidden, id) = begun(&map(&["", ""]), vec![wanted]);
    assert_eq!(hidden.restores[&id].notes.len(), 3, "{:?}", hidden.restores[&id].notes);
    let published = after(&hidden, publish(&hidden, id));
    let (_, shop) = published.namespace("shop").unwrap();
    assert_eq!((shop.replication_factor, shop.regions.len(), shop.port), (2, 0, None));
}

#[test]
fn a_survival_goal_is_restored_where_the_cluster_can_follow_it() {
    let mut wanted = namespace("shop", Layout::Colocated, &[0]);
    wanted.settings.survival = Some(Survival::Region);
    let three = in_regions("eu/a eu/b eu/c us/a ap/a");
    let earlier = ClusterMap { cluster_version: ClusterVersion(25), ..three.clone() };
    for (map, goal) in
        [(three, Survival::Region), (earlier, Survival::Zone), (in_regions("eu/a eu/b us/a"), Survival::Zone)]
    {
        let (hidden, id) = begun(&map, vec![wanted.clone()]);
        assert_eq!(hidden.restores[&id].notes.len(), usize::from(goal.is_zone()));
        let published = after(&hidden, publish(&hidden, id));
        let (shop, record) = published.namespace("shop").unwrap();
        assert_eq!(record.survival, goal);
        let (_, shard) = published.shards_of(shop).next().unwrap();
        assert!(goal.is_zone() || (shard.replicas.contains(&4) && shard.replicas.contains(&5)), "{shard:?}");
    }
}

#[test]
fn bad_plans_are_refused() {
    let map = map(&[""]);
    let refusal = |wanted| map.after(&begin(7, vec![wanted])).unwrap_err();
    for first_slots in [&[][..], &[1], &[0, 0], &[0, 9, 5], &[0, SLOT_COUNT]] {
        assert!(matches!(refusal(namespace("a", Layout::Sharded, first_slots)), Refusal::RestorePlan(_)));
    }
    assert!(matches!(refusal(namespace("a", Layout::Coordination, &[0, 5])), Refusal::RestorePlan(_)));
    assert!(matches!(refusal(namespace("system", Layout::Colocated, &[0])), Refusal::OtherLayout { .. }));
    assert_eq!(refusal(namespace("system", Layout::System, &[0])), Refusal::SystemLayout);
    assert_eq!(refusal(namespace("A", Layout::Colocated, &[0])), Refusal::NamespaceName("A".into()));
    let early = ClusterMap { cluster_version: ClusterVersion(Feature::Backups as u32 - 1), ..map.clone() };
    assert_eq!(early.after(&begin(7, Vec::new())), Err(Refusal::NotYet(Feature::Backups)));
}

#[test]
fn golden_bytes() {
    let message = RestoreMessage { step: RestoreStep::Load { part: 3 }, payload: "secret".into() };
    let control = Control::Restore(Box::new(message));
    assert_eq!(control.encode(), &b"\x38\x13{\"load\":{\"part\":3}}secret"[..]);
    assert!(!format!("{control:?}").contains("secret"));
    assert_eq!(Control::decode(&control.encode()), Ok(control));
}

#[test]
fn privacy_rules_come_with_a_namespace_and_go_with_an_abort() {
    let retention = vec![privacy::Retention { pattern: "log:*".into(), max_age_ms: 5_000 }];
    let rules = Rules { subjects: vec!["user:{subject}:*".into()], retention };
    let wanted = |name| NamespacePlan { privacy: Some(rules.clone()), ..namespace(name, Layout::Colocated, &[0]) };
    let (hidden, id) = begun(&map(&[""]), vec![wanted("default"), wanted("shop")]);
    let have_rules = |map: &ClusterMap| {
        Vec::from_iter(hidden.restores[&id].namespaces.keys().map(|id| map.privacy.rules_of(*id) == rules))
    };
    assert_eq!(ClusterMap::from_json(&hidden.to_json()).unwrap(), hidden);
    assert_eq!(have_rules(&hidden), [false, true], "retention must not touch the live data");
    assert_eq!(have_rules(&after(&hidden, publish(&hidden, id))), [true, true]);
    assert_eq!(have_rules(&after(&hidden, RestoreChange::Abort(id).into())), [false, false]);
}

#[test]
fn a_new_namespace_gets_the_script_check_of_its_backup_and_an_existing_one_keeps_its_own() {
    let restore = |map: &ClusterMap, checks_scripts: bool| {
        let (sites, allows_conditions) = (Some(vec!["a".into()]), checks_scripts.then_some(false));
        let settings = NamespaceSettings { replicas: Some(1), sites, allows_conditions, ..Default::default() };
        let (hidden, id) = begun(map, vec![NamespacePlan { settings, ..namespace("carts", Layout::Colocated, &[0]) }]);
        after(&hidden, publish(&hidden, id))
    };
    let checks = |map: &ClusterMap| map.sites(map.namespace("carts").unwrap().0).unwrap().checks_scripts;
    for in_backup in [false, true] {
        let first =
            restore(&ClusterMap { cluster_version: ClusterVersion::LATEST, ..map(&["a", "b", "c"]) }, in_backup);
        assert_eq!([checks(&first), checks(&restore(&first, !in_backup))], [in_backup; 2]);
    }
}

#[test]
fn the_first_site_of_the_plan_is_loaded_and_the_others_join() {
    let with_sites = |sites: [&str; 2]| {
        let sites = Some(sites.map(String::from).into());
        let settings = NamespaceSettings { replicas: Some(1), sites, ..NamespaceSettings::default() };
        NamespacePlan { settings, ..namespace("carts", Layout::Colocated, &[0]) }
    };
    let mut map = ClusterMap { cluster_version: ClusterVersion::LATEST, ..map(&["a", "b", "c"]) };
    for (planned, node, sites) in
        [(["a", "b"], 1, ["a", "b"]), (["b", "a"], 2, ["b", "a"]), (["c", "a"], 2, ["b", "a"])]
    {
        let (hidden, id) = begun(&map, vec![with_sites(planned)]);
        assert!(hidden.restore_shards(id).map(|(_, shard)| &shard.replicas[..]).eq([&[node][..]]), "{planned:?}");
        map = after(&hidden, publish(&hidden, id));
        assert_eq!(map.sites(map.namespace("carts").unwrap().0).unwrap().names(), sites);
    }
}
