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
/// A pod that has been down for less may be recovering from a single crash.
const RECOVERY_SECONDS: u64 = 60;

/// Gives up a revision from which Kubernetes creates no pod, as when admission control or a quota refuses it.
pub fn check_creation(_: &Desired, observed: &Observed) -> Option<Decision> {
    let set = &observed.set;
    if let Some(rejected) = &set.rejected_revision {
        let message = format!("Revision {} replaces the rejected {rejected}", set.update_revision);
        return (*rejected != set.update_revision)
            .then(|| Decision::act(Action::ClearRejection, "RollingOut", message));
    }
    let ordinal = observed.uncreated().filter(|ordinal| !observed.is_claim_terminating(*ordinal))?;
    if set.current_revision == set.update_revision {
        return None;
    }
    if set.strategy == Strategy::Advance {
        return Some(Decision { action: Some(Action::RejectRevision), ..rejection(observed) });
    }
    // The release was installed with a template that is refused, and this one may be the fix.
    let message = format!("Creating {} with revision {}", observed.pod_name(ordinal), set.update_revision);
    (!observed.bootstrap.was_healthy)
        .then(|| Decision::act(Action::SetStrategy(Strategy::Advance), RESTARTING, message))
}

fn rejection(observed: &Observed) -> Decision {
    let set = &observed.set;
    let message =
        format!("The rollout is halted, because Kubernetes created no pod with revision {}", set.update_revision);
    let retry = format!("`kubectl rollout restart statefulset/{}` tries again", set.name);
    Decision::blocked("RolloutHalted", message).because(format!("see the StatefulSet's FailedCreate events; {retry}"))
}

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
    if set.rejected_revision.as_ref() == Some(&set.update_revision) {
        return Some(rejection(observed));
    }
    // Deleting a pod whose claim is deleted gives up its volume, which is for the rule on volumes to decide.
    let candidates =
        || observed.outdated().filter(|(ordinal, pod)| !pod.is_terminating && !observed.is_claim_terminating(*ordinal));
    if let Some((ordinal, _)) = candidates().find(|(_, pod)| !pod.is_ready && skips_the_wait(observed, pod)) {
        return restart(ordinal, "it is not ready with its own");
    }
    let is_overdue = |pod: &Pod| pod.fault.is_some() || pod.seconds_in_state >= desired.ready_timeout_seconds;
    if let Some(pod) = updated(observed).find(|pod| !pod.is_ready && is_overdue(pod)) {
        let message = format!("The rollout is halted until {} is ready or the release is rolled back", pod.name);
        let why = pod.why_not_ready();
        return Some(Decision::blocked("RolloutHalted", message).because(why));
    }
    let waiting = |why: String| {
        let message =
            format!("{} of {} pods have revision {}", updated(observed).count(), set.replicas, set.update_revision);
        Some(Decision::wait("RollingOut", message).because(why))
    };
    if let Some(why) = observed.obstacle(desired.min_ready_seconds) {
        return waiting(why);
    }
    let order = &observed.cluster.as_ref().ok()?.restart_order;
    match candidates().min_by_key(|(ordinal, _)| order.iter().position(|other| other == ordinal)) {
        Some((ordinal, _)) => restart(ordinal, "every node has caught up"),
        None if observed.outdated().next().is_some() => waiting("the claims of the others are deleted".to_owned()),
        None => waiting("Kubernetes has not recorded the revision yet".to_owned()),
    }
}

fn updated(observed: &Observed) -> impl Iterator<Item = &Pod> {
    observed.pods.values().filter(|pod| pod.revision == observed.set.update_revision && !pod.is_terminating)
}

/// Whether an unready pod gets the latest revision without waiting for a healthy cluster, because its own may be the cause.
fn skips_the_wait(observed: &Observed, pod: &Pod) -> bool {
    if observed.is_proven(&observed.set.update_revision) {
        return true;
    }
    // The latest revision may be broken too, so one pod at a time tries it.
    if observed.has_pod_in_transit() || !updated(observed).all(|pod| pod.has_started) {
        return false;
    }
    // A pod that only lacks a majority, is starting or has crashed once keeps the revision that has worked.
    let is_lasting = pod.seconds_in_state >= RECOVERY_SECONDS || updated(observed).all(|pod| pod.is_ready);
    !observed.is_proven(&pod.revision) || (pod.fault.is_some() && is_lasting)
}
