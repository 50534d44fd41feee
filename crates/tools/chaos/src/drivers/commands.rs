//! Faults that the user's own shell commands inject and undo.

use super::{Driver, FaultKind, process};
use crate::Node;
use std::process::Command;
use std::time::Duration;

/// A fault and its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandFault {
    /// Its name in `--faults`.
    pub name: String,
    /// Begins it.
    pub inject: String,
    /// Ends it.
    pub undo: String,
    /// Succeeds while it is in effect.
    pub verify: Option<String>,
    /// Whether the commands run for every node, instead of one.
    pub all_nodes: bool,
    /// How long it lasts.
    pub duration: Option<Duration>,
    /// How long each command may take.
    pub timeout: Duration,
}

/// Runs the commands with `sh -c`. The node is passed in variables, and never pasted into a command.
#[derive(Debug)]
pub struct Commands {
    source: String,
    faults: Vec<CommandFault>,
    nodes: Vec<Node>,
}

impl Commands {
    /// `source` names the file that the faults are from.
    #[must_use]
    pub fn new(source: String, faults: Vec<CommandFault>, nodes: &[Node]) -> Commands {
        Commands { source, faults, nodes: nodes.to_vec() }
    }

    fn find(&self, name: &str) -> Result<&CommandFault, String> {
        self.faults.iter().find(|fault| fault.name == name).ok_or_else(|| format!("there is no fault {name}"))
    }

    fn run(&self, fault: &CommandFault, line: &str, node: &Node) -> Result<(), String> {
        let (host, port) = node.host_and_port();
        let others = self.nodes.iter().filter(|other| other.id != node.id).map(|other| other.host_and_port().0);
        let variables: [(&str, &str); 6] = [
            ("CHAOS_FAULT", fault.name.as_str()),
            ("CHAOS_NODE", &node.id.to_string()),
            ("CHAOS_HOST", host),
            ("CHAOS_PORT", port),
            ("CHAOS_ZONE", &node.zone),
            ("CHAOS_OTHER_HOSTS", &others.collect::<Vec<_>>().join(" ")),
        ];
        let done = process::run(Command::new("sh").args(["-c", line]).envs(variables), fault.timeout);
        done.map(drop).map_err(|why| format!("`{}` {why}", line.trim()))
    }
}

impl Driver for Commands {
    fn describe(&self) -> String {
        format!("the commands in {}", self.source)
    }

    fn faults(&self) -> Vec<FaultKind> {
        let kind = |fault: &CommandFault| FaultKind {
            name: fault.name.clone(),
            description: format!("`{}`, undone by `{}`", fault.inject.trim(), fault.undo.trim()),
            all_nodes: fault.all_nodes,
            duration: fault.duration,
        };
        self.faults.iter().map(kind).collect()
    }

    fn inject(&mut self, fault: &str, node: &Node) -> Result<(), String> {
        let fault = self.find(fault)?;
        self.run(fault, &fault.inject, node)
    }

    fn is_in_effect(&mut self, fault: &str, node: &Node) -> bool {
        self.find(fault)
            .is_ok_and(|fault| fault.verify.as_ref().is_some_and(|line| self.run(fault, line, node).is_ok()))
    }

    fn is_verified(&self, fault: &str) -> bool {
        self.find(fault).is_ok_and(|fault| fault.verify.is_some())
    }

    fn undo(&mut self, fault: &str, node: &Node) -> Result<(), String> {
        let fault = self.find(fault)?;
        self.run(fault, &fault.undo, node)
    }
}
