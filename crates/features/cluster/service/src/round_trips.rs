//! The round trips between regions, from those that the nodes measure with their heartbeats.

use api::RegionRoundTrip;
use cluster::ClusterMap;
use host::{Node, clock};
use std::collections::BTreeMap;
use stdx::NodeId;

/// For each two regions, the median over the reports of the reachable nodes.
pub fn between_regions(node: &Node, map: &ClusterMap) -> Vec<RegionRoundTrip> {
    let mut measured = Vec::new();
    for from in map.stateful_nodes() {
        let health = node.membership.health(NodeId(from), clock::now());
        let Some(sample) = health.health_sample.filter(|_| health.silent.is_none()) else { continue };
        measured.extend(sample.reaches.iter().filter_map(|(to, micros)| Some((from, to.0, (*micros)?))));
    }
    medians(map, measured)
}

/// `measured` has two nodes and the microseconds between them.
fn medians(map: &ClusterMap, measured: Vec<(u64, u64, u64)>) -> Vec<RegionRoundTrip> {
    let region = |id: u64| map.nodes.get(&id).filter(|node| !node.role.is_gateway()).map(|node| node.region.as_str());
    let mut links: BTreeMap<[&str; 2], Vec<u64>> = BTreeMap::new();
    for (from, to, micros) in measured {
        if let Some((a, b)) = region(from).zip(region(to)).filter(|(a, b)| a != b) {
            links.entry([a.min(b), a.max(b)]).or_default().push(micros);
        }
    }
    let median = |(regions, mut times): ([&str; 2], Vec<u64>)| {
        times.sort_unstable();
        RegionRoundTrip { regions: regions.map(str::to_owned), round_trip_us: times[times.len() / 2] }
    };
    links.into_iter().map(median).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::NodeRecord;

    #[test]
    fn both_directions_count_and_links_within_a_region_do_not() {
        let node =
            |(id, region): (u64, &str)| (id, NodeRecord { region: region.into(), ..NodeRecord::at("h", [1; 5]) });
        let map = cluster::bootstrap((1..).zip(["eu", "eu", "us"]).map(node).collect(), 1);
        let found = medians(&map, vec![(1, 2, 1), (1, 3, 900), (3, 2, 80), (2, 3, 70), (1, 9, 5)]);
        assert_eq!(found, [RegionRoundTrip { regions: ["eu".into(), "us".into()], round_trip_us: 80 }]);
    }
}
