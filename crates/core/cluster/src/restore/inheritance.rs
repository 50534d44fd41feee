//! What a cluster inherits when it restores all of another cluster's backup, and how it recognises a rollback.
//!
//! The settings arrive with the publication, so they are as recent as the data. This cluster's settings win over the backup's.

use crate::admin_command::Refusal;
use crate::map::ClusterMap;
use crate::namespace::{Deletions, Layout, NamespaceRecord, Namespaces};
use crate::{
    Admission, AlertChange, AlertPolicy, Backups, Invitation, LegalHold, PausedSchedule, PrivacyPolicy, Quotas,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::WallMs;

/// Entries of [`ClusterMap::restored_from`]. The oldest go first.
const SOURCES_MAX: usize = 16;

/// The settings of a whole cluster. Needs `Feature::RestoredSettings`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inheritance {
    quotas: Quotas,
    alerts: AlertPolicy,
    holds: Vec<LegalHold>,
    deletions: Deletions,
    joins_by_token: bool,
    /// Gateways show it at every start. Other join tokens name node numbers of the old cluster.
    gateway_token: Option<Invitation>,
    schedule: Option<PausedSchedule>,
    restored_from: BTreeMap<u64, u64>,
}

impl Inheritance {
    /// The settings in the cluster map of a backup, for these restored namespaces.
    #[must_use]
    pub fn of(backup: &ClusterMap, namespaces: &[&str]) -> Inheritance {
        let mut quotas = backup.quotas.clone();
        quotas.namespaces.retain(|name, _| namespaces.contains(&name.as_str()));
        let running = backup.backups.find_running(true).map(|(_, spec)| spec);
        let spec = running.or(backup.paused_schedule.as_ref().map(|paused| &paused.spec));
        Inheritance {
            quotas,
            alerts: backup.alerts.clone(),
            joins_by_token: backup.admission.by_token,
            gateway_token: backup.admission.gateways.clone(),
            schedule: spec.map(|spec| PausedSchedule { spec: spec.clone(), inherited: true }),
            ..Inheritance::default()
        }
    }

    /// Adds the deletions of namespaces up to `time`, which tell whose the restored usage records are.
    #[must_use]
    pub fn with_deletions(self, backup: &ClusterMap, time: WallMs) -> Inheritance {
        Inheritance { deletions: Deletions::of_backup(backup, time), ..self }
    }

    /// Adds what depends on the backup's users being restored too, as of `time`.
    #[must_use]
    pub fn with_users(mut self, backup: &ClusterMap, time: WallMs) -> Inheritance {
        self.restored_from.clone_from(&backup.restored_from);
        self.restored_from.insert(backup.backups.source, time.0);
        // The users hold the key of the holds' pseudonyms only from this version on.
        if backup.cluster_version.allows(crate::Feature::HoldKeys) {
            self.holds = backup.privacy.holds.values().cloned().collect();
        }
        self
    }

    /// Whether it has legal holds.
    #[must_use]
    pub fn has_holds(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Whether it needs `Feature::LockedHolds`.
    #[must_use]
    pub fn has_locked_holds(&self) -> bool {
        self.holds.iter().any(|hold| hold.is_locked)
    }

    /// What the operator must know when `target` inherits this.
    #[must_use]
    pub fn notes(&self, target: &ClusterMap, now: WallMs) -> Vec<String> {
        let mut trial = target.clone();
        for name in self.quotas.namespaces.keys().filter(|name| target.namespace(name).is_none()) {
            let id = trial.next_number();
            trial.namespaces.insert(id, NamespaceRecord::new(name, Layout::Colocated, 1));
        }
        let refusals = ClusterSettings::of(&mut trial).inherit(self, now);
        let mut notes: Vec<_> = refusals.iter().map(|refusal| format!("a setting is left out: {refusal}")).collect();
        if trial.paused_schedule != target.paused_schedule {
            notes.push("the backup schedule is paused; continue it with `polder backup resume --to NEW_URL`".into());
        }
        notes
    }
}

/// The clusters whose history a cluster continues.
#[derive(Clone, Copy, Debug)]
pub struct Ancestry<'a> {
    source: u64,
    restored_from: &'a BTreeMap<u64, u64>,
}

impl Ancestry<'_> {
    /// The ancestry of the cluster that has this map.
    #[must_use]
    pub fn of(map: &ClusterMap) -> Ancestry<'_> {
        Ancestry { source: map.backups.source, restored_from: &map.restored_from }
    }

    /// Whether the state at `time` of the cluster with this [`Backups::source`] is in this cluster's past: this cluster wrote it, or
    /// was rebuilt from it or from a later state.
    #[must_use]
    pub fn includes(self, source: u64, time: WallMs) -> bool {
        source == self.source || self.restored_from.get(&source).is_some_and(|until| time.0 <= *until)
    }
}

/// The parts of a cluster map that an [`Inheritance`] changes, and the two that it depends on.
pub(super) struct ClusterSettings<'a> {
    namespaces: &'a Namespaces,
    backups: &'a Backups,
    quotas: &'a mut Quotas,
    alerts: &'a mut AlertPolicy,
    privacy: &'a mut PrivacyPolicy,
    deletions: &'a mut Deletions,
    admission: &'a mut Admission,
    paused_schedule: &'a mut Option<PausedSchedule>,
    restored_from: &'a mut BTreeMap<u64, u64>,
}

impl ClusterSettings<'_> {
    pub(super) fn of(map: &mut ClusterMap) -> ClusterSettings<'_> {
        let ClusterMap {
            namespaces,
            backups,
            quotas,
            alerts,
            privacy,
            deletions,
            admission,
            paused_schedule,
            restored_from,
            ..
        } = map;
        ClusterSettings {
            namespaces,
            backups,
            quotas,
            alerts,
            privacy,
            deletions,
            admission,
            paused_schedule,
            restored_from,
        }
    }

    /// Returns why settings were left out. None is a reason to give up the data.
    pub(super) fn inherit(self, from: &Inheritance, now: WallMs) -> Vec<Refusal> {
        let mut refusals = self.quotas.inherit(&from.quotas, self.namespaces);
        for (rule, overrides) in &from.alerts.rules {
            self.alerts.rules.entry(rule.clone()).or_insert(*overrides);
        }
        for (_, silence) in from.alerts.active_silences(now) {
            refusals.extend(self.alerts.change(&AlertChange::Silence(silence.clone()), now).err());
        }
        for hold in &from.holds {
            refusals.extend(self.privacy.adopt_hold(hold, now).err());
        }
        self.deletions.inherit(&from.deletions, self.namespaces);
        self.admission.by_token |= from.joins_by_token;
        self.admission.gateways = self.admission.gateways.take().or_else(|| from.gateway_token.clone());
        *self.paused_schedule = self.paused_schedule.take().or_else(|| from.schedule.clone());
        self.backups.settle_pause(self.paused_schedule);

        let mut sources = Vec::from_iter(self.restored_from.iter().chain(&from.restored_from));
        sources.sort_by_key(|(_, time_ms)| **time_ms);
        let newest = &sources[sources.len().saturating_sub(SOURCES_MAX)..];
        *self.restored_from = newest.iter().map(|(source, time_ms)| (**source, **time_ms)).collect();
        refusals
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Resource;
    use crate::testing::map;

    #[test]
    fn own_quotas_win_and_those_that_do_not_fit_are_noted() {
        let cache = |name: &str, percent| (name.to_owned(), BTreeMap::from([(Resource::Cache, percent)]));
        let (mut backup, mut own) = (map(&[""]), map(&[""]));
        backup.quotas.namespaces = [cache("default", 10), cache("cluster", 50), cache("coordination", 20)].into();
        own.quotas.namespaces = [cache("default", 60)].into();
        let inheritance = Inheritance::of(&backup, &["default", "cluster", "coordination"]);
        let notes = inheritance.notes(&own, WallMs(1));
        assert!(matches!(&notes[..], [note] if note.contains("110 %")), "{notes:?}");
        ClusterSettings::of(&mut own).inherit(&inheritance, WallMs(1));
        assert_eq!(own.quotas.namespaces, BTreeMap::from([cache("default", 60), cache("coordination", 20)]));
    }

    #[test]
    fn a_cluster_descends_from_its_sources_up_to_the_restored_time() {
        let [mut first, mut second, mut third] = [(); 3].map(|()| map(&[""]));
        (first.backups.source, second.backups.source) = (1, 2);
        ClusterSettings::of(&mut second).inherit(&Inheritance::default().with_users(&first, WallMs(10)), WallMs(11));
        ClusterSettings::of(&mut third).inherit(&Inheritance::default().with_users(&second, WallMs(20)), WallMs(21));
        assert_eq!([10, 11].map(|ms| Ancestry::of(&third).includes(first.backups.source, WallMs(ms))), [true, false]);
        assert!(
            Ancestry::of(&first).includes(first.backups.source, WallMs(99))
                && !Ancestry::of(&first).includes(second.backups.source, WallMs(1))
        );
    }
}
