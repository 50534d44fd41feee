//! `polder chaos`: shows the plan, asks, runs the experiment of crate `chaos`, and prints its report.

mod fault_file;
mod platform;
mod setup;
mod terminal;
mod text;

use crate::admin::{Failure, Output};
use crate::cli::{ChaosArgs, EXIT_FAILED, EXIT_INTERRUPTED, EXIT_UNDECIDED, EXIT_VIOLATION};
use chaos::report::{Report, Verdict};
use chaos::{Console, Experiment, Options};
use serde_json::json;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use terminal::Terminal;

/// How long a user's cluster gets to look healthy before the plan is shown.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Drawn seeds are short enough to be typed.
const SEEDS: u64 = 1_000_000;

/// Runs the command.
pub fn run(args: &ChaosArgs) -> Result<ExitCode, Failure> {
    args.html.as_deref().map(check_writable).transpose()?;
    // Before anything is started, so that no signal skips a clean-up.
    let terminal = Terminal::listen().map_err(|error| Failure::failed(format!("signals cannot be caught: {error}")))?;
    conduct(args, &terminal).map_err(|failure| match terminal.interrupts() {
        0 => failure,
        _ => failure.with_code(EXIT_INTERRUPTED),
    })
}

fn conduct(args: &ChaosArgs, terminal: &Terminal) -> Result<ExitCode, Failure> {
    let random = RandomState::new().hash_one(std::process::id());
    let options = Options {
        seed: args.seed.unwrap_or(random % SEEDS),
        duration: args.seconds,
        faults: args.faults.clone(),
        fault_duration: args.fault_seconds,
        workloads: args.workloads.clone(),
        clients: args.clients,
        recovery_timeout: args.recovery_timeout,
    };
    let name = format!("{}-{:06x}", jiff::Timestamp::now().strftime("%Y%m%d-%H%M"), random >> 40);
    let mut setup = setup::open(args, &name, terminal)?;
    let (target, driver) = (setup.target.as_mut(), setup.driver.as_mut());
    let mut experiment = Experiment { target, driver, addresses: &args.addresses, console: terminal };
    let plan = experiment.plan(&options).map_err(Failure::usage)?;
    let timeout = if args.local { setup::START_TIMEOUT } else { HEALTH_TIMEOUT };
    experiment.wait_until_healthy(timeout).map_err(|why| {
        let hint =
            "\n    if this machine reaches a node under another address than it announces, pass --address FROM=TO";
        let (why, hint) = (why.replace("; ", "\n    "), if args.local { "" } else { hint });
        Failure::failed(format!("the cluster is not healthy, so nothing was done:\n    {why}{hint}"))
    })?;
    if args.dry_run {
        Output { text: text::plan(&plan), json: json!({ "plan": plan }) }.print(args.json);
        return Ok(ExitCode::SUCCESS);
    }
    terminal.say(&text::plan(&plan));
    // A local cluster holds nothing of the user's.
    if !args.yes && !args.local {
        terminal.confirm("Inject these faults? Every client of the cluster will feel them.")?;
    }

    let report = experiment.run(&plan).map_err(Failure::failed)?;
    Output { text: text::report(&report), json: json!(report) }.print(args.json);
    let is_interrupted = terminal.interrupts() > 0;
    if let Some(directory) = setup.close(report.verdict != Verdict::Passed && !is_interrupted) {
        terminal.say(&format!("The nodes' logs and data are kept in {}", directory.display()));
    }
    let written = args.html.as_deref().map(|path| (path, fs::write(path, report.to_html())));
    if let Some((path, Err(error))) = &written {
        terminal.say(&format!("polder: {} cannot be written: {error}", path.display()));
    }
    Ok(exit_code(&report, is_interrupted, !matches!(written, Some((_, Err(_))))).into())
}

fn exit_code(report: &Report, is_interrupted: bool, is_written: bool) -> u8 {
    match report.verdict {
        Verdict::Failed => EXIT_VIOLATION,
        Verdict::Undecided if is_interrupted => EXIT_INTERRUPTED,
        Verdict::Undecided => EXIT_UNDECIDED,
        Verdict::Passed if is_written && report.left_behind.is_empty() => 0,
        Verdict::Passed => EXIT_FAILED,
    }
}

/// Fails now rather than after the run, and leaves the path as it is.
fn check_writable(path: &Path) -> Result<(), Failure> {
    let opened = if path.exists() {
        File::options().append(true).open(path).map(drop)
    } else {
        File::create_new(path).and_then(|_| fs::remove_file(path))
    };
    opened.map_err(|error| Failure::usage(format!("--html: {} cannot be written: {error}", path.display())))
}
