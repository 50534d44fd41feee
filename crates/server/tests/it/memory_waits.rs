//! Large requests wait for the memory of running work, and never for that of waiting requests.

use crate::harness::{Cluster, eventually};

#[test]
fn a_waiting_request_is_admitted_as_soon_as_others_leave_room() {
    let cluster = Cluster::start(1, &[("timeouts.busy", "10s")]);
    let budget = &cluster.nodes[0].as_ref().unwrap().node().memory.budget;
    let (mut client, mut others) = (cluster.client(0), budget.reserve(budget.limit()));
    std::thread::scope(|scope| {
        let write = scope.spawn(move || client.say(&format!("SET key {}", "v".repeat(1 << 20))));
        eventually("the request waits", || budget.used() >= others.bytes() + node::LARGE_BYTES);
        others.resize(budget.limit() - 1);
        assert_eq!(write.join().unwrap(), "+OK");
    });
}

#[test]
fn waiting_requests_do_not_wait_for_each_other() {
    const CLIENTS: usize = 3;
    let cluster = Cluster::start(1, &[("timeouts.busy", "10s")]);
    let budget = &cluster.nodes[0].as_ref().unwrap().node().memory.budget;
    let mut others = budget.reserve(budget.limit());
    let request = &format!("SET key {}", "v".repeat(1 << 20));
    std::thread::scope(|scope| {
        let writes =
            [(); CLIENTS].map(|()| cluster.client(0)).map(|mut client| scope.spawn(move || client.say(request)));
        eventually("the requests wait", || budget.used() >= others.bytes() + CLIENTS * node::LARGE_BYTES);
        others.resize(budget.limit() - 1);
        assert_eq!(writes.map(|write| write.join().unwrap()), ["+OK"; CLIENTS]);
    });
}
