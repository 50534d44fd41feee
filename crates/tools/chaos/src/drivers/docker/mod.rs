//! Faults of containers, through the user's `docker` program.

mod container;

use super::{Driver, FaultKind, process};
use crate::Node;
use crate::client::split_address;
use container::Container;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

/// Far above the time that `docker stop` gives a container by default.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

const KILL: &str = "kill";
const RESTART: &str = "restart";
const PAUSE: &str = "pause";
const PARTITION: &str = "partition";

/// The containers among which the nodes are.
#[derive(Clone, Debug)]
pub enum Containers {
    /// Those of the Compose project with this name.
    Project(String),
    /// Those with these names or IDs.
    Listed(Vec<String>),
}

/// Injects faults into one container for each node. It addresses them by ID, so it never hits a namesake created later.
#[derive(Debug)]
pub struct Docker {
    /// The engine's endpoint, such as `unix:///var/run/docker.sock`; empty if the program does not tell.
    engine: String,
    /// By node ID, as last seen without a fault.
    containers: BTreeMap<u64, Container>,
}

impl Docker {
    /// Finds the container of every node. It changes nothing.
    ///
    /// # Errors
    /// `docker` fails, or the running containers do not match the nodes one to one.
    pub fn find(wanted: &Containers, nodes: &[Node]) -> Result<Docker, String> {
        let mut found = match wanted {
            Containers::Project(project) => inspect(&project_members(project)?)?,
            Containers::Listed(names) => inspect(names)?,
        };
        found.retain(|container| container.state.running);
        let engine = docker(&["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]).unwrap_or_default();
        Ok(Docker { engine: engine.trim().to_owned(), containers: container::assign(found, nodes)? })
    }

    fn container(&self, node: &Node) -> Result<&Container, String> {
        self.containers.get(&node.id).ok_or_else(|| format!("{} has no container", node.name))
    }

    fn current(&self, node: &Node) -> Result<Container, String> {
        let container = self.container(node)?;
        inspect(&[&container.id])?.pop().ok_or_else(|| format!("the container {} is gone", container.name()))
    }
}

impl Driver for Docker {
    fn describe(&self) -> String {
        let targets = self.containers.iter().map(|(id, container)| format!("{} (n{id})", container.name()));
        let engine = if self.engine.is_empty() { String::new() } else { format!(" at {}", self.engine) };
        format!("Docker{engine}, containers {}", targets.collect::<Vec<_>>().join(", "))
    }

    fn faults(&self) -> Vec<FaultKind> {
        let all = |test: fn(&Container) -> bool| self.containers.values().all(test);
        let mut faults = Vec::new();
        if all(Container::survives_stop) {
            faults.push(FaultKind::new(KILL, "docker kill, then docker start"));
            faults.push(FaultKind::new(RESTART, "docker stop, then docker start"));
        }
        faults.push(FaultKind::new(PAUSE, "docker pause, then docker unpause"));
        if all(Container::can_disconnect) {
            faults.push(FaultKind::new(PARTITION, "docker network disconnect, then docker network connect"));
        }
        faults
    }

    fn route(&mut self, node: &Node, announced: &str) -> Result<String, String> {
        Ok(self.container(node)?.route(announced, engine_host(&self.engine)))
    }

    fn inject(&mut self, fault: &str, node: &Node) -> Result<(), String> {
        let container = self.container(node)?;
        match fault {
            KILL => docker(&["kill", &container.id]).map(drop),
            RESTART => docker(&["stop", &container.id]).map(drop),
            PAUSE => docker(&["pause", &container.id]).map(drop),
            PARTITION => container
                .networks()
                .keys()
                .try_for_each(|network| docker(&["network", "disconnect", network, &container.id]).map(drop)),
            _ => Err(format!("there is no fault {fault}")),
        }
    }

    fn is_in_effect(&mut self, fault: &str, node: &Node) -> bool {
        // A lone node's container may be a guess, so the node itself must be seen to fail.
        if self.containers.len() == 1 {
            return false;
        }
        self.current(node).is_ok_and(|now| match fault {
            KILL | RESTART => !now.state.running,
            PAUSE => now.state.paused,
            _ => now.networks().is_empty(),
        })
    }

    /// Goes by the container's state, so it also mends a fault that was injected halfway.
    fn undo(&mut self, _fault: &str, node: &Node) -> Result<(), String> {
        let (before, now) = (self.container(node)?, self.current(node)?);
        let mut commands: Vec<Vec<String>> = Vec::new();
        if now.state.paused {
            commands.push(vec!["unpause".to_owned(), now.id.clone()]);
        }
        let lost = before.networks().iter().filter(|(name, _)| !now.networks().contains_key(*name));
        commands.extend(lost.map(|(name, attachment)| attachment.connect_arguments(name, &now.id)));
        if !now.state.running {
            commands.push(vec!["start".to_owned(), now.id.clone()]);
        }
        let failures: Vec<String> = commands.iter().filter_map(|words| docker(words).err()).collect();
        if !failures.is_empty() {
            return Err(failures.join("\n"));
        }
        // Its address and its published ports may have changed.
        let restored = self.current(node)?;
        self.containers.insert(node.id, restored);
        Ok(())
    }
}

fn docker<S: AsRef<str>>(arguments: &[S]) -> Result<String, String> {
    let words: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
    let done = process::run(Command::new("docker").args(&words), COMMAND_TIMEOUT);
    done.map_err(|why| format!("`docker {}` {why}", words.join(" ")))
}

fn inspect<S: AsRef<str>>(containers: &[S]) -> Result<Vec<Container>, String> {
    let words: Vec<&str> =
        ["container", "inspect", "--"].into_iter().chain(containers.iter().map(AsRef::as_ref)).collect();
    serde_json::from_str(&docker(&words)?).map_err(|error| format!("`docker container inspect` printed: {error}"))
}

/// The IDs of a Compose project's running containers.
fn project_members(project: &str) -> Result<Vec<String>, String> {
    let listed = docker(&["ps", "--quiet", "--filter", &format!("label=com.docker.compose.project={project}")])?;
    if listed.trim().is_empty() {
        return Err(format!(
            "no container of a Compose project {project:?} is running; `docker compose ls` lists projects"
        ));
    }
    Ok(listed.split_whitespace().map(str::to_owned).collect())
}

/// The host on which an engine publishes ports.
fn engine_host(endpoint: &str) -> &str {
    match endpoint.split_once("://") {
        Some(("tcp" | "ssh", rest)) => {
            let authority = rest.split('/').next().unwrap_or(rest);
            split_address(authority.rsplit('@').next().unwrap_or(authority)).0
        }
        _ => "127.0.0.1",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_engine_publishes_ports_on_its_own_host() {
        let hosts = ["unix:///var/run/docker.sock", "", "tcp://10.0.0.7:2376", "ssh://ops@db.example"].map(engine_host);
        assert_eq!(hosts, ["127.0.0.1", "127.0.0.1", "10.0.0.7", "db.example"]);
    }
}
