//! The user's `kubectl`, and the pods that it reports.

use crate::drivers::process;
use serde::Deserialize;
use std::io::Write;
use std::process::Command;
use std::time::{Duration, Instant};
use stdx::Backoff;
use tempfile::NamedTempFile;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Every attempt starts a process. The longest pause bounds how late the end of a pod's termination is noticed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));

/// Runs kubectl in one context and namespace, whatever becomes of the kubeconfig's defaults during a run.
#[derive(Clone, Debug)]
pub(super) struct Kubectl {
    /// `None` within a pod that has no kubeconfig.
    pub context: Option<String>,
    pub namespace: Option<String>,
}

impl Kubectl {
    pub fn command<S: AsRef<str>>(&self, arguments: &[S]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(self.context.iter().map(|context| format!("--context={context}")));
        command.args(self.namespace.iter().map(|namespace| format!("--namespace={namespace}")));
        command.args(arguments.iter().map(AsRef::as_ref));
        command
    }

    pub fn run<S: AsRef<str>>(&self, arguments: &[S]) -> Result<String, String> {
        let shown: Vec<&str> = arguments.iter().map(AsRef::as_ref).take_while(|word| !word.starts_with('-')).collect();
        let done = process::run(&mut self.command(arguments), COMMAND_TIMEOUT);
        done.map_err(|why| format!("`kubectl {}` {why}", shown.join(" ")))
    }

    pub fn pods(&self, selector: &str) -> Result<Vec<Pod>, String> {
        #[derive(Deserialize)]
        struct List {
            items: Vec<Pod>,
        }
        let listed = self.run(&["get", "pods", "--output=json", &format!("--selector={selector}")])?;
        serde_json::from_str(&listed).map(|list: List| list.items).map_err(unreadable)
    }

    /// `None` if there is no such pod.
    pub fn pod(&self, name: &str) -> Result<Option<Pod>, String> {
        let found = self.run(&["get", "pod", name, "--output=json", "--ignore-not-found"])?;
        if found.trim().is_empty() { Ok(None) } else { serde_json::from_str(&found).map_err(unreadable) }
    }
}

fn unreadable(error: serde_json::Error) -> String {
    format!("the output of `kubectl get` is unreadable: {error}")
}

/// Repeats an attempt until it succeeds or `timeout` has passed.
pub(super) fn retry<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let (began, mut backoff) = (Instant::now(), BACKOFF);
    loop {
        match attempt() {
            Err(_) if began.elapsed() < timeout => std::thread::sleep(backoff.next_pause()),
            result => return result,
        }
    }
}

/// A file to hand to kubectl.
pub(super) fn json_file(value: &serde_json::Value) -> Result<NamedTempFile, String> {
    let created = tempfile::Builder::new().suffix(".json").tempfile();
    let written = created.and_then(|mut file| file.write_all(value.to_string().as_bytes()).map(|()| file));
    written.map_err(|error| format!("a temporary file cannot be written: {error}"))
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Pod {
    pub metadata: Metadata,
    #[serde(default)]
    pub status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub deletion_timestamp: Option<String>,
    pub owner_references: Vec<Owner>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Owner {
    pub kind: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    #[serde(rename = "podIP")]
    pub address: String,
    conditions: Vec<Condition>,
    pub ephemeral_container_statuses: Vec<ContainerStatus>,
}

#[derive(Clone, Debug, Deserialize)]
struct Condition {
    r#type: String,
    status: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct ContainerStatus {
    pub name: String,
    /// Has one of the keys `waiting`, `running` and `terminated`.
    pub state: serde_json::Value,
}

impl Pod {
    pub fn is_ready(&self) -> bool {
        let is_ready = |condition: &Condition| condition.r#type == "Ready" && condition.status == "True";
        self.metadata.deletion_timestamp.is_none() && self.status.conditions.iter().any(is_ready)
    }
}
