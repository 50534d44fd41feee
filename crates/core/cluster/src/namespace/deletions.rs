//! When each namespace name was last deleted. Audit records, usage and erasures name their namespace and outlive it,
//! so this tells a namespace's own history from that of an earlier tenant with the same name.
//!
//! Invariant: [`Deletions::last`] is never earlier than the deletion itself. Where that is forgotten, it is later.

use super::{Namespaces, named};
use crate::map::ClusterMap;
use crate::version::{ClusterVersion, Feature};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::WallMs;

/// Limit on the remembered names that no namespace has. Beyond it, the oldest is forgotten.
const UNUSED_NAMES_MAX: usize = 128;

/// The end of a namespace. The default precedes all history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Deletion {
    /// Its time, in milliseconds since the epoch.
    pub time_ms: u64,
}

/// The deletions in the cluster map.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Deletions {
    names: BTreeMap<String, Deletion>,
    /// An upper bound of the deletions that `names` lacks.
    forgotten: Option<Deletion>,
}

impl Deletions {
    pub(crate) fn is_default(&self) -> bool {
        *self == Deletions::default()
    }

    /// The deletions behind a backup's state at `time`. With a bound, they list the namespaces that are exempt from it.
    pub(crate) fn of_backup(backup: &ClusterMap, time: WallMs) -> Deletions {
        let mut deletions = backup.deletions.clone();
        if Past::of(backup).has_unrecorded_deletions {
            deletions.forgotten = Some(Deletion { time_ms: time.0 });
        }
        if deletions.forgotten.is_some() {
            for name in names_in(&backup.namespaces) {
                deletions.names.entry(name).or_default();
            }
        }
        deletions
    }

    /// The end of the last earlier namespace that had this name, or may have had it.
    #[must_use]
    pub fn last(&self, name: &str, namespaces: &Namespaces) -> Deletion {
        let forgotten = || self.forgotten.filter(|_| named(namespaces, name).is_none());
        self.names.get(name).copied().or_else(forgotten).unwrap_or_default()
    }

    /// Records the namespaces that a change of the map has deleted.
    pub(crate) fn settle(&mut self, before: Past<'_>, namespaces: &Namespaces, version: ClusterVersion, now: WallMs) {
        if !version.allows(Feature::DeletionRecords) {
            return;
        }
        let deletion = Deletion { time_ms: now.0 };
        if before.has_unrecorded_deletions {
            self.forgotten = Some(deletion);
        }
        if namespaces == before.namespaces {
            return;
        }
        let (old, new) = (names_in(before.namespaces), names_in(namespaces));
        let Deletions { names, forgotten } = self;
        for name in old.difference(&new) {
            let last = names.entry(name.clone()).or_default();
            *last = deletion.max(*last);
        }
        if let Some(forgotten) = *forgotten {
            for name in new.difference(&old) {
                names.entry(name.clone()).or_insert(forgotten);
            }
        }
        self.forget_oldest(&new);
    }

    /// Adds the deletions of another cluster, whose records this one has restored.
    pub(crate) fn inherit(&mut self, from: &Deletions, namespaces: &Namespaces) {
        let in_use = names_in(namespaces);
        let names = BTreeSet::from_iter(in_use.iter().chain(from.names.keys()).chain(self.names.keys()).cloned());
        for name in names {
            if let Some(inherited) = from.bound(&name) {
                let later = inherited.max(self.bound(&name).unwrap_or_default());
                self.names.insert(name, later);
            }
        }
        self.forgotten = self.forgotten.max(from.forgotten);
        self.forget_oldest(&in_use);
    }

    fn bound(&self, name: &str) -> Option<Deletion> {
        self.names.get(name).copied().or(self.forgotten)
    }

    fn forget_oldest(&mut self, in_use: &BTreeSet<String>) {
        let mut unused = Vec::from_iter(self.names.clone().into_iter().filter(|(name, _)| !in_use.contains(name)));
        unused.sort_by_key(|(_, deletion)| deletion.time_ms);
        for (name, deletion) in unused.into_iter().rev().skip(UNUSED_NAMES_MAX) {
            self.names.remove(&name);
            self.forgotten = self.forgotten.max(Some(deletion));
        }
    }
}

/// What a cluster map tells of earlier namespaces, besides its deletions.
#[derive(Clone, Copy)]
pub(crate) struct Past<'a> {
    namespaces: &'a Namespaces,
    has_unrecorded_deletions: bool,
}

impl Past<'_> {
    pub(crate) fn of(map: &ClusterMap) -> Past<'_> {
        // Earlier cluster versions record no deletions. A cluster that never added a shard has had none.
        let has_unrecorded_deletions = !map.cluster_version.allows(Feature::DeletionRecords) && map.next_shard != 0;
        Past { namespaces: &map.namespaces, has_unrecorded_deletions }
    }
}

fn names_in(namespaces: &Namespaces) -> BTreeSet<String> {
    namespaces.values().filter(|record| !record.hidden).map(|record| record.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::map;
    use crate::{AdminCommand, Layout, NamespaceSettings};

    fn create(map: &mut ClusterMap, name: &str) {
        let (name, settings) = (name.to_owned(), NamespaceSettings::default());
        let command = AdminCommand::CreateNamespace { name, layout: Layout::Colocated, shards: None, settings };
        *map = map.after(&command).unwrap().unwrap();
    }

    fn create_and_delete(map: &mut ClusterMap, name: &str, time_ms: u64) {
        create(map, name);
        *map = map.after_at(&AdminCommand::DeleteNamespace { name: name.into() }, WallMs(time_ms)).unwrap().unwrap();
    }

    fn times<const N: usize>(map: &ClusterMap, names: [&str; N]) -> [u64; N] {
        names.map(|name| map.deletions.last(name, &map.namespaces).time_ms)
    }

    #[test]
    fn a_forgotten_deletion_counts_as_later_and_only_for_new_namespaces() {
        let mut map = map(&[""]);
        create(&mut map, "kept");
        create_and_delete(&mut map, "reused", 5);
        create(&mut map, "reused");
        assert_eq!(times(&map, ["kept", "reused", "unknown"]), [0, 5, 0]);

        for time_ms in 10..12 + UNUSED_NAMES_MAX as u64 {
            create_and_delete(&mut map, &format!("t{time_ms}"), time_ms);
        }
        assert_eq!(map.deletions.names.len(), UNUSED_NAMES_MAX + 1);
        create(&mut map, "t10");
        assert_eq!(times(&map, ["kept", "reused", "t10", "t11", "t12"]), [0, 5, 11, 11, 12]);
        assert_eq!(ClusterMap::from_json(&map.to_json()), Ok(map));
    }

    #[test]
    fn a_restore_brings_the_deletions_of_its_backup() {
        let earlier = ClusterVersion(Feature::DeletionRecords as u32 - 1);
        for (cluster_version, expected) in [(ClusterVersion::LATEST, [0, 5, 7]), (earlier, [0, 9, 9])] {
            let (mut backup, mut before) = (ClusterMap { cluster_version, ..map(&[""]) }, map(&[""]));
            create(&mut backup, "kept");
            create_and_delete(&mut backup, "reused", 5);
            create_and_delete(&mut backup, "both", 6);
            create_and_delete(&mut before, "both", 7);
            let mut rebuilt = before.clone();
            create(&mut rebuilt, "kept");
            rebuilt.deletions.inherit(&Deletions::of_backup(&backup, WallMs(9)), &rebuilt.namespaces);
            rebuilt.deletions.settle(Past::of(&before), &rebuilt.namespaces, rebuilt.cluster_version, WallMs(10));
            create(&mut rebuilt, "reused");
            assert_eq!(times(&rebuilt, ["kept", "reused", "both"]), expected);
        }
    }

    #[test]
    fn an_upgrade_stands_for_the_deletions_before_it() {
        let mut old = ClusterMap { cluster_version: ClusterVersion(Feature::DeletionRecords as u32 - 1), ..map(&[""]) };
        create(&mut old, "kept");
        create_and_delete(&mut old, "reused", 5);
        assert!(old.deletions.is_default());
        let mut new = ClusterMap { cluster_version: ClusterVersion::LATEST, ..old.clone() };
        new.deletions.settle(Past::of(&old), &new.namespaces, new.cluster_version, WallMs(9));
        create(&mut new, "reused");
        assert_eq!(times(&new, ["kept", "reused"]), [0, 9]);
    }
}
