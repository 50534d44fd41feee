//! No process meets a format that it does not support. The cluster version never falls, every node supports it, and a
//! feature is written only from its cluster version on.

use super::Broken;
use cluster::{ClusterMap, ClusterVersion, Feature};
use std::collections::BTreeMap;
use stdx::NodeId;
use storage::log::{Record, WriteSet};

/// The end of an entry that compares replicas (`Feature::Comparing`): the removal of a record of this name.
const COMPARING: &[u8] = b"\x08check";

/// The cluster's version, and the highest one that each node supports.
#[derive(Default)]
pub struct ClusterVersions {
    /// The cluster version in each version of the cluster map.
    maps: BTreeMap<u64, ClusterVersion>,
    /// The highest cluster version that any node has seen.
    highest: ClusterVersion,
    /// The highest cluster version that each node's process supports.
    programs: BTreeMap<NodeId, ClusterVersion>,
}

impl ClusterVersions {
    /// A process that supports cluster versions up to `program` adopted this map.
    pub fn adopted(&mut self, node: NodeId, program: ClusterVersion, map: &ClusterMap) -> Result<(), Broken> {
        let (map_version, version) = (map.version, map.cluster_version);
        self.programs.insert(node, program);
        self.highest = self.highest.max(version);
        if version > program {
            return Err(format!("{node} supports cluster versions up to {program}, and the cluster is at {version}"));
        }
        if !map.admission.is_plain() && !version.allows(Feature::Tokens) {
            return Err(format!("version {map_version} of the cluster map has tokens at cluster version {version}"));
        }
        self.maps.insert(map_version, version);
        let (before, after) = (self.maps.range(..map_version).next_back(), self.maps.range(map_version + 1..).next());
        if before.is_some_and(|(_, before)| *before > version) || after.is_some_and(|(_, after)| *after < version) {
            return Err(format!("the cluster version fell: {:?}", self.maps));
        }
        Ok(())
    }

    /// The log of a node holds these changes.
    pub fn durable(&self, node: NodeId, set: &WriteSet) -> Result<(), Broken> {
        let allowed = self.programs.get(&node).copied().unwrap_or(ClusterVersion::LATEST).min(self.highest);
        if allowed.allows(Feature::Comparing) {
            return Ok(());
        }
        for record in &set.records {
            if let Record::Entries { shard, entries } = record
                && let Some(entry) = entries.iter().find(|entry| entry.data.ends_with(COMPARING))
            {
                let index = entry.index;
                return Err(format!(
                    "{node} must decode entry {index} of {shard}, and may support cluster version {allowed} only"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::records;
    use cluster::bootstrap;
    use stdx::ShardId;
    use storage::log::LogEntry;

    const NODE: NodeId = NodeId(1);

    fn map(map_version: u64, version: u32) -> ClusterMap {
        let mut map = bootstrap(records(1, 0), 1);
        (map.version, map.cluster_version) = (map_version, ClusterVersion(version));
        map
    }

    #[test]
    fn the_cluster_version_rises_only_where_it_is_supported() {
        let mut versions = ClusterVersions::default();
        assert_eq!(versions.adopted(NODE, ClusterVersion(1), &map(1, 1)), Ok(()));
        assert!(
            versions
                .adopted(NODE, ClusterVersion(1), &map(2, 2))
                .is_err_and(|why| why.contains("supports cluster versions up to 1"))
        );
        assert_eq!(versions.adopted(NODE, ClusterVersion(2), &map(4, 2)), Ok(()));
        assert_eq!(versions.adopted(NodeId(2), ClusterVersion(2), &map(3, 2)), Ok(()), "it is late");
        assert!(versions.adopted(NODE, ClusterVersion(2), &map(5, 1)).is_err_and(|why| why.contains("fell")));
        let mut tokens = map(6, 2);
        tokens.admission.by_token = true;
        assert!(versions.adopted(NODE, ClusterVersion(3), &tokens).is_err_and(|why| why.contains("tokens")));
    }

    #[test]
    fn replicas_are_compared_from_a_cluster_version_on() {
        let entry = |data: &'static [u8]| LogEntry { term: 1, index: 1, kind: 0, data: data.into() };
        let set = |data| WriteSet { records: vec![Record::Entries { shard: ShardId(1), entries: vec![entry(data)] }] };
        let mut versions = ClusterVersions::default();
        let mut can = |program, version| {
            versions.adopted(NODE, ClusterVersion(program), &map(u64::from(version), version)).unwrap();
            (versions.durable(NODE, &set(b"check")).is_ok(), versions.durable(NODE, &set(b"..\x08check")).is_ok())
        };
        assert_eq!(can(1, 1), (true, false));
        assert_eq!(can(2, 1), (true, false), "others may not know it");
        assert_eq!(can(2, 2), (true, true));
    }
}
