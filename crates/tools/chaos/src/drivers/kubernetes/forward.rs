//! `kubectl port-forward` to one pod, for a run from outside the cluster's network.

use super::kubectl::{Kubectl, Pod};
use crate::client::lock;
use crate::drivers::process::{self, Group};
use crate::load::Threads;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The least time between two starts of kubectl for one pod.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);

/// Ends when it is dropped, or when this process ends.
#[derive(Debug)]
pub(super) struct Forward {
    pod: String,
    uid: String,
    /// The local port for each of the pod's.
    ports: BTreeMap<String, String>,
    child: Arc<Mutex<Child>>,
    restarter: Threads,
    /// Holds kubectl, and the real one if that is a wrapper script. After Ctrl-C, the run still needs it to read its data back.
    group: Option<Group>,
}

impl Forward {
    /// Forwards free local ports to these of the pod.
    pub fn open(kubectl: &Kubectl, pod: &Pod, ports: &BTreeSet<&str>) -> Result<Forward, String> {
        let (name, uid) = (pod.metadata.name.clone(), pod.metadata.uid.clone());
        let failed = |why: String| format!("`kubectl port-forward {}` {why}", pod.metadata.name);
        let start = || -> io::Result<_> {
            let (group, log) = (Group::new()?, NamedTempFile::new()?);
            let pairs = ports.iter().map(|port| format!(":{port}"));
            Ok((spawn(kubectl, group.id(), &name, pairs, Some(log.as_file()))?, group, log))
        };
        let (child, group, log) = start().map_err(|error| failed(format!("cannot be started: {error}")))?;
        let (began, group_id) = (Instant::now(), group.id());
        let mut forward = Forward {
            pod: name,
            uid,
            ports: BTreeMap::new(),
            child: Arc::new(Mutex::new(child)),
            restarter: Threads::default(),
            group: Some(group),
        };
        while forward.ports.len() < ports.len() {
            if process::wait(&mut lock(&forward.child), POLL_INTERVAL).is_some() || began.elapsed() > OPEN_TIMEOUT {
                return Err(failed(format!("failed{}", log.reopen().map(process::quote).unwrap_or_default())));
            }
            forward.ports = listening(&fs::read_to_string(log.path()).unwrap_or_default());
        }
        forward.keep_alive(kubectl.clone(), group_id)?;
        Ok(forward)
    }

    /// Whether it runs, and leads to this incarnation of the pod.
    pub fn leads_to(&mut self, pod: &Pod) -> bool {
        self.uid == pod.metadata.uid && is_running(&self.child)
    }

    /// The local address that leads to a port of the pod.
    pub fn address(&self, port: &str) -> Result<String, String> {
        let local = self.ports.get(port).ok_or_else(|| format!("port {port} of {} is not forwarded", self.pod))?;
        Ok(format!("127.0.0.1:{local}"))
    }

    /// kubectl exits when one of its connections fails. A thread starts it again on the same ports, whatever the run is waiting for.
    fn keep_alive(&mut self, kubectl: Kubectl, group: i32) -> Result<(), String> {
        let (pod, ports, child) = (self.pod.clone(), self.ports.clone(), Arc::clone(&self.child));
        let mut started = Instant::now();
        self.restarter.repeat("port-forward".to_owned(), move || {
            if !is_running(&child) && started.elapsed() >= RESTART_INTERVAL {
                started = Instant::now();
                let pairs = ports.iter().map(|(port, local)| format!("{local}:{port}"));
                if let Ok(restarted) = spawn(&kubectl, group, &pod, pairs, None) {
                    *lock(&child) = restarted;
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        })
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        let _ = self.restarter.stop();
        drop(self.group.take());
        let mut child = lock(&self.child);
        let _ = child.kill().and_then(|()| child.wait());
    }
}

fn is_running(child: &Mutex<Child>) -> bool {
    matches!(lock(child).try_wait(), Ok(None))
}

fn spawn(
    kubectl: &Kubectl,
    group: i32,
    pod: &str,
    pairs: impl Iterator<Item = String>,
    log: Option<&File>,
) -> io::Result<Child> {
    let output = || log.map_or_else(|| Ok(Stdio::null()), |file| file.try_clone().map(Stdio::from));
    let mut command = kubectl.command(&["port-forward", "--address=127.0.0.1", &format!("pod/{pod}")]);
    command.args(pairs).process_group(group).stdin(Stdio::null()).stdout(output()?).stderr(output()?).spawn()
}

/// Reads the complete lines of the form `Forwarding from 127.0.0.1:41000 -> 6379`.
fn listening(output: &str) -> BTreeMap<String, String> {
    let pair = |line: &str| {
        let (local, port) = line.strip_prefix("Forwarding from 127.0.0.1:")?.strip_suffix('\n')?.split_once(" -> ")?;
        Some((port.to_owned(), local.to_owned()))
    };
    output.split_inclusive('\n').filter_map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_lines_name_a_port() {
        let output =
            "Warning: old client\nForwarding from 127.0.0.1:41000 -> 6379\nForwarding from 127.0.0.1:41001 -> 93";
        assert_eq!(Vec::from_iter(listening(output)), [("6379".to_owned(), "41000".to_owned())]);
    }
}
