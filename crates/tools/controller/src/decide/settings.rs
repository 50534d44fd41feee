//! Values that are admin commands rather than settings of a pod.

use super::{Action, Decision};
use crate::desired::Desired;
use crate::observed::{Membership, Observed};

/// The namespaces whose replication factor follows the values.
const BUILT_IN: [&str; 3] = ["default", "cluster", "coordination"];

/// Helm applies the controller's ConfigMap before the StatefulSet, and may fail in between.
pub fn await_helm(desired: &Desired, observed: &Observed) -> Option<Decision> {
    (observed.set.checksum != desired.checksum)
        .then(|| Decision::wait("Waiting", "Waiting until Helm has updated the StatefulSet"))
}

/// The cluster, if it is healthy and the StatefulSet has these values too.
fn settled<'a>(desired: &Desired, observed: &'a Observed) -> Option<&'a Membership> {
    let is_settled = observed.set.checksum == desired.checksum && observed.obstacle(0).is_none();
    observed.cluster.as_ref().ok().filter(|_| is_settled)
}

pub fn replicate(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let (cluster, factor) = (settled(desired, observed)?, desired.replication_factor);
    let is_below = |name: &&str| cluster.replication_factors.get(*name).is_some_and(|own| *own < factor);
    let name = BUILT_IN.into_iter().find(is_below).filter(|_| cluster.members.len() >= usize::from(factor))?;
    let message = format!("Raising the replication factor of namespace {name} to {factor}");
    Some(Decision::act(Action::SetReplicationFactor(name, factor), "Replicating", message))
}

pub fn create_token(desired: &Desired, observed: &Observed) -> Option<Decision> {
    settled(desired, observed)?;
    (desired.metrics_token && !observed.has_metrics_token)
        .then(|| Decision::act(Action::CreateMetricsToken, "CreatingToken", "Creating a token for Prometheus"))
}

pub fn schedule_backups(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let cluster = settled(desired, observed)?;
    if desired.backup == observed.applied_backup && (desired.backup.is_none() || cluster.has_backup_schedule) {
        return None;
    }
    let message = match &desired.backup {
        Some(backup) => format!("Scheduling backups to {}", backup.destination),
        None => "Stopping the backup schedule".to_owned(),
    };
    Some(Decision::act(Action::SetBackup(desired.backup.clone()), "SchedulingBackups", message))
}

pub fn finalize(desired: &Desired, observed: &Observed) -> Option<Decision> {
    let cluster = settled(desired, observed)?;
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
