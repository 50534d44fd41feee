//! Pins the heap allocations of a SET and a GET, from the socket to the log and back, on all nodes together.
//!
//! The allocator counts for the whole process, so this is a program of its own with one test. Timers and flushes only add to a
//! count, so the smallest of many is the cost of the requests.
#![allow(clippy::unwrap_used)]

#[allow(dead_code)]
#[path = "it/harness/mod.rs"]
mod harness;

use harness::{Client, Cluster};
use protocol::resp::encode_request;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;
use std::io::{Read as _, Write as _};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const VALUE_BYTES: usize = 128;
const SAMPLES: usize = 100;
/// The round trips of a sample. Work that follows the last reply may fall outside it.
const ROUND_TRIPS: usize = 4;
/// Below one, so that a further allocation in each request fails the test.
const TOLERANCE: f64 = 0.5;

/// Allocations and reallocations for each request.
struct Pin {
    nodes: usize,
    pipeline: usize,
    set: f64,
    get: f64,
}

/// Lower a figure when a change saves allocations. Raise one only for work that every request needs.
const PINS: [Pin; 3] = [
    Pin { nodes: 1, pipeline: 1, set: 0.0, get: 0.0 },
    Pin { nodes: 1, pipeline: 64, set: 0.0, get: 0.0 },
    Pin { nodes: 3, pipeline: 64, set: 0.0, get: 0.0 },
];

/// Sends a command with `pipeline` different keys again and again. The client allocates nothing meanwhile.
fn per_request(client: &mut Client, pipeline: usize, command: &str, arguments: &[&str], reply: &str) -> f64 {
    let (mut requests, expected) = (Vec::new(), reply.repeat(pipeline));
    for number in 0..pipeline {
        encode_request(&[&[command, &format!("key:{number:012}")], arguments].concat(), &mut requests);
    }
    let mut replies = vec![0; expected.len()];
    let sample = |_| {
        let region = Region::new(ALLOCATOR);
        for _ in 0..ROUND_TRIPS {
            client.stream.write_all(&requests).unwrap();
            client.stream.read_exact(&mut replies).unwrap();
            assert_eq!(String::from_utf8_lossy(&replies), expected);
        }
        let change = region.change();
        change.allocations + change.reallocations
    };
    (0..SAMPLES).map(sample).min().unwrap() as f64 / (ROUND_TRIPS * pipeline) as f64
}

#[test]
fn a_set_and_a_get_allocate_no_more_than_their_pins() {
    let value = "v".repeat(VALUE_BYTES);
    let (stored, mut excesses) = (format!("${VALUE_BYTES}\r\n{value}\r\n"), Vec::new());
    for Pin { nodes, pipeline, set, get } in PINS {
        let cluster = Cluster::start(nodes, &[("namespaces.cluster.shards", "1")]);
        for (command, arguments, reply, pin) in [("SET", &[&value[..]][..], "+OK\r\n", set), ("GET", &[], &stored, get)]
        {
            // The leader's figure is the smallest.
            let through = |node| per_request(&mut cluster.client(node), pipeline, command, arguments, reply);
            let found = (0..nodes).map(through).fold(f64::INFINITY, f64::min);
            let line =
                format!("{command}, pipeline {pipeline}, {nodes} nodes: {found:.2} allocations, pinned at {pin}");
            println!("{line}");
            excesses.extend((found > pin + TOLERANCE).then_some(line));
        }
    }
    assert!(excesses.is_empty(), "{excesses:#?}");
}
