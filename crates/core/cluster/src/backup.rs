//! Backup jobs as the cluster map records them, and the control messages by which a job takes a cut.
//!
//! The map holds what was asked for and how it ended. A job's progress is in its destination (crate `backup`).

use crate::admin_command::{AdminCommand, Refusal};
use crate::backup_history::{Histories, HistoryChange};
use crate::map::ClusterMap;
use crate::namespace::{Layout, NamespaceId, Namespaces, named};
use crate::restore::{Restores, is_scratch};
use crate::version::{ClusterVersion, Feature};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use stdx::WallMs;

/// Ended jobs that the map remembers.
const ENDED_MAX: usize = 10;
/// Limit on the remembered destinations of evicted jobs.
const FORMER_DESTINATIONS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 2_048;
const RATE_MIN: u64 = 64 << 10;
const PERIOD_MS: RangeInclusive<u64> = 1_000..=100 * 365 * 86_400_000;
const INTERVAL_MS: RangeInclusive<u64> = 1_000..=300_000;
const PROOF_BYTES_MIN: u64 = 1 << 20;
/// How long a shorter retention deletes nothing that the previous one would have kept.
const GRACE_MS: u64 = 86_400_000;

/// The backup jobs of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// A random number that marks destinations as this cluster's; 0 before the first backup.
    pub source: u64,
    /// The ID of the latest job. None is used twice.
    pub last_job: u32,
    /// Running and recently ended jobs, by ID.
    pub jobs: BTreeMap<u32, BackupJob>,
    /// The URL of the subject keys: the latest that a job has named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject_keys: Option<String>,
    /// The destinations of the most recently evicted jobs, oldest first. Erasures report on these too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former_destinations: Vec<String>,
    /// By job, the grace period after its retention was shortened. Needs `Feature::RetentionGrace`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub grace: BTreeMap<u32, RetentionGrace>,
    /// What tells this cluster's backups from those of its copies.
    #[serde(skip_serializing_if = "Histories::is_default")]
    pub histories: Histories,
}

/// A longer retention that stays in force for a while, so that a mistake can be undone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetentionGrace {
    /// The previous retention.
    pub keep_ms: u64,
    /// When it ends.
    pub until_ms: u64,
}

/// One backup, or one schedule.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupJob {
    /// What was asked for.
    pub spec: BackupSpec,
    /// When it was started.
    pub started_ms: u64,
    /// How it ended; `None` while it runs.
    pub end: Option<BackupEnd>,
}

/// What to back up, where to, and how.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupSpec {
    /// The URL of the store. It holds no secret.
    pub destination: String,
    /// The namespaces by name. Empty means all, including later ones.
    pub namespaces: BTreeSet<String>,
    /// What wraps the keys that encrypt the backup.
    pub key: BackupKey,
    /// Whether objects are compressed.
    pub compress: bool,
    /// The most bytes per second that a full backup reads.
    pub rate: Option<u64>,
    /// `None` for a single backup.
    pub schedule: Option<BackupSchedule>,
    /// The URL of the keys that seal each data subject's records. Needs `Feature::Privacy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_keys: Option<String>,
    /// The region that the destination is declared to be in. Needs `Feature::Privacy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

/// The master key of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupKey {
    /// The backup is not encrypted.
    None,
    /// The master key of the node that writes an object.
    Node,
    /// The master key at this URL, which every node opens.
    Url(String),
}

/// How often a schedule takes a full backup, and how far back it can restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupSchedule {
    /// From the start of one full backup to the start of the next.
    pub full_every_ms: u64,
    /// Every time within this span stays restorable.
    pub keep_ms: u64,
    /// Anything but the default needs `Feature::ArchiveSettings`.
    #[serde(default, skip_serializing_if = "ArchiveSettings::is_default")]
    pub archive: ArchiveSettings,
}

impl Default for BackupSchedule {
    fn default() -> BackupSchedule {
        BackupSchedule { full_every_ms: 86_400_000, keep_ms: 7 * 86_400_000, archive: ArchiveSettings::default() }
    }
}

/// How often a schedule writes to its archive, and how much of it is read back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveSettings {
    /// The time between uploads of the log.
    pub interval_ms: u64,
    /// The time between proofs of restorability.
    pub prove_every_ms: u64,
    /// The bytes that proofs read in that time.
    pub proof_bytes: u64,
}

impl Default for ArchiveSettings {
    fn default() -> ArchiveSettings {
        ArchiveSettings { interval_ms: 2_000, prove_every_ms: 3_600_000, proof_bytes: 256 << 20 }
    }
}

impl ArchiveSettings {
    pub(crate) fn is_default(&self) -> bool {
        *self == ArchiveSettings::default()
    }
}

/// How a job ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BackupEnd {
    /// The backup is complete.
    Done {
        /// The time that it restores.
        time_ms: u64,
        /// Its size in the store.
        stored_bytes: u64,
    },
    /// It failed, for this reason.
    Failed(String),
    /// An admin stopped it, or another schedule replaced it.
    Stopped,
}

/// A change of the backup jobs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum BackupChange {
    /// Sets [`Backups::source`], unless it is set.
    Identify(u64),
    /// Starts a job. A schedule replaces the running one, or changes it in place if destination, namespaces and keys stay.
    Start(BackupSpec),
    /// Ends a job, unless it has ended.
    End(u32, BackupEnd),
    /// Ends the grace period of the running schedule. Needs `Feature::RetentionGrace`.
    EndGrace,
    /// Needs `Feature::Lineage`.
    History(HistoryChange),
}

impl From<HistoryChange> for AdminCommand {
    fn from(change: HistoryChange) -> AdminCommand {
        AdminCommand::Backup { change: BackupChange::History(change) }
    }
}

impl Backups {
    /// Whether no backup was ever started. Such a value is left out of the map.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        *self == Backups::default()
    }

    /// The running jobs: at most one schedule and one single backup.
    pub fn running(&self) -> impl Iterator<Item = (u32, &BackupSpec)> {
        self.jobs.iter().filter(|(_, job)| job.end.is_none()).map(|(id, job)| (*id, &job.spec))
    }

    /// The running schedule, or the running single backup.
    #[must_use]
    pub fn find_running(&self, is_schedule: bool) -> Option<(u32, &BackupSpec)> {
        self.running().find(|(_, spec)| spec.schedule.is_some() == is_schedule)
    }

    /// Every destination that the map remembers.
    #[must_use]
    pub fn destinations(&self) -> BTreeSet<&String> {
        self.jobs.values().map(|job| &job.spec.destination).chain(&self.former_destinations).collect()
    }

    /// The retention of a schedule that is in force at a time.
    #[must_use]
    pub fn keep_ms(&self, job: u32, schedule: BackupSchedule, now_ms: u64) -> u64 {
        self.grace.get(&job).filter(|grace| now_ms < grace.until_ms).map_or(schedule.keep_ms, |grace| grace.keep_ms)
    }

    pub(crate) fn change(
        &mut self,
        change: &BackupChange,
        namespaces: &Namespaces,
        version: ClusterVersion,
        now: WallMs,
    ) -> Result<(), Refusal> {
        match change {
            BackupChange::Identify(source) if self.source == 0 => self.source = *source,
            BackupChange::Identify(_) => {}
            BackupChange::Start(spec) => {
                spec.check(namespaces)?;
                let grace = self.grace_for(spec, now);
                self.start(spec, now)?;
                if spec.schedule.is_some() && version.allows(Feature::RetentionGrace) {
                    self.set_grace(grace);
                }
            }
            BackupChange::EndGrace => self.set_grace(None),
            BackupChange::History(change) => self.histories.change(change, now),
            BackupChange::End(id, end) => self.end(*id, end)?,
        }
        Ok(())
    }

    /// The grace period that a schedule gets if it keeps less than the previous one at its destination.
    fn grace_for(&self, spec: &BackupSpec, now: WallMs) -> Option<RetentionGrace> {
        let (new_ms, until_ms) = (spec.schedule?.keep_ms, now.0.saturating_add(GRACE_MS));
        // Other options, such as new credentials, may reach the same objects.
        let is_same = |url: &String| url.split('?').next() == spec.destination.split('?').next();
        let mut jobs = self.jobs.iter().rev().filter(|(_, job)| is_same(&job.spec.destination));
        let grace = match jobs.find_map(|(id, job)| Some((*id, job.spec.schedule?))) {
            Some((id, old)) if new_ms < old.keep_ms => {
                RetentionGrace { keep_ms: self.keep_ms(id, old, now.0), until_ms }
            }
            Some((id, _)) => *self.grace.get(&id)?,
            // The retention of an evicted job is unknown.
            None if self.former_destinations.iter().any(is_same) => {
                RetentionGrace { keep_ms: *PERIOD_MS.end(), until_ms }
            }
            None => return None,
        };
        (new_ms < grace.keep_ms).then_some(grace)
    }

    /// Sets or ends the grace period of the running schedule.
    fn set_grace(&mut self, grace: Option<RetentionGrace>) {
        let Some((running, _)) = self.find_running(true) else { return };
        self.grace.retain(|id, _| *id != running && self.jobs.contains_key(id));
        self.grace.extend(grace.map(|grace| (running, grace)));
    }

    fn start(&mut self, spec: &BackupSpec, now: WallMs) -> Result<(), Refusal> {
        match self.find_running(spec.schedule.is_some()) {
            Some((id, _)) if spec.schedule.is_none() => return Err(Refusal::BackupRunning(id)),
            Some((id, old)) if old.is_continued_by(spec) => {
                self.jobs.entry(id).and_modify(|job| job.spec = spec.clone());
                return Ok(());
            }
            Some((id, _)) => self.end(id, &BackupEnd::Stopped)?,
            None => {}
        }
        self.last_job += 1;
        self.subject_keys = spec.subject_keys.clone().or(self.subject_keys.take());
        self.jobs.insert(self.last_job, BackupJob { spec: spec.clone(), started_ms: now.0, end: None });
        Ok(())
    }

    pub(crate) fn end(&mut self, id: u32, end: &BackupEnd) -> Result<(), Refusal> {
        self.jobs.get_mut(&id).ok_or(Refusal::NoBackupJob(id))?.end.get_or_insert_with(|| end.clone());
        let others = self.jobs.iter().rev().filter(|(other, job)| **other != id && job.end.is_some());
        let evicted: Vec<u32> = others.skip(ENDED_MAX - 1).map(|(id, _)| *id).collect();
        for job in evicted.iter().filter_map(|id| self.jobs.remove(id)) {
            self.former_destinations.retain(|known| *known != job.spec.destination);
            self.former_destinations.push(job.spec.destination);
        }
        self.former_destinations.drain(..self.former_destinations.len().saturating_sub(FORMER_DESTINATIONS_MAX));
        Ok(())
    }
}

impl BackupSpec {
    /// Whether it includes a namespace. The system namespace, with the users, is always included.
    #[must_use]
    pub fn covers(&self, map: &ClusterMap, namespace: NamespaceId) -> bool {
        self.selects(&map.namespaces, &map.restores, namespace)
    }

    pub(crate) fn selects(&self, namespaces: &Namespaces, restores: &Restores, namespace: NamespaceId) -> bool {
        namespaces.get(&namespace).filter(|_| !is_scratch(restores, namespace)).is_some_and(|record| {
            self.namespaces.is_empty() || record.layout == Layout::System || self.namespaces.contains(&record.name)
        })
    }

    /// Whether it copies the shards of a namespace. Of several sites, it copies one.
    #[must_use]
    pub fn copies(&self, map: &ClusterMap, namespace: NamespaceId) -> bool {
        self.covers(map, namespace) && map.main_copy(namespace) == namespace
    }

    /// The archive settings of its schedule, or the defaults.
    #[must_use]
    pub fn archive_settings(&self) -> ArchiveSettings {
        self.schedule.unwrap_or_default().archive
    }

    fn is_continued_by(&self, new: &BackupSpec) -> bool {
        (&self.destination, &self.namespaces, &self.key) == (&new.destination, &new.namespaces, &new.key)
            && self.subject_keys == new.subject_keys
    }

    fn check(&self, namespaces: &Namespaces) -> Result<(), Refusal> {
        let invalid = |why: &str| Err(Refusal::BackupSpec(why.to_owned()));
        let key_bytes = if let BackupKey::Url(url) = &self.key { url.len() } else { 0 };
        if self.destination.len().max(key_bytes).max(self.subject_keys.as_ref().map_or(0, String::len)) > TEXT_BYTES_MAX
        {
            return invalid("a URL has at most 2,048 bytes");
        }
        if self.region.as_ref().is_some_and(|region| region.is_empty() || region.len() > TEXT_BYTES_MAX) {
            return invalid("a region has 1 to 2,048 bytes");
        }
        if self.rate.is_some_and(|rate| rate < RATE_MIN) {
            return invalid("the rate is at least 64 KiB per second");
        }
        if self.schedule.is_some_and(|s| !PERIOD_MS.contains(&s.full_every_ms) || !PERIOD_MS.contains(&s.keep_ms)) {
            return invalid("the interval of full backups and the retention are between 1 second and 100 years");
        }
        let archive = self.archive_settings();
        if !INTERVAL_MS.contains(&archive.interval_ms) {
            return invalid("the interval of log uploads is between 1 second and 5 minutes");
        }
        if !PERIOD_MS.contains(&archive.prove_every_ms) {
            return invalid("the interval of proofs is between 1 second and 100 years");
        }
        if archive.proof_bytes < PROOF_BYTES_MIN {
            return invalid("the budget of a proof is at least 1 MiB");
        }
        let unknown = self.namespaces.iter().find(|name| named(namespaces, name).is_none());
        unknown.map_or(Ok(()), |name| Err(Refusal::NoNamespace(name.clone())))
    }
}

/// A step of taking a cut, for the leader of each shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CutStep {
    /// Apply nothing more until the release or the end of `hold_ms`, and answer with [`Marked`].
    Mark {
        /// Identifies the cut.
        cut: u64,
        /// 0 only asks for the position.
        hold_ms: u32,
        /// Whether to estimate the shard's size.
        measure: bool,
    },
    /// Go on. The answer is 1 if this leader has held since the mark and no other has led meanwhile, otherwise 0.
    Release {
        /// As in the mark.
        cut: u64,
        /// As in its answer.
        index: u64,
    },
}

/// A leader's log position at a mark.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Marked {
    /// The last applied entry.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The first and the last slot that the shard owns there, if it owns any.
    pub slots: Option<(u16, u16)>,
    /// Roughly how many requests this process has served on the shard.
    pub requests: u64,
    /// Its estimated size, if that was asked for.
    pub bytes: Option<u64>,
}

impl Marked {
    /// The answer to a mark.
    #[must_use]
    pub fn to_reply(&self) -> command::Reply {
        command::Reply::Bulk(serde_json::to_vec(self).expect("numbers always have a JSON form").into())
    }

    /// Reads the answer to a mark.
    #[must_use]
    pub fn of_reply(reply: &command::Reply) -> Option<Marked> {
        if let command::Reply::Bulk(json) = reply { serde_json::from_slice(json).ok() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup_regions::BackupRegions;

    fn spec(destination: &str, schedule: Option<BackupSchedule>) -> BackupSpec {
        let (destination, namespaces) = (destination.to_owned(), BTreeSet::new());
        BackupSpec {
            destination,
            namespaces,
            key: BackupKey::None,
            compress: true,
            rate: None,
            schedule,
            subject_keys: None,
            region: None,
        }
    }

    fn after(map: &ClusterMap, change: BackupChange) -> Result<ClusterMap, Refusal> {
        Ok(map.after(&AdminCommand::Backup { change })?.unwrap_or_else(|| map.clone()))
    }

    fn cluster() -> ClusterMap {
        ClusterMap { cluster_version: ClusterVersion::LATEST, ..crate::testing::map(&["", "", ""]) }
    }

    #[test]
    fn one_single_backup_runs_at_a_time_and_its_first_end_stands() {
        let map = after(&cluster(), BackupChange::Start(spec("/a", None))).unwrap();
        assert_eq!(after(&map, BackupChange::Start(spec("/b", None))), Err(Refusal::BackupRunning(1)));
        let map = after(&map, BackupChange::End(1, BackupEnd::Stopped)).unwrap();
        let mut map = after(&map, BackupChange::End(1, BackupEnd::Failed("late".into()))).unwrap();
        assert_eq!(map.backups.jobs[&1].end, Some(BackupEnd::Stopped));
        for id in 2..30 {
            map = after(&map, BackupChange::Start(spec("/a", None))).unwrap();
            map = after(&map, BackupChange::End(id, BackupEnd::Stopped)).unwrap();
        }
        assert_eq!(map.backups.jobs.keys().copied().collect::<Vec<_>>(), (20..30).collect::<Vec<_>>());
        assert_eq!(map.backups.former_destinations, ["/a"]);
    }

    #[test]
    fn a_region_constraint_binds_new_jobs_from_its_cluster_version_on() {
        let mut map = cluster();
        let (id, _) = map.namespace("default").unwrap();
        map.namespaces.get_mut(&id).unwrap().regions.insert("eu".into());
        let start = |region: Option<&str>| {
            BackupChange::Start(BackupSpec { region: region.map(Into::into), ..spec("/a", None) })
        };
        assert_eq!(
            [None, Some("us"), Some("eu")].map(|region| after(&map, start(region)).is_ok()),
            [false, false, true]
        );

        let mut running = ClusterMap { cluster_version: ClusterVersion(Feature::Privacy as u32 - 1), ..map.clone() };
        running.backups.change(&start(None), &running.namespaces, running.cluster_version, WallMs(1)).unwrap();
        assert_eq!(BackupRegions::of(&running).check(BackupRegions::of(&map)), Ok(()));
        assert!(
            after(&ClusterMap { cluster_version: ClusterVersion::LATEST, ..running }, BackupChange::Identify(1))
                .is_ok(),
            "it goes on"
        );
    }

    #[test]
    fn a_shorter_retention_applies_after_a_grace_period() {
        let keep = |map: &mut ClusterMap, url, keep_ms, now_ms| {
            let schedule = BackupSchedule { keep_ms, ..BackupSchedule::default() };
            let change = BackupChange::Start(spec(url, Some(schedule)));
            map.backups.change(&change, &map.namespaces, map.cluster_version, WallMs(now_ms)).unwrap();
            [GRACE_MS - 1, GRACE_MS].map(|at| map.backups.keep_ms(map.backups.last_job, schedule, at))
        };
        let map = &mut cluster();
        assert_eq!(keep(map, "s3://a", 9_000, 0), [9_000, 9_000]);
        assert_eq!(keep(map, "s3://a", 5_000, 0), [9_000, 5_000]);
        assert_eq!(keep(map, "s3://a", 5_000, 7), [9_000, 5_000], "another change leaves the period as it is");
        assert_eq!(keep(map, "s3://b", 1_000, 7), [1_000, 1_000], "another destination has nothing to lose");
        assert_eq!(keep(map, "s3://a?profile=new", 2_000, 7), [9_000, 9_000], "a further cut begins it anew");
        assert_eq!(keep(map, "s3://a", 10_000, 8), [10_000, 10_000]);
        map.cluster_version = ClusterVersion(Feature::Privacy as u32);
        assert_eq!(keep(map, "s3://a", 1_000, 9), [1_000, 1_000], "an earlier release could not read the map");
    }

    #[test]
    fn a_schedule_is_changed_in_place_unless_its_destination_changes() {
        let every =
            |full_every_ms| Some(BackupSchedule { full_every_ms, keep_ms: 60_000, ..BackupSchedule::default() });
        let map = after(&cluster(), BackupChange::Start(spec("/a", every(1_000)))).unwrap();
        let map = after(&map, BackupChange::Start(spec("/a", every(2_000)))).unwrap();
        assert_eq!(map.backups.running().collect::<Vec<_>>(), [(1, &spec("/a", every(2_000)))]);
        let map = after(&map, BackupChange::Start(spec("/b", every(2_000)))).unwrap();
        assert_eq!(map.backups.running().map(|(id, _)| id).collect::<Vec<_>>(), [2]);
        assert!(matches!(after(&map, BackupChange::Start(spec("/b", every(0)))), Err(Refusal::BackupSpec(_))));
    }
}
