//! The ways to inject faults. A driver only does and undoes a fault on a node; the experiment chooses, times and observes it.

mod commands;
mod docker;
mod faketime;
mod kubernetes;
mod local;
pub mod process;
mod proxy;
mod server;

pub use commands::{CommandFault, Commands};
pub use docker::{Containers, Docker};
pub use kubernetes::{Kubernetes, Pods};
pub use local::Local;
pub use proxy::{Impairment, Network};
pub use server::Server;

use crate::Node;
use std::time::Duration;

/// Injects faults into the nodes of one cluster. All methods are called on the thread that runs the experiment.
///
/// Errors are messages for the user. Any of them ends the run.
pub trait Driver {
    /// How faults are injected, for the plan: `signals to local processes`.
    fn describe(&self) -> String;

    /// The faults that it offers.
    fn faults(&self) -> Vec<FaultKind>;

    /// The `host:port` at which this machine reaches an address that a node announces. Certificates are still checked against the
    /// announced host. It is called for every address of every node before the plan is shown, and again while the cluster recovers from
    /// a fault; an error then counts as not recovered yet.
    ///
    /// # Errors
    /// The driver does not know the node, or cannot reach it.
    fn route(&mut self, _node: &Node, announced: &str) -> Result<String, String> {
        Ok(announced.to_owned())
    }

    /// Begins a fault on a node.
    ///
    /// # Errors
    /// It failed, perhaps halfway. [`Driver::undo`] is called all the same.
    fn inject(&mut self, fault: &str, node: &Node) -> Result<(), String>;

    /// Whether the driver has evidence that the fault is in effect. Without it, the node must be seen to be unhealthy.
    fn is_in_effect(&mut self, _fault: &str, _node: &Node) -> bool {
        false
    }

    /// Whether [`Driver::is_in_effect`] alone decides about this fault, so that an unhealthy node is no evidence.
    fn is_verified(&self, _fault: &str) -> bool {
        false
    }

    /// Ends a fault. It need not wait for the node to recover.
    ///
    /// # Errors
    /// The fault may still be in effect.
    fn undo(&mut self, fault: &str, node: &Node) -> Result<(), String>;

    /// Called several times a second.
    ///
    /// # Errors
    /// The run cannot go on, for instance because a node exited by itself.
    fn check(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// A fault that a driver offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultKind {
    /// Its name in `--faults`.
    pub name: String,
    /// What it does and how it is undone, for the plan.
    pub description: String,
    /// Whether it hits every node at once, instead of one.
    pub all_nodes: bool,
    /// How long it lasts, if not a few seconds.
    pub duration: Option<Duration>,
}

impl FaultKind {
    /// A fault of one node, with the default duration.
    #[must_use]
    pub fn new(name: &str, description: &str) -> FaultKind {
        FaultKind { name: name.to_owned(), description: description.to_owned(), all_nodes: false, duration: None }
    }
}
