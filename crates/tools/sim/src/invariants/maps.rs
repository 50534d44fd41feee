//! A version of the cluster map is the same on every node, whether it came from the log, whole from a peer, or as a delta.
//! A namespace that leaves the map leaves its deletion behind and its legal holds orphaned, also in a backup that is restored.

use super::Broken;
use cluster::{ClusterMap, Feature};
use std::collections::BTreeMap;
use stdx::NodeId;

/// Each initial member computes this version from its own configuration.
const BOOTSTRAP_VERSION: u64 = 1;

/// Each version as the first node adopted it.
#[derive(Default)]
pub struct Maps(BTreeMap<u64, (NodeId, ClusterMap)>);

impl Maps {
    /// A node adopted this map.
    pub fn adopted(&mut self, node: NodeId, map: &ClusterMap) -> Result<(), Broken> {
        let (first, known) = self.0.entry(map.version).or_insert_with(|| (node, map.clone()));
        if map.version > BOOTSTRAP_VERSION && known != map {
            return Err(format!("version {} of the cluster map differs between {first} and {node}", map.version));
        }
        check_holds(map)?;
        self.0.range(..map.version).next_back().map_or(Ok(()), |(_, (_, before))| check_deletions(before, map))
    }
}

fn check_deletions(before: &ClusterMap, after: &ClusterMap) -> Result<(), Broken> {
    if !before.cluster_version.allows(Feature::DeletionRecords) {
        return Ok(());
    }
    let mut names = before.namespaces.values().filter(|record| !record.hidden).map(|record| &record.name);
    match names
        .find(|name| after.namespace(name).is_none() && after.deletions.last(name, &after.namespaces).time_ms == 0)
    {
        Some(name) => Err(format!("namespace {name} is gone, and the cluster map has no record of its deletion")),
        None => Ok(()),
    }
}

fn check_holds(map: &ClusterMap) -> Result<(), Broken> {
    for (id, hold) in &map.privacy.holds {
        let Some(name) = &hold.namespace else { continue };
        if !hold.is_orphaned && map.namespace(name).is_none() {
            return Err(format!("namespace {name} is gone, and its legal hold {id} is not orphaned"));
        }
        if hold.is_orphaned && map.deletions.last(name, &map.namespaces).time_ms == 0 {
            return Err(format!("legal hold {id} is orphaned, and the cluster map has no deletion of {name:?}"));
        }
    }
    Ok(())
}
