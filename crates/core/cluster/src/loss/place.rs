//! The names of failure domains, as an operator types them.
//!
//! | name | meaning |
//! |---|---|
//! | `eu`, `eu/` | a region |
//! | `eu/a`, `a`, `/a` | a zone: of that region, of any one region, or of nodes without a region |
//! | `3`, `n3` | a node |

use crate::map::{ClusterMap, NodeRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Why a name stands for no set of nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PlaceError {
    /// Nothing has that name.
    Unknown {
        /// The name as it was given.
        name: String,
        /// The cluster's regions, zones and nodes.
        choices: Vec<String>,
    },
    /// Places with different nodes have that name.
    Ambiguous {
        /// The name as it was given.
        name: String,
        /// Another name for each of them.
        choices: Vec<String>,
    },
}

impl fmt::Display for PlaceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlaceError::Unknown { name, choices } => {
                write!(
                    f,
                    "there is no region, zone or node {name:?}; the cluster has {}",
                    stdx::escape(&choices.join(", "))
                )
            }
            PlaceError::Ambiguous { name, choices } => {
                write!(f, "{name:?} is ambiguous; name one of {}", stdx::escape(&choices.join(", ")))
            }
        }
    }
}

impl std::error::Error for PlaceError {}

/// The regions that have nodes with a data directory, each with those nodes. Empty unless there are at least two: a cluster in one
/// region is not expected to survive its loss.
#[must_use]
pub fn regions(map: &ClusterMap) -> BTreeMap<&str, BTreeSet<u64>> {
    let mut regions = BTreeMap::<&str, BTreeSet<u64>>::new();
    for (id, node) in map.nodes.iter().filter(|(_, node)| !node.role.is_gateway() && !node.region.is_empty()) {
        regions.entry(&node.region).or_default().insert(*id);
    }
    if regions.len() > 1 { regions } else { BTreeMap::new() }
}

/// The nodes of a region or a zone, or one node.
///
/// # Errors
/// If the name fits nothing, or several places with different nodes.
pub fn nodes_in(map: &ClusterMap, name: &str) -> Result<BTreeSet<u64>, PlaceError> {
    let mut places = BTreeMap::<String, BTreeSet<u64>>::new();
    for (id, node) in &map.nodes {
        for names in names_of(*id, node).into_iter().filter(|names| names.iter().any(|other| other == name)) {
            // The choices must not repeat the name that is ambiguous.
            let other = names.into_iter().find(|other| other != name).unwrap_or_default();
            places.entry(other).or_default().insert(*id);
        }
    }
    match places.values().next() {
        None => Err(PlaceError::Unknown { name: name.to_owned(), choices: choices(map) }),
        Some(nodes) if places.values().all(|other| other == nodes) => Ok(nodes.clone()),
        Some(_) => Err(PlaceError::Ambiguous { name: name.to_owned(), choices: places.into_keys().collect() }),
    }
}

/// The short and the long name of a node, and of its region and its zone if it has them.
fn names_of(id: u64, NodeRecord { region, zone, .. }: &NodeRecord) -> Vec<[String; 2]> {
    let of_region = (!region.is_empty()).then(|| [region.clone(), format!("{region}/")]);
    let of_zone = (!zone.is_empty()).then(|| [zone.clone(), format!("{region}/{zone}")]);
    [of_region, of_zone, Some([id.to_string(), format!("n{id}")])].into_iter().flatten().collect()
}

fn choices(map: &ClusterMap) -> Vec<String> {
    let regions = BTreeSet::from_iter(map.nodes.values().map(|node| node.region.clone()));
    let zones = BTreeSet::from_iter(map.nodes.values().map(|NodeRecord { region, zone, .. }| {
        if region.is_empty() || zone.is_empty() { zone.clone() } else { format!("{region}/{zone}") }
    }));
    let nodes = map.nodes.keys().map(|id| format!("n{id}"));
    regions.into_iter().chain(zones).filter(|name| !name.is_empty()).chain(nodes).collect()
}
