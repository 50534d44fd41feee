//! The control loop: asks the nodes, decides, says why, and acts if no other controller does.
//!
//! ```text
//!   more nodes wanted ─▶ actuator: so many shall run
//!   one may leave ─▶ order: drain ─ replicas move away ─▶ actuator: switch it off ─▶ order: forget
//!                                   └─ the load is back ─▶ order: keep
//! ```

use super::actuator::Wish;
use super::lock::Lock;
use super::meter::Meter;
use super::{Actuator, Failure, map, submit};
use crate::cli::{EXIT_USAGE, ScaleRunArgs};
use api::{Client, Command};
use server::ClusterMap;
use server::scaling::{Decision, History, decide};
use std::thread;
use std::time::{Duration, Instant};

/// From one look at the cluster to the next.
pub const INTERVAL: Duration = Duration::from_secs(5);
/// Nodes that were asked for may take so long to join before they are asked for again.
const START_PATIENCE: Duration = Duration::from_secs(120);

/// A node that this controller drains.
#[derive(Clone, Debug)]
struct Leaver {
    node: u64,
    reason: String,
    /// The version of the map when it was ordered. A node that is asked later may be behind and not know of it.
    since: u64,
    /// It was switched off, and cannot stay any more.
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
    leaver: Option<Leaver>,
    /// How many nodes were asked for, and when.
    asked: Option<(usize, Instant)>,
    /// What was said last, without figures that change all the time.
    said: String,
}

/// Runs until it is stopped.
pub fn run(args: &ScaleRunArgs) -> Result<(), Failure> {
    let actuator = match (&args.exec, &args.hook) {
        (Some(command), _) if !args.dry_run => Actuator::Exec(command.clone()),
        (_, Some(hook)) if !args.dry_run => Actuator::Http(hook.clone(), hook.transport(args.hook_cacert.clone())?),
        _ => Actuator::Nobody,
    };
    // A wrong address is worth an error at once; later the cluster may be away for a while.
    let client = args.connection.client()?;
    map(&client)?;
    Controller::new(client, actuator).run(INTERVAL)
}

impl Controller {
    /// One that has seen nothing yet.
    pub fn new(named: Client, actuator: Actuator) -> Controller {
        Controller {
            named,
            known: Vec::new(),
            actuator,
            lock: Lock::default(),
            meter: Meter::default(),
            history: History::default(),
            begun: Instant::now(),
            leaver: None,
            asked: None,
            said: String::new(),
        }
    }

    /// Looks at the cluster again and again, until the process ends.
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
        let acts = !matches!(self.actuator, Actuator::Nobody);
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
        if let Some(leaver) = self.leaver.clone() {
            return self.see_off(&leaver, map, decision.nodes > size);
        }
        if let Some(node) = decision.remove {
            self.submit(&Command::Drain { node })?;
            let reason = decision.reason.clone();
            self.leaver = Some(Leaver { node, reason, since: map.version, is_off: false });
            return Ok(());
        }
        if decision.nodes <= size {
            self.asked = None;
            return Ok(());
        }
        // Machines that are dead, or that somebody else drains, are there until they are switched off.
        let nodes = decision.nodes + map.data_nodes().count() - size;
        if self.asked.is_some_and(|(asked, at)| asked >= nodes && at.elapsed() < START_PATIENCE) {
            return Ok(());
        }
        self.actuator.act(&Wish { nodes, reason: &decision.reason, remove: None })?;
        self.asked = Some((nodes, Instant::now()));
        Ok(())
    }

    /// Switches a node off when it holds nothing any more, or lets it stay if it is needed after all.
    fn see_off(&mut self, leaver: &Leaver, map: &ClusterMap, is_needed: bool) -> Result<(), String> {
        let node = leaver.node;
        if !map.draining.contains(&node) {
            // Somebody ordered something else, which counts.
            if map.version > leaver.since {
                self.leaver = None;
            }
            return Ok(());
        }
        if is_needed && !leaver.is_off {
            self.submit(&Command::Undrain { node })?;
            self.leaver = None;
            return Ok(());
        }
        if map.held(node) > 0 {
            return Ok(());
        }
        self.actuator.act(&Wish { nodes: map.data_nodes().count() - 1, reason: &leaver.reason, remove: Some(node) })?;
        self.leaver = Some(Leaver { is_off: true, ..leaver.clone() });
        self.submit(&Command::RemoveNode { node })?;
        self.leaver = None;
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
                // Others would say the same.
                Err(failure) if failure.code == EXIT_USAGE => return Err(failure.message),
                Err(failure) => why = failure.message,
            }
        }
        Err(why)
    }

    /// Says something if it differs from what was said last.
    fn say(&mut self, what: &str, text: &str) {
        if self.said != what {
            what.clone_into(&mut self.said);
            self.actuator.say(text);
        }
    }
}
