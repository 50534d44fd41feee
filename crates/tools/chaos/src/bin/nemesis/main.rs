//! Runs the simulator's workloads and checkers against the real binary, with nodes in network namespaces and faults that need root.
//!
//! ```text
//!   schedule (seed) ─▶ run ─▶ driver (a chaos Driver) ─▶ cluster ─▶ node: a chaos Server, its disk, libfiu, libfaketime
//!                       │        └────▶ net: namespaces, bridge, rules
//!                       └─▶ chaos::Load: client threads ═ Redis' protocol, etcd's ═▶ nodes
//!                              └─▶ histories ─▶ Workload::check ─▶ report
//! ```
//!
//! Invariants: a violation, a node that exits without a disk fault, and a kind of fault that never had an effect each fail the run;
//! namespaces, disks and processes are removed however the run ends, at the latest by the next one.
//!
//! Not here: what clients do and what is right (`workload`); their connections, child processes and signals (`chaos`).

mod cluster;
mod delay;
mod disk;
mod driver;
mod faults;
mod net;
mod node;
mod report;
mod run;
mod schedule;
mod tools;

use chaos::Interrupts;
use clap::Parser;
use report::Summary;
use std::path::PathBuf;
use std::process::ExitCode;

/// Histories of real processes under faults, judged by the simulator's checkers.
#[derive(Parser)]
#[command(name = "nemesis")]
pub struct Options {
    /// The polder binary
    #[arg(long, env = "E2E_BIN", default_value = "target/release/polder")]
    binary: PathBuf,
    /// Decides workloads and schedules; drawn when it is absent
    #[arg(long)]
    seed: Option<u64>,
    /// Runs, one after the other, with seeds that follow each other
    #[arg(long, default_value_t = 1)]
    runs: u64,
    /// Nodes of the cluster; with several runs, every other has five
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// How long faults go on in each run, in seconds
    #[arg(long, default_value_t = 140)]
    seconds: u64,
    /// Faults may overlap
    #[arg(long)]
    overlap: bool,
    /// Clients of each workload
    #[arg(long, default_value_t = 4)]
    clients: u32,
    /// Mean pause of a client between two requests, in milliseconds
    #[arg(long, default_value_t = 25)]
    pace_ms: u64,
    /// Keys that each workload has in use at a time
    #[arg(long, default_value_t = 6)]
    keys: u32,
    /// Only these workloads; all without
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<String>,
    /// Only these kinds of faults; all without
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Where the result goes as JSON
    #[arg(long, env = "E2E_RESULT")]
    result: Option<PathBuf>,
}

/// The most nodes that one machine runs at a useful pace.
const NODES_MAX: usize = 9;

/// The exit code of an interrupted run, as in a shell.
const EXIT_INTERRUPTED: u8 = 130;

fn main() -> ExitCode {
    let options = Options::parse();
    let interrupts = match Interrupts::listen(drop) {
        Ok(interrupts) => interrupts,
        Err(error) => {
            eprintln!("nemesis: signals cannot be caught: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut summary = Summary::default();
    if options.nodes == 0 || options.nodes > NODES_MAX {
        summary.failures.push(format!("--nodes is a number from 1 to {NODES_MAX}"));
    } else if let Err(error) = run::all(&options, &interrupts, &mut summary) {
        summary.failures.push(error);
    }
    summary.print(options.result.as_deref());
    if interrupts.count() > 0 {
        return ExitCode::from(EXIT_INTERRUPTED);
    }
    if summary.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
