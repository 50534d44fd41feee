//! Large requests wait for the memory of running work, and never for that of waiting requests.

use crate::harness::{Cluster, eventually, show};
use std::io::Write as _;

const MIB: usize = 1 << 20;

#[test]
fn a_waiting_request_is_admitted_as_soon_as_others_leave_room() {
    // Reservations are rounded down, so only a round limit can be taken whole.
    let cluster = Cluster::start(1, &[("timeouts.busy", "10s"), ("limits.memory.total", "4GiB")]);
    let budget = &cluster.nodes[0].as_ref().unwrap().node().memory.budget;
    let (mut client, mut others) = (cluster.client(0), budget.reserve(budget.limit()));
    std::thread::scope(|scope| {
        let write = scope.spawn(move || client.say(&format!("SET key {}", "v".repeat(MIB))));
        eventually("the request waits", || budget.used() > others.bytes());
        others.resize(budget.limit() - 1);
        assert_eq!(write.join().unwrap(), "+OK");
    });
}

#[test]
fn far_above_the_budget_waiting_requests_neither_block_nor_refuse_each_other() {
    const CLIENTS: usize = 3;
    let cluster = Cluster::start(1, &[("timeouts.busy", "20s"), ("limits.memory.total", "128MiB")]);
    let memory = &cluster.nodes[0].as_ref().unwrap().node().memory;
    let _resident = std::hint::black_box(vec![1u8; 160 * MIB]);
    eventually("the node is far above its budget", || memory.is_critical());
    let running = memory.budget.reserve(MIB);
    let request = &format!("SET key {}", "v".repeat(MIB));
    std::thread::scope(|scope| {
        let clients = [(); CLIENTS].map(|()| cluster.client(0));
        let writes = clients.map(|mut client| scope.spawn(move || client.say(request)));
        eventually("the requests wait", || memory.budget.used() > MIB + (CLIENTS - 1) * node::LARGE_BYTES);
        drop(running);
        assert_eq!(writes.map(|write| write.join().unwrap()), ["+OK"; CLIENTS]);
    });
}

#[test]
fn above_the_budget_stalled_senders_block_nobody_and_wait_their_turn_when_they_resume() {
    const STALLED: usize = 6;
    let cluster = Cluster::start(1, &[("timeouts.busy", "30s"), ("limits.memory.total", "128MiB")]);
    let memory = &cluster.nodes[0].as_ref().unwrap().node().memory;
    let _resident = std::hint::black_box(vec![1u8; 160 * MIB]);
    eventually("the node is far above its budget", || memory.is_critical());
    let request = format!("*3\r\n$3\r\nSET\r\n$1\r\nh\r\n${}\r\n{}\r\n", 4 * MIB, "v".repeat(4 * MIB));
    let (head, rest) = request.as_bytes().split_at(100_000);
    let mut stalled = [(); STALLED].map(|()| cluster.client(0));
    stalled.iter_mut().for_each(|client| client.stream.write_all(head).unwrap());
    eventually("they have arrived", || memory.budget.used() >= STALLED * node::LARGE_BYTES);
    assert_eq!(cluster.client(0).say(&format!("SET key {}", "v".repeat(MIB))), "+OK");
    std::thread::scope(|scope| {
        let resumed = stalled.map(|mut client| {
            scope.spawn(move || {
                client.stream.write_all(rest).unwrap();
                show(&client.next().unwrap())
            })
        });
        assert_eq!(resumed.map(|write| write.join().unwrap()), ["+OK"; STALLED]);
    });
}

#[test]
fn senders_that_stall_within_a_value_get_no_other_request_refused() {
    const STALLED: usize = 8;
    let cluster = Cluster::start(1, &[("timeouts.busy", "10s"), ("limits.memory.total", "4GiB")]);
    let budget = &cluster.nodes[0].as_ref().unwrap().node().memory.budget;
    // Each admitted value takes all the room that is left.
    let others = budget.reserve(budget.limit() - 16 * MIB);
    let head = format!("*3\r\n$3\r\nSET\r\n$1\r\nh\r\n${}\r\n{}", 8 * MIB, "v".repeat(100_000));
    let mut stalled = [(); STALLED].map(|()| cluster.client(0));
    stalled.iter_mut().for_each(|client| client.stream.write_all(head.as_bytes()).unwrap());
    eventually("they have arrived", || budget.used() >= others.bytes() + STALLED * node::LARGE_BYTES);
    assert_eq!(cluster.client(0).say(&format!("SET key {}", "v".repeat(MIB))), "+OK");
}
