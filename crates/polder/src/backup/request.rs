//! From flags to the request that starts a job. A schedule keeps every option that the flags leave out.

use crate::admin::Failure;
use crate::cli::{JobArgs, ScheduleArgs};
use api::{BackupSchedule, StartBackup};
use remote::Destination;
use server::{BackupKey, BackupSpec, ClusterMap};
use std::path::Path;
use std::time::Duration;

const DAY_MS: u64 = 24 * 3_600_000;
const DEFAULT_SCHEDULE: BackupSchedule = BackupSchedule { full_every_ms: DAY_MS, keep_ms: 7 * DAY_MS };

/// A single backup.
pub fn single(to: &str, flags: &JobArgs) -> Result<StartBackup, Failure> {
    with_flags(StartBackup { destination: location("--to", to)?, ..StartBackup::default() }, flags)
}

/// A new schedule, or a change of the current one.
pub fn schedule(map: &ClusterMap, args: &ScheduleArgs) -> Result<StartBackup, Failure> {
    let to = args.to.as_deref().map(|to| location("--to", to)).transpose()?;
    let mut request = current_schedule(map, to.as_deref()).map(repeat).unwrap_or_default();
    if let Some(to) = to.filter(|to| *to != request.destination) {
        // The region is a statement about the previous destination.
        (request.destination, request.region) = (to, None);
    }
    if request.destination.is_empty() {
        return Err(Failure::usage("no schedule is running; name the destination of a new one with --to".to_owned()));
    }
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let schedule = request.schedule.get_or_insert(DEFAULT_SCHEDULE);
    schedule.full_every_ms = args.full_every.map_or(schedule.full_every_ms, ms);
    schedule.keep_ms = args.keep.map_or(schedule.keep_ms, ms);
    if args.all_namespaces {
        request.namespaces.clear();
    }
    if args.encryption {
        (request.key, request.encrypt) = (None, Some(true));
    }
    if args.compression {
        request.compress = Some(true);
    }
    with_flags(request, &args.job)
}

/// The running schedule, or else the latest one at this destination: resuming it must not shorten its retention.
fn current_schedule<'a>(map: &'a ClusterMap, to: Option<&str>) -> Option<&'a BackupSpec> {
    let mut schedules = map.backups.jobs.values().rev().filter(|job| job.spec.schedule.is_some());
    schedules.find(|job| job.end.is_none() || Some(job.spec.destination.as_str()) == to).map(|job| &job.spec)
}

/// The request that changes nothing about a job.
fn repeat(spec: &BackupSpec) -> StartBackup {
    let BackupSpec { destination, namespaces, key, compress, rate, schedule, subject_keys: _, region } = spec.clone();
    StartBackup {
        destination,
        namespaces: namespaces.into_iter().collect(),
        encrypt: Some(key != BackupKey::None),
        key: if let BackupKey::Url(url) = key { Some(url) } else { None },
        compress: Some(compress),
        rate,
        schedule: schedule.map(|s| BackupSchedule { full_every_ms: s.full_every_ms, keep_ms: s.keep_ms }),
        // The cluster remembers these for all jobs.
        subject_keys: None,
        region,
    }
}

fn with_flags(mut request: StartBackup, flags: &JobArgs) -> Result<StartBackup, Failure> {
    if !flags.namespaces.is_empty() {
        request.namespaces.clone_from(&flags.namespaces);
    }
    if flags.master_key.is_some() || flags.no_encryption {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        request.key = flags.master_key.as_ref().map(|url| remote::master_key::resolve_paths(url, absolute));
        request.encrypt = Some(!flags.no_encryption);
    }
    if flags.no_compression {
        request.compress = Some(false);
    }
    request.rate = flags.rate.map_or(request.rate, |limit| limit.0);
    request.region = flags.region.clone().or(request.region);
    request.subject_keys = flags.subject_keys.as_deref().map(|url| location("--subject-keys", url)).transpose()?;
    Ok(request)
}

fn location(flag: &str, url: &str) -> Result<String, Failure> {
    Destination::parse(url).map(|location| location.to_string()).map_err(|why| Failure::usage(format!("{flag}: {why}")))
}
