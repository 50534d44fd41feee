//! Decides what a restore brings back besides the data.
//!
//! | the restored state is | users | sessions and etcd users | settings of the cluster |
//! |---|---|---|---|
//! | in the target's past: a *rollback* | stay | revocations stay | stay |
//! | another cluster's | are added | are the backup's | are inherited with all namespaces |

use crate::{Options, Selection, UserMode};
use api::{LoadedShard, PublishRestore, RestoreUsers};
use backup::Plan;
use cluster::{ClusterMap, Feature, Inheritance, Layout};

/// What is published with the data.
pub struct Scope {
    /// What becomes of the backup's users. It overrides the options.
    pub users: UserMode,
    /// What the operator must know of it.
    pub notes: Vec<String>,
    rolled_back: Vec<String>,
    inheritance: Option<Inheritance>,
}

impl Scope {
    pub fn new(plan: &Plan, selections: &[Selection], target: &ClusterMap, options: &Options) -> Scope {
        let mut scope = Scope { users: options.users, notes: Vec::new(), rolled_back: Vec::new(), inheritance: None };
        if cluster::Ancestry::of(target).includes(plan.map.backups.source, plan.time) {
            scope.roll_back(&plan.map, selections, target, options);
        } else {
            scope.take_over(plan, selections, target, options);
        }
        if !plan.map.privacy.is_default() && !target.cluster_version.allows(Feature::Privacy) {
            scope.note("privacy rules and retention rules are left out, because the cluster version is too low");
        }
        for copy in selections.iter().filter(|selection| selection.source != selection.target) {
            let has_rules = |map: &ClusterMap| {
                map.namespace(&copy.source).is_some_and(|(id, _)| !map.privacy.rules_of(id).retention.is_empty())
            };
            if has_rules(&plan.map) || has_rules(target) {
                scope.note(format!("namespace {} does not get the retention rules of {}", copy.target, copy.source));
            }
        }
        scope.notes.extend(selections.iter().filter_map(|selection| later_retention(plan, selection, target)));
        scope
    }

    /// The request that ends the restore.
    pub fn publication(&self, shards: Vec<LoadedShard>, users: Option<RestoreUsers>) -> PublishRestore {
        PublishRestore { shards, users, rolled_back: self.rolled_back.clone(), inheritance: self.inheritance.clone() }
    }

    fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }

    fn roll_back(&mut self, backup: &ClusterMap, selections: &[Selection], target: &ClusterMap, options: &Options) {
        match options.users {
            UserMode::Replace => return self.note("--replace-users undoes the revocations since the restored time"),
            UserMode::Add if options.namespaces.is_empty() => {
                self.users = UserMode::Skip;
                self.note("users and roles stay as they are now; --replace-users would bring back the backup's");
            }
            UserMode::Add => self.note("--users brings back the users and roles that were deleted since"),
            UserMode::Skip => {}
        }
        let is_etcd =
            |name: &str| backup.namespace(name).is_some_and(|(_, found)| found.layout == Layout::Coordination);
        let in_place = selections.iter().filter(|one| one.source == one.target && is_etcd(&one.source));
        for Selection { target: name, .. } in in_place {
            if !target.cluster_version.allows(Feature::KeptRevocations) {
                return self.note("revoked sessions and etcd users come back, because the cluster version is too low");
            }
            if target.namespace(name).is_none() {
                self.note(format!("namespace {name} was deleted, so it gets the backup's etcd users and no sessions"));
            }
            self.rolled_back.push(name.clone());
        }
    }

    fn take_over(&mut self, plan: &Plan, selections: &[Selection], target: &ClusterMap, options: &Options) {
        let (is_whole, has_users) = (options.namespaces.is_empty(), options.users != UserMode::Skip);
        if is_whole && target.cluster_version.allows(Feature::RestoredSettings) {
            let names: Vec<&str> = selections.iter().map(|selection| selection.source.as_str()).collect();
            let settings = Inheritance::of(&plan.map, &names);
            let inheritance = if has_users { settings.with_users(&plan.map, plan.time) } else { settings };
            self.notes.extend(inheritance.notes(target, plan.time));
            self.inheritance = Some(inheritance);
        } else if is_whole {
            self.note("quotas, alert rules, join admission and the schedule need a higher cluster version");
        }
        let has_usage = selections.iter().any(|selection| selection.target == metering::NAMESPACE);
        if (is_whole || has_usage) && target.cluster_version.allows(Feature::DeletionRecords) {
            self.inheritance = Some(self.inheritance.take().unwrap_or_default().with_deletions(&plan.map, plan.time));
        }
        let holds = plan.map.privacy.holds.len();
        if holds > 0 && !self.inheritance.as_ref().is_some_and(Inheritance::has_holds) {
            self.note(format!("legal holds are not restored, so place them again; the backup has {holds}"));
        }
        if has_users && options.at.is_some_and(|at| at.0 < plan.timeline.summary.until_ms) {
            self.note("what was revoked after this time works again; to avoid that, restore the latest time first");
        }
    }
}

/// Warns of the target's retention rules that the restored keys were not under, because those delete them again.
fn later_retention(plan: &Plan, selection: &Selection, target: &ClusterMap) -> Option<String> {
    let rules = |map: &ClusterMap, name: &str| Some(map.privacy.rules_of(map.namespace(name)?.0).retention);
    let then = rules(&plan.part_of(&selection.source).map, &selection.source)?;
    let later = rules(target, &selection.target)?.into_iter().filter(|rule| !then.contains(rule));
    let patterns: Vec<String> = later.map(|rule| format!("{:?}", rule.pattern)).collect();
    (!patterns.is_empty()).then(|| {
        format!(
            "namespace {} has retention rules for {} that the backup lacks, and they also delete the restored keys; \
             to keep those, remove the rules before restoring",
            selection.target,
            patterns.join(", ")
        )
    })
}
