//! What the admin commands share: calls of the admin API, output as text or JSON, and failures with their exit codes.

use crate::cli::{EXIT_FAILED, EXIT_USAGE, print, print_json};
use crate::connection;
use api::{Client, ClientError, Command, ErrorCode};
use serde_json::{Value, json};
use server::ClusterMap;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

/// Pause between two polls of a cluster.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// How long a node may take to answer a read.
pub const ANSWER_LIMIT: Duration = api::READ_TIMEOUT;

/// A command's output, as text and as JSON.
pub struct Output {
    /// For people.
    pub text: String,
    /// For `--json`.
    pub json: Value,
}

impl Output {
    /// The output of a change that has nothing else to report.
    pub fn done(text: impl Into<String>) -> Output {
        Output { text: text.into(), json: json!({ "done": true }) }
    }

    /// Prints one of the forms.
    pub fn print(&self, as_json: bool) {
        if as_json { print_json(&self.json) } else { print(&self.text) }
    }
}

/// Why a command failed.
#[derive(Debug)]
pub struct Failure {
    /// For people.
    pub message: String,
    /// The exit code.
    pub code: u8,
    /// The node's error, if it sent one.
    cause: Option<api::Error>,
}

impl Failure {
    /// The user can correct it.
    pub fn usage(message: impl Into<String>) -> Failure {
        Failure { message: message.into(), code: EXIT_USAGE, cause: None }
    }

    /// Any other failure.
    pub fn failed(message: impl Into<String>) -> Failure {
        Failure { message: message.into(), code: EXIT_FAILED, cause: None }
    }

    /// The same with another exit code.
    pub fn with_code(self, code: u8) -> Failure {
        Failure { code, ..self }
    }

    /// Explains a failed call, with its remedy.
    pub fn of_call(client: &Client, error: ClientError) -> Failure {
        let address = client.address();
        let profile = client.profile().map(|name| format!("\n    the profile in use is {name}")).unwrap_or_default();
        if let Some(message) = connection::diagnose(client, &error) {
            let cause = if let ClientError::Api(error) = error { Some(error) } else { None };
            return Failure { cause, ..Failure::failed(message + &profile) };
        }
        let hint = format!("name the HTTP address of a running node with --http{profile}");
        Failure::failed(match error {
            ClientError::Api(error) => return Failure::of_api(address, error),
            ClientError::Http(error) => format!("the request to {address} failed: {error}\n    {hint}"),
            ClientError::Status(response) => {
                format!("{address} answers {}: {}\n    {hint}", response.code, response.body.trim_end())
            }
            ClientError::Body(why) => {
                format!("the answer of {address} is not that of a Polder node: {why}\n    {hint}")
            }
        })
    }

    fn of_api(address: &str, error: api::Error) -> Failure {
        let failure = match error.code.status() {
            404 if error.code != ErrorCode::UnknownRoute => Failure::usage(error.to_string()),
            400 | 409 => Failure::usage(format!("refused, and nothing was changed: {error}")),
            status => Failure::failed(format!("{address} answers {status}: {}", error.message.replace('\n', "\n    "))),
        };
        Failure { cause: Some(error), ..failure }
    }

    /// Prints the message, and with `as_json` also an error in the admin API's format to standard output.
    pub fn report(&self, as_json: bool) -> ExitCode {
        eprintln!("polder: {}", self.message);
        if as_json {
            self.print_json();
        }
        self.code.into()
    }

    /// Prints the error in the admin API's format.
    pub fn print_json(&self) {
        let code = if self.code == EXIT_USAGE { "usage" } else { "failed" };
        let own = || json!({ "code": code, "message": self.message, "retryable": false });
        print_json(&json!({ "error": self.cause.as_ref().map_or_else(own, |cause| json!(cause)) }));
    }
}

/// The exit code of a command, after reporting its failure.
pub fn conclude(as_json: bool, done: Result<ExitCode, Failure>) -> ExitCode {
    done.unwrap_or_else(|failure| failure.report(as_json))
}

/// Prints the output of a command, or reports its failure. Returns the exit code.
pub fn show(as_json: bool, done: Result<Output, Failure>) -> ExitCode {
    conclude(as_json, done.map(|output| output.print(as_json)).map(|()| ExitCode::SUCCESS))
}

/// Polls until `look` finds something or fails; `None` when `limit` has passed.
pub fn wait_for<T>(
    limit: Duration,
    mut look: impl FnMut() -> Result<Option<T>, Failure>,
) -> Result<Option<T>, Failure> {
    let end = Instant::now() + limit;
    loop {
        let found = look()?;
        if found.is_some() || Instant::now() > end {
            return Ok(found);
        }
        thread::sleep(LOOK_PAUSE);
    }
}

/// Calls a node, and explains a failure.
pub fn call<T>(client: &Client, call: impl FnOnce(&Client) -> Result<T, ClientError>) -> Result<T, Failure> {
    call(client).map_err(|error| Failure::of_call(client, error))
}

/// A node's copy of the cluster map.
pub fn map(client: &Client) -> Result<ClusterMap, Failure> {
    call(client, Client::map)
}

/// The cluster map, unless the caller may not read it, as a tenant's admin may not.
pub fn map_if_allowed(client: &Client) -> Result<Option<ClusterMap>, Failure> {
    match client.map() {
        Err(api::ClientError::Api(error)) if error.code == api::ErrorCode::PermissionDenied => Ok(None),
        map => map.map(Some).map_err(|error| Failure::of_call(client, error)),
    }
}

/// Commits an admin command.
pub fn submit(client: &Client, command: &Command) -> Result<(), Failure> {
    call(client, |client| client.run(command))
}

/// Calls every node of the map at the same time.
pub fn call_all<T: Send>(client: &Client, map: &ClusterMap, call: impl Fn(&Client) -> T + Sync) -> BTreeMap<u64, T> {
    let call = &call;
    thread::scope(|scope| {
        let spawned = map.nodes.iter().map(|(id, node)| (*id, scope.spawn(move || call(&client.at(&node.http)))));
        let spawned: Vec<_> = spawned.collect();
        spawned.into_iter().filter_map(|(id, thread)| Some((id, thread.join().ok()?))).collect()
    })
}
