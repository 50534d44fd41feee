//! Actuators start and stop machines: a command, a web hook, or the supervisor of a development cluster.

use crate::admin::Failure;
use crate::cli::print;
use crate::shell;
use api::http::Transport;
use server::config::Address;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::mpsc::Sender;
use std::time::Duration;

/// A hook may have to call another service before it answers.
const HOOK_LIMIT: Duration = Duration::from_secs(30);

/// Where a web hook is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hook {
    /// `host:port`.
    address: String,
    path: String,
    is_https: bool,
}

impl Hook {
    /// Reads `http://host:port/path` or `https://host:port/path`.
    pub fn parse(url: &str) -> Result<Hook, String> {
        let (is_https, rest) = match url.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
            _ => return Err("write http://host:port/path or https://host:port/path".to_owned()),
        };
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        if host.is_empty() {
            return Err("the host is missing: write http://host:port/path".to_owned());
        }
        let address = Address::parse(host).map_err(|why| format!("the address {why}"))?;
        Ok(Hook {
            address: address.with_default_port(if is_https { 443 } else { 80 }),
            path: format!("/{path}"),
            is_https,
        })
    }

    /// How the hook is reached. It never gets the cluster's credentials.
    pub fn transport(&self, ca: Option<PathBuf>) -> Result<Transport, Failure> {
        if ca.is_some() && !self.is_https {
            return Err(Failure::usage("--hook-cacert needs a hook that begins with https://"));
        }
        let options = tls::ClientOptions { ca, ..Default::default() };
        Ok(if self.is_https { Transport::secure(options.config()?) } else { Transport::default() })
    }
}

/// An event for the supervisor of a development cluster.
#[derive(Debug)]
pub enum ScalerEvent {
    /// A message to show.
    Say(String),
    /// The desired number of nodes.
    Nodes(usize),
}

/// A request to an actuator. It may be repeated, so the actuator must be idempotent.
#[derive(Clone, Copy, Debug)]
pub struct ScaleRequest<'a> {
    /// The desired number of nodes, including dead ones that are not switched off yet.
    pub nodes: usize,
    /// The reason for the decision.
    pub reason: &'a str,
    /// The node that is to be switched off; it holds nothing. Without one, nodes are to be started.
    pub remove: Option<u64>,
}

/// The mechanism that changes the number of nodes.
#[derive(Debug)]
pub enum Actuator {
    /// Decisions are only printed.
    DryRun,
    /// A shell command, which gets the request in its environment.
    Exec(String),
    /// A web hook, which gets it as JSON.
    Http(Hook, Transport),
    /// The supervisor of a development cluster.
    Dev(Sender<ScalerEvent>),
}

impl Actuator {
    /// Passes a request on.
    ///
    /// # Errors
    /// A message that says why it failed.
    pub fn act(&self, request: &ScaleRequest<'_>) -> Result<(), String> {
        match self {
            Actuator::DryRun => Ok(()),
            Actuator::Exec(command) => execute(command, request),
            Actuator::Http(hook, transport) => {
                let body =
                    serde_json::json!({ "nodes": request.nodes, "reason": request.reason, "remove": request.remove });
                match transport.post(&hook.address, &hook.path, &body.to_string(), HOOK_LIMIT) {
                    Ok(response) if (200..300).contains(&response.code) => Ok(()),
                    Ok(response) => Err(format!("the hook answers {}: {}", response.code, response.body.trim_end())),
                    Err(error) => Err(format!("the request to the hook failed: {error}")),
                }
            }
            // A removed node exits by itself.
            Actuator::Dev(_) if request.remove.is_some() => Ok(()),
            Actuator::Dev(supervisor) => supervisor
                .send(ScalerEvent::Nodes(request.nodes))
                .map_err(|_| "the development cluster is stopping".to_owned()),
        }
    }

    /// Shows a message to the operator.
    pub fn say(&self, text: &str) {
        match self {
            // Sending fails only if the supervisor has stopped.
            Actuator::Dev(supervisor) => drop(supervisor.send(ScalerEvent::Say(text.to_owned()))),
            _ => print(&format!("{text}\n")),
        }
    }
}

fn execute(command: &str, request: &ScaleRequest<'_>) -> Result<(), String> {
    let variables = [
        ("SCALE_NODES", request.nodes.to_string()),
        ("SCALE_REASON", request.reason.to_owned()),
        ("SCALE_REMOVE", request.remove.map_or_else(String::new, |node| node.to_string())),
    ];
    shell::execute(command, &variables, Stdio::inherit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hooks_are_http_or_https() {
        let hook = |url| Hook::parse(url).map(|hook| format!("{} {}", hook.address, hook.path));
        assert_eq!(hook("http://ops:8080/scale?who=polder").unwrap(), "ops:8080 /scale?who=polder");
        assert_eq!(hook("http://ops").unwrap(), "ops:80 /");
        assert_eq!(hook("https://ops").unwrap(), "ops:443 /");
        assert!(hook("ftp://ops/").is_err() && hook("http:///scale").is_err());
    }

    #[test]
    fn a_command_hears_what_is_wanted_and_may_fail() {
        let request = ScaleRequest { nodes: 4, reason: "calm", remove: Some(5) };
        let exec = |command: &str| Actuator::Exec(command.to_owned()).act(&request);
        assert_eq!(exec(r#"test "$SCALE_NODES $SCALE_REASON $SCALE_REMOVE" = "4 calm 5""#), Ok(()));
        assert_eq!(exec("exit 3").unwrap_err(), "the command ended with exit status: 3");
    }
}
