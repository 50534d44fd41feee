//! `polder cluster upgrade --exec`: restarts one node at a time through the operator's command.
//!
//! ```text
//!   wait until a restart is safe ─▶ run the command ─▶ wait for a new process ─▶ check its release ─▶ wait until it has caught up
//! ```
//!
//! Invariants: a running node is restarted only while every other node that holds data is up and has caught up; the first
//! failure halts the run. Nothing is stored: the next run reads from the nodes what is left to do.

use super::goal::Goal;
use super::process::Process;
use super::{LOOK_PAUSE, Look, ask_all, common_version, look, named};
use crate::admin::{Failure, Output};
use crate::cli::{EXIT_NOT_NOW, UpgradeArgs, print, print_json};
use crate::cluster::names;
use crate::shell;
use api::{Client, ClientError};
use serde::Serialize;
use serde_json::{Value, json};
use server::upgrade::Program;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};
use stdx::show_span;

/// Shorter waits are part of every restart, and are not reported.
const QUIET_WAIT: Duration = Duration::from_secs(3);
const GATEWAY_HINT: &str = "\n    a stopped gateway has left the cluster map: start it yourself before you resume; in a \
                            cluster with TLS it needs a valid token (`polder cluster token --gateways`)";

struct Roll<'a> {
    client: &'a Client,
    command: &'a str,
    args: &'a UpgradeArgs,
    as_json: bool,
    goal: Goal,
    /// The cluster as it was last seen.
    look: Look,
    restarted: Vec<Restarted>,
}

/// The next node to restart.
struct Step {
    id: u64,
    /// `None` if it is down.
    process: Option<Process>,
    /// Shards that have no majority without it.
    interrupted: Vec<u32>,
}

#[derive(Serialize)]
struct Restarted {
    id: u64,
    version: String,
    cluster_version_max: u32,
    seconds: f64,
}

/// Restarts the nodes, and reports how far it got.
pub fn run(client: &Client, command: &str, args: &UpgradeArgs, as_json: bool) -> Result<ExitCode, Failure> {
    let look = look(client)?;
    if let Some(id) = args.skip.iter().find(|id| !look.map.nodes.contains_key(id)) {
        return Err(Failure::usage(format!("--skip: the cluster has no node n{id}")));
    }
    let goal = Goal::new(args, &look).map_err(Failure::usage)?;
    let mut roll = Roll { client, command, args, as_json, goal, look, restarted: Vec::new() };
    let Err(halt) = roll.restart_all() else {
        Output { text: roll.summary(), json: roll.to_json(None) }.print(as_json);
        return Ok(ExitCode::SUCCESS);
    };
    let halt = Failure::failed(format!("halted: {}\n    {}", halt.message, roll.how_to_resume())).with_code(halt.code);
    if as_json {
        print_json(&roll.to_json(Some(&halt)));
    }
    Ok(halt.report(false))
}

impl Roll<'_> {
    fn restart_all(&mut self) -> Result<(), Failure> {
        while let Some(step) = self.wait(Roll::next_step).map_err(|why| self.not_safe(&why))? {
            self.restart(&step).map_err(Failure::failed)?;
            if !self.remaining().is_empty() {
                thread::sleep(self.args.pause);
            }
        }
        Ok(())
    }

    fn not_safe(&self, why: &str) -> Failure {
        Failure::failed(format!("no node could be restarted safely for {}: {why}", show_span(self.args.timeout)))
            .with_code(EXIT_NOT_NOW)
    }

    /// `None` when all are done; an error says why no node may be restarted yet.
    fn next_step(&mut self) -> Result<Option<Step>, String> {
        self.refresh()?;
        let advice = self.goal.advise(&self.look, &self.excluded());
        if advice.outdated.is_empty() && self.look.map.stateful_nodes().all(|id| self.look.found.contains_key(&id)) {
            return Ok(None);
        }
        if let Some(id) = self.goal.stuck_node(&self.look, &self.excluded()) {
            return self.step_of_running(id, Vec::new());
        }
        if !advice.obstacles.is_empty() {
            // A halted run may have left its node down. That node goes first, which costs no further replica.
            let down = if advice.obstacles.len() == 1 { self.node_that_is_down() } else { None };
            let step = down.map(|id| Some(Step { id, process: None, interrupted: Vec::new() }));
            return step.ok_or_else(|| advice.obstacles.join("; "));
        }
        let Some(&id) = advice.outdated.first() else { return Ok(None) };
        self.step_of_running(id, advice.interrupted)
    }

    fn step_of_running(&self, id: u64, interrupted: Vec<u32>) -> Result<Option<Step>, String> {
        let process = Process::of(&self.node(id)).map_err(|error| format!("n{id} shows no metrics: {error}"))?;
        Ok(Some(Step { id, process: Some(process), interrupted }))
    }

    /// A node with data that neither its peers nor this program can reach. One that is starting up answers with an error.
    fn node_that_is_down(&self) -> Option<u64> {
        let id = self.look.map.stateful_nodes().find(|id| !self.look.found.contains_key(id))?;
        let is_down = !self.excluded().contains(&id)
            && matches!(self.node(id).status(), Err(ClientError::Http(_)))
            && self.heartbeats_of(id).all(|(_, arrive)| !arrive);
        is_down.then_some(id)
    }

    fn restart(&mut self, step: &Step) -> Result<(), String> {
        let (id, began) = (step.id, Instant::now());
        // A gateway leaves the map when it stops, so its address is taken first.
        let (node, variables) = (self.node(id), self.variables(id));
        let is_gateway = !self.look.map.stateful_nodes().any(|other| other == id);
        let state =
            self.look.found.get(&id).map_or_else(|| "is down".to_owned(), |n| format!("runs {}", named(&n.program)));
        self.say(&format!("n{id} at {} {state}: running the command", node.address()));
        if !step.interrupted.is_empty() {
            self.say(&format!("n{id}: too few replicas to serve {} meanwhile", names('s', &step.interrupted)));
        }
        let hint = if is_gateway { GATEWAY_HINT } else { "" };
        // Standard output is kept for the result.
        shell::execute(self.command, &variables, std::io::stderr()).map_err(|why| format!("n{id}: {why}{hint}"))?;

        let limit = show_span(self.args.timeout);
        let program = self.wait(|roll| roll.returned(step, &node));
        let program = program.map_err(|why| format!("n{id} did not return within {limit}: {why}{hint}"))?;
        if !self.goal.accepts(&program) {
            let wanted = if let Goal::Upgrade(to) = &self.goal { named(to) } else { "an earlier release".to_owned() };
            return Err(format!("n{id} restarted with {}; the command has to install {wanted}", named(&program)));
        }
        self.say(&format!(
            "n{id} is back with {} and has caught up, after {}",
            named(&program),
            show_span(began.elapsed())
        ));
        let seconds = began.elapsed().as_millis() as f64 / 1000.0;
        self.restarted.push(Restarted {
            id,
            version: program.version,
            cluster_version_max: program.cluster_version_max.0,
            seconds,
        });
        Ok(())
    }

    /// The node's release, once it is a new process that has caught up and that its peers hear from.
    fn returned(&mut self, step: &Step, node: &Client) -> Result<Program, String> {
        let id = step.id;
        let process = Process::of(node).map_err(|error| format!("n{id} does not answer: {error}"))?;
        if step.process.is_some_and(|earlier| !process.replaced(&earlier)) {
            return Err(format!("n{id} is still the same process"));
        }
        self.refresh()?;
        let found =
            self.look.found.get(&id).filter(|found| found.ready).ok_or_else(|| format!("n{id} is not ready"))?;
        if !found.behind.is_empty() {
            return Err(format!("n{id} has not caught up in {}", names('s', &Vec::from_iter(&found.behind))));
        }
        match self.heartbeats_of(id).find(|(_, arrive)| !arrive) {
            Some((peer, _)) => Err(format!("n{peer} gets no heartbeats from n{id}")),
            None => Ok(found.program.clone()),
        }
    }

    /// For each other node with data that answers, whether it gets this node's heartbeats.
    fn heartbeats_of(&self, id: u64) -> impl Iterator<Item = (u64, bool)> {
        let mut views = ask_all(self.client, &self.look.map);
        views.retain(|peer, _| *peer != id && self.look.map.stateful_nodes().any(|other| other == *peer));
        let hears = move |view: &api::Status| view.nodes.iter().any(|node| node.id == id && node.alive == Some(true));
        views.into_iter().map(move |(peer, view)| (peer, hears(&view)))
    }

    /// Looks at the cluster through any node with data, because the one that the user named is restarted too.
    fn refresh(&mut self) -> Result<(), String> {
        let mut nodes: Vec<u64> = self.look.map.stateful_nodes().collect();
        nodes.sort_by_key(|id| !self.look.found.get(id).is_some_and(|node| node.ready));
        self.look = nodes.into_iter().find_map(|id| look(&self.node(id)).ok()).ok_or("no node answers")?;
        Ok(())
    }

    /// Repeats `check` until it succeeds. After the timeout, returns its last error.
    fn wait<T>(&mut self, check: impl Fn(&mut Self) -> Result<T, String>) -> Result<T, String> {
        let began = Instant::now();
        let mut reported = String::new();
        loop {
            let is_last = began.elapsed() >= self.args.timeout;
            match check(self) {
                Err(why) if !is_last => {
                    if began.elapsed() >= QUIET_WAIT && why != reported {
                        eprintln!("waiting: {why}");
                        reported = why;
                    }
                }
                outcome => return outcome,
            }
            thread::sleep(LOOK_PAUSE);
        }
    }

    /// A client of a node that the last look lists.
    fn node(&self, id: u64) -> Client {
        self.client.at(&self.look.map.nodes[&id].http)
    }

    fn variables(&self, id: u64) -> [(&'static str, String); 7] {
        let node = &self.look.map.nodes[&id];
        let host = node.http.rsplit_once(':').map_or(node.http.as_str(), |(host, _)| host);
        [
            ("UPGRADE_NODE", id.to_string()),
            ("UPGRADE_HOST", host.trim_matches(['[', ']']).to_owned()),
            ("UPGRADE_HTTP", node.http.clone()),
            ("UPGRADE_ROLE", node.role.name().to_owned()),
            ("UPGRADE_ZONE", node.zone.clone()),
            ("UPGRADE_ACTION", self.goal.action().to_owned()),
            ("UPGRADE_VERSION", if let Goal::Upgrade(to) = &self.goal { to.version.clone() } else { String::new() }),
        ]
    }

    fn excluded(&self) -> BTreeSet<u64> {
        self.restarted.iter().map(|node| node.id).chain(self.args.skip.iter().copied()).collect()
    }

    fn remaining(&self) -> Vec<u64> {
        self.goal.advise(&self.look, &self.excluded()).outdated
    }

    fn unreachable(&self) -> Vec<u64> {
        self.look.map.nodes.keys().filter(|id| !self.look.found.contains_key(id)).copied().collect()
    }

    fn can_finish(&self) -> bool {
        let Look { map, found } = &self.look;
        matches!(self.goal, Goal::Upgrade(_))
            && common_version(map, found).is_ok_and(|target| target > map.cluster_version)
    }

    fn say(&self, line: &str) {
        if self.as_json { eprintln!("{line}") } else { print(&format!("{line}\n")) }
    }

    fn how_to_resume(&self) -> String {
        let done: Vec<String> = self.excluded().iter().map(u64::to_string).collect();
        match self.goal {
            Goal::Upgrade(_) => "run this again to resume, or go back with --rollback".to_owned(),
            // A restart leaves no mark on a node.
            Goal::Restart if !done.is_empty() => format!("run this again with --skip {} to resume", done.join(",")),
            _ => "run this again to resume".to_owned(),
        }
    }

    fn summary(&self) -> String {
        let unreachable = self.unreachable();
        let every = if self.args.skip.is_empty() && unreachable.is_empty() { "Every node" } else { "Every other node" };
        let mut lines = Vec::new();
        if !self.args.skip.is_empty() {
            lines.push(format!("Skipped: {}.", names('n', &self.args.skip)));
        }
        if !unreachable.is_empty() {
            lines.push(format!("Gateways that do not answer: {}.", names('n', &unreachable)));
        }
        lines.push(match &self.goal {
            Goal::Upgrade(to) if self.restarted.is_empty() => {
                format!("{every} runs {} already. Run this with the new release's polder, or add --restart.", named(to))
            }
            Goal::Upgrade(to) => format!("{every} runs {}.", named(to)),
            Goal::Rollback(from) => format!("{every} runs a release before {}.", named(from)),
            Goal::Restart => format!("{every} has restarted."),
        });
        if self.can_finish() {
            lines.push("You can go back with --rollback until you run `polder cluster upgrade --finish`.".to_owned());
        }
        lines.join("\n") + "\n"
    }

    fn to_json(&self, halt: Option<&Failure>) -> Value {
        let mut json = json!({
            "done": halt.is_none(),
            "action": self.goal.action(),
            "restarted": self.restarted,
            "remaining": self.remaining(),
            "unreachable": self.unreachable(),
            "cluster_version": self.look.map.cluster_version,
            "can_finish": halt.is_none() && self.can_finish(),
        });
        if let Some(halt) = halt {
            json["error"] =
                json!({ "code": "failed", "message": halt.message, "retryable": halt.code == EXIT_NOT_NOW });
        }
        json
    }
}
