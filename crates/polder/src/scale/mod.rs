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

use crate::cli::{EXIT_FAILED, EXIT_USAGE, ScaleArgs, ScaleCommand, print};
use crate::http::{self, Response};
use server::scaling::Policy;
use server::{ClusterMap, Order};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

/// An order is a write: it waits for a leader, if there is none.
const ORDER_LIMIT: Duration = Duration::from_secs(10);
/// A node that lives answers in milliseconds; the rest is for a slow network.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Why something was not done.
#[derive(Debug)]
pub struct Failure {
    /// What a person reads.
    pub message: String,
    /// The exit code of a command that ends with it.
    pub code: u8,
}

impl Failure {
    /// The person who asked can put it right.
    pub fn usage(message: String) -> Failure {
        Failure { message, code: EXIT_USAGE }
    }

    /// It did not work out.
    pub fn failed(message: String) -> Failure {
        Failure { message, code: EXIT_FAILED }
    }
}

/// Carries out a command.
pub fn run(args: &ScaleArgs) -> ExitCode {
    let done = match &args.command {
        ScaleCommand::Policy { file, http } => policy(file.as_deref(), http),
        ScaleCommand::Simulate { policy, out } => simulate::run(policy.as_deref(), out.as_deref()),
        ScaleCommand::Run(args) => control::run(args),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("polder: {}", failure.message);
            failure.code.into()
        }
    }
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

/// The cluster map, as the node at this HTTP address has it.
pub fn map(address: &str) -> Result<ClusterMap, Failure> {
    let response = answer(address, http::get(address, "/cluster/map", ANSWER_LIMIT))?;
    ClusterMap::from_json(response.body.as_bytes())
        .map_err(|e| Failure::failed(format!("the answer of {address}: {e}")))
}

/// Has an order carried out.
pub fn order(address: &str, order: &Order) -> Result<(), Failure> {
    let json = order.to_json();
    let answered = http::post(address, "/cluster/orders", &String::from_utf8_lossy(&json), ORDER_LIMIT);
    answer(address, answered).map(drop)
}

/// An answer that is what was asked for.
fn answer(address: &str, answered: Result<Response, http::HttpError>) -> Result<Response, Failure> {
    let hint = "name the HTTP address of a running node with --http";
    match answered {
        Ok(response) if response.code == 200 => Ok(response),
        Ok(Response { code: 409, body }) => {
            Err(Failure::usage(format!("refused, and nothing was changed: {}", body.trim_end())))
        }
        Ok(Response { code, body }) => {
            Err(Failure::failed(format!("{address} answers {code}: {}\n    {hint}", body.trim_end())))
        }
        Err(error) => Err(Failure::failed(format!("{address} cannot be asked: {error}\n    {hint}"))),
    }
}
