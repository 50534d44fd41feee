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
pub use control::{Controller, INTERVAL};
pub use meter::Meter;

use crate::admin::{Failure, Output, conclude, map, submit};
use crate::cli::{ScaleArgs, ScaleCommand};
use api::{Client, Command};
use serde_json::json;
use server::scaling::Policy;
use std::path::Path;
use std::process::ExitCode;

/// Runs the command.
pub fn run(args: &ScaleArgs) -> ExitCode {
    let (as_json, done) = match &args.command {
        ScaleCommand::Policy { file, connection, json } => (
            *json,
            connection.client().and_then(|client| policy(file.as_deref(), &client)).map(|output| output.print(*json)),
        ),
        ScaleCommand::Simulate { policy, out, json } => {
            (*json, simulate::run(policy.as_deref(), out.as_deref(), *json))
        }
        ScaleCommand::Run(args) => (false, control::run(args)),
    };
    conclude(as_json, done.map(|()| ExitCode::SUCCESS))
}

/// Shows the policy of a cluster, or replaces it by that of a file.
fn policy(file: Option<&Path>, client: &Client) -> Result<Output, Failure> {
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
