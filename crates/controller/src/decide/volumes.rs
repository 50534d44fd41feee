//! Lost and outdated volumes. A node that starts with an empty one keeps its ID, and its replicas are rebuilt.

use super::{Action, Decision};
use crate::desired::Desired;
use crate::observed::{Claim, Fault, Observed, Pod};

pub fn replace(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let pods = observed.pods.iter().filter(|(_, pod)| !pod.is_terminating);
    let decisions =
        pods.filter_map(|(ordinal, pod)| of_pod(desired, observed, *ordinal, pod, observed.claims.get(ordinal)?));
    decisions.min_by_key(|decision| decision.action.is_none())
}

fn of_pod(desired: &Desired, observed: &Observed, ordinal: u32, pod: &Pod, claim: &Claim) -> Option<Decision> {
    let patience = desired.replace_volume_after_seconds;
    let (action, cause) = match &pod.fault {
        // Kubernetes deletes a claim only once no scheduled pod uses it.
        _ if claim.is_terminating => (pod.is_scheduled.then_some(Action::DeletePod(ordinal))?, "the claim was deleted"),
        _ if claim.is_lost => (Action::DeleteClaim(ordinal), "its PersistentVolume is gone"),
        Some(Fault::VolumeUnreachable(_)) if patience > 0 && pod.seconds_in_state >= patience => {
            (Action::DeleteClaim(ordinal), "no machine can mount it")
        }
        // Somebody may have restored this volume on purpose, so it is not deleted.
        Some(Fault::Refused(why)) if !claim.is_leaving => {
            let message = format!(
                "The cluster refuses {}. If its volume is an old one, `kubectl delete pvc {}` replaces it",
                pod.name, claim.name
            );
            return Some(Decision::blocked("NodeRefused", message).because(why));
        }
        _ => return None,
    };
    let kept = format!("The volume of {} is not replaced yet, although {cause}", pod.name);
    let member = match &observed.cluster {
        Ok(cluster) => cluster.members.get(&ordinal),
        Err(why) => return Some(Decision::blocked("VolumeNeeded", kept).because(why)),
    };
    if member.is_some_and(|member| !member.is_redundant) {
        return Some(Decision::blocked("VolumeNeeded", kept).because("the other nodes cannot rebuild its replicas"));
    }
    if let Some(why) = observed.obstacle(desired.min_ready_seconds).filter(|_| pod.is_ready && member.is_some()) {
        return Some(Decision::wait("Waiting", kept).because(why));
    }
    Some(Decision::act(action, "ReplacingVolume", format!("Replacing the volume of {}", pod.name)).because(cause))
}
