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
    let timeout = desired.replace_volume_after_seconds;
    let is_overdue = timeout > 0 && pod.seconds_in_state >= timeout;
    let (action, cause) = match &pod.fault {
        // Kubernetes deletes a claim only once no scheduled pod uses it.
        _ if claim.is_terminating => (pod.is_scheduled.then_some(Action::DeletePod(ordinal))?, "the claim was deleted"),
        _ if claim.is_lost => (Action::DeleteClaim(ordinal), "its PersistentVolume is gone"),
        // With an unproven revision, the pod's own tolerations may keep it from its machine.
        Some(Fault::VolumeUnreachable(_)) if is_overdue && observed.is_proven(&pod.revision) => {
            (Action::DeleteClaim(ordinal), "no machine can mount it")
        }
        // Somebody may have restored this volume on purpose, so it is not deleted.
        Some(Fault::Refused(why)) if !claim.is_leaving => {
            let message = format!(
                "The cluster refuses {}. If its volume is an old one, set it aside: give the PersistentVolume the reclaim policy \
                 Retain, and `kubectl delete pvc {}` then gets the node a new one",
                pod.name, claim.name
            );
            return Some(Decision::blocked("NodeRefused", message).because(why));
        }
        _ => return None,
    };
    let kept = format!("The volume of {} is not replaced yet, although {cause}", pod.name);
    // The survivor of two replicas has no leader, and a node that is not ready cannot vouch for its data.
    let needed = |why: &str| {
        let remedy = format!("`kubectl delete pvc/{} pod/{}` replaces it", claim.name, pod.name);
        let detail = format!("{why}. If a shard has two replicas and the other one is intact, {remedy}");
        Some(Decision::blocked("VolumeNeeded", kept.as_str()).because(detail))
    };
    let member = match &observed.cluster {
        Ok(cluster) => cluster.members.get(&ordinal),
        Err(why) => return needed(why),
    };
    if member.is_some_and(|member| !member.is_redundant) {
        return needed("too few ready nodes hold its other replicas");
    }
    if let Some(why) = observed.obstacle(desired.min_ready_seconds).filter(|_| pod.is_ready && member.is_some()) {
        return Some(Decision::wait("Waiting", kept).because(why));
    }
    Some(Decision::act(action, "ReplacingVolume", format!("Replacing the volume of {}", pod.name)).because(cause))
}
