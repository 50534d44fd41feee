//! Brings the pods to the latest template, one at a time. A rollback is a rollout like any other.
//!
//! ```text
//!   Strategy::Advance ─▶ delete the pod ─▶ it is re-created ─▶ Strategy::Hold ─▶ it is ready and has caught up ─▶ the next pod
//! ```

use super::{Action, Decision};
use crate::desired::Desired;
use crate::observed::{Observed, Pod, Strategy};

/// The reason of a step that deletes a pod so that it gets the latest template.
pub const RESTARTING: &str = "Restarting";

pub fn restart(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let set = &observed.set;
    let restart = |ordinal: u32, why: &str| {
        let action = match set.strategy {
            Strategy::Advance => Action::DeletePod(ordinal),
            _ => Action::SetStrategy(Strategy::Advance),
        };
        let message = format!("Restarting {} with revision {}", observed.pod_name(ordinal), set.update_revision);
        Some(Decision::act(action, RESTARTING, message).because(why))
    };
    if let Some((ordinal, _)) = observed.pods.iter().find(|(_, pod)| pod.is_forced && !pod.is_terminating) {
        return restart(*ordinal, "it is annotated with polder/restart");
    }
    // The last pod to be restarted may fail too.
    if observed.outdated().next().is_none() && set.current_revision == set.update_revision {
        return None;
    }
    let updated = || observed.pods.values().filter(|pod| pod.revision == set.update_revision && !pod.is_terminating);
    let candidates = || observed.outdated().filter(|(_, pod)| !pod.is_terminating);
    // Stopping a pod that is down costs nothing. One that only lacks a majority, or is starting, keeps the revision that has worked.
    let is_beyond_waiting = |pod: &Pod| {
        let has_failed = pod.fault.is_some() && updated().all(|pod| pod.fault.is_none());
        has_failed || pod.revision != set.current_revision || !observed.bootstrap.is_done
    };
    if let Some((ordinal, _)) = candidates().find(|(_, pod)| !pod.is_ready && is_beyond_waiting(pod)) {
        return restart(ordinal, "it is not ready with its own");
    }
    let is_overdue = |pod: &Pod| pod.fault.is_some() || pod.seconds_in_state >= desired.ready_timeout_seconds;
    if let Some(pod) = updated().find(|pod| !pod.is_ready && is_overdue(pod)) {
        let message = format!("The rollout is halted until {} is ready or the release is rolled back", pod.name);
        let why = pod.why_not_ready();
        return Some(Decision::blocked("RolloutHalted", message).because(why));
    }
    let waiting = |why: String| {
        let message = format!("{} of {} pods have revision {}", updated().count(), set.replicas, set.update_revision);
        Some(Decision::wait("RollingOut", message).because(why))
    };
    if let Some(why) = observed.obstacle(desired.min_ready_seconds) {
        return waiting(why);
    }
    let order = &observed.cluster.as_ref().ok()?.restart_order;
    match candidates().min_by_key(|(ordinal, _)| order.iter().position(|other| other == ordinal)) {
        Some((ordinal, _)) => restart(ordinal, "every node has caught up"),
        None => waiting("Kubernetes has not recorded the revision yet".to_owned()),
    }
}
