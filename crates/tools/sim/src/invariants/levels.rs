//! No program meets what it does not know. The level of the cluster never falls, each node knows it, and what a level brings is written from
//! that level on only.

use super::Broken;
use cluster::{ClusterMap, ClusterVersion, Feature};
use std::collections::BTreeMap;
use stdx::NodeId;
use storage::log::{Record, WriteSet};

/// How entries end by which replicas are compared (`Feature::Comparing`): with a record of this name that is removed.
const COMPARING: &[u8] = b"\x08check";

/// The levels of the cluster and of its nodes.
#[derive(Default)]
pub struct Levels {
    /// By versions of the cluster map.
    maps: BTreeMap<u64, ClusterVersion>,
    /// The highest one that any node has heard of.
    highest: ClusterVersion,
    /// What the programs know that run.
    programs: BTreeMap<NodeId, ClusterVersion>,
}

impl Levels {
    /// A process that knows levels up to `program` acts by this map.
    pub fn adopted(&mut self, node: NodeId, program: ClusterVersion, map: &ClusterMap) -> Result<(), Broken> {
        let (version, level) = (map.version, map.cluster_version);
        self.programs.insert(node, program);
        self.highest = self.highest.max(level);
        if level > program {
            return Err(format!("{node} supports cluster versions up to {program}, and the cluster is at {level}"));
        }
        if !map.admission.is_plain() && !level.allows(Feature::Tokens) {
            return Err(format!("version {version} of the cluster map has tokens at cluster version {level}"));
        }
        self.maps.insert(version, level);
        let (before, after) = (self.maps.range(..version).next_back(), self.maps.range(version + 1..).next());
        if before.is_some_and(|(_, before)| *before > level) || after.is_some_and(|(_, after)| *after < level) {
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

    fn map(version: u64, level: u32) -> ClusterMap {
        let mut map = bootstrap(records(1, 0), 1);
        (map.version, map.cluster_version) = (version, ClusterVersion(level));
        map
    }

    #[test]
    fn levels_rise_where_they_are_known() {
        let mut levels = Levels::default();
        assert_eq!(levels.adopted(NODE, ClusterVersion(1), &map(1, 1)), Ok(()));
        assert!(
            levels
                .adopted(NODE, ClusterVersion(1), &map(2, 2))
                .is_err_and(|why| why.contains("supports cluster versions up to 1"))
        );
        assert_eq!(levels.adopted(NODE, ClusterVersion(2), &map(4, 2)), Ok(()));
        assert_eq!(levels.adopted(NodeId(2), ClusterVersion(2), &map(3, 2)), Ok(()), "it is late");
        assert!(levels.adopted(NODE, ClusterVersion(2), &map(5, 1)).is_err_and(|why| why.contains("fell")));
        let mut tokens = map(6, 2);
        tokens.admission.by_token = true;
        assert!(levels.adopted(NODE, ClusterVersion(3), &tokens).is_err_and(|why| why.contains("tokens")));
    }

    #[test]
    fn replicas_are_compared_from_a_level_on() {
        let entry = |data: &'static [u8]| LogEntry { term: 1, index: 1, kind: 0, data: data.into() };
        let set = |data| WriteSet { records: vec![Record::Entries { shard: ShardId(1), entries: vec![entry(data)] }] };
        let mut levels = Levels::default();
        let mut can = |program, level| {
            levels.adopted(NODE, ClusterVersion(program), &map(u64::from(level), level)).unwrap();
            (levels.durable(NODE, &set(b"check")).is_ok(), levels.durable(NODE, &set(b"..\x08check")).is_ok())
        };
        assert_eq!(can(1, 1), (true, false));
        assert_eq!(can(2, 1), (true, false), "others may not know it");
        assert_eq!(can(2, 2), (true, true));
    }
}
