//! Survival goals: the largest failure through which a namespace keeps a majority of every shard.
//!
//! A shard of `n` replicas survives a region if none holds more than `(n - 1) / 2` of them. Nodes without a region count as one region.

use crate::admin_command::Refusal;
use crate::namespace::{NamespaceId, sites_of};
use crate::topology::Topology;
use crate::version::Feature;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The fewest replicas that keep a majority without one of them.
const REPLICAS_MIN: usize = 3;

/// What a namespace keeps serving without.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Survival {
    /// One zone, if there are enough zones.
    #[default]
    Zone,
    /// One region. Every write waits for a second region.
    Region,
}

impl Survival {
    /// Whether it is the default, which the cluster map omits.
    #[must_use]
    pub fn is_zone(&self) -> bool {
        *self == Survival::Zone
    }
}

/// Why a namespace cannot survive the loss of a region. Its text names the missing nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionShortage {
    /// The namespace.
    pub namespace: String,
    /// Its replication factor.
    pub replicas: usize,
    /// How many nodes of each region can hold it.
    pub nodes: BTreeMap<String, usize>,
}

/// The most replicas that a shard can lose and keep a majority.
fn minority(replicas: usize) -> usize {
    replicas.saturating_sub(1) / 2
}

/// How many of a shard's replicas find no node if no region may hold more than a minority. `nodes` has each region's count.
pub(crate) fn unplaced<'a>(replicas: usize, nodes: impl Iterator<Item = &'a usize>) -> usize {
    replicas.saturating_sub(nodes.map(|nodes| minority(replicas).min(*nodes)).sum())
}

impl RegionShortage {
    /// The nodes to add, first in the regions that the namespace has.
    fn missing(&self) -> Vec<String> {
        let (most, mut left) = (minority(self.replicas), unplaced(self.replicas, self.nodes.values()));
        let nodes = |count: usize| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
        let mut missing = Vec::new();
        for (region, present) in self.nodes.iter().filter(|(region, _)| !region.is_empty()) {
            let more = most.saturating_sub(*present).min(left);
            missing.extend((more > 0).then(|| format!("{} in {region}", nodes(more))));
            left -= more;
        }
        match left.div_ceil(most) {
            0 => {}
            1 => missing.push(format!("{} in another region", nodes(left))),
            regions => missing.push(format!("{} in {regions} other regions", nodes(left))),
        }
        missing
    }
}

impl fmt::Display for RegionShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RegionShortage { namespace, replicas, nodes } = self;
        write!(f, "namespace {namespace} cannot survive the loss of a region: ")?;
        if *replicas < REPLICAS_MIN {
            return write!(f, "that takes at least {REPLICAS_MIN} replicas, not {replicas}");
        }
        if nodes.keys().all(String::is_empty) {
            return write!(f, "no node that can hold it has a `region`, and it needs nodes in at least three");
        }
        let count = |(region, count): (&String, &usize)| match region.as_str() {
            "" => format!("{count} without a region"),
            region => format!("{count} in {region}"),
        };
        write!(
            f,
            "a region may hold only {} of its {replicas} replicas, and its nodes are {}; it lacks {}",
            minority(*replicas),
            Vec::from_iter(nodes.iter().map(count)).join(", "),
            self.missing().join(" and ")
        )
    }
}

impl<'a> Topology<'a> {
    /// Whether placement spreads a namespace's shards evenly over regions.
    pub(crate) fn spans_regions(self, namespace: NamespaceId) -> bool {
        self.survives_region(namespace)
            || (self.is_system(namespace) && self.cluster_version.allows(Feature::RegionalPlacement))
    }

    /// How many nodes of each region may hold a namespace.
    #[must_use]
    pub fn regions_of(self, namespace: NamespaceId) -> BTreeMap<&'a str, usize> {
        self.count_by_region(self.holders(namespace))
    }

    pub(crate) fn count_by_region(self, nodes: impl Iterator<Item = u64>) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        nodes.for_each(|node| *counts.entry(self.region(node)).or_default() += 1);
        counts
    }

    /// What a namespace that is to survive a region lacks for that, if it had only the nodes that `counts` accepts.
    pub(crate) fn region_shortage(self, id: NamespaceId, counts: impl Fn(u64) -> bool) -> Option<RegionShortage> {
        self.survives_region(id).then(|| self.shortage_among(id, self.holders(id).filter(|node| counts(*node))))?
    }

    /// Refuses a namespace whose goal does not fit its other settings, or the nodes.
    pub(crate) fn check_survival(self, id: NamespaceId) -> Result<(), Refusal> {
        if self.survives_region(id) { self.check_region_goal(id) } else { Ok(()) }
    }

    /// Checks that a namespace could be told to survive a region.
    pub(crate) fn check_region_goal(self, id: NamespaceId) -> Result<(), Refusal> {
        if !self.cluster_version.allows(Feature::RegionalPlacement) {
            return Err(Refusal::NotYet(Feature::RegionalPlacement));
        }
        if sites_of(self.namespaces, id).is_some() {
            return Err(Refusal::SurvivalWithSites);
        }
        self.shortage_among(id, self.holders(id)).map_or(Ok(()), |shortage| Err(Refusal::TooFewRegions(shortage)))
    }

    fn survives_region(self, namespace: NamespaceId) -> bool {
        self.namespaces.get(&namespace).is_some_and(|record| record.survival == Survival::Region)
    }

    fn shortage_among(self, id: NamespaceId, nodes: impl Iterator<Item = u64>) -> Option<RegionShortage> {
        let (record, nodes) = (self.namespaces.get(&id)?, self.count_by_region(nodes));
        let replicas = usize::from(record.replication_factor);
        (unplaced(replicas, nodes.values()) > 0).then(|| RegionShortage {
            namespace: record.name.clone(),
            replicas,
            nodes: nodes.into_iter().map(|(region, count)| (region.to_owned(), count)).collect(),
        })
    }
}

#[cfg(test)]
mod tests;
