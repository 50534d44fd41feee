//! From the objects of Kubernetes to what the controller decides on.

use crate::kubernetes::text;
use crate::observed::{Claim, Fault, Pod, StatefulSet, Strategy};
use crate::size::Size;
use jiff::Timestamp;
use serde_json::{Value, json};

/// On a claim whose node the controller is removing.
pub const LEAVING: &str = "polder/leaving";
/// On a claim that has belonged to a member of a running cluster.
pub const BOOTSTRAPPED: &str = "polder/bootstrapped";
/// On a new claim: the size that it is to get.
pub const GROW_TO: &str = "polder/grow-to";
/// On the StatefulSet: a revision from which Kubernetes did not create a pod.
pub const REJECTED_REVISION: &str = "polder/rejected-revision";
/// On a pod that a user wants restarted with the latest template.
const RESTART: &str = "polder/restart";
/// On the StatefulSet and the Lease.
pub const CHECKSUM: &str = "polder/checksum";
/// A partition above every ordinal.
const PARTITION_HOLD: u64 = 1000;
/// The exit codes of a node that the cluster has removed or refuses.
const EXITS_REFUSED: [i64; 2] = [5, 6];
/// Why a container waits while nothing is wrong.
const STARTING: [&str; 3] = ["", "ContainerCreating", "PodInitializing"];
/// How versions of the scheduler say that a machine cannot mount the volume. It says so only in words.
const VOLUME_ELSEWHERE: [&str; 2] = ["volume node affinity", "PersistentVolume's node affinity"];
/// How it says that a machine is cordoned or down.
const MACHINE_UNAVAILABLE: [&str; 2] = ["were unschedulable", "untolerated taint"];
/// The most characters of a pod's own message that go into an event.
const MESSAGE_CHARS_MAX: usize = 500;

pub fn stateful_set(object: &Value) -> StatefulSet {
    let (metadata, spec, status) = (&object["metadata"], &object["spec"], &object["status"]);
    let labels = spec["selector"]["matchLabels"].as_object().into_iter().flatten();
    let labels: Vec<_> = labels.map(|(key, value)| format!("{key}={}", text(value, ""))).collect();
    let strategy = &spec["updateStrategy"];
    StatefulSet {
        name: text(metadata, "/name").to_owned(),
        uid: text(metadata, "/uid").to_owned(),
        resource_version: text(metadata, "/resourceVersion").to_owned(),
        checksum: text(&metadata["annotations"][CHECKSUM], "").to_owned(),
        selector: labels.join(","),
        replicas: spec["replicas"].as_u64().and_then(|replicas| replicas.try_into().ok()).unwrap_or(1),
        strategy: match strategy["rollingUpdate"]["partition"].as_u64() {
            _ if strategy["type"] == "OnDelete" => Strategy::Advance,
            Some(PARTITION_HOLD) => Strategy::Hold,
            _ => Strategy::Unmanaged,
        },
        is_observed: status["observedGeneration"] == metadata["generation"],
        current_revision: text(status, "/currentRevision").to_owned(),
        update_revision: text(status, "/updateRevision").to_owned(),
        rejected_revision: metadata["annotations"][REJECTED_REVISION].as_str().map(str::to_owned),
    }
}

/// The StatefulSet's `updateStrategy`, for a merge patch.
pub fn update_strategy(strategy: Strategy) -> Value {
    let partition = match strategy {
        Strategy::Advance => return json!({ "type": "OnDelete", "rollingUpdate": null }),
        Strategy::Hold => PARTITION_HOLD,
        Strategy::Unmanaged => 0,
    };
    json!({ "type": "RollingUpdate", "rollingUpdate": { "partition": partition } })
}

pub fn pod(object: &Value, now: Timestamp) -> Pod {
    let (metadata, status) = (&object["metadata"], &object["status"]);
    let ready = find(&status["conditions"], "type", "Ready");
    let since = [&metadata["deletionTimestamp"], &ready["lastTransitionTime"], &metadata["creationTimestamp"]];
    let since = since.into_iter().find_map(|time| time.as_str()?.parse::<Timestamp>().ok()).unwrap_or(now);
    let is_ready = ready["status"] == "True";
    Pod {
        name: text(metadata, "/name").to_owned(),
        uid: text(metadata, "/uid").to_owned(),
        revision: text(metadata, "/labels/controller-revision-hash").to_owned(),
        is_scheduled: !text(object, "/spec/nodeName").is_empty(),
        is_terminating: !metadata["deletionTimestamp"].is_null(),
        has_started: is_ready || container(status)["started"] == true,
        is_ready,
        seconds_in_state: (now.as_second() - since.as_second()).try_into().unwrap_or(0),
        fault: if is_ready { None } else { fault(status) },
        is_forced: !metadata["annotations"][RESTART].is_null(),
    }
}

pub fn claim(object: &Value) -> Claim {
    let metadata = &object["metadata"];
    Claim {
        name: text(metadata, "/name").to_owned(),
        uid: text(metadata, "/uid").to_owned(),
        is_terminating: !metadata["deletionTimestamp"].is_null(),
        is_lost: object["status"]["phase"] == "Lost",
        is_leaving: !metadata["annotations"][LEAVING].is_null(),
        is_bootstrapped: !metadata["annotations"][BOOTSTRAPPED].is_null(),
        is_bound: object["status"]["phase"] == "Bound",
        request: Size::parse(text(object, "/spec/resources/requests/storage")).unwrap_or_default(),
        capacity: Size::parse(text(object, "/status/capacity/storage")).unwrap_or_default(),
        grow_to: Size::parse(text(&metadata["annotations"][GROW_TO], "")),
    }
}

/// The element of a list whose `key` is `value`, or null.
fn find<'a>(list: &'a Value, key: &str, value: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|element| element[key] == value).unwrap_or(&Value::Null)
}

fn container(status: &Value) -> &Value {
    find(&status["containerStatuses"], "name", "polder")
}

/// Whether the scheduler's message says that every machine is either unavailable or away from the volume. A machine that it rejects
/// for another reason, such as a lack of resources, may be the one with the volume.
fn is_volume_unreachable(message: &str) -> bool {
    // 0/3 nodes are available: REASON, REASON. preemption: …
    let reasons = message.split_once("available: ").map_or(message, |(_, rest)| rest);
    let reasons = reasons.split_once(". ").map_or(reasons, |(reasons, _)| reasons);
    let says = |reason: &str, phrases: [&str; 2]| phrases.iter().any(|phrase| reason.contains(phrase));
    says(reasons, VOLUME_ELSEWHERE)
        && reasons.split(", ").all(|reason| says(reason, VOLUME_ELSEWHERE) || says(reason, MACHINE_UNAVAILABLE))
}

fn fault(status: &Value) -> Option<Fault> {
    let scheduled = find(&status["conditions"], "type", "PodScheduled");
    if scheduled["status"] == "False" {
        let message = text(scheduled, "/message");
        return match message {
            // A new claim is not bound for a moment.
            _ if message.contains("unbound immediate") || message.contains("persistentvolumeclaim \"") => None,
            _ if is_volume_unreachable(message) => Some(Fault::VolumeUnreachable(shorten(message))),
            _ => Some(Fault::Other(shorten(message))),
        };
    }
    let container = container(status);
    // Kubernetes keeps the last crash and the count of restarts for the life of the pod.
    if container["started"] == true {
        return None;
    }
    let ended = [&container["state"]["terminated"], &container["lastState"]["terminated"]];
    if let Some(ended) = ended.into_iter().find(|ended| !ended.is_null() && ended["exitCode"] != 0) {
        // A container that runs again after one crash may just be recovering.
        if !container["state"]["running"].is_null() && container["restartCount"].as_u64() < Some(2) {
            return None;
        }
        let log = text(ended, "/message");
        let said = log.rfind("polder: ").map_or(log, |start| &log[start..]);
        let message =
            shorten(&format!("it exited with code {} ({}) {said}", ended["exitCode"], text(ended, "/reason")));
        let is_refused = EXITS_REFUSED.iter().any(|code| ended["exitCode"] == *code);
        return Some(if is_refused { Fault::Refused(message) } else { Fault::Other(message) });
    }
    let waiting = &container["state"]["waiting"];
    let reason = text(waiting, "/reason");
    (!STARTING.contains(&reason)).then(|| Fault::Other(shorten(&format!("{reason} {}", text(waiting, "/message")))))
}

/// One line of bounded length.
fn shorten(message: &str) -> String {
    message.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_container(mut container: Value) -> Option<Fault> {
        container["name"] = "polder".into();
        fault(&json!({ "containerStatuses": [container] }))
    }

    #[test]
    fn a_container_that_starts_or_recovers_has_no_fault() {
        assert_eq!(of_container(json!({ "state": { "waiting": { "reason": "ContainerCreating" } } })), None);
        let killed = json!({ "terminated": { "exitCode": 137, "reason": "OOMKilled" } });
        let running =
            |restarts: u32| json!({ "state": { "running": {} }, "lastState": killed, "restartCount": restarts });
        assert_eq!(of_container(running(1)), None);
        assert_eq!(of_container(running(2)), Some(Fault::Other("it exited with code 137 (OOMKilled)".into())));
        let mut recovered = running(7);
        recovered["started"] = true.into();
        assert_eq!(of_container(recovered), None);
    }

    #[test]
    fn a_refused_node_is_quoted() {
        let log =
            "{\"level\":\"INFO\"}\npolder: this node was removed from the cluster\n    give it an empty data_dir\n";
        let ended = json!({ "terminated": { "exitCode": 5, "reason": "Error", "message": log } });
        let fault =
            of_container(json!({ "state": { "waiting": { "reason": "CrashLoopBackOff" } }, "lastState": ended }));
        let said =
            "it exited with code 5 (Error) polder: this node was removed from the cluster give it an empty data_dir";
        assert_eq!(fault, Some(Fault::Refused(said.into())));
    }

    #[test]
    fn a_full_machine_is_no_lost_volume() {
        let of = |message: &str| {
            fault(&json!({ "conditions": [{ "type": "PodScheduled", "status": "False", "message": message }] }))
        };
        let elsewhere = "2 node(s) didn't match PersistentVolume's node affinity";
        assert!(matches!(of(elsewhere), Some(Fault::VolumeUnreachable(_))));
        let beside = |reason: &str| {
            let preemption = "preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling.";
            of(&format!("0/3 nodes are available: 1 {reason}, {elsewhere}. no new claims to deallocate, {preemption}"))
        };
        for reason in ["node(s) were unschedulable", "node(s) had untolerated taint {node.kubernetes.io/unreachable: }"]
        {
            assert!(matches!(beside(reason), Some(Fault::VolumeUnreachable(_))), "{reason}");
        }
        for reason in [
            "Insufficient cpu",
            "Too many pods",
            "node(s) exceed max volume count",
            "node(s) didn't match pod anti-affinity rules",
            "node(s) didn't match Pod's node affinity/selector",
        ] {
            assert!(matches!(beside(reason), Some(Fault::Other(_))), "{reason}");
        }
        assert!(matches!(of("0/3 nodes are available: 3 node(s) were unschedulable."), Some(Fault::Other(_))));
        assert_eq!(of("pod has unbound immediate PersistentVolumeClaims"), None);
    }

    #[test]
    fn a_terminating_pod_is_timed_from_the_end_of_its_grace_period() {
        let metadata =
            json!({ "creationTimestamp": "2030-01-01T00:00:00Z", "deletionTimestamp": "2030-01-01T01:00:00Z" });
        let at = |now: &str| pod(&json!({ "metadata": metadata }), now.parse().unwrap()).seconds_in_state;
        assert_eq!([at("2030-01-01T00:59:30Z"), at("2030-01-01T01:00:30Z")], [0, 30]);
    }

    #[test]
    fn a_claim_has_its_sizes() {
        let claim = claim(&json!({
            "metadata": { "annotations": { GROW_TO: "1Ti" } },
            "spec": { "resources": { "requests": { "storage": "10Gi" } } },
            "status": { "phase": "Bound", "capacity": { "storage": "16Gi" } },
        }));
        let found = (claim.is_bound, claim.request, claim.capacity, claim.grow_to);
        assert_eq!(found, (true, Size(10 << 30), Size(16 << 30), Some(Size(1 << 40))));
    }

    #[test]
    fn strategies_are_read_as_they_are_written() {
        for strategy in [Strategy::Unmanaged, Strategy::Hold, Strategy::Advance] {
            assert_eq!(
                stateful_set(&json!({ "spec": { "updateStrategy": update_strategy(strategy) } })).strategy,
                strategy
            );
        }
    }
}
