//! From flags to the request that starts a job. A schedule keeps every option that the flags leave out.

use crate::admin::Failure;
use crate::cli::{JobArgs, ScheduleArgs};
use crate::clock::millis;
use api::{ScheduleSettings, StartBackup};
use remote::Destination;
use server::ClusterMap;
use std::path::Path;

/// A single backup.
pub fn single(to: &str, flags: &JobArgs) -> Result<StartBackup, Failure> {
    with_flags(StartBackup { destination: location("--to", to)?, ..StartBackup::default() }, flags)
}

/// A new schedule, or a change of the current one.
pub fn schedule(map: &ClusterMap, args: &ScheduleArgs) -> Result<StartBackup, Failure> {
    let request = StartBackup {
        destination: args.to.as_deref().map(|to| location("--to", to)).transpose()?.unwrap_or_default(),
        namespaces: args.all_namespaces.then(Vec::new),
        encrypt: args.encryption.then_some(true),
        compress: args.compression.then_some(true),
        schedule: Some(ScheduleSettings {
            full_every_ms: args.full_every.map(millis),
            keep_ms: args.keep.map(millis),
            interval_ms: args.interval.map(millis),
            prove_every_ms: args.prove_every.map(millis),
            proof_bytes: args.proof_budget,
            skip_grace: args.skip_grace,
        }),
        ..StartBackup::default()
    };
    let mut request = with_flags(request, &args.job)?;
    // A node of an earlier release would reset what the request omits.
    request.complete(&map.backups);
    if request.destination.is_empty() {
        return Err(Failure::usage("no schedule is running; name the destination of a new one with --to"));
    }
    Ok(request)
}

fn with_flags(mut request: StartBackup, flags: &JobArgs) -> Result<StartBackup, Failure> {
    if !flags.namespaces.is_empty() {
        request.namespaces = Some(flags.namespaces.clone());
    }
    if flags.master_key.is_some() || flags.no_encryption {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        request.key = flags.master_key.as_ref().map(|url| remote::master_key::resolve_paths(url, absolute));
        request.encrypt = Some(!flags.no_encryption);
    }
    if flags.no_compression {
        request.compress = Some(false);
    }
    request.rate = flags.rate.map(|limit| limit.0);
    request.region.clone_from(&flags.region);
    request.subject_keys = flags.subject_keys.as_deref().map(|url| location("--subject-keys", url)).transpose()?;
    Ok(request)
}

fn location(flag: &str, url: &str) -> Result<String, Failure> {
    Destination::parse(url).map(|location| location.to_string()).map_err(|why| Failure::usage(format!("{flag}: {why}")))
}
