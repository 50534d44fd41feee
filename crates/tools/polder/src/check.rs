//! `polder cluster check`.

use crate::admin::{self, Failure, Output};
use crate::cli::EXIT_FAILED;
use api::{Client, Comparison, ComparisonState, ShardComparison, SiteComparison};
use serde_json::json;
use std::process::ExitCode;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STARTED: &str = "\
Replicas are being compared in the background. Problems appear in `polder status` and `polder alerts`.
To wait for the result, and to see that of comparing sites, use `polder cluster check --wait`.
";

/// Starts a comparison of all replicas, and waits for its result if asked to.
pub fn run(client: &Client, waits: bool, as_json: bool) -> Result<ExitCode, Failure> {
    admin::call(client, Client::start_check)?;
    if !waits {
        Output::done(STARTED).print(as_json);
        return Ok(ExitCode::SUCCESS);
    }
    let comparison = wait(client, as_json)?;
    Output { text: render(&comparison), json: json!(comparison) }.print(as_json);
    let has_failed = comparison.shards.iter().any(|shard| problem(shard).is_some())
        || comparison.sites.values().any(|result| !matches!(result, SiteComparison::Equal | SiteComparison::Busy));
    Ok(if has_failed { EXIT_FAILED.into() } else { ExitCode::SUCCESS })
}

fn wait(client: &Client, is_quiet: bool) -> Result<Comparison, Failure> {
    let mut shown = 0;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let comparison = admin::call(client, Client::comparison)?;
        let running = count(&comparison, ComparisonState::Running);
        if running == 0 && comparison.sites.values().all(|result| *result != SiteComparison::Running) {
            return Ok(comparison);
        }
        if std::mem::replace(&mut shown, running) != running && !is_quiet {
            match running {
                0 => eprintln!("Comparing sites"),
                _ => eprintln!("Comparing replicas: {running} of {} shards to go", comparison.shards.len()),
            }
        }
    }
}

fn count(comparison: &Comparison, state: ComparisonState) -> usize {
    comparison.shards.iter().filter(|shard| shard.state == state).count()
}

fn problem(shard: &ShardComparison) -> Option<String> {
    let what = match shard.state {
        ComparisonState::Equal | ComparisonState::SingleReplica | ComparisonState::Running => return None,
        ComparisonState::Differed => "replicas differed; see `polder events --kind replicas-differ`",
        ComparisonState::Incomplete => {
            "a replica was unreachable, restarted or damaged; see `polder doctor`, and check again"
        }
        ComparisonState::Unknown => "no replica reports a result; check again once all its nodes run this release",
    };
    Some(format!("s{} of namespace {}: {what}.\n", shard.id, stdx::escape(&shard.namespace)))
}

fn render(comparison: &Comparison) -> String {
    let problems: String = comparison.shards.iter().filter_map(problem).collect();
    let single = match count(comparison, ComparisonState::SingleReplica) {
        0 => String::new(),
        shards => format!(" Shards with a single replica, which are not compared: {shards}."),
    };
    let (equal, all) = (count(comparison, ComparisonState::Equal), comparison.shards.len());
    let sites: String = comparison.sites.iter().map(|(name, result)| render_sites(name, *result)).collect();
    format!("{problems}Replicas are equal in {equal} of {all} shards.{single}\n{sites}")
}

fn render_sites(namespace: &str, result: SiteComparison) -> String {
    let what = match result {
        SiteComparison::Equal => "are equal",
        SiteComparison::Differed => "differed; see \"Sites differ\" in the runbooks",
        SiteComparison::Busy => "were busy, and not compared; check again when they have caught up and take no writes",
        SiteComparison::Incomplete => "were not compared: one was unreachable or damaged; see `polder doctor`",
        SiteComparison::Unknown | SiteComparison::Running => "have no result; check again",
    };
    format!("The sites of namespace {} {what}.\n", stdx::escape(namespace))
}
