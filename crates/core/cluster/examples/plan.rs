//! Measures the time that placement takes to plan: `cargo run --release -p cluster --example plan -- [shards]`.
//!
//! Nine nodes in three zones hold three replicas of each shard. Then one of them dies, or a tenth joins. A *round* is what the
//! leader of the system shard looks for each time: the next few changes. *All* is every change that the event leads to.

use cluster::placement::{Rules, plan};
use cluster::{ClusterMap, NodeRecord, SHARDS_MAX, ShardRecord, bootstrap};
use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::{Duration, Instant};

const SHARDS: u32 = 10_000;
const NODES: u64 = 9;
const ZONES: [&str; 3] = ["a", "b", "c"];
/// Runs per measurement; the median counts.
const RUNS: usize = 11;

fn main() {
    let shards = std::env::args().nth(1).and_then(|word| word.parse().ok()).unwrap_or(SHARDS);
    let map = cluster_of(shards);
    let dead = BTreeMap::from([(1, Duration::from_secs(60))]);
    let nobody = BTreeMap::new();
    let mut larger = map.clone();
    larger.nodes.insert(NODES + 1, node(NODES + 1));
    for (event, map, silent) in
        [("nothing happened", &map, &nobody), ("a node died", &map, &dead), ("a tenth joined", &larger, &nobody)]
    {
        for (what, moves_max) in [("a round", Rules::default().moves_max), ("all", usize::MAX)] {
            let rules = Rules { moves_max, ..Rules::default() };
            let (took, steps) = median(|| plan(black_box(map), silent, &rules).len());
            println!("{event}, {what}: {steps} changes of {shards} shards in {:.1} ms", took.as_secs_f64() * 1e3);
        }
    }
}

/// Shards spread evenly over the nodes, each with a replica in every zone.
fn cluster_of(shards: u32) -> ClusterMap {
    let mut map = bootstrap((1..=NODES).map(|id| (id, node(id))).collect(), SHARDS_MAX);
    let sample = map.shards[&2].clone();
    map.shards.retain(|id, _| *id < 2);
    let replicas = |shard: u32| (0..3).map(|i| (u64::from(shard) + i) % NODES + 1).collect();
    map.shards.extend((2..shards).map(|id| (id, ShardRecord { replicas: replicas(id), ..sample.clone() })));
    map
}

fn node(id: u64) -> NodeRecord {
    let zone = ZONES[id as usize % ZONES.len()].into();
    NodeRecord { zone, ..NodeRecord::at(&format!("10.0.0.{id}"), [8379, 6379, 7379, 9379, 2379]) }
}

fn median(mut run: impl FnMut() -> usize) -> (Duration, usize) {
    let mut times: Vec<(Duration, usize)> = (0..RUNS)
        .map(|_| {
            let began = Instant::now();
            let steps = run();
            (began.elapsed(), steps)
        })
        .collect();
    times.sort();
    times[RUNS / 2]
}
