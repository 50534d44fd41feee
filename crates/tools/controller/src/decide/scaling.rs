//! The number of pods. A StatefulSet shrinks from its highest ordinal, so nodes leave in that order.
//!
//! ```text
//!   mark the claim ─▶ drain ─▶ remove the node ─▶ lower the replicas ─▶ delete the claim
//! ```

use super::{Action, Decision};
use crate::desired::Desired;
use crate::observed::{Membership, Observed};
use std::collections::BTreeMap;

/// The desired number of pods.
struct Target {
    pods: u32,
    reason: String,
    /// Why there will not be as few as were asked for.
    refusal: Option<String>,
}

fn target(desired: &Desired, cluster: &Membership) -> Target {
    let (pods, reason) = match &cluster.recommendation {
        Some(recommendation) => (recommendation.pods, recommendation.reason.clone()),
        None => (desired.replicas, format!("replicas is {}", desired.replicas)),
    };
    let size = span(&cluster.members);
    match cluster.replication_factors.iter().max_by_key(|(_, factor)| **factor) {
        Some((namespace, factor)) if pods < size && pods < u32::from(*factor) => {
            let refusal = format!(
                "Not scaling from {size} to {pods} nodes: namespace {namespace} has a replication factor of {factor}"
            );
            Target { pods: size, reason, refusal: Some(refusal) }
        }
        _ => Target { pods, reason, refusal: None },
    }
}

/// The number of pods that covers all these ordinals.
fn span<T>(by_ordinal: &BTreeMap<u32, T>) -> u32 {
    by_ordinal.last_key_value().map_or(0, |(ordinal, _)| ordinal + 1)
}

/// Gives every member a pod, adds pods up to the target, and takes those of removed nodes away.
pub fn resize(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let replicas = observed.set.replicas;
    let set = |pods, reason, why: &str| {
        let message = format!("Scaling the StatefulSet from {replicas} to {pods} pods");
        Some(Decision::act(Action::SetReplicas(pods), reason, message).because(why))
    };
    let Ok(cluster) = &observed.cluster else {
        // While no pod is ready, any claim may hold the data that a majority lacks.
        let claimed = if observed.pods.values().any(|pod| pod.is_ready) { 0 } else { span(&observed.claims) };
        let pods = desired.replicas.max(observed.bootstrap.members).max(claimed);
        return if replicas < pods { set(pods, "ScalingOut", "no node answers yet") } else { None };
    };
    let (target, size) = (target(desired, cluster), span(&cluster.members));
    let pods = target.pods.max(size);
    if replicas < size {
        set(pods, "ScaleReverted", "members of the cluster have no pod; to scale, change the value replicas")
    } else if replicas < pods {
        set(pods, "ScalingOut", &target.reason)
    } else if replicas > pods {
        set(pods, "ScalingIn", &target.reason)
    } else {
        None
    }
}

/// Takes the nodes above the target out of the cluster, and keeps those that are wanted again.
pub fn remove(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let cluster = observed.cluster.as_ref().ok()?;
    let target = target(desired, cluster);
    for (&ordinal, claim) in observed.claims.iter().filter(|(_, claim)| claim.is_leaving && !claim.is_terminating) {
        let stays = format!("{} stays in the cluster", observed.pod_name(ordinal));
        match cluster.members.get(&ordinal) {
            None => {
                let message = format!("Deleting the claim {}, whose node was removed", claim.name);
                return Some(Decision::act(Action::DeleteClaim(ordinal), "DeletingClaim", message));
            }
            Some(_) if ordinal >= target.pods => {}
            Some(member) if member.is_draining => {
                return Some(Decision::act(Action::Undrain(ordinal), "DrainCancelled", stays));
            }
            Some(_) => return Some(Decision::act(Action::MarkLeaving(ordinal, false), "DrainCancelled", stays)),
        }
    }
    match target.refusal {
        Some(refusal) => Some(Decision::blocked("ScaleRefused", refusal)),
        None => drain(observed, cluster, &target),
    }
}

fn drain(observed: &Observed, cluster: &Membership, target: &Target) -> Option<Decision> {
    let leavers = || cluster.members.range(target.pods..).rev().map(|(ordinal, member)| (*ordinal, member));
    let (last, member) = leavers().next()?;
    let message = format!("Draining the nodes from {} on", observed.pod_name(target.pods));
    let is_healthy = |ordinal: &u32| cluster.members.get(ordinal).is_some_and(|member| member.is_healthy);
    if let Some(ordinal) = (0..target.pods).find(|ordinal| !is_healthy(ordinal)) {
        let message = format!("No node leaves while {} is not ready", observed.pod_name(ordinal));
        return Some(Decision::wait("ScaleWaiting", message));
    }
    // All are drained at once, so that no replica moves to a node that leaves next.
    for (ordinal, member) in leavers() {
        let is_unmarked = observed.claims.get(&ordinal).is_some_and(|claim| !claim.is_leaving);
        let action = if is_unmarked { Action::MarkLeaving(ordinal, true) } else { Action::Drain(ordinal) };
        if is_unmarked || !member.is_draining {
            return Some(Decision::act(action, "Draining", message).because(&target.reason));
        }
    }
    if member.replicas == 0 {
        let message = format!("Removing {}, which holds no replica, from the cluster", observed.pod_name(last));
        return Some(Decision::act(Action::RemoveNode(last), "RemovingNode", message));
    }
    Some(if cluster.is_paused {
        Decision::blocked("PlacementPaused", "No replica moves until `polder cluster resume`")
    } else {
        let left: usize = leavers().map(|(_, member)| member.replicas).sum();
        Decision::wait("Draining", message).because(format!("{left} replicas are left on them"))
    })
}
