//! Values that are admin commands rather than settings of a pod.

use super::{Action, Decision};
use crate::desired::Desired;
use crate::observed::{Membership, Observed};

/// The namespaces whose replication factor follows the values.
const BUILT_IN: [&str; 3] = ["default", "cluster", "coordination"];

pub fn apply(desired: &Desired, observed: &Observed) -> Option<Decision> {
    // Helm applies the controller's ConfigMap before the StatefulSet, and may fail in between.
    if observed.set.checksum != desired.checksum {
        return Some(Decision::wait("Waiting", "Waiting until Helm has updated the StatefulSet"));
    }
    let cluster = observed.cluster.as_ref().ok().filter(|_| observed.obstacle(0).is_none())?;
    let factor = desired.replication_factor;
    let is_below = |name: &&str| cluster.replication_factors.get(*name).is_some_and(|own| *own < factor);
    if let Some(name) = BUILT_IN.into_iter().find(is_below).filter(|_| cluster.members.len() >= usize::from(factor)) {
        let message = format!("Raising the replication factor of namespace {name} to {factor}");
        return Some(Decision::act(Action::SetReplicationFactor(name, factor), "Replicating", message));
    }
    if desired.metrics_token && !observed.has_metrics_token {
        return Some(Decision::act(Action::CreateMetricsToken, "CreatingToken", "Creating a token for Prometheus"));
    }
    let finalizing = finalize(desired, observed, cluster);
    if finalizing.as_ref().is_some_and(|decision| decision.action.is_some()) {
        return finalizing;
    }
    // Last, because a store that is away fails this step in every round.
    if desired.backup != observed.applied_backup || (desired.backup.is_some() && !cluster.has_backup_schedule) {
        let message = match &desired.backup {
            Some(backup) => format!("Scheduling backups to {}", backup.destination),
            None => "Stopping the backup schedule".to_owned(),
        };
        return Some(Decision::act(Action::SetBackup(desired.backup.clone()), "SchedulingBackups", message));
    }
    finalizing
}

fn finalize(desired: &Desired, observed: &Observed, cluster: &Membership) -> Option<Decision> {
    if cluster.is_finalizing {
        return Some(Decision::wait("Finalizing", "Waiting until every node has recorded the new cluster version"));
    }
    // Until the revision is the current one, a deleted pod would come back with the previous release.
    let is_rolled_out =
        observed.outdated().next().is_none() && observed.set.current_revision == observed.set.update_revision;
    Some(match cluster.next_version.as_ref().filter(|_| desired.finalize && is_rolled_out)? {
        Ok(version) => {
            let message = format!("Raising the cluster version from {} to {version}", cluster.version);
            Decision::act(Action::RaiseVersion(*version), "Finalizing", message)
        }
        Err(why) => Decision::wait("Finalizing", "The upgrade cannot be finalized yet").because(why),
    })
}
