//! Cuts a pod off from others, with blackhole routes that an ephemeral container adds to the pod's network namespace.
//!
//! A `NetworkPolicy` cannot do this: policies only add to what others allow, most network plugins leave established
//! connections alone, and some enforce no policy at all.

use super::kubectl::{Kubectl, Pod, json_file, retry};
use serde_json::json;
use std::time::Duration;

/// Includes pulling the image.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long after its planned end a partition heals by itself, in case this program was killed or lost the API server.
const WATCHDOG_MARGIN: Duration = Duration::from_secs(60);

// The scripts get the container's name as $0 and the addresses as arguments. They share files named after the container.
const CUT: &str = r#": >"/dev/shm/$0.cut" && for peer; do ip route add blackhole "$peer" || exit; done"#;
const HEAL: &str = r#"for peer; do ip route del blackhole "$peer"; done; routes=$(ip route; ip -6 route)
for peer; do case "$routes" in *"blackhole $peer"[!0-9a-f]* | *"blackhole $peer") exit 1; esac; done; : >"/dev/shm/$0.healed""#;

/// The container's main process. Its time starts again at the cut, so a late cut is never left without a watchdog.
fn watchdog(seconds: u64) -> String {
    let wait_for = |files: &str| format!("n=0; until {files} || [ $n -ge {seconds} ]; do sleep 1; n=$((n + 1)); done");
    let (cut, healed) = (r#"[ -e "/dev/shm/$0.cut" ]"#, r#"[ -e "/dev/shm/$0.healed" ]"#);
    let (before, during) = (wait_for(&format!("{cut} || {healed}")), wait_for(healed));
    format!("{before}\nif {cut}; then {during}; {healed} || ({HEAL}); fi\nrm -f \"/dev/shm/$0\".*")
}

#[derive(Debug)]
pub(super) struct Partition {
    pod: String,
    uid: String,
    container: String,
    peers: Vec<String>,
}

impl Partition {
    /// Starts the container, which cuts nothing yet. `duration` is how long the partition is meant to last.
    pub fn prepare(
        kubectl: &Kubectl,
        image: &str,
        pod: &Pod,
        peers: Vec<String>,
        duration: Duration,
    ) -> Result<Partition, String> {
        let (name, uid) = (pod.metadata.name.clone(), pod.metadata.uid.clone());
        // Ephemeral containers stay listed for the life of the pod.
        let container = format!("chaos-{}", pod.status.ephemeral_container_statuses.len() + 1);
        let root = json_file(&json!({"securityContext": {"runAsUser": 0, "runAsNonRoot": false}}))?;
        let mut words = vec!["debug".to_owned(), name.clone(), "--profile=netadmin".to_owned()];
        words.extend([format!("--image={image}"), format!("--container={container}")]);
        words.push(format!("--custom={}", root.path().display()));
        let partition = Partition { pod: name, uid, container, peers };
        words.extend(partition.shell(&watchdog((duration + WATCHDOG_MARGIN).as_secs())));
        kubectl.run(&words)?;
        let state = retry(START_TIMEOUT, || match partition.state(kubectl)? {
            Some(state) if state.get("waiting").is_none() => Ok(state),
            state => Err(format!("the container from {image} does not start: {}", state.unwrap_or_default())),
        })?;
        if state.get("running").is_none() {
            return Err(format!("the container from {image} has ended; it needs sh, sleep, rm and ip: {state}"));
        }
        Ok(partition)
    }

    pub fn cut(&self, kubectl: &Kubectl) -> Result<(), String> {
        self.exec(kubectl, CUT)
    }

    pub fn heal(&self, kubectl: &Kubectl) -> Result<(), String> {
        self.exec(kubectl, HEAL).or_else(|why| match self.state(kubectl) {
            // The routes went with the pod, or the watchdog has removed them.
            Ok(None) => Ok(()),
            Ok(Some(state)) if state["terminated"]["exitCode"] == 0 => Ok(()),
            _ => Err(format!("{why}\nit heals by itself in about a minute; so does `kubectl delete pod {}`", self.pod)),
        })
    }

    /// `None` before the kubelet knows the container, and after the pod is gone.
    fn state(&self, kubectl: &Kubectl) -> Result<Option<serde_json::Value>, String> {
        let pod = kubectl.pod(&self.pod)?.filter(|pod| pod.metadata.uid == self.uid);
        let mut statuses = pod.into_iter().flat_map(|pod| pod.status.ephemeral_container_statuses);
        Ok(statuses.find(|status| status.name == self.container).map(|status| status.state))
    }

    fn exec(&self, kubectl: &Kubectl, script: &str) -> Result<(), String> {
        let mut words = vec!["exec".to_owned(), self.pod.clone(), format!("--container={}", self.container)];
        words.extend(self.shell(script));
        kubectl.run(&words).map(drop)
    }

    fn shell(&self, script: &str) -> Vec<String> {
        ["--", "sh", "-c", script, &self.container].map(str::to_owned).into_iter().chain(self.peers.clone()).collect()
    }
}
