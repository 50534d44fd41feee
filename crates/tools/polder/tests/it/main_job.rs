//! The main job on three real processes: what Redis, etcd and Consul clients wrote survives the loss of a leader, of all
//! processes, and of the whole cluster.

use crate::clients::{consul_get, consul_put, etcd_get, etcd_put, redis, redis_cluster};
use crate::nodes::{Node, wait_for};
use redis::Commands as _;
use rustix::process::Signal;
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Keys that each batch writes to each Redis port.
const KEYS: usize = 50;

#[test]
fn a_client_does_not_notice_a_leader_kill() {
    let mut nodes = cluster();
    write(&nodes[0], "before");
    let leader = nodes[0].leader("default");
    let survivor = (leader + 1) % 3;

    let (mut connection, acknowledged, last) = (redis(&nodes[survivor]), AtomicU64::new(0), AtomicU64::new(u64::MAX));
    std::thread::scope(|scope| {
        let counter = scope.spawn(|| {
            for count in (1..).take_while(|count| *count <= last.load(Relaxed)) {
                assert_eq!(connection.incr("counter", 1), Ok(count), "each INCR runs exactly once");
                acknowledged.store(count, Relaxed);
            }
        });
        wait_for("the client is counting", || (acknowledged.load(Relaxed) > 20 || counter.is_finished()).then_some(()));
        nodes[leader].stop(Signal::KILL);
        last.store(acknowledged.load(Relaxed) + 20, Relaxed);
    });

    // A cluster client connects to leaders itself, so it needs a slot map without the dead node.
    wait_for("the sharded port has a live leader", || (nodes[survivor].leader("cluster") != leader).then_some(()));
    assert_written(&nodes[survivor], "before");
    write(&nodes[survivor], "during");
    nodes[leader].start().unwrap();
    assert_written(&nodes[leader], "during");
    assert_eq!(redis(&nodes[leader]).get("counter"), Ok(acknowledged.into_inner()));
}

#[test]
fn writes_survive_a_crash_and_a_clean_stop_of_all_nodes() {
    let mut nodes = cluster();
    for (batch, signal) in [("crash", Signal::KILL), ("stop", Signal::TERM)] {
        write(&nodes[0], batch);
        let revision = etcd_put(&nodes[1], "revision", batch).unwrap();
        nodes.iter_mut().for_each(|node| node.stop(signal));
        Node::start_all(&mut nodes);
        nodes.iter().for_each(|node| assert_written(node, batch));
        assert_eq!(etcd_put(&nodes[2], "revision", batch).unwrap(), revision + 1);
    }
    assert_written(&nodes[0], "crash");
}

#[test]
fn a_backup_restores_a_lost_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().to_str().unwrap();
    let lost = cluster();
    write(&lost[0], "saved");
    lost[1].admin_succeeds(&["backup", "create", "--to", archive]);
    write(&lost[0], "later");
    drop(lost);

    let nodes = cluster();
    nodes[0].admin_succeeds(&["restore", "--from", archive]);
    assert_written(&nodes[0], "saved");
    assert_eq!(redis(&nodes[0]).exists("later:0"), Ok(false));
    assert_eq!(etcd_get(&nodes[0], "later"), None);
    write(&nodes[0], "restored");
    assert_written(&nodes[1], "restored");
}

fn cluster() -> Vec<Node> {
    let mut nodes = Node::cluster(3, "");
    nodes.iter_mut().for_each(Node::enable_consul);
    Node::start_all(&mut nodes);
    nodes
}

/// Writes a batch of this name through every protocol.
fn write(node: &Node, batch: &str) {
    let (mut single, mut sharded) = (redis(node), redis_cluster(node));
    for n in 0..KEYS {
        assert_eq!(single.set(format!("{batch}:{n}"), n), Ok(()));
        assert_eq!(sharded.hset(format!("{batch}:{n}"), "field", n), Ok(1));
    }
    let transaction = redis::pipe().atomic().rpush(batch, &["a", "b", "c"]).lpop(batch, None).query(&mut single);
    assert_eq!(transaction, Ok((3, "a".to_owned())));
    etcd_put(node, batch, "etcd").unwrap();
    consul_put(node, &format!("kv/{batch}"), &json!("consul"));
    consul_put(node, "agent/service/register", &json!({ "Name": batch, "Port": 8080 }));
}

fn assert_written(node: &Node, batch: &str) {
    let (mut single, mut sharded) = (redis(node), redis_cluster(node));
    for n in 0..KEYS {
        assert_eq!(single.get(format!("{batch}:{n}")), Ok(Some(n)));
        assert_eq!(sharded.hget(format!("{batch}:{n}"), "field"), Ok(Some(n)));
    }
    assert_eq!(single.lrange(batch, 0, -1), Ok(["b", "c"].map(String::from)));
    assert_eq!(etcd_get(node, batch).as_deref(), Some("etcd"));
    assert_eq!(consul_get(node, &format!("kv/{batch}?raw&consistent")), "consul");
    assert_eq!(consul_get(node, &format!("catalog/service/{batch}?consistent"))[0]["ServicePort"], 8080);
}
