//! Fits the settings and policies of a backup to the cluster that it is restored into.
//!
//! What was set in this cluster wins over the backup. What this cluster cannot follow is left out, with a note.

use super::{NamespacePlan, Policies};
use crate::admin_command::{REPLICAS_MAX, Refusal};
use crate::audit::{AuditChange, AuditPolicy};
use crate::map::ClusterMap;
use crate::namespace::{Layout, NamespaceId, NamespaceSettings, Sites};
use crate::{Feature, PrivacyPolicy};
use privacy::Rules;
use stdx::WallMs;

impl ClusterMap {
    /// The settings of a namespace that the restore changes.
    pub(super) fn fit_settings(
        &self,
        id: NamespaceId,
        wanted: &NamespacePlan,
        notes: &mut Vec<String>,
    ) -> NamespaceSettings {
        let (record, backup) = (&self.namespaces[&id], &wanted.settings);
        let mut note = |text: String| notes.push(format!("namespace {}: {text}", record.name));
        let in_regions = |node: &u64| backup.regions.iter().flatten().any(|region| *region == self.nodes[node].region);
        let mut regions = backup.regions.clone().filter(|regions| !regions.is_empty() && record.regions.is_empty());
        if let Some(absent) = regions.take_if(|_| !self.holders(id).any(|node| in_regions(&node))) {
            let absent = Vec::from_iter(absent).join(", ");
            note(format!("no node is in its regions ({absent}), so any node may hold it"));
        }
        let nodes = self.holders(id).filter(|node| regions.is_none() || in_regions(node)).count();
        let is_own = !record.hidden && !record.is_built_in();
        let factor = backup.replicas.filter(|_| !is_own).unwrap_or(record.replication_factor);
        // An operator may have raised the factor of a built-in namespace.
        let factor = if record.hidden { factor } else { factor.max(record.replication_factor) };
        let replicas = factor.min(u8::try_from(nodes).unwrap_or(u8::MAX)).clamp(1, REPLICAS_MAX);
        if replicas < factor {
            note(format!("its replication factor is {replicas} instead of {factor}, for lack of nodes"));
        }
        let mut port = backup.port.filter(|_| record.port.is_none());
        if let Some(Err(refusal)) = port.map(|port| self.clone().try_port(id, port)) {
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

    /// Chooses the sites of a restored namespace: those that it has, or for a new one those of the backup that this cluster can hold.
    pub(super) fn fit_sites(
        &self,
        id: NamespaceId,
        wanted: &NamespacePlan,
        settings: &mut NamespaceSettings,
        notes: &mut Vec<String>,
    ) -> Result<(), Refusal> {
        let is_new = self.namespaces[&id].hidden && self.cluster_version.allows(Feature::Sites);
        let (mut names, allows_conditions) = match (self.sites(id), &wanted.settings.sites) {
            (Some(own), _) => (own.names(), Some(own.allows_conditions)),
            (None, Some(names)) if is_new => (names.clone(), wanted.settings.allows_conditions),
            (None, _) => return Ok(()),
        };
        if wanted.layout == Layout::Colocated && wanted.first_slots.len() > 1 {
            return Err(Refusal::Sites(
                "a site of a `single` namespace has one shard, and the backup has several".to_owned(),
            ));
        }
        let mut note = |why: &Refusal| notes.push(format!("namespace {}: a site is left out: {why}", wanted.name));
        names.retain(|name| self.check_place(id, name).inspect_err(&mut note).is_ok());
        if !names.is_empty() {
            (settings.sites, settings.allows_conditions) = (Some(names), allows_conditions);
        }
        Ok(())
    }

    /// Makes the restored shards the only site. All others are new, so no old data meets them.
    pub(super) fn begin_sites(&mut self, id: NamespaceId, settings: &NamespaceSettings) {
        let first = settings.sites.iter().flatten().next();
        let sites = first.map(|name| Sites::of(id, name, settings.allows_conditions == Some(true)));
        self.namespaces.entry(id).and_modify(|record| record.sites = sites);
    }

    pub(super) fn apply_placement(&mut self, id: NamespaceId, settings: &NamespaceSettings) {
        let Some(record) = self.namespaces.get_mut(&id) else { return };
        record.replication_factor = settings.replicas.unwrap_or(record.replication_factor);
        if let Some(regions) = &settings.regions {
            record.regions.clone_from(regions);
        }
    }

    pub(super) fn publish_namespace(&mut self, id: NamespaceId, settings: &NamespaceSettings) {
        self.apply_placement(id, settings);
        let Some(record) = self.namespaces.get_mut(&id) else { return };
        record.hidden = false;
        record.consistency = record.consistency.or(settings.consistency);
        // The port may have been taken meanwhile, which is no reason to give up the data.
        if let Some(port) = settings.port.filter(|_| record.port.is_none())
            && self.try_port(id, port).is_err()
        {
            self.namespaces.entry(id).and_modify(|record| record.port = None);
        }
        self.begin_sites(id, settings);
        settings.sites.iter().flatten().skip(1).for_each(|name| self.try_add_site(id, name));
    }

    fn try_port(&mut self, id: NamespaceId, port: u16) -> Result<(), Refusal> {
        self.configure(id, &NamespaceSettings { port: Some(port), ..NamespaceSettings::default() })
    }

    /// The privacy policy with the rules of a restored namespace.
    pub(super) fn fit_privacy(
        &self,
        id: NamespaceId,
        rules: &Rules,
        now: WallMs,
        notes: &mut Vec<String>,
    ) -> Result<PrivacyPolicy, Refusal> {
        if !self.cluster_version.allows(Feature::Privacy) {
            return Err(Refusal::NotYet(Feature::Privacy));
        }
        let mut policy = self.privacy.clone();
        policy.adopt(id, rules, now).map_err(Refusal::PrivacyPolicy)?;
        let (name, adopted) = (&self.namespaces[&id].name, policy.rules_of(id).subjects);
        for pattern in rules.subjects.iter().filter(|pattern| !adopted.contains(pattern)) {
            notes.push(format!(
                "namespace {name}: the privacy rule {pattern:?} is left out, because it overlaps another"
            ));
        }
        Ok(policy)
    }

    pub(super) fn fit_policies(&self, backup: &Policies, notes: &mut Vec<String>) -> Policies {
        let mut scaling = backup.scaling.filter(|_| self.scaling.is_none());
        let errors = scaling.map(|policy| policy.errors(self.largest_factor())).unwrap_or_default();
        if !errors.is_empty() {
            notes.push(format!("the scaling policy is left out: {}", errors.join("; ")));
            scaling = None;
        }
        let mut trial = self.clone();
        trial.namespaces.values_mut().for_each(|namespace| namespace.hidden = false);
        let refusals = trial.merge_audit_policy(&backup.audit);
        notes.extend(refusals.iter().map(|refusal| format!("a part of the audit policy is left out: {refusal}")));
        Policies { audit: backup.audit.clone(), scaling }
    }

    pub(super) fn apply_policies(&mut self, policies: &Policies) {
        self.scaling = self.scaling.or(policies.scaling);
        self.merge_audit_policy(&policies.audit);
    }

    /// Adds the backup's rules, and takes its retention where this cluster has the default. It never turns the log off.
    fn merge_audit_policy(&mut self, backup: &AuditPolicy) -> Vec<Refusal> {
        let (own, default) = (&self.audit, AuditPolicy::default());
        let set = AuditChange::Set {
            enabled: Some(own.enabled || backup.enabled),
            max_age_ms: (own.max_age_ms == default.max_age_ms).then_some(backup.max_age_ms),
            max_bytes: (own.max_bytes == default.max_bytes).then_some(backup.max_bytes),
        };
        // Adding a rule turns the log on, so the switch comes last.
        let changes = backup.rules.values().cloned().map(AuditChange::AddRule).chain([set]);
        changes.filter_map(|change| self.change_audit(&change).err()).collect()
    }
}
