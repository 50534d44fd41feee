//! `polder sim --costs`: what each operation costs in a simulated cluster of a given size.

use crate::cli::{EXIT_FAILED, EXIT_USAGE, SimArgs, print, print_json};
use crate::table::align;
use platform::thread_cpu_time;
use serde_json::{Map, Value, json};
use sim::{Cost, Costs, MapSpread, Scenario};
use std::process::ExitCode;

/// The only operation whose cost is computed from its frame and not simulated.
const DERIVED: &str = "publish";

/// Measures one scenario and prints its costs.
pub fn run(args: &SimArgs) -> ExitCode {
    let scenario = Scenario { nodes: args.nodes.into(), shards: args.shards, round_trip_ms: args.round_trip };
    if let Err(why) = scenario.check() {
        eprintln!("error: {why}");
        return EXIT_USAGE.into();
    }
    match scenario.measure(thread_cpu_time) {
        Ok(costs) if args.json => {
            eprint!("{}", text(&scenario, &costs));
            print_json(&to_json(&scenario, &costs));
        }
        Ok(costs) => print(&text(&scenario, &costs)),
        Err(why) => {
            eprintln!("error: the costs could not be measured: {why}");
            return EXIT_FAILED.into();
        }
    }
    ExitCode::SUCCESS
}

/// Each cost with its name in JSON and its label in the table.
fn rows(costs: &Costs) -> impl Iterator<Item = (&'static str, &'static str, Cost)> {
    [
        ("idle", "idle, per node and second", Some(costs.idle)),
        ("awake_shard", "an awake shard, per second", Some(costs.awake_shard)),
        ("write", "write at the leader", Some(costs.write)),
        ("batched_write", "write at the leader, 64 clients", Some(costs.batched_write)),
        ("forwarded_write", "write through a follower", Some(costs.forwarded_write)),
        ("read", "read at the leader", Some(costs.read)),
        ("follower_read", "read through a follower", Some(costs.follower_read)),
        ("remote_read", "read through a node without a replica", costs.remote_read),
        (DERIVED, "published message (derived)", Some(costs.publish)),
        ("load_report", "load report", Some(costs.load_report)),
        ("map_change", "change of the cluster map", Some(costs.map_change)),
        ("after_map_change", "after it, per node and second", Some(costs.after_map_change)),
    ]
    .into_iter()
    .filter_map(|(name, label, cost)| Some((name, label, cost?)))
}

fn latency_ms(cost: &Cost) -> Option<f64> {
    cost.latency.map(|latency| latency.as_secs_f64() * 1e3)
}

fn text(scenario: &Scenario, costs: &Costs) -> String {
    let number = |n: Option<f64>| match n {
        Some(n) if n >= 100.0 => format!("{n:.0}"),
        Some(n) => format!("{n:.2}"),
        None => "-".to_owned(),
    };
    let mut table =
        vec![["operation", "messages", "bytes", "steps", "CPU µs", "latency ms"].map(String::from).to_vec()];
    for (_, label, cost) in rows(costs) {
        let numbers = [Some(cost.messages), Some(cost.bytes), cost.steps, cost.cpu_us, latency_ms(&cost)];
        table.push([label.to_owned()].into_iter().chain(numbers.map(number)).collect());
    }
    let Scenario { nodes, shards, round_trip_ms } = scenario;
    let MapSpread { frame_bytes, compressed_frame_bytes, copies, busiest_node_bytes, shards_awake } = costs.map;
    format!(
        "{nodes} nodes, {shards} shards and 3 built-in ones, round trip {round_trip_ms} ms\n\n{}\n\n\
         The map has {frame_bytes} bytes, {compressed_frame_bytes} compressed. Its change sent {copies} copies outside the log \
         and left {shards_awake} shards awake.\nThe busiest node sent {busiest_node_bytes} bytes for it. \
         While the cluster was idle, {} shards were awake.\n",
        align(&table).join("\n"),
        costs.shards_awake_when_idle
    )
}

fn to_json(scenario: &Scenario, costs: &Costs) -> Value {
    let entry = |(name, _, cost): (&str, &str, Cost)| {
        let fields = json!({
            "messages": cost.messages,
            "bytes": cost.bytes,
            "steps": cost.steps,
            "cpu_us": cost.cpu_us,
            "latency_ms": latency_ms(&cost),
            "derived": name == DERIVED,
        });
        (name.to_owned(), fields)
    };
    json!({
        "nodes": scenario.nodes,
        "shards": scenario.shards,
        "round_trip_ms": scenario.round_trip_ms,
        "shards_awake_when_idle": costs.shards_awake_when_idle,
        "costs": rows(costs).map(entry).collect::<Map<_, _>>(),
        "map": {
            "frame_bytes": costs.map.frame_bytes,
            "compressed_frame_bytes": costs.map.compressed_frame_bytes,
            "copies": costs.map.copies,
            "busiest_node_bytes": costs.map.busiest_node_bytes,
            "shards_awake": costs.map.shards_awake,
        },
    })
}
