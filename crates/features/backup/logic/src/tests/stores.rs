//! Whole jobs on stores with an archive tier, with lasting folders, and with endless conflicts.

use super::bench::Bench;
use crate::*;
use bytes::Bytes;
use cluster::BackupSchedule;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::WallMs;

#[derive(Debug, Default)]
struct Cloud {
    objects: Arc<MemStore>,
    archived: Mutex<BTreeSet<String>>,
    refreshed: Mutex<Vec<String>>,
    /// Every folder that has had an object, until it is removed.
    folders: Mutex<BTreeSet<String>>,
    /// While this is set, it counts the creations, which all fail.
    conflicts: Mutex<Option<u32>>,
}

impl Cloud {
    fn behind(bench: &mut Bench) -> Arc<Cloud> {
        let cloud = Arc::new(Cloud { objects: bench.store.clone(), ..Cloud::default() });
        bench.front = Some(cloud.clone());
        cloud
    }

    fn archive(&self, prefix: &str) {
        self.archived.lock().extend(self.objects.objects.lock().keys().filter(|n| n.starts_with(prefix)).cloned());
    }

    fn note_write(&self, name: &str) {
        self.archived.lock().remove(name);
        self.folders.lock().extend(name.match_indices('/').map(|(at, _)| name[..at].to_owned()));
    }
}

impl Store for Cloud {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.objects.put(name, bytes).map(|()| self.note_write(name))
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        if let Some(count) = &mut *self.conflicts.lock() {
            *count += 1;
            assert!(*count < 50, "the job spins");
            return Err(StoreError::Exists(name.to_owned()));
        }
        self.objects.create(name, bytes).map(|()| self.note_write(name))
    }

    fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        if self.archived.lock().contains(name) {
            Err(StoreError::Archived(name.into()))
        } else {
            self.objects.get(name)
        }
    }

    fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError> {
        self.objects.list(folder)
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.objects.delete(names)
    }

    fn remove_empty_folder(&self, folder: &str) {
        let mut folders = self.folders.lock();
        let has_folders = folders.iter().any(|other| other.starts_with(&format!("{folder}/")));
        if !has_folders && self.objects.list(folder).unwrap().is_empty() {
            folders.remove(folder);
        }
    }

    fn refresh(&self, name: &str) -> Result<(), StoreError> {
        self.get(name).map(|_| self.refreshed.lock().push(name.to_owned()))
    }
}

/// A schedule, and a single backup that was taken while it ran.
fn two_backups() -> (Bench, Arc<Cloud>) {
    let mut bench = Bench::new();
    let cloud = Cloud::behind(&mut bench);
    for schedule in [Some(BackupSchedule::default()), None] {
        bench.start(schedule, &[]);
        bench.run(6);
    }
    (bench, cloud)
}

#[test]
fn a_schedule_and_its_readers_need_neither_the_marker_nor_an_old_backup() {
    let (mut bench, cloud) = two_backups();
    let archived_ms = bench.wall_ms;
    cloud.archive(layout::MARKER);
    cloud.archive("job-000002");
    bench.restart_coordinator();
    bench.run(30);
    assert_eq!(bench.warnings, [""; 0]);
    let archive = bench.archive();
    for plan in [archive.plan(None, &[]), archive.plan_each(None, &[])] {
        assert!(plan.unwrap().time.0 > archived_ms + 20_000);
    }
    assert_eq!(archive.newest_schedule().unwrap().name, "job-000001-001");
    let unreadable = archive.timelines().unwrap().pop().unwrap().unwrap_err().to_string();
    assert!(unreadable.starts_with("the object job-000002-001/rounds/") && unreadable.contains("archive tier"));

    cloud.archive("job-000001");
    assert!(bench.archive().plan(None, &[]).unwrap_err().is_archived());
    assert!(bench.archive().plan_each(None, &[]).unwrap_err().is_archived());
    assert!(bench.archive().newest_schedule().unwrap_err().is_archived());
}

#[test]
fn an_archived_marker_is_replaced_only_by_the_cluster_that_wrote_the_backups() {
    let (bench, cloud) = two_backups();
    let (archive, source) = (bench.archive(), bench.map.backups.source);
    cloud.archive(layout::MARKER);
    assert_eq!([archive.claim(source + 1), archive.refresh(source + 1)], [Err(Error::Foreign), Err(Error::Foreign)]);
    assert_eq!([archive.claim(source), archive.refresh(source)], [Ok(()), Ok(())]);
    assert!(cloud.get(layout::MARKER).is_ok());

    cloud.archive("");
    assert_eq!(bench.archive().claim(source), Err(StoreError::Archived(layout::MARKER.into()).into()));
    cloud.archived.lock().remove(layout::MARKER);
    cloud.delete(&[layout::MARKER.into()]).unwrap();
    assert!(bench.archive().claim(source + 1).unwrap_err().is_archived(), "nothing tells whose the backups are");
}

#[test]
fn every_lasting_object_is_refreshed() {
    let mut bench = Bench::new();
    let cloud = Cloud::behind(&mut bench);
    bench.archive().note_erasure(None, WallMs(1)).unwrap();
    for name in ["histories/0000000a", "rewraps/000001", "rewraps/000002"] {
        cloud.put(name, "".into()).unwrap();
    }
    cloud.archive("rewraps/000001");
    assert_eq!(bench.archive().refresh(9), Err(StoreError::Archived("rewraps/000001".into()).into()));
    assert_eq!(*cloud.refreshed.lock(), [layout::MARKER, "histories/0000000a", "rewraps/000002", "erasures/none"]);
    assert!(bench.archive().rewraps().unwrap().damage.iter().any(Error::is_archived));
}

#[test]
fn endless_conflicts_are_reported_and_slow_the_job_down() {
    let mut bench = Bench::new();
    let cloud = Cloud::behind(&mut bench);
    *cloud.conflicts.lock() = Some(0);
    bench.start(Some(BackupSchedule::default()), &[]);
    bench.run(60);
    assert!(matches!(&bench.warnings[..], [why] if why.contains("exist already")), "{:?}", bench.warnings);
    assert_eq!(bench.progress().problem.as_ref(), bench.warnings.first());
    *cloud.conflicts.lock() = None;
    bench.run(20);
    assert!(bench.progress().problem.is_none() && bench.progress().window.is_some());
}

#[test]
fn retention_leaves_no_empty_folders() {
    let mut bench = Bench::new();
    let cloud = Cloud::behind(&mut bench);
    let names = [layout::data("job-000001-001", 5, 1), layout::data("job-000002-001", 5, 1)];
    for name in names.into_iter().chain([1_001, 1_003].map(|round| layout::data("job-000002-001", round, 1))) {
        cloud.put(&name, "".into()).unwrap();
    }
    let current = layout::TimelineId::parse("job-000002-001").unwrap();
    bench.archive().prune(current, (1_002, 0), &BTreeSet::new()).unwrap();
    let left = Vec::from_iter(cloud.folders.lock().iter().cloned());
    assert_eq!(left, ["job-000002-001", "job-000002-001/data", "job-000002-001/data/000001"]);
}
