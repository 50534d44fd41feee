//! A version of the cluster map is the same on every node, whether it came from the log, whole from a peer, or as a delta.

use super::Broken;
use cluster::ClusterMap;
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
        Ok(())
    }
}
