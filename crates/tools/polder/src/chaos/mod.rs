//! `polder chaos`: shows the plan, asks, runs the experiment of crate `chaos`, and prints its report.

mod fault_file;
mod platform;
mod setup;
mod terminal;
mod text;

use crate::admin::{Failure, Output};
use crate::cli::{ChaosArgs, EXIT_FAILED, EXIT_INTERRUPTED, EXIT_UNDECIDED, EXIT_VIOLATION};
use chaos::report::Verdict;
use chaos::{Console, Experiment, Options, Plan, available};
use serde_json::json;
use setup::Setup;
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
    setup::check_flags(args)?;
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
    if args.available {
        test_available(args, &options, &name, terminal)
    } else {
        test_strong(args, &options, &name, terminal)
    }
}

fn test_strong(args: &ChaosArgs, options: &Options, name: &str, terminal: &Terminal) -> Result<ExitCode, Failure> {
    let mut setup = setup::open(args, name, terminal)?;
    let (target, driver) = (setup.target.as_mut(), setup.driver.as_mut());
    let mut experiment = Experiment { target, driver, addresses: &args.addresses, console: terminal };
    let plan = experiment.plan(options).map_err(Failure::usage)?;
    if !propose(args, &mut experiment, &plan, terminal)? {
        return Ok(ExitCode::SUCCESS);
    }
    let report = experiment.run(&plan).map_err(Failure::failed)?;
    Output { text: text::report(&report), json: json!(report) }.print(args.json);
    let is_written = write_html(args, || report.to_html(), terminal);
    Ok(finish(setup, report.verdict, is_written && report.left_behind.is_empty(), terminal).into())
}

fn test_available(args: &ChaosArgs, options: &Options, name: &str, terminal: &Terminal) -> Result<ExitCode, Failure> {
    let mut setup = setup::local(args, &available::REGIONS, name, terminal)?;
    let (target, driver) = (setup.target.as_mut(), setup.driver.as_mut());
    let plan = available::plan(options, target, driver);
    if !propose(args, &mut Experiment { target, driver, addresses: &[], console: terminal }, &plan, terminal)? {
        return Ok(ExitCode::SUCCESS);
    }
    let report = available::run(&plan, driver, terminal).map_err(Failure::failed)?;
    Output { text: text::available_report(&report), json: json!(report) }.print(args.json);
    let is_written = write_html(args, || report.to_html(), terminal);
    Ok(finish(setup, report.verdict, is_written, terminal).into())
}

/// Checks the cluster's health, shows the plan, and asks. Returns whether to run it.
fn propose(
    args: &ChaosArgs,
    experiment: &mut Experiment<'_>,
    plan: &Plan,
    terminal: &Terminal,
) -> Result<bool, Failure> {
    let timeout = if args.local { setup::START_TIMEOUT } else { HEALTH_TIMEOUT };
    experiment.wait_until_healthy(timeout).map_err(|why| {
        let hint =
            "\n    if this machine reaches a node under another address than it announces, pass --address FROM=TO";
        let (why, hint) = (why.replace("; ", "\n    "), if args.local { "" } else { hint });
        Failure::failed(format!("the cluster is not healthy, so nothing was done:\n    {why}{hint}"))
    })?;
    if args.dry_run {
        Output { text: text::plan(plan), json: json!({ "plan": plan }) }.print(args.json);
        return Ok(false);
    }
    terminal.say(&text::plan(plan));
    // A local cluster holds nothing of the user's.
    if !args.yes && !args.local {
        terminal.confirm("Inject these faults? Every client of the cluster will feel them.")?;
    }
    Ok(true)
}

/// Returns false if the file was asked for and cannot be written.
fn write_html(args: &ChaosArgs, page: impl FnOnce() -> String, terminal: &Terminal) -> bool {
    let Some(path) = &args.html else { return true };
    let written = fs::write(path, page());
    written.inspect_err(|error| terminal.say(&format!("polder: {} cannot be written: {error}", path.display()))).is_ok()
}

/// Ends the driver, and returns the exit code. `is_clean` says that the report is written and nothing is left behind.
fn finish<D: ?Sized>(setup: Setup<D>, verdict: Verdict, is_clean: bool, terminal: &Terminal) -> u8 {
    let is_interrupted = terminal.interrupts() > 0;
    if let Some(directory) = setup.close(verdict != Verdict::Passed && !is_interrupted) {
        terminal.say(&format!("The nodes' logs and data are kept in {}", directory.display()));
    }
    match verdict {
        Verdict::Failed => EXIT_VIOLATION,
        Verdict::Undecided if is_interrupted => EXIT_INTERRUPTED,
        Verdict::Undecided => EXIT_UNDECIDED,
        Verdict::Passed if is_clean => 0,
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
