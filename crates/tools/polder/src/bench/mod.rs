//! `polder bench`: turns flags into a plan for crate `bench`, shows its progress, passes signals on, and prints its report.

mod target;
mod text;

use crate::admin::{Failure, Output};
use crate::cli::{BenchArgs, BenchWorkload, EXIT_FAILED, EXIT_INCOMPLETE, EXIT_INTERRUPTED};
use crate::progress::{DRAW_INTERVAL, Progress};
use bench::{Cleanup, Control, Outcome, Phase, Plan, Report, Target};
use serde_json::{Value, json};
use server::QUICK_BUILD_NOTICE;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};

const DEFAULT_READ_PERCENT: u64 = 50;
/// By default, the generator leaves half the cores to nodes on the same machine, and uses no more than this.
const DEFAULT_THREADS_MAX: u64 = 4;

/// Runs the command.
pub fn run(args: &BenchArgs) -> Result<ExitCode, Failure> {
    let plan = plan(args)?;
    let target = target::resolve(args)?;
    // If it is still too low, connecting the clients fails with a remedy.
    let _ = platform::raise_open_files_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.and_then(|runtime| runtime.block_on(watch(target.clone(), plan.clone())));
    let Outcome { report, cleanup } = outcome.map_err(|error| Failure::failed(error.to_string()))?;
    let report = report.map_err(|error| {
        let mut failure = text::explain(&error, &target, args);
        failure.message.extend(text::keys_left(&cleanup).map(|line| format!("\n    {line}")));
        if cleanup.keys_left > 0 { failure.with_code(EXIT_FAILED) } else { failure }
    })?;
    let json = to_json(&target, &plan, &report, &cleanup);
    let mut text = text::report(&target, &plan, &report);
    text.extend(QUICK_BUILD_NOTICE.map(|notice| format!("\n{notice}\n")));
    Output { text, json }.print(args.json);
    if let Some(line) = text::keys_left(&cleanup) {
        eprintln!("polder: {line}");
    }
    Ok(exit_code(&report, &cleanup).into())
}

fn plan(args: &BenchArgs) -> Result<Plan, Failure> {
    let read_percent = match (args.workload, args.reads) {
        (BenchWorkload::Mixed, reads) => reads.unwrap_or(DEFAULT_READ_PERCENT),
        (_, Some(_)) => return Err(Failure::usage("--reads applies only to --workload mixed")),
        (BenchWorkload::Set, None) => 0,
        (BenchWorkload::Get, None) => 100,
    };
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    let plan = Plan {
        read_percent,
        clients: args.clients,
        pipeline: args.pipeline,
        rate: args.rate,
        keys: args.keys,
        value_bytes: args.value_size,
        prefix: args.prefix.clone(),
        warmup: args.warmup,
        duration: args.duration,
        timeout: args.timeout,
        threads: args.threads.unwrap_or((cores / 2).clamp(1, DEFAULT_THREADS_MAX)),
        allow_eviction: args.allow_eviction,
    };
    plan.check().map_err(|error| Failure::usage(error.to_string()))?;
    // A client runs on one thread at a time.
    Ok(Plan { threads: plan.threads.min(plan.clients), ..plan })
}

/// Runs the benchmark on another thread, and draws its progress on a terminal.
async fn watch(target: Target, plan: Plan) -> io::Result<Outcome> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut hangup = signal(SignalKind::hangup())?;
    let control = Arc::new(Control::default());
    let mut running = tokio::task::spawn_blocking({
        let control = control.clone();
        move || bench::run(&target, &plan, &control)
    });
    let (is_terminal, mut bar) = (io::stderr().is_terminal(), None);
    loop {
        tokio::select! {
            outcome = &mut running => return outcome.map_err(io::Error::other),
            _ = interrupt.recv() => control.interrupt(),
            // Only Ctrl-C counts twice: one hang-up can send several signals.
            _ = terminate.recv(), if !control.is_interrupted() => control.interrupt(),
            _ = hangup.recv(), if !control.is_interrupted() => control.interrupt(),
            () = tokio::time::sleep(DRAW_INTERVAL), if is_terminal => draw(&mut bar, &control),
        }
    }
}

/// Each phase has a bar of its own.
fn draw(bar: &mut Option<(Phase, Progress)>, control: &Control) {
    let now = control.progress();
    let (activity, mut detail) = text::progress(&now);
    if control.is_interrupted() {
        detail = "Ctrl-C again leaves keys".to_owned();
    }
    bar.take_if(|(phase, _)| *phase != now.phase);
    let (_, bar) = bar.get_or_insert_with(|| (now.phase, Progress::new(activity)));
    bar.show(now.done as f64 / now.total.max(1) as f64, detail);
}

fn to_json(target: &Target, plan: &Plan, report: &Report, cleanup: &Cleanup) -> Value {
    let mut json = json!(report);
    json["protocol"] = target.protocol.to_string().to_lowercase().into();
    json["tls"] = target.tls.is_some().into();
    json["quick_build"] = QUICK_BUILD_NOTICE.is_some().into();
    json["cleanup"] = json!(cleanup);
    json["settings"] = json!({
        "namespace": target.namespace,
        "read_percent": plan.read_percent,
        "keys": plan.keys,
        "value_bytes": plan.value_bytes,
        "clients": plan.clients,
        "pipeline": plan.pipeline,
        "threads": plan.threads,
        "warmup_seconds": plan.warmup.as_secs_f64(),
        "duration_seconds": plan.duration.as_secs_f64(),
        "timeout_seconds": plan.timeout.as_secs_f64(),
    });
    json
}

fn exit_code(report: &Report, cleanup: &Cleanup) -> u8 {
    let is_behind = report.rate.as_ref().is_some_and(|rate| !rate.sustained);
    if cleanup.keys_left > 0 {
        EXIT_FAILED
    } else if report.interrupted {
        EXIT_INTERRUPTED
    } else if is_behind || !report.errors.is_empty() {
        EXIT_INCOMPLETE
    } else {
        0
    }
}
