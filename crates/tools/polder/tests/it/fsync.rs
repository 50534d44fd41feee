//! No write is acknowledged before a majority of its replicas has synced it.
//!
//! kill -9 cannot show this, because the page cache outlives the process, and the simulator does not run the server's log
//! thread. Here a preloaded library blocks `fdatasync` on a majority of the nodes. A write must then end in an error at its
//! deadline, and succeed once the syncs return.

use crate::clients::{etcd_put, redis};
use crate::nodes::{Node, wait_for};
use redis::Commands as _;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

/// The value whose sync is blocked.
const MARKER: &str = "not yet synced";

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_single_node_acknowledges_only_what_it_has_synced() {
    check(1, &[0]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn the_leaders_sync_alone_acknowledges_nothing() {
    check(3, &[1, 2]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn one_followers_sync_alone_acknowledges_nothing() {
    check(3, &[0, 1]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_stalled_follower_serves_clients_while_the_map_and_the_users_change() {
    let (folder, nodes) = start(3);
    let leaders = ["default", "system"].map(|namespace| nodes[0].leader(namespace));
    let index = (0..3).find(|index| !leaders.contains(index)).unwrap();
    let (healthy, stalled) = (&nodes[leaders[0]], &nodes[index]);
    let knows_quota = |node: &Node| node.get("/api/v1/quotas").expect("the node answers").contains("connections");

    fs::write(hold_file(&folder, index), "").unwrap();
    redis(healthy).set::<_, _, ()>("key", MARKER).unwrap();
    wait_for("the stall", || stalled.log().contains("disk-stalled").then_some(()));
    healthy.admin_succeeds(&["quota", "set", "namespace", "default", "--connections", "500"]);
    healthy.admin_succeeds(&["user", "create", "ann", "--no-password"]);
    wait_for("the new user", || stalled.get("/api/v1/users/ann"));
    wait_for("a forwarded SET", || redis(stalled).set::<_, _, ()>("key", "forwarded").ok());
    assert_eq!([healthy, stalled].map(knows_quota), [true, false], "only a saved map is used");

    fs::remove_file(hold_file(&folder, index)).unwrap();
    wait_for("the new map", || knows_quota(stalled).then_some(()));
}

/// While it exists, a node that has written the marker cannot sync.
fn hold_file(folder: &TempDir, index: usize) -> PathBuf {
    folder.path().join(format!("hold-{index}"))
}

fn start(count: usize) -> (TempDir, Vec<Node>) {
    // Not in /tmp, which may be mounted `noexec`.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let library = folder.path().join("hold_syncs.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/hold_syncs.c");
    assert!(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success());

    let mut nodes = Node::cluster(count, "when_unavailable = \"error\"");
    for (index, node) in nodes.iter_mut().enumerate() {
        // By name, because LD_PRELOAD cannot hold a path with a space.
        node.set_variable("LD_LIBRARY_PATH", folder.path());
        node.set_variable("LD_PRELOAD", library.file_name().unwrap());
        node.set_variable("SYNC_HOLD_FILE", hold_file(&folder, index));
        node.set_variable("SYNC_HOLD_MARKER", MARKER);
    }
    Node::start_all(&mut nodes);
    (folder, nodes)
}

/// Writes through the leader of `count` nodes, while those at the distances `held` from it cannot sync.
fn check(count: usize, held: &[usize]) {
    let (folder, nodes) = start(count);
    let hold_file = |index: usize| hold_file(&folder, index % count);
    let leader = nodes[0].leader("default");
    let set = |value: &str| redis(&nodes[leader]).set::<_, _, ()>("key", value);
    let put = |value: &str| etcd_put(&nodes[leader], "key", value);
    set("before").unwrap();
    put("before").unwrap();

    held.iter().for_each(|distance| fs::write(hold_file(leader + distance), "").unwrap());
    std::thread::scope(|scope| {
        scope.spawn(|| put(MARKER).expect_err("an etcd put was acknowledged before its sync"));
        let error = set(MARKER).expect_err("a SET was acknowledged before its sync");
        assert!(matches!(error.code(), Some("UNKNOWNOUTCOME" | "TRYAGAIN" | "CLUSTERDOWN")), "{error}");
    });

    held.iter().for_each(|distance| fs::remove_file(hold_file(leader + distance)).unwrap());
    wait_for("a SET after the syncs return", || set("after").ok());
    wait_for("an etcd put after the syncs return", || put("after").ok());
}
