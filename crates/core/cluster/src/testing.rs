//! Maps for tests.

use crate::admin_command::AdminCommand;
use crate::map::{ClusterMap, NodeRecord, SHARDS_DEFAULT, bootstrap};
use crate::{NamespaceSettings, Survival};

/// A new cluster with a node in each of these zones.
pub fn map(zones: &[&str]) -> ClusterMap {
    bootstrap((1..).zip(zones).map(|(id, zone)| (id, node(id, zone))).collect(), SHARDS_DEFAULT)
}

/// A new cluster with a node in each `REGION/ZONE` of a list that is separated by spaces.
pub fn in_regions(places: &str) -> ClusterMap {
    let record = |(id, place): (u64, &str)| {
        let (region, zone) = place.split_once('/').unwrap();
        (id, NodeRecord { region: region.into(), ..node(id, zone) })
    };
    bootstrap((1..).zip(places.split(' ')).map(record).collect(), SHARDS_DEFAULT)
}

/// The command that sets a namespace's survival goal.
pub fn survive(name: &str, goal: Survival) -> AdminCommand {
    let settings = NamespaceSettings { survival: Some(goal), ..NamespaceSettings::default() };
    AdminCommand::SetNamespace { name: name.into(), settings }
}

/// A node.
pub fn node(id: u64, zone: &str) -> NodeRecord {
    NodeRecord { zone: zone.into(), engine: id, ..NodeRecord::at(&format!("n{id}"), [1, 2, 3, 4, 5]) }
}

/// The map after a command that changes it.
pub fn after(map: &ClusterMap, command: AdminCommand) -> ClusterMap {
    map.after(&command).unwrap().unwrap_or_else(|| panic!("{command:?} changes something"))
}
