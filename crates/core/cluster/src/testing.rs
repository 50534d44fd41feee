//! Maps for tests.

use crate::admin_command::AdminCommand;
use crate::map::{ClusterMap, NodeRecord, SHARDS_DEFAULT, bootstrap};

/// A new cluster with a node in each of these zones.
pub fn map(zones: &[&str]) -> ClusterMap {
    bootstrap((1..).zip(zones).map(|(id, zone)| (id, node(id, zone))).collect(), SHARDS_DEFAULT)
}

/// A node.
pub fn node(id: u64, zone: &str) -> NodeRecord {
    NodeRecord { zone: zone.into(), engine: id, ..NodeRecord::at(&format!("n{id}"), [1, 2, 3, 4, 5]) }
}

/// The map after a command that changes it.
pub fn after(map: &ClusterMap, command: AdminCommand) -> ClusterMap {
    map.after(&command).unwrap().unwrap_or_else(|| panic!("{command:?} changes something"))
}
