//! Fits the settings and policies of a backup to the cluster that it is restored into.
//!
//! What was set in this cluster wins over the backup. What this cluster cannot follow is left out, with a note.

use super::{NamespacePlan, Policies};
use crate::admin_command::{REPLICAS_MAX, Refusal};
use crate::namespace::{Layout, NamespaceId, NamespaceRecord, NamespaceSettings, Sites, sites_of};
use crate::topology::Topology;
use crate::{ClusterVersion, Feature, PrivacyPolicy, Survival};
use privacy::Rules;
use stdx::WallMs;

impl NamespacePlan {
    /// The settings that the restore changes in namespace `id`. `check_port` says whether the namespace can get a port.
    pub(super) fn fit_settings(
        &self,
        id: NamespaceId,
        topology: Topology<'_>,
        check_port: impl FnOnce(u16) -> Result<(), Refusal>,
        notes: &mut Vec<String>,
    ) -> NamespaceSettings {
        let (record, backup) = (&topology.namespaces[&id], &self.settings);
        let mut note = |text: String| notes.push(format!("namespace {}: {text}", record.name));
        let in_regions =
            |node: &u64| backup.regions.iter().flatten().any(|region| *region == topology.nodes[node].region);
        let mut regions = backup.regions.clone().filter(|regions| !regions.is_empty() && record.regions.is_empty());
        if let Some(absent) = regions.take_if(|_| !topology.holders(id).any(|node| in_regions(&node))) {
            let absent = Vec::from_iter(absent).join(", ");
            note(format!("no node is in its regions ({absent}), so any node may hold it"));
        }
        let nodes = topology.holders(id).filter(|node| regions.is_none() || in_regions(node)).count();
        let is_own = !record.hidden && !record.is_built_in();
        let factor = backup.replicas.filter(|_| !is_own).unwrap_or(record.replication_factor);
        // An operator may have raised the factor of a built-in namespace.
        let factor = if record.hidden { factor } else { factor.max(record.replication_factor) };
        let replicas = factor.min(u8::try_from(nodes).unwrap_or(u8::MAX)).clamp(1, REPLICAS_MAX);
        if replicas < factor {
            note(format!("its replication factor is {replicas} instead of {factor}, for lack of nodes"));
        }
        let mut port = backup.port.filter(|_| record.port.is_none());
        if let Some(Err(refusal)) = port.map(check_port) {
            note(format!("it gets no port of its own: {refusal}"));
            port = None;
        }
        NamespaceSettings {
            replicas: Some(replicas).filter(|replicas| *replicas != record.replication_factor),
            regions,
            consistency: backup.consistency.filter(|_| record.consistency.is_none()),
            port,
            ..NamespaceSettings::default()
        }
    }

    /// The survival goal that the restore gives namespace `id`, whose record has its other restored settings.
    pub(super) fn fit_survival(
        &self,
        id: NamespaceId,
        topology: Topology<'_>,
        notes: &mut Vec<String>,
    ) -> Option<Survival> {
        let record = &topology.namespaces[&id];
        let is_own = !record.hidden && !record.is_built_in();
        let goal = self.settings.survival.filter(|goal| *goal == Survival::Region && !is_own)?;
        let note = |why: &Refusal| notes.push(format!("namespace {}: its survival goal is left out: {why}", self.name));
        topology.check_region_goal(id).inspect_err(note).ok().map(|()| goal)
    }

    /// Chooses the sites of a restored namespace: those that it has, or for a new one those of the backup that this cluster can hold.
    /// The plan's first site is the one that is loaded, if it is among them.
    pub(super) fn fit_sites(
        &self,
        id: NamespaceId,
        topology: Topology<'_>,
        version: ClusterVersion,
        settings: &mut NamespaceSettings,
        notes: &mut Vec<String>,
    ) -> Result<(), Refusal> {
        let is_new = topology.namespaces[&id].hidden && version.allows(Feature::Sites);
        let (mut names, allows_conditions, shares_messages) =
            match (sites_of(topology.namespaces, id), &self.settings.sites) {
                (Some(own), _) => (own.names(), Some(own.allows_conditions), own.shares_messages),
                (None, Some(names)) if is_new => {
                    (names.clone(), self.settings.allows_conditions, self.settings.shares_messages == Some(true))
                }
                (None, _) => return Ok(()),
            };
        if self.layout == Layout::Colocated && self.first_slots.len() > 1 {
            return Err(Refusal::Sites(
                "a site of a `single` namespace has one shard, and the backup has several".to_owned(),
            ));
        }
        if let Some(first) = self.settings.sites.iter().flatten().next().filter(|_| version.allows(Feature::MainSites))
        {
            names.sort_by_key(|name| name != first);
        }
        let mut note = |why: &Refusal| notes.push(format!("namespace {}: a site is left out: {why}", self.name));
        names.retain(|name| topology.check_place(id, name).inspect_err(&mut note).is_ok());
        if !names.is_empty() {
            (settings.sites, settings.allows_conditions) = (Some(names), allows_conditions);
            settings.shares_messages = (shares_messages && version.allows(Feature::SharedMessages)).then_some(true);
        }
        Ok(())
    }
}

impl NamespaceRecord {
    /// Makes the restored shards of namespace `id` its only site. All others are new, so no old data meets them.
    pub(super) fn begin_sites(&mut self, id: NamespaceId, settings: &NamespaceSettings, version: ClusterVersion) {
        let first = settings.sites.iter().flatten().next();
        let sets_rule = settings.allows_conditions.is_some() && version.allows(Feature::ScriptConditions);
        let checks_scripts = self.sites.as_ref().map_or(sets_rule, |sites| sites.checks_scripts);
        self.sites = first.map(|name| Sites { checks_scripts, ..Sites::of(id, name) });
        self.sites.iter_mut().for_each(|sites| sites.configure(settings));
    }

    pub(super) fn apply_placement(&mut self, settings: &NamespaceSettings) {
        self.replication_factor = settings.replicas.unwrap_or(self.replication_factor);
        self.survival = settings.survival.unwrap_or(self.survival);
        if let Some(regions) = &settings.regions {
            self.regions.clone_from(regions);
        }
    }
}

/// The privacy policy `own` with the rules of a restored namespace.
pub(super) fn fit_privacy(
    own: &PrivacyPolicy,
    version: ClusterVersion,
    id: NamespaceId,
    name: &str,
    rules: &Rules,
    now: WallMs,
    notes: &mut Vec<String>,
) -> Result<PrivacyPolicy, Refusal> {
    if !version.allows(Feature::Privacy) {
        return Err(Refusal::NotYet(Feature::Privacy));
    }
    let mut policy = own.clone();
    policy.adopt(id, rules, now).map_err(Refusal::PrivacyPolicy)?;
    let adopted = policy.rules_of(id).subjects;
    for pattern in rules.subjects.iter().filter(|pattern| !adopted.contains(pattern)) {
        notes.push(format!("namespace {name}: the privacy rule {pattern:?} is left out, because it overlaps another"));
    }
    Ok(policy)
}

impl Policies {
    /// The part of a backup's policies that a cluster with the policies `own` can follow. `exists` says whether a namespace or
    /// keyspace will have a name.
    pub(super) fn fit(
        &self,
        own: &Policies,
        largest_factor: usize,
        exists: impl Fn(&str) -> bool,
        notes: &mut Vec<String>,
    ) -> Policies {
        let mut scaling = self.scaling.filter(|_| own.scaling.is_none());
        let errors = scaling.map(|policy| policy.errors(largest_factor)).unwrap_or_default();
        if !errors.is_empty() {
            notes.push(format!("the scaling policy is left out: {}", errors.join("; ")));
            scaling = None;
        }
        let (_, refusals) = own.audit.merged(&self.audit, exists);
        notes.extend(refusals.iter().map(|refusal| format!("a part of the audit policy is left out: {refusal}")));
        Policies { audit: self.audit.clone(), scaling }
    }
}
