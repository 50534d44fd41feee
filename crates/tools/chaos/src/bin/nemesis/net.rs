//! A network of the run's own: a namespace for each node, and a hub with the bridge that joins them, where this process and
//! its clients live.
//!
//! ```text
//!   polder-nem-1 eth0 ══ v1 ─┐                           ┌─ br0 10.83.0.254: clients
//!   polder-nem-2 eth0 ══ v2 ─┼─ bridge br0 ─ (nft rules) ─┤
//!   polder-nem-3 eth0 ══ v3 ─┘   ▲ t1 t2 t3: TAP ports    └─
//!                                └─ frames of a delayed node take the way through `delay.py`
//! ```
//!
//! Rules are in the bridge's forward hook, so they match traffic between nodes, and never that of clients. Each fault has its own
//! nftables table, so that overlapping faults have separate counters. Nodes are given by index.

use crate::tools::{Outcome, run, run_line};
use std::fs::{self, File};
use std::time::{Duration, Instant};

/// The table that resets connections, inside a node's namespace.
pub const RESETS: &str = "inet polder";
/// How the names of all namespaces begin, which identifies the leftovers of an earlier run.
const PREFIX: &str = "polder-nem-";
const HUB: &str = "polder-nem-hub";
/// How long the processes of an earlier run may take to exit.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The network; removed when it is dropped.
pub struct Net(());

impl Net {
    /// Creates the network, and moves the calling thread into the hub. The threads and processes that it starts inherit that.
    pub fn create(nodes: usize) -> Outcome<Net> {
        remove_namespaces()?;
        let net = Net(());
        run_line(&format!("ip netns add {HUB}"))?;
        enter(HUB)?;
        run_line("ip link set lo up")?;
        run_line("ip link add br0 type bridge forward_delay 0 mcast_snooping 0")?;
        run_line("ip addr add 10.83.0.254/24 dev br0")?;
        run_line("ip link set br0 up")?;
        for node in 0..nodes {
            let (inside, n) = (namespace(node), node + 1);
            run_line(&format!("ip netns add {inside}"))?;
            run_line(&format!("ip -n {inside} link set lo up"))?;
            run_line(&format!("ip link add v{n} type veth peer name eth0 netns {inside}"))?;
            run_line(&format!("ip link set v{n} master br0 up"))?;
            run_line(&format!("ip -n {inside} addr add {}/24 dev eth0", address(node)))?;
            run_line(&format!("ip -n {inside} link set eth0 up"))?;
        }
        Ok(net)
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        if let Err(error) = remove_namespaces() {
            eprintln!("nemesis: the network could not be removed: {error}");
        }
    }
}

/// A node's IP address.
pub fn address(node: usize) -> String {
    format!("10.83.0.{}", node + 1)
}

fn namespace(node: usize) -> String {
    format!("{PREFIX}{}", node + 1)
}

/// Runs `action` in a node's namespace, where the processes that it starts remain.
pub fn inside<T>(node: usize, action: impl FnOnce() -> T) -> Outcome<T> {
    enter(&namespace(node))?;
    let result = action();
    enter(HUB).map(|()| result)
}

/// The table with a fault's rules on the bridge.
pub fn table(fault: &str) -> String {
    format!("bridge polder-{fault}")
}

/// Creates a fault's table with these rules.
pub fn add_rules(fault: &str, rules: &str) -> Outcome {
    add_table(&table(fault), "forward", rules)
}

/// Rules that drop what the nodes `from` send to the nodes `to`.
pub fn drop_rules(from: &[usize], to: &[usize]) -> String {
    let rule = |from, to| format!("ip saddr {} ip daddr {} counter drop; ", address(from), address(to));
    from.iter().flat_map(|from| to.iter().map(move |to| rule(*from, *to))).collect()
}

/// A rule that drops a share of all frames between nodes.
pub fn loss_rule(percent: u64) -> String {
    format!("ip saddr 10.83.0.0/24 numgen random mod 100 < {percent} counter drop;")
}

fn add_table(table: &str, hook: &str, rules: &str) -> Outcome {
    let chain = format!("chain {hook} {{ type filter hook {hook} priority 0; policy accept; {rules} }}");
    run_line(&format!("nft table {table} {{ {chain}; }}"))
}

/// How many frames the rules of a table have matched.
pub fn count_matches(table: &str) -> Outcome<u64> {
    let listing = run(&["nft", &format!("list table {table}")])?;
    let counts = listing.split("counter packets ").skip(1);
    Ok(counts.filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum())
}

/// Deletes a table with its rules.
pub fn delete_table(table: &str) -> Outcome {
    run_line(&format!("nft delete table {table}"))
}

/// Makes a node answer every TCP segment with a reset.
pub fn begin_resets(node: usize) -> Outcome {
    inside(node, || add_table(RESETS, "input", "iifname \"eth0\" meta l4proto tcp counter reject with tcp reset;"))?
}

/// Ends the resets.
pub fn end_resets(node: usize) -> Outcome {
    inside(node, || delete_table(RESETS))?
}

/// Adds the TAP ports, and tries the detour. They take no part in learning or flooding, so they see only redirected frames.
pub fn prepare_detour(nodes: usize) -> Outcome {
    for n in 1..=nodes {
        run_line(&format!("ip tuntap add dev t{n} mode tap"))?;
        run_line(&format!("ip link set t{n} master br0 up"))?;
        run_line(&format!(
            "ip link set t{n} type bridge_slave learning off flood off mcast_flood off bcast_flood off"
        ))?;
    }
    begin_detour(0).and_then(|()| end_detour(0))
}

/// Redirects the frames that leave a node to its TAP port, where `delay.py` reads them.
pub fn begin_detour(node: usize) -> Outcome {
    let n = node + 1;
    run_line(&format!("tc qdisc add dev v{n} ingress"))?;
    run_line(&format!(
        "tc filter add dev v{n} parent ffff: protocol all u32 match u32 0 0 action mirred egress redirect dev t{n}"
    ))
}

/// Ends the detour.
pub fn end_detour(node: usize) -> Outcome {
    run_line(&format!("tc qdisc del dev v{} ingress", node + 1))
}

/// Removes the namespaces of this or an earlier run, and kills the processes in them.
fn remove_namespaces() -> Outcome {
    // The directory is missing until a machine's first namespace is created.
    let entries = fs::read_dir("/run/netns").into_iter().flatten();
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    for name in names.filter(|name| name.starts_with(PREFIX)).collect::<Vec<_>>() {
        let deadline = Instant::now() + LEFTOVER_TIMEOUT;
        loop {
            let pids = run(&["ip", "netns", "pids", &name])?;
            // This process is in the hub, and so was the `ip` that has just exited.
            let own = std::process::id().to_string();
            let is_leftover = |pid: &&str| *pid != own && fs::exists(format!("/proc/{pid}")).unwrap_or(true);
            let pids: Vec<&str> = pids.split_whitespace().filter(is_leftover).collect();
            if pids.is_empty() || Instant::now() >= deadline {
                break;
            }
            let _ = run(&[&["kill", "-KILL"], &pids[..]].concat());
            std::thread::sleep(Duration::from_millis(20));
        }
        run(&["ip", "netns", "delete", &name])?;
    }
    Ok(())
}

/// Moves the calling thread into a namespace.
fn enter(name: &str) -> Outcome {
    let entered = File::open(format!("/run/netns/{name}")).and_then(|file| platform::enter_network_namespace(&file));
    entered.map_err(|error| format!("the network namespace {name}: {error}"))
}
