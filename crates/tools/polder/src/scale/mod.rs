//! `polder scale`: the number of nodes follows the load.
//!
//! ```text
//!   policy    the policy in the cluster map              simulate ── day ─▶ plot: a day of load, without any node
//!   control   every few seconds, outside of the nodes:
//!     meter ── loads ─▶ cluster::scaling::decide ─▶ lock: is this controller active? ─▶ admin commands, actuator
//! ```
//!
//! Invariant: a node holds no replica when the actuator is asked to remove it.

mod actuator;
mod control;
mod day;
mod lock;
mod meter;
mod plot;
mod simulate;

pub use actuator::{Actuator, Hook, ScalerEvent};
pub use control::{Controller, INTERVAL};
pub use meter::Meter;

use crate::admin::{Failure, Output, conclude, map, show, submit};
use crate::cli::{ConnectionArgs, ScaleArgs, ScaleCommand};
use api::Command;
use serde_json::json;
use server::scaling::Policy;
use std::path::Path;
use std::process::ExitCode;

/// Runs the command.
pub fn run(args: &ScaleArgs) -> ExitCode {
    match &args.command {
        ScaleCommand::Policy { file, connection, json } => show(*json, policy(file.as_deref(), connection)),
        ScaleCommand::Simulate { policy, out, json } => show(*json, simulate::run(policy.as_deref(), out.as_deref())),
        ScaleCommand::Run(args) => conclude(false, control::run(args)),
    }
}

/// Shows the policy of a cluster, or replaces it by that of a file.
fn policy(file: Option<&Path>, connection: &ConnectionArgs) -> Result<Output, Failure> {
    let client = &connection.client()?;
    if let Some(file) = file {
        submit(client, &Command::SetScaling(read_policy(file)?.into()))?;
        return Ok(Output::done("done; `polder scale run` follows it\n"));
    }
    let policy = map(client)?.scaling;
    let text = match policy {
        Some(policy) => serde_json::to_string_pretty(&policy).map_err(|e| Failure::failed(e.to_string()))?,
        None => "The cluster has no scaling policy; `polder scale policy FILE` gives it one.".to_owned(),
    };
    Ok(Output { text: text + "\n", json: json!({ "policy": policy }) })
}

/// The policy in a file.
pub fn read_policy(file: &Path) -> Result<Policy, Failure> {
    let shown = file.display();
    let text = std::fs::read_to_string(file).map_err(|e| Failure::usage(format!("{shown}: {e}")))?;
    let explain =
        |errors: Vec<String>| Failure::usage(format!("{shown} is not a valid policy:\n    {}", errors.join("\n    ")));
    Policy::read(&text).map_err(explain)
}
