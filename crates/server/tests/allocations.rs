//! Pins the heap allocations of a SET and a GET, from the socket to the log and back, on all nodes together. The simulator's test of
//! costs pins their messages and steps.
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
use std::ops::RangeInclusive;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const VALUE_BYTES: usize = 128;
/// Sampling ends early once the smallest count is within its pin, because further samples could only lower it.
const SAMPLES: RangeInclusive<usize> = 12..=600;
/// The round trips of a sample. Work that follows the last reply may fall outside it.
const ROUND_TRIPS: usize = 4;

/// The most allocations and reallocations for each request.
struct Pin {
    nodes: usize,
    pipeline: usize,
    set: f64,
    get: f64,
}

/// Lower a figure when a change saves allocations. Raise one only for work that every request needs.
///
/// Each is less than one above its count, so that a further allocation fails the test. A lone SET has three to spare on each node: it pays for
/// a whole log entry, whose count depends on how the threads interleave.
const PINS: [Pin; 4] = [
    Pin { nodes: 1, pipeline: 1, set: 18.0, get: 2.5 },
    Pin { nodes: 3, pipeline: 1, set: 46.0, get: 2.5 },
    Pin { nodes: 1, pipeline: 64, set: 5.0, get: 3.0 },
    Pin { nodes: 3, pipeline: 64, set: 5.5, get: 3.0 },
];

/// A pipeline of one command with different keys, and its replies.
struct Exchange {
    pipeline: usize,
    requests: Vec<u8>,
    expected: String,
}

impl Exchange {
    fn new(pipeline: usize, command: &str, arguments: &[&str], reply: &str) -> Exchange {
        let mut requests = Vec::new();
        for number in 0..pipeline {
            encode_request(&[&[command, &format!("key:{number:012}")], arguments].concat(), &mut requests);
        }
        Exchange { pipeline, requests, expected: reply.repeat(pipeline) }
    }

    /// The allocations for each request. The client adds none.
    fn sample(&self, client: &mut Client) -> f64 {
        let mut replies = vec![0; self.expected.len()];
        let region = Region::new(ALLOCATOR);
        for _ in 0..ROUND_TRIPS {
            client.stream.write_all(&self.requests).unwrap();
            client.stream.read_exact(&mut replies).unwrap();
            assert_eq!(String::from_utf8_lossy(&replies), self.expected);
        }
        let change = region.change();
        (change.allocations + change.reallocations) as f64 / (ROUND_TRIPS * self.pipeline) as f64
    }

    /// The smallest sample through any node, which is the leader's.
    fn smallest(&self, clients: &mut [Client], pin: f64) -> f64 {
        let mut smallest = f64::INFINITY;
        for number in 1..=*SAMPLES.end() {
            smallest = smallest.min(self.sample(&mut clients[number % clients.len()]));
            if SAMPLES.contains(&number) && smallest <= pin {
                break;
            }
        }
        smallest
    }
}

#[test]
fn a_set_and_a_get_allocate_no_more_than_their_pins() {
    let value = "v".repeat(VALUE_BYTES);
    let stored = format!("${VALUE_BYTES}\r\n{value}\r\n");
    for Pin { nodes, pipeline, set, get } in PINS {
        let cluster = Cluster::start(nodes, &[("namespaces.cluster.shards", "1")]);
        let mut clients = Vec::from_iter((0..nodes).map(|node| cluster.client(node)));
        let mut check = |command, arguments: &[&str], reply: &str, pin| {
            let found = Exchange::new(pipeline, command, arguments, reply).smallest(&mut clients, pin);
            println!("{command}, pipeline {pipeline}, {nodes} nodes: {found:.2} allocations");
            assert!(found <= pin, "a {command} takes {found:.2} allocations, and is pinned at {pin}");
        };
        check("SET", &[&value], "+OK\r\n", set);
        check("GET", &[], &stored, get);
    }
}
