//! The control loop: polls the nodes, decides, prints the reason, and acts if this controller holds the lock.
//!
//! ```text
//!   scale out ─▶ actuator: run this many nodes
//!   scale in ─▶ drain ─ replicas move away ─▶ actuator: switch the node off ─▶ remove it
//!                       └─ the load returns ─▶ undrain
//! ```

use super::actuator::ScaleRequest;
use super::lock::Lock;
use super::meter::Meter;
use super::{Actuator, Failure, map, submit};
use crate::cli::{EXIT_USAGE, ScaleRunArgs};
use api::{Client, Command};
use server::ClusterMap;
use server::scaling::{Decision, History, decide};
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

/// The polling interval.
pub const INTERVAL: Duration = Duration::from_secs(5);
/// How long requested nodes may take to join before they are requested again.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A node that this controller drains.
#[derive(Clone, Debug)]
struct DrainingNode {
    node: u64,
    reason: String,
    /// The map's version when the drain was submitted. A node with an older map does not show the drain yet.
    since: u64,
    /// It was switched off, and cannot be undrained.
    is_off: bool,
}

/// Follows the policy in the cluster map.
#[derive(Debug)]
pub struct Controller {
    /// The node that the user named.
    named: Client,
    /// The HTTP addresses of all nodes, as the last map had them.
    known: Vec<String>,
    actuator: Actuator,
    lock: Lock,
    meter: Meter,
    history: History,
    begun: Instant,
    leaving: Option<DrainingNode>,
    /// How many nodes were asked for, and when.
    asked: Option<(usize, Instant)>,
    /// The last message, without the figures that keep changing.
    said: String,
}

/// Runs until it is stopped.
pub fn run(args: &ScaleRunArgs) -> Result<ExitCode, Failure> {
    let actuator = match (&args.exec, &args.hook) {
        (Some(command), _) if !args.dry_run => Actuator::Exec(command.clone()),
        (_, Some(hook)) if !args.dry_run => Actuator::Http(hook.clone(), hook.transport(args.hook_cacert.clone())?),
        _ => Actuator::DryRun,
    };
    // Report a wrong address at once. Later, the cluster may be temporarily unreachable.
    let client = args.connection.client()?;
    map(&client)?;
    Controller::new(client, actuator).run(INTERVAL)
}

impl Controller {
    /// A controller without history.
    pub fn new(named: Client, actuator: Actuator) -> Controller {
        Controller {
            named,
            known: Vec::new(),
            actuator,
            lock: Lock::default(),
            meter: Meter::default(),
            history: History::default(),
            begun: Instant::now(),
            leaving: None,
            asked: None,
            said: String::new(),
        }
    }

    /// Runs the control loop until the process ends.
    pub fn run(mut self, interval: Duration) -> ! {
        loop {
            if let Err(why) = self.step() {
                self.say(&why, &why);
            }
            thread::sleep(interval);
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let map = self.map()?;
        let Some(policy) = map.scaling else {
            return Err("the cluster has no scaling policy; `polder scale policy FILE` gives it one".to_owned());
        };
        let fleet = self.meter.fleet(&self.named, &map);
        let decision = decide(&policy, &mut self.history, &fleet, self.begun.elapsed());
        let acts = !matches!(self.actuator, Actuator::DryRun);
        if acts && !self.lock.hold(self.named.transport(), &map)? {
            return Err("another controller is active; this one is on standby".to_owned());
        }
        let size = fleet.nodes.len();
        let what = match decision.remove {
            Some(node) if fleet.dead.contains(&node) => format!("{size} nodes, dead node {node} leaves"),
            Some(node) => format!("{size} → {} nodes, node {node} leaves", decision.nodes),
            None if decision.nodes > size => format!("{size} → {} nodes", decision.nodes),
            None => format!("{size} nodes"),
        };
        self.say(&what, &format!("{what}: {}", decision.reason));
        if acts { self.act(&map, size, &decision) } else { Ok(()) }
    }

    /// A client of each node that may answer.
    fn clients(&self) -> Vec<Client> {
        std::iter::once(self.named.clone()).chain(self.known.iter().map(|address| self.named.at(address))).collect()
    }

    /// The cluster map of the first node that answers.
    fn map(&mut self) -> Result<ClusterMap, String> {
        let mut why = String::new();
        for client in self.clients() {
            match map(&client) {
                Ok(map) => {
                    self.known = map.nodes.values().map(|node| node.http.clone()).collect();
                    return Ok(map);
                }
                Err(failure) => why = failure.message,
            }
        }
        Err(why)
    }

    fn act(&mut self, map: &ClusterMap, size: usize, decision: &Decision) -> Result<(), String> {
        if let Some(leaving) = self.leaving.clone() {
            return self.finish_removal(&leaving, map, decision.nodes > size);
        }
        if let Some(node) = decision.remove {
            self.submit(&Command::Drain { node })?;
            let reason = decision.reason.clone();
            self.leaving = Some(DrainingNode { node, reason, since: map.version, is_off: false });
            return Ok(());
        }
        if decision.nodes <= size {
            self.asked = None;
            return Ok(());
        }
        // Dead machines, and those that an operator drains, count until they are switched off.
        let nodes = decision.nodes + map.data_nodes().count() - size;
        if self.asked.is_some_and(|(asked, at)| asked >= nodes && at.elapsed() < START_TIMEOUT) {
            return Ok(());
        }
        self.actuator.act(&ScaleRequest { nodes, reason: &decision.reason, remove: None })?;
        self.asked = Some((nodes, Instant::now()));
        Ok(())
    }

    /// Switches a node off once it holds no replica, or undrains it if it is needed again.
    fn finish_removal(&mut self, leaving: &DrainingNode, map: &ClusterMap, is_needed: bool) -> Result<(), String> {
        let node = leaving.node;
        if !map.draining.contains(&node) {
            // A later admin command has ended the drain, and takes precedence.
            if map.version > leaving.since {
                self.leaving = None;
            }
            return Ok(());
        }
        if is_needed && !leaving.is_off {
            self.submit(&Command::Undrain { node })?;
            self.leaving = None;
            return Ok(());
        }
        if map.held(node) > 0 {
            return Ok(());
        }
        let nodes = map.data_nodes().count() - 1;
        self.actuator.act(&ScaleRequest { nodes, reason: &leaving.reason, remove: Some(node) })?;
        self.leaving = Some(DrainingNode { is_off: true, ..leaving.clone() });
        self.submit(&Command::RemoveNode { node })?;
        self.leaving = None;
        let text = format!("node {node} is gone");
        self.say(&text, &text);
        Ok(())
    }

    /// Any node takes a command; one that was removed meanwhile does not answer.
    fn submit(&self, wanted: &Command) -> Result<(), String> {
        let mut why = String::new();
        for client in self.clients() {
            match submit(&client, wanted) {
                Ok(()) => return Ok(()),
                // The other nodes would refuse it too.
                Err(failure) if failure.code == EXIT_USAGE => return Err(failure.message),
                Err(failure) => why = failure.message,
            }
        }
        Err(why)
    }

    /// Shows a message unless it repeats the last one.
    fn say(&mut self, what: &str, text: &str) {
        if self.said != what {
            what.clone_into(&mut self.said);
            self.actuator.say(text);
        }
    }
}
