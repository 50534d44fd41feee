//! What a first `polder start` leaves on disk, and what becomes of a node that was started alone by accident.

use crate::nodes::{Node, PORTS, entries, wait_for};
use rustix::process::Signal;
use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_start_that_fails_on_a_busy_port_creates_nothing() {
    let mut node = Node::cluster(1, "").remove(0);
    for port in PORTS {
        let _busy = TcpListener::bind(node.address(port)).unwrap();
        node.spawn();
        assert_eq!(node.wait_exit().code(), Some(1), "{port}");
        assert!(node.log().contains(&format!("cannot listen on {}", node.address(port))), "{port}");
        assert!(!node.data().exists(), "{port}: {:?}", entries(&node.data()));
    }
}

#[test]
fn a_cluster_that_began_as_one_node_warns_until_it_has_three_replicas() {
    const REMEDY: &str = "Run `polder cluster replicas 3`.";
    let mut nodes = Node::cluster(3, "");
    nodes[0].configure(&[], "");
    nodes[0].start().unwrap();
    wait_for("a write", || nodes[0].redis(&["SET kept value".into()]));
    assert!(!nodes[0].admin(&["status"]).contains("WARNING"), "one node is not warned");
    nodes[0].stop(Signal::TERM);

    nodes[0].configure(&nodes, "");
    Node::start_all(&mut nodes);
    // The system shard gets three replicas by itself.
    let counts = |node: &Node, shards| {
        node.get("/metrics").unwrap().contains(&format!("\npolder_shards_under_replicated {shards}\n"))
    };
    for node in &nodes {
        wait_for("the metric counts three shards", || counts(node, 3).then_some(()));
        wait_for("the log names the remedy", || node.log().contains(REMEDY).then_some(()));
        for told in [node.admin(&["status"]), node.admin(&["cluster", "plan"])] {
            assert!(told.contains("WARNING: 3 shards have fewer than 3 replicas") && told.contains(REMEDY), "{told}");
            assert!(!told.contains("where it should be"), "{told}");
        }
    }

    // Its peers cannot rebuild what only the first node has.
    let (engine, elsewhere) = (nodes[0].data().join("engine"), nodes[0].data().with_extension("engine"));
    nodes[0].stop(Signal::TERM);
    fs::rename(&engine, &elsewhere).unwrap();
    assert_eq!(nodes[0].start().unwrap_err().code(), Some(1));
    assert!(nodes[0].log().contains(&format!("polder: {} is missing", engine.display())));
    fs::rename(&elsewhere, &engine).unwrap();
    nodes[0].start().unwrap();

    wait_for("the remedy is accepted", || {
        nodes[1].admin(&["cluster", "replicas", "3"]).starts_with("done").then_some(())
    });
    for node in &nodes {
        let is_in_place = || node.admin(&["cluster", "plan"]).starts_with("Every replica is where it should be.");
        wait_for("every replica is in place", || (counts(node, 0) && is_in_place()).then_some(()));
        assert!(!node.admin(&["status"]).contains("WARNING"));
    }
    nodes[0].stop(Signal::KILL);
    let read =
        wait_for("a read without the first node", || nodes[1..].iter().find_map(|n| n.redis(&["GET kept".into()])));
    assert_eq!(read, ["value"]);
    fs::remove_dir_all(engine).unwrap();
    nodes[0].start().unwrap();
    let read = wait_for("a read from the rebuilt replica", || nodes[0].redis(&["READONLY".into(), "GET kept".into()]));
    assert_eq!(read[1], "value");
}

#[test]
fn other_users_have_no_access_to_the_data() {
    let mut node = Node::cluster(1, "").remove(0);
    let data = node.data();
    let restart_shared = |node: &mut Node| {
        node.stop(Signal::TERM);
        let directories = entries(&data).into_iter().chain([data.clone()]).filter(|path| path.is_dir());
        directories.for_each(|path| fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap());
        node.start().unwrap();
    };
    node.start().unwrap();
    assert_eq!(mode(&data), 0o700);
    restart_shared(&mut node);
    assert_eq!(mode(&data), 0o700, "a directory of an earlier version is tightened");

    fs::write(data.join("notes.txt"), "").unwrap();
    restart_shared(&mut node);
    assert_eq!(mode(&data), 0o755, "a directory that holds other files is left as it is");
    assert!(node.log().contains("other users have access") && node.log().contains("notes.txt"), "{}", node.log());
    assert_eq!(["engine", "log-0", "identity.json"].map(|name| mode(&data.join(name))), [0o700, 0o700, 0o600]);
}
