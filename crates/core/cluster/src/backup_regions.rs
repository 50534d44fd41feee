//! Keeps backup jobs from copying a namespace to a destination outside of its regions.

use crate::admin_command::Refusal;
use crate::backup::Backups;
use crate::map::ClusterMap;
use crate::namespace::{NamespaceId, Namespaces};
use crate::restore::Restores;
use crate::version::{ClusterVersion, Feature};
use std::collections::BTreeSet;

/// The backup jobs of a cluster map, and the region constraints that bind them.
#[derive(Clone, Copy)]
pub(crate) struct BackupRegions<'a> {
    backups: &'a Backups,
    namespaces: &'a Namespaces,
    restores: &'a Restores,
    cluster_version: ClusterVersion,
}

impl<'a> BackupRegions<'a> {
    pub(crate) fn of(map: &'a ClusterMap) -> BackupRegions<'a> {
        let ClusterMap { backups, namespaces, restores, cluster_version, .. } = map;
        BackupRegions { backups, namespaces, restores, cluster_version: *cluster_version }
    }

    /// Each running job with the namespaces that it writes outside of their regions, or of those that a restore will give them.
    fn violations(self) -> impl Iterator<Item = (u32, NamespaceId, &'a BTreeSet<String>)> {
        self.backups.running().flat_map(move |(job, spec)| {
            let restored = self.restores.values().flat_map(|restore| &restore.namespaces);
            let coming = restored.filter_map(|(id, settings)| Some((*id, settings.regions.as_ref()?)));
            let all = self.namespaces.iter().map(|(id, record)| (*id, &record.regions)).chain(coming);
            let bound = all
                .filter(move |(id, regions)| !regions.is_empty() && spec.selects(self.namespaces, self.restores, *id));
            let outside = bound.filter(|(_, regions)| spec.region.as_ref().is_none_or(|own| !regions.contains(own)));
            outside.map(move |(id, regions)| (job, id, regions))
        })
    }

    /// Refuses a change after which a job would back a namespace up outside of its regions, unless it did so before.
    pub(crate) fn check(self, before: BackupRegions<'_>) -> Result<(), Refusal> {
        let known: BTreeSet<_> = before.violations().map(|(job, id, _)| (job, id)).collect();
        let new = self.violations().find(|(job, id, _)| !known.contains(&(*job, *id)));
        let Some((job, id, regions)) = new.filter(|_| self.cluster_version.allows(Feature::Privacy)) else {
            return Ok(());
        };
        let (name, regions) = (&self.namespaces[&id].name, Vec::from_iter(regions.iter().cloned()).join(" or "));
        let remedy = "declare the destination's region with --region, or choose other namespaces with --namespace";
        Err(Refusal::BackupSpec(if before.backups.jobs.get(&job) == self.backups.jobs.get(&job) {
            format!(
                "backup job {job} would copy namespace {name} to a destination outside of {regions}; stop the job, or {remedy}"
            )
        } else {
            format!("namespace {name} must stay in {regions}; {remedy}")
        }))
    }
}
