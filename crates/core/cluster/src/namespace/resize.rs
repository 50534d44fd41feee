//! Changing the number of a namespace's shards. The map holds the wanted boundaries, and placement reaches them by splits and merges.

use super::sites::{refuse, sites_of};
use super::{CLUSTER_SHARDS_MAX, Layout, NamespaceId, Namespaces};
use crate::SlotRange;
use crate::admin_command::{AdminCommand, Refusal};
use crate::map::{ClusterMap, SHARDS_MAX, ShardRecord, Shards, even_slots, serving};
use crate::version::{ClusterVersion, Feature};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most shards of a `single` namespace. Commands on a whole database involve all of them.
pub const SINGLE_SHARDS_MAX: u16 = 256;

/// A change of the number of shards that has not completed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Resize {
    /// The first slot of each wanted shard.
    pub first_slots: BTreeSet<u16>,
}

impl Layout {
    /// The most shards of a namespace.
    #[must_use]
    pub fn shards_max(self) -> u16 {
        match self {
            Layout::Sharded => SHARDS_MAX,
            Layout::Colocated => SINGLE_SHARDS_MAX,
            Layout::System | Layout::Coordination => 1,
        }
    }
}

impl ClusterMap {
    /// Whether a `single` namespace has several shards, or is about to.
    #[must_use]
    pub fn is_grown(&self, namespace: NamespaceId) -> bool {
        let is_part =
            |shard: &ShardRecord| shard.namespace == namespace && !shard.is_hidden() && shard.slots != SlotRange::ALL;
        self.next_shard > 0
            && self.namespaces.get(&namespace).is_some_and(|record| record.layout == Layout::Colocated)
            && self.shards.values().any(is_part)
    }

    pub(crate) fn resize(&mut self, name: &str, count: u16) -> Result<(), Refusal> {
        self.check_not_restoring(name)?;
        let (id, record) = self.namespace(name).ok_or_else(|| Refusal::NoNamespace(name.to_owned()))?;
        if !(1..=record.layout.shards_max()).contains(&count) {
            return Err(Refusal::ShardCount(count));
        }
        let Some(sites) = self.sites(id) else { return self.resize_copy(id, count) };
        if record.layout == Layout::Colocated && count > 1 {
            return refuse("a site of a `single` namespace has one shard");
        }
        let (sites, wanted) = (
            Vec::from_iter(sites.attached().map(|(id, _)| id)),
            BTreeSet::from_iter(even_slots(count).map(|slots| slots.start)),
        );
        let needs_merges =
            sites.iter().flat_map(|site| self.shards_of(*site)).any(|(_, shard)| !wanted.contains(&shard.slots.start));
        if needs_merges && !self.cluster_version.allows(Feature::SiteMerges) {
            return Err(Refusal::NotYet(Feature::SiteMerges));
        }
        sites.into_iter().try_for_each(|site| self.resize_copy(site, count))
    }

    fn resize_copy(&mut self, id: NamespaceId, count: u16) -> Result<(), Refusal> {
        let (record, present) = (&self.namespaces[&id], self.shards_of(id).count());
        if record.resize.is_none() && present == usize::from(count) {
            return Ok(());
        }
        if self.shards.len() - present + usize::from(count) > CLUSTER_SHARDS_MAX {
            return Err(Refusal::TooManyNamespaces);
        }
        let first_slots = even_slots(count).map(|slots| slots.start).collect();
        self.namespaces
            .entry(id)
            .and_modify(|record| (record.resize, record.initial_shards) = (Some(Resize { first_slots }), count));
        Ok(())
    }
}

fn is_trading_slots(shards: &Shards, namespace: NamespaceId) -> bool {
    shards.values().any(|s| s.namespace == namespace && (s.forming.is_some() || s.merging.is_some()))
}

/// The next split or merge of a namespace's resize. They run one at a time.
pub(crate) fn resize_step(map: &ClusterMap, namespace: NamespaceId) -> Option<AdminCommand> {
    let shards = &map.shards;
    let resize = map.namespaces.get(&namespace)?.resize.as_ref()?;
    if is_trading_slots(shards, namespace) {
        return None;
    }
    let own = Vec::from_iter(serving(shards, namespace).map(|(id, shard)| (id.0, shard.slots)));
    let missing = |slots: SlotRange| Vec::from_iter(resize.first_slots.range(slots.start + 1..slots.end + 1).copied());
    // Halving copies each key the fewest times.
    let split = |(shard, slots): &(u32, SlotRange)| {
        let missing = missing(*slots);
        missing.get(missing.len() / 2).map(|at| AdminCommand::Split { shard: *shard, at: Some(*at) })
    };
    let surplus = own.iter().filter(|(_, slots)| !resize.first_slots.contains(&slots.start));
    let Some(merged) = surplus.min_by_key(|(_, slots)| slots.start).filter(|_| map.check_merges_in(namespace).is_ok())
    else {
        return split(own.iter().max_by_key(|(_, slots)| missing(*slots).len())?);
    };
    // A merge moves only slots that stay together, while there is room for the splits that this takes.
    let has_room = own.len() < SHARDS_MAX.into() && shards.len() < CLUSTER_SHARDS_MAX;
    let neighbour = own.iter().find(|(_, slots)| slots.end + 1 == merged.1.start)?;
    Some(
        split(neighbour)
            .or_else(|| split(merged))
            .filter(|_| has_room)
            .unwrap_or(AdminCommand::Merge { shard: merged.0 }),
    )
}

/// Removes the resizes that have reached their boundaries.
pub(super) fn settle_resizes(namespaces: &mut Namespaces, shards: &Shards, version: ClusterVersion) {
    let is_complete = |id: NamespaceId, resize: &Resize| {
        let starts = BTreeSet::from_iter(serving(shards, id).map(|(_, shard)| shard.slots.start));
        // A site that cannot merge keeps the shards that its load has split off meanwhile.
        !is_trading_slots(shards, id)
            && match sites_of(namespaces, id) {
                Some(_) if starts.is_empty() => true,
                Some(_) if !version.allows(Feature::SiteMerges) => starts.is_superset(&resize.first_slots),
                _ => starts == resize.first_slots,
            }
    };
    let complete =
        namespaces.iter().filter(|(id, record)| record.resize.as_ref().is_some_and(|r| is_complete(**id, r)));
    for id in Vec::from_iter(complete.map(|(id, _)| *id)) {
        namespaces.entry(id).and_modify(|record| record.resize = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DEFAULT_NAMESPACE, NodeRecord, bootstrap};

    /// Takes every step.
    fn resized(map: &ClusterMap, shards: u16) -> ClusterMap {
        let after = |map: &ClusterMap, command| map.after(&command).unwrap().unwrap();
        let mut map = after(map, AdminCommand::Resize { name: "default".into(), shards });
        while let Some(step) = resize_step(&map, DEFAULT_NAMESPACE) {
            let number = map.peek_number();
            let end = match step {
                AdminCommand::Merge { shard } => AdminCommand::EndMerge { shard, number, merged: true },
                _ => AdminCommand::Formed { shard: number },
            };
            map = after(&after(&map, step), end);
            map.check_invariants();
        }
        map
    }

    fn widths(map: &ClusterMap) -> Vec<u16> {
        assert_eq!(map.namespaces[&DEFAULT_NAMESPACE].resize, None);
        let mut widths =
            Vec::from_iter(map.shards_of(DEFAULT_NAMESPACE).map(|(_, shard)| shard.slots.end - shard.slots.start + 1));
        widths.sort_unstable();
        widths
    }

    fn one_node() -> ClusterMap {
        bootstrap([(1, NodeRecord { engine: 1, ..NodeRecord::at("host", [1, 2, 3, 4, 5]) })].into(), 1)
    }

    #[test]
    fn a_namespace_grows_and_shrinks_evenly() {
        let mut map = one_node();
        for shards in [3, 8, 9, 16, 3, 2, 1] {
            map = resized(&map, shards);
            let widths = widths(&map);
            assert!(widths.len() == usize::from(shards) && widths[widths.len() - 1] - widths[0] <= 1, "{widths:?}");
            assert_eq!(map.is_grown(DEFAULT_NAMESPACE), shards > 1);
        }
    }
}
