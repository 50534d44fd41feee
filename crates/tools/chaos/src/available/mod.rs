//! The experiment for available namespaces, which promise convergence instead of linearizability.
//!
//! ```text
//!   scenario ── cuts, restarts and heals three regions of a local cluster
//!   writers ─▶ site ═▶ nodes          history ─┐
//!   conclusion ── waits for the final contents ┴─▶ checker ─▶ Report
//! ```
//!
//! Invariant: a client uses the nodes of one region only.

mod checker;
mod conclusion;
mod history;
mod namespaces;
mod report;
mod scenario;
mod site;
mod writers;

pub use report::{Check, Report, SiteReport};

use crate::drivers::{Driver, Local};
use crate::plan::{QUIET, Step, Victim};
use crate::targets::Target;
use crate::{Clock, Console, Options, Plan};
use scenario::Scenario;
use site::Site;
use std::time::Duration;

/// The regions that the local nodes must have, in turn.
pub const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// How the names of the namespaces begin. The cluster is the run's own.
const SCRATCH: &str = "chaos";
/// How long a partition lasts by default, without its restarts.
const PARTITION: Duration = Duration::from_secs(4);

/// As many partitions as fit the duration, and at least one. Restarts take time too, so the last ones may be dropped.
#[must_use]
pub fn plan(options: &Options, target: &dyn Target, cluster: &Local) -> Plan {
    let partition = options.fault_duration.unwrap_or(PARTITION);
    let rounds = options.duration.div_duration_f64(QUIET + partition).ceil() as usize;
    let step = Step {
        fault: "partition".to_owned(),
        description: "no traffic between any two regions; halfway, SIGKILL and a restart of every node".to_owned(),
        on: "all regions".to_owned(),
        seconds: partition.as_secs_f64(),
        victim: Victim::All,
    };
    let nodes = cluster.nodes().into_iter().zip(REGIONS.iter().cycle());
    Plan {
        target: target.describe(),
        nodes: nodes.map(|(node, region)| format!("{} ({region})", node.name)).collect(),
        scratch: format!("new available namespaces {SCRATCH}-*"),
        driver: cluster.describe(),
        seed: options.seed,
        workloads: vec!["counters, registers and collections at three sites"],
        clients: options.clients,
        seconds: options.duration.as_secs_f64(),
        recovery_timeout_seconds: options.recovery_timeout.as_secs_f64(),
        steps: vec![step; rounds.max(1)],
    }
}

/// Runs the plan on a healthy cluster.
///
/// # Errors
/// The namespaces could not be created or written, so no fault was injected. Later failures are in the report.
pub fn run(plan: &Plan, cluster: &mut Local, console: &dyn Console) -> Result<Report, String> {
    let clock = Clock::start();
    let sites: [Site; REGIONS.len()] = std::array::from_fn(|index| {
        let nodes = cluster.nodes().into_iter().skip(index).step_by(REGIONS.len());
        Site::new(REGIONS[index], nodes.collect(), SCRATCH, clock)
    });
    namespaces::create(&sites[0])?;
    let mut scenario = Scenario {
        plan,
        cluster,
        console,
        sites: &sites,
        clock,
        partitions: Vec::new(),
        outage: None,
        undecided: Vec::new(),
    };
    scenario
        .wait_for(|| sites.iter().try_for_each(namespaces::probe))?
        .map_err(|why| format!("a first write fails at {why}"))?;
    let ran = scenario.run();
    scenario.undecided.extend(ran.err());
    Ok(conclusion::conclude(scenario))
}
