//! `polder backup`: starts and watches the cluster's backup jobs, and inspects what they wrote.

mod forks;
mod gaps;
mod inspect;
mod kit;
mod pause;
mod request;
mod retention;
mod rewrap;
mod subject_keys;

use crate::admin::{Failure, Output, call, call_all};
use crate::cli::{BackupCommand, EXIT_FAILED, GroupArgs};
use crate::clock::show_millis;
use crate::confirm::Confirmation;
use crate::progress::Progress;
use crate::table::{row, table};
use api::{BackupJob, BackupProof, BackupSchedule, BackupState, Client, StartBackup};
use serde_json::json;
use server::ClusterMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use stdx::{Size, escape, show_time_ms};
use subject_keys::SubjectKeys;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a job is watched while no node answers.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);
/// How long the first backup of a schedule is waited for while it has a problem.
const PROBLEM_LIMIT: Duration = Duration::from_secs(30);

/// Runs the command.
pub fn run(args: GroupArgs<BackupCommand>) -> Result<ExitCode, Failure> {
    let GroupArgs { connection, json, command } = args;
    let source = |from: Option<String>| from.map_or_else(|| latest_destination(&connection.client()?), Ok);
    let is_resume = matches!(command, BackupCommand::Resume(_));
    let (output, is_well) = match command {
        BackupCommand::Create { to, job } => {
            (start(&connection.client()?, &request::single(&to, &job)?, job.no_wait)?, true)
        }
        BackupCommand::Schedule(args) | BackupCommand::Resume(args) => {
            let client = connection.client()?;
            let map = crate::admin::map(&client)?;
            let request = pause::schedule(&map, &args, is_resume)?;
            match retention::confirm(&client, &map, &request, Confirmation { args: args.confirm, as_json: json })? {
                Some(dry_run) => (dry_run, true),
                None => {
                    let mut output = start(&client, &request, args.job.no_wait)?;
                    output.text.extend(left_behind(&map, &request.destination));
                    (output, true)
                }
            }
        }
        BackupCommand::Restore(args) => return crate::restore::run(&args),
        BackupCommand::Status => {
            connection.client().and_then(|client| pause::add_to_status(&client, status(&client)?))?
        }
        BackupCommand::Pause => (pause::pause(&connection.client()?)?, true),
        BackupCommand::DismissFork => (forks::dismiss(&connection.client()?)?, true),
        BackupCommand::Kit(args) => kit::run(&connection.client()?, &args)?,
        BackupCommand::Drill(args) => {
            crate::restore::drill::run(&args, &source(args.from.clone())?, &connection.client()?)?
        }
        BackupCommand::Stop { id } => (stop(&connection.client()?, id)?, true),
        BackupCommand::List { from } => inspect::list(&source(from)?)?,
        BackupCommand::Rewrap { from, master_key, previous_keys } => {
            rewrap::run(&source(from)?, &master_key, &previous_keys)?
        }
        BackupCommand::Verify { from, master_keys, subject_keys } => {
            let (url, own_keys) = match from {
                Some(url) => (url, None),
                None => latest_job(&connection.client()?).map(|job| (job.destination, job.subject_keys))?,
            };
            let subject_keys = subject_keys.map(SubjectKeys::Named).or(own_keys.map(SubjectKeys::OfCluster));
            inspect::verify(&url, &master_keys, subject_keys.as_ref())?
        }
    };
    output.print(json);
    Ok(if is_well { ExitCode::SUCCESS } else { EXIT_FAILED.into() })
}

fn latest_destination(client: &Client) -> Result<String, Failure> {
    latest_job(client).map(|job| job.destination)
}

/// The running schedule, or else the newest job.
fn latest_job(client: &Client) -> Result<BackupJob, Failure> {
    let jobs = call(client, Client::backups)?.jobs.into_iter();
    let latest = jobs.max_by_key(|job| (job.schedule.is_some() && job.state == BackupState::Running, job.id));
    let none = || Failure::usage("the cluster has no backup job; name the destination with --from");
    latest.ok_or_else(none)
}

fn start(client: &Client, request: &StartBackup, no_wait: bool) -> Result<Output, Failure> {
    let started = call(client, |client| client.start_backup(request))?;
    let job = if no_wait { started } else { watch(client, started)? };
    let hint = if no_wait { "`polder backup status` shows its progress.\n" } else { "" };
    Ok(Output { text: describe(&job, false) + hint, json: json!(job) })
}

/// A note for a running schedule that moves to another destination.
fn left_behind(before: &ClusterMap, destination: &str) -> Option<String> {
    let old = &before.backups.find_running(true)?.1.destination;
    // Other options, such as new credentials, may reach the same objects.
    let has_moved = old.split('?').next() != destination.split('?').next();
    has_moved.then(|| format!("The schedule to {} is stopped. Its backups stay, and no longer expire.\n", escape(old)))
}

/// Waits until a job can restore something.
fn watch(client: &Client, mut job: BackupJob) -> Result<BackupJob, Failure> {
    let (id, map, mut client) = (job.id, crate::admin::map(client)?, client.clone());
    let (mut progress, mut heard_at, mut well_at) = (Progress::new("backing up"), Instant::now(), Instant::now());
    let goes_on = format!("the job continues; see `polder backup status`, or end it with `polder backup stop {id}`");
    loop {
        let problem = job.problem.clone().unwrap_or_default();
        match job.state {
            BackupState::Failed => return Err(Failure::failed(format!("backup {id} failed: {problem}"))),
            BackupState::Stopped => return Err(Failure::failed(format!("backup {id} was stopped"))),
            BackupState::Done => return Ok(job),
            BackupState::Running if job.schedule.is_some() && job.restorable_until_ms.is_some() => return Ok(job),
            BackupState::Running if job.problem.is_none() || job.schedule.is_none() => well_at = Instant::now(),
            BackupState::Running if well_at.elapsed() < PROBLEM_LIMIT => {}
            BackupState::Running => return Err(Failure::failed(format!("{problem}\n    {goes_on}"))),
        }
        progress.show(job.progress.unwrap_or(0.0), format!("{} read", Size(job.copied_bytes)));
        progress.warn(job.problem.as_ref().map(|problem| format!("retrying: {problem}")));
        std::thread::sleep(POLL_INTERVAL);
        match client.backups() {
            Ok(list) => {
                (job, heard_at) = (list.jobs.into_iter().find(|job| job.id == id).unwrap_or(job), Instant::now())
            }
            Err(error) if heard_at.elapsed() > UNREACHABLE_MAX => {
                return Err(Failure::failed(format!("no node answers: {error}\n    {goes_on}")));
            }
            Err(_) => {
                let answering = call_all(&client, &map, |node| node.backups().is_ok().then(|| node.clone()));
                client = answering.into_values().flatten().next().unwrap_or(client);
            }
        }
    }
}

fn status(client: &Client) -> Result<(Output, bool), Failure> {
    let list = call(client, Client::backups)?;
    let is_readable = list.jobs.iter().flat_map(|job| &job.proof).all(|proof| proof.problem.is_none());
    let is_well = is_readable && list.jobs.iter().all(|job| job.state != BackupState::Running || job.problem.is_none());
    let text = if list.jobs.is_empty() {
        "There is no backup job. Start one with `polder backup schedule --to URL`.\n".to_owned()
    } else {
        list.jobs.iter().map(|job| describe(job, !list.forks.is_empty())).collect::<Vec<_>>().join("\n")
    };
    Ok((Output { text: text + &forks::describe(&list.forks), json: json!(list) }, is_well && list.forks.is_empty()))
}

fn describe(job: &BackupJob, is_forked: bool) -> String {
    let state = match (job.state, job.progress) {
        (BackupState::Running, Some(share)) => format!("taking a full backup, {:.0} %", share * 100.0),
        (BackupState::Running, None) if job.restorable_until_ms.is_some() => "archiving the log".to_owned(),
        (BackupState::Running, None) => "starting".to_owned(),
        (BackupState::Done, _) => "done".to_owned(),
        (BackupState::Failed, _) => "failed".to_owned(),
        (BackupState::Stopped, _) => "stopped".to_owned(),
    };
    let kind = if job.schedule.is_some() { "schedule" } else { "backup" };
    let mut rows = vec![row([&format!("{kind} {}", job.id), &state]), row([&"  to", &job.destination])];
    let namespaces = if job.namespaces.is_empty() { "all".to_owned() } else { job.namespaces.join(", ") };
    rows.push(row([&"  namespaces", &namespaces]));
    let history = job.history.iter().filter(|history| is_forked || **history != ::backup::HistoryId::FIRST.to_string());
    rows.extend(
        history.map(|history| row([&"  history", &format!("{history}; times and proofs are of this one only")])),
    );
    rows.extend(job.region.iter().map(|region| row([&"  region", region])));
    rows.extend(job.subject_keys.iter().map(|url| row([&"  subject keys", url])));
    rows.extend(job.schedule.map(|BackupSchedule { full_every_ms, keep_ms }| {
        let [every, keep] = [full_every_ms, keep_ms].map(show_millis);
        row([&"  policy", &format!("a full backup every {every}, restorable for {keep}")])
    }));
    if let Some(grace) = job.grace {
        let [until, before] = [grace.until_ms, grace.expires_before_ms].map(show_time_ms);
        rows.push(row([&"  grace period", &format!("until {until}; then the times before {before} expire")]));
        rows.push(row([&"", &"raise --keep to keep them, or pass --skip-grace to delete old backups at once"]));
    }
    rows.extend(job.interval_ms.map(|ms| row([&"  log uploads", &format!("every {}", show_millis(ms))])));
    rows.extend(job.rate.map(|rate| row([&"  rate", &format!("{}/s", Size(rate))])));
    let window = job.restorable_from_ms.zip(job.restorable_until_ms);
    rows.extend(window.map(|window| row([&"  restorable", &show_window(window)])));
    let encryption = if job.encrypted { "encrypted" } else { "not encrypted" };
    let size = if job.stored_bytes > 0 { format!("{}, ", Size(job.stored_bytes)) } else { String::new() };
    rows.push(row([&"  stored", &format!("{size}{encryption}")]));
    rows.extend(job.proof.iter().flat_map(describe_proof));
    rows.extend(job.gap.iter().map(|gap| row([&"  gap before", gap])));
    rows.extend(job.problem.iter().map(|problem| row([&"  problem", problem])));
    table(&rows)
}

fn describe_proof(proof: &BackupProof) -> Vec<Vec<String>> {
    let [decoded, needed, budget] = [proof.decoded_bytes, proof.needed_bytes, proof.budget_bytes].map(Size);
    let proven = proof.proven_ms.map(|ms| format!("{}, by reading {decoded} of {needed}", show_time_ms(ms)));
    let mut rows = vec![
        row([&"  proofs", &format!("every {}, with a budget of {budget}", show_millis(proof.every_ms))]),
        row([&"  last proven", &proven.as_deref().unwrap_or("not yet")]),
    ];
    rows.extend(proof.problem.iter().map(|problem| row([&"  proof fails", problem])));
    rows.extend(proof.locked.iter().map(|why| row([&"  older backup", why])));
    for damage in &proof.damage {
        rows.push(row([
            &"  damaged",
            &format!("{}: {}", show_window((damage.from_ms, damage.until_ms)), damage.cause),
        ]));
    }
    rows
}

fn show_window((from, until): (u64, u64)) -> String {
    if from == until { show_time_ms(from) } else { format!("{} to {}", show_time_ms(from), show_time_ms(until)) }
}

fn stop(client: &Client, id: Option<u32>) -> Result<Output, Failure> {
    let jobs = call(client, Client::backups)?.jobs.into_iter();
    let running: Vec<_> =
        jobs.filter(|job| job.state == BackupState::Running && id.is_none_or(|id| id == job.id)).collect();
    let job = match (running.as_slice(), id) {
        ([job], _) => job,
        ([], Some(id)) => return Err(Failure::usage(format!("there is no running backup job {id}"))),
        ([], None) => return Err(Failure::usage("no backup job is running")),
        _ => {
            return Err(Failure::usage(
                "a backup and a schedule are running; name one by its ID from `polder backup status`",
            ));
        }
    };
    call(client, |client| client.stop_backup(job.id))?;
    Ok(Output::done(format!("Job {} is stopped. What it has written stays in {}.\n", job.id, escape(&job.destination))))
}
