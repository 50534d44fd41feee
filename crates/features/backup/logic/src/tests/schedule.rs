//! Whole jobs: merges, proofs, losses, regions, the grace period, and several backups at one destination.

use super::bench::{Bench, STEP_MS};
use crate::*;
use cluster::{AdminCommand, ArchiveSettings, BackupChange, BackupSchedule, ClusterVersion, Feature};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::show_time_ms;
use stdx::{ShardId, WallMs};
use storage::Op;

fn scheduled(schedule: BackupSchedule, seconds: u64) -> Bench {
    let mut bench = Bench::new();
    bench.start(Some(schedule), &[]);
    bench.run(seconds);
    bench
}

fn proving_often() -> BackupSchedule {
    let archive = ArchiveSettings { prove_every_ms: 5_000, ..ArchiveSettings::default() };
    BackupSchedule { archive, ..BackupSchedule::default() }
}

fn names(bench: &Bench, part: &str) -> Vec<String> {
    bench.store.objects.lock().keys().filter(|name| name.contains(part)).cloned().collect()
}

fn timeline(bench: &Bench) -> Timeline {
    bench.archive().timelines().unwrap().pop().unwrap().unwrap()
}

/// Asserts that a plan replays every shard up to its cut.
fn assert_replays(archive: &Archive, plan: &Plan) {
    let mut last = BTreeMap::new();
    let apply = &mut |shard, mut batch: storage::Batch, _| {
        last.insert(shard, batch.ops.pop().unwrap());
        Ok::<(), Error>(())
    };
    archive.replay(plan, apply).unwrap();
    let expected = plan.shards.iter().map(|shard| (shard.id, Op::Put("index".into(), shard.index.to_string().into())));
    assert_eq!(last, expected.collect());
}

fn assert_window_restores(bench: &Bench) {
    let (archive, (from, until)) = (bench.archive(), bench.progress().window.unwrap());
    for at in [from, from.midpoint(until), until] {
        assert_replays(&archive, &archive.plan(Some(WallMs(at)), &[]).unwrap());
    }
}

#[test]
fn merging_leaves_few_objects_and_no_reader_notices() {
    let mut bench = scheduled(BackupSchedule::default(), 300);
    let (archive, before, loose) = (bench.archive(), timeline(&bench), names(&bench, "job-"));
    let plan = archive.plan(None, &[]).unwrap();
    assert!(loose.len() > 600, "{}", loose.len());
    assert!(names(&bench, ".pack").is_empty());
    bench.run(85);
    assert_eq!(names(&bench, ".pack").len(), 2);
    assert!(names(&bench, "job-").len() < 50, "{:?}", names(&bench, "job-"));
    assert_replays(&archive, &plan);

    let mut visited = BTreeSet::new();
    let visit = &mut |name: &str, _| {
        visited.insert(name.to_owned());
        Ok(())
    };
    archive.each_object(&before, visit).unwrap();
    assert!(loose.iter().all(|name| visited.contains(name)));

    // A deposed leader's round under a freed name is ignored, and repeating the merge removes it.
    let merged = bench.store.objects.lock().clone();
    bench.store.create(&layout::round(&before.name, 7), "late".into()).unwrap();
    assert_window_restores(&bench);
    bench.archive().merge(&timeline(&bench), 0..250).unwrap();
    assert!(*bench.store.objects.lock() == merged);
    assert_eq!(bench.archive().verify(&timeline(&bench), &mut |_| {}).unwrap().problems, []);
}

#[test]
fn a_longer_interval_writes_less_often_and_keeps_every_restore_point() {
    let archive = ArchiveSettings { interval_ms: 60_000, ..ArchiveSettings::default() };
    let bench = scheduled(BackupSchedule { archive, ..BackupSchedule::default() }, 230);
    let (Progress { window, problem, .. }, at) = (bench.progress(), WallMs(bench.wall_ms - 90_000));
    assert_eq!(problem, None);
    assert!(names(&bench, "/rounds/").len() <= 6, "up to three rounds at the start, then one a minute");
    assert!(bench.wall_ms - window.unwrap().1 <= 60_000);
    assert!(at.0 - bench.archive().plan(Some(at), &[]).unwrap().time.0 <= 1_000);
}

#[test]
fn a_removed_timeline_is_noticed_without_waiting_for_a_proof() {
    let mut bench = scheduled(BackupSchedule::default(), 20);
    let removed_ms = bench.wall_ms;
    bench.store.delete(&names(&bench, "job-")).unwrap();
    bench.run(20);
    bench.restart_coordinator();
    bench.run(2);
    let Progress { window, proofs, .. } = bench.progress();
    assert!(window.unwrap().0 > removed_ms && proofs.latest.unwrap().time_ms > removed_ms);
    assert_eq!((proofs.losses.len(), proofs.problem), (1, None));
    assert_window_restores(&bench);
    let too_early = bench.archive().plan(Some(WallMs(0)), &[]).unwrap_err().to_string();
    assert!(
        too_early.ends_with(&format!("oldest restorable time is {}", show_time_ms(window.unwrap().0))),
        "{too_early}"
    );
}

#[test]
fn a_proof_finds_any_missing_or_altered_object_and_notices_its_return() {
    for (part, is_altered) in [("/data/", false), ("/data/", true), ("/rounds/", false), ("/rounds/", true)] {
        let mut bench = scheduled(proving_often(), 12);
        let (victim, from) =
            (names(&bench, &format!("{part}000000/000000003")).remove(0), bench.progress().window.unwrap().0);
        let intact = bench.store.objects.lock().remove(&victim).unwrap();
        bench.store.objects.lock().extend(is_altered.then(|| (victim.clone(), intact.slice(1..))));
        bench.run(20);
        let losses = bench.progress().proofs.losses;
        assert!(
            matches!(&losses[..], [(first, _, loss)] if *first == from && loss.why.contains(&victim)),
            "{losses:?}"
        );
        assert_window_restores(&bench);
        bench.store.put(&victim, intact).unwrap();
        bench.run(10);
        assert_eq!((bench.progress().proofs.losses, bench.progress().window.unwrap().0), (vec![], from));
    }
}

#[test]
fn an_unmounted_store_is_no_loss() {
    let bench = scheduled(proving_often(), 5);
    let timeline = timeline(&bench);
    bench.store.objects.lock().clear();
    assert_eq!(bench.archive().prove(&timeline, 1 << 20, 0), Err(StoreError::NotFound(layout::MARKER.into()).into()));
}

#[test]
fn a_retired_master_key_leads_to_a_new_full_backup() {
    let mut bench = scheduled(proving_often(), 12);
    let retired_ms = bench.wall_ms;
    bench.master = 2;
    bench.run(20);
    let proofs = bench.progress().proofs;
    assert!(proofs.latest.unwrap().time_ms > retired_ms && proofs.locked.unwrap().contains("test:1"));
    assert_eq!((proofs.losses, timeline(&bench).summary.fulls.len()), (vec![], 2));
    assert_replays(&bench.archive(), &bench.archive().plan(None, &[]).unwrap());
}

#[test]
fn proofs_stay_within_their_budget_and_vary_their_sample() {
    let (mut bench, mut schedule) = (Bench::new(), proving_often());
    (bench.shard_bytes, schedule.archive.proof_bytes) = (600_000, 1 << 20);
    bench.start(Some(schedule), &[]);
    bench.run(8);
    let proof = bench.progress().proofs.latest.unwrap();
    assert!(proof.decoded_bytes > 600_000 && proof.read_bytes <= 1 << 20 && proof.needed_bytes > 2 << 20, "{proof:?}");
    let last_chunk = bench.archive().plan(None, &[]).unwrap().chunks.pop().unwrap();
    bench.store.put(&last_chunk.object.name(&timeline(&bench).name), "altered".into()).unwrap();
    bench.run(100);
    assert_eq!(bench.progress().proofs.losses.len(), 1);
}

#[test]
fn no_leader_is_held_for_another_region() {
    let run = |level| {
        let mut bench = Bench::new();
        (bench.delay_ms, Arc::make_mut(&mut bench.map).cluster_version) = (100, level);
        bench.start(Some(BackupSchedule::default()), &[]);
        bench.run(30);
        assert_window_restores(&bench);
        let plan = bench.archive().plan(None, &[]).unwrap();
        assert!(plan.keeps_order(ShardId(1), ShardId(2)));
        (bench.longest_hold_ms, plan.keeps_order(ShardId(0), ShardId(1)), plan.spread_ms() / STEP_MS * STEP_MS)
    };
    assert_eq!(run(ClusterVersion::LATEST), (0, false, 200));
    assert_eq!(run(ClusterVersion(Feature::Privacy as u32)), (200, true, 0), "an earlier release runs no barrier");
}

#[test]
fn rounds_have_a_format_that_earlier_releases_refuse_from_cluster_version_26_on() {
    let format_at = |version| {
        let mut bench = Bench::new();
        Arc::make_mut(&mut bench.map).cluster_version = ClusterVersion(version);
        bench.start(Some(BackupSchedule::default()), &[]);
        bench.run(10);
        let timeline = bench.archive().timelines().unwrap().pop().unwrap().unwrap();
        bench.archive().store.get(&layout::round(&timeline.name, timeline.head)).unwrap()[8]
    };
    assert_eq!([25, 26].map(format_at), [1, 3]);
}

#[test]
fn a_shorter_retention_deletes_nothing_in_its_grace_period_even_if_the_clock_jumps() {
    let schedule = BackupSchedule { full_every_ms: 10_000, ..BackupSchedule::default() };
    let mut bench = scheduled(schedule, 30);
    let from = bench.progress().window.unwrap().0;
    bench.start(Some(BackupSchedule { keep_ms: 5_000, ..schedule }), &[]);
    bench.wall_ms += 2 * 86_400_000;
    bench.run(20);
    assert_eq!((bench.progress().window.unwrap().0, timeline(&bench).summary.clock_steps.len()), (from, 1));
    assert!(!names(&bench, "/000000000").is_empty());
    bench.submit(&AdminCommand::Backup { change: BackupChange::EndGrace });
    bench.run(5);
    assert!(bench.progress().window.unwrap().0 > from && names(&bench, "/000000000").is_empty());
}

#[test]
fn each_namespace_comes_from_its_newest_backup() {
    let mut bench = Bench::new();
    for (schedule, namespaces) in
        [(None, &[][..]), (None, &["cluster", "default"]), (Some(BackupSchedule::default()), &["default"])]
    {
        bench.start(schedule, namespaces);
        bench.run(5);
    }
    let (archive, all) = (bench.archive(), ["coordination", "cluster", "default"]);
    for named in [vec![], all.map(String::from).to_vec()] {
        let plan = archive.plan_each(None, &named).unwrap();
        assert_eq!(
            all.map(|name| plan.part_of(name).timeline.name.clone()),
            [1, 2, 3].map(|job| format!("job-{job:06}-001"))
        );
        assert_eq!(Vec::from_iter(plan.parts().map(|part| part.shards.len())), [2, 1, 1]);
        plan.parts().for_each(|part| assert_replays(&archive, part));
    }
    assert!(matches!(archive.plan_each(None, &["default".into(), "nope".into()]), Err(Error::NotRestorable(_))));
}

#[test]
fn times_before_and_after_each_change_of_the_main_site_restore() {
    use cluster::{Layout, NamespaceSettings, SiteChange};
    let mut bench = Bench::new();
    let sites = Some(vec!["us".into(), "eu".into()]);
    let settings = NamespaceSettings { replicas: Some(1), sites, ..NamespaceSettings::default() };
    bench.submit(&AdminCommand::CreateNamespace {
        name: "carts".into(),
        layout: Layout::Colocated,
        shards: None,
        settings,
    });
    let created = bench.map.clone();
    for (shard, _) in created.shards.iter().filter(|(_, shard)| shard.forming.is_some()) {
        bench.submit(&AdminCommand::Formed { shard: *shard });
    }
    bench.start(Some(BackupSchedule::default()), &[]);
    let (carts, _) = created.namespace("carts").unwrap();
    let points = ["us", "eu", "us"].map(|name| {
        let site = created.sites(carts).unwrap().find(name).unwrap();
        bench.submit(&AdminCommand::Sites { change: SiteChange::Main(site) });
        bench.run(15);
        (WallMs(bench.progress().window.unwrap().1), bench.map.shards_of(site).next().unwrap().0)
    });
    assert_eq!(bench.progress().gap.unwrap(), "another site of namespace carts is copied in place of eu");
    let archive = bench.archive();
    for (at, shard) in points {
        let plan = archive.plan(Some(at), &[]).unwrap();
        assert!(plan.shards.iter().filter(|it| it.namespace == carts).map(|it| it.id).eq([shard]));
        assert_replays(&archive, &plan);
    }
}
