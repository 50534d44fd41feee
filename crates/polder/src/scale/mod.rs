//! `polder scale`: the number of nodes follows the load.
//!
//! ```text
//!   policy    what the cluster map says of it            simulate ── day ─▶ plot: a day of load, without any node
//!   control   every few seconds, outside of the nodes:
//!     meter ── loads ─▶ server::scaling::decide ─▶ lock: is it this controller that acts? ─▶ orders, actuator
//! ```
//!
//! Invariant: a node that is to be removed holds nothing any more before the actuator hears of it.

mod actuator;
mod control;
mod day;
mod lock;
mod meter;
mod plot;
mod simulate;

pub use actuator::{Actuator, Hook, News};
pub use control::Controller;

use crate::admin::{Failure, conclude, map, order};
use crate::cli::{ScaleArgs, ScaleCommand, print};
use server::Order;
use server::scaling::Policy;
use std::path::Path;
use std::process::ExitCode;

/// Carries out a command.
pub fn run(args: &ScaleArgs) -> ExitCode {
    let done = match &args.command {
        ScaleCommand::Policy { file, http } => policy(file.as_deref(), http),
        ScaleCommand::Simulate { policy, out } => simulate::run(policy.as_deref(), out.as_deref()),
        ScaleCommand::Run(args) => control::run(args),
    };
    conclude(done.map(|()| ExitCode::SUCCESS))
}

/// Shows the policy of a cluster, or replaces it by that of a file.
fn policy(file: Option<&Path>, address: &str) -> Result<(), Failure> {
    if let Some(file) = file {
        order(address, &Order::Scale { policy: Some(read_policy(file)?) })?;
        print("done; `polder scale run` follows it\n");
        return Ok(());
    }
    match map(address)?.scaling {
        Some(policy) => {
            let text = serde_json::to_string_pretty(&policy).map_err(|e| Failure::failed(e.to_string()))?;
            print(&format!("{text}\n"));
        }
        None => print("The cluster has no scaling policy; `polder scale policy FILE` gives it one.\n"),
    }
    Ok(())
}

/// The policy in a file.
pub fn read_policy(file: &Path) -> Result<Policy, Failure> {
    let shown = file.display();
    let text = std::fs::read_to_string(file).map_err(|e| Failure::usage(format!("{shown}: {e}")))?;
    let explain = |errors: Vec<String>| Failure::usage(format!("{shown} is no policy:\n    {}", errors.join("\n    ")));
    Policy::read(&text).map_err(explain)
}
