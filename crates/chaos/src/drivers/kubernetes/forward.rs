//! `kubectl port-forward` to one pod, for a run from outside the cluster's network.

use super::kubectl::{Kubectl, Pod};
use crate::drivers::process;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The least time between two starts of kubectl for one pod.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);

/// Ends when it is dropped.
#[derive(Debug)]
pub(super) struct Forward {
    pod: String,
    uid: String,
    /// The local port for each of the pod's.
    ports: BTreeMap<String, String>,
    child: Child,
    started: Instant,
}

impl Forward {
    /// Forwards free local ports to these of the pod.
    pub fn open(kubectl: &Kubectl, pod: &Pod, ports: &BTreeSet<&str>) -> Result<Forward, String> {
        let (name, uid) = (pod.metadata.name.clone(), pod.metadata.uid.clone());
        let failed = |why: String| format!("`kubectl port-forward {}` {why}", pod.metadata.name);
        let start = || -> io::Result<_> {
            let log = NamedTempFile::new()?;
            let pairs = ports.iter().map(|port| format!(":{port}"));
            Ok((spawn(kubectl, &name, pairs, Some(log.as_file()))?, log))
        };
        let (child, log) = start().map_err(|error| failed(format!("cannot be started: {error}")))?;
        let mut forward = Forward { pod: name, uid, ports: BTreeMap::new(), child, started: Instant::now() };
        while forward.ports.len() < ports.len() {
            if process::wait(&mut forward.child, POLL_INTERVAL).is_some() || forward.started.elapsed() > OPEN_TIMEOUT {
                return Err(failed(format!("failed{}", log.reopen().map(process::quote).unwrap_or_default())));
            }
            forward.ports = listening(&fs::read_to_string(log.path()).unwrap_or_default());
        }
        Ok(forward)
    }

    /// Whether it runs, and leads to this incarnation of the pod.
    pub fn leads_to(&mut self, pod: &Pod) -> bool {
        self.uid == pod.metadata.uid && self.is_running()
    }

    /// The local address that leads to a port of the pod.
    pub fn address(&self, port: &str) -> Result<String, String> {
        let local = self.ports.get(port).ok_or_else(|| format!("port {port} of {} is not forwarded", self.pod))?;
        Ok(format!("127.0.0.1:{local}"))
    }

    /// kubectl exits when one of its connections fails. This starts it again on the same ports, without waiting for it.
    pub fn keep_alive(&mut self, kubectl: &Kubectl) {
        if self.is_running() || self.started.elapsed() < RESTART_INTERVAL {
            return;
        }
        self.started = Instant::now();
        let pairs = self.ports.iter().map(|(port, local)| format!("{local}:{port}"));
        if let Ok(child) = spawn(kubectl, &self.pod, pairs, None) {
            self.child = child;
        }
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        // The whole group, because `kubectl` may be a script that wraps the real one.
        if self.is_running() {
            let group = rustix::process::Pid::from_child(&self.child);
            let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
            let _ = self.child.wait();
        }
    }
}

/// In a process group of its own: after Ctrl-C, the run still needs it to read its data back and delete it.
fn spawn(kubectl: &Kubectl, pod: &str, pairs: impl Iterator<Item = String>, log: Option<&File>) -> io::Result<Child> {
    let output = || log.map_or_else(|| Ok(Stdio::null()), |file| file.try_clone().map(Stdio::from));
    let mut command = kubectl.command(&["port-forward", "--address=127.0.0.1", &format!("pod/{pod}")]);
    command.args(pairs).process_group(0).stdin(Stdio::null()).stdout(output()?).stderr(output()?).spawn()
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
