//! Maps with regions and sites, for the tests of recoveries and of their prediction.

use crate::testing::{after, node};
use crate::{AdminCommand, ClusterMap, Layout, NamespaceSettings, NodeRecord, bootstrap};

/// A new cluster with a node in each of these places, which are written `REGION/ZONE`.
pub fn in_regions(places: &[&str]) -> ClusterMap {
    let record = |(id, place): (u64, &&str)| {
        let (region, zone) = place.split_once('/').unwrap();
        (id, NodeRecord { region: region.into(), ..node(id, zone) })
    };
    bootstrap((1..).zip(places).map(record).collect(), 2)
}

/// The map once every shard has elected its first leader.
pub fn formed(mut map: ClusterMap) -> ClusterMap {
    map.shards.values_mut().for_each(|shard| shard.forming = None);
    map
}

/// The map with an available namespace `carts`. A sharded one has three shards in each site.
pub fn with_sites(map: &ClusterMap, sites: &[&str], layout: Layout, replicas: u8) -> ClusterMap {
    let sites = Some(sites.iter().map(|site| (*site).to_owned()).collect());
    let settings = NamespaceSettings { replicas: Some(replicas), sites, ..NamespaceSettings::default() };
    let shards = (layout == Layout::Sharded).then_some(3);
    formed(after(map, AdminCommand::CreateNamespace { name: "carts".into(), layout, shards, settings }))
}
