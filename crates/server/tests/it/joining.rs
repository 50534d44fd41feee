//! Nodes that join with a token, and copies of data directories.

use crate::harness::{Cluster, Ports, eventually, http, post};
use server::config::{Config, Sources, load};
use server::{Server, StartError};
use std::path::Path;

/// A token that a node makes.
fn token(port: u16, wish: &str) -> String {
    let (code, body) = post(port, "/cluster/tokens", wish);
    assert_eq!(code, 200, "{body}");
    let made: serde_json::Value = serde_json::from_str(&body).unwrap();
    made["token"].as_str().unwrap().to_owned()
}

fn listen(ports: &Ports) -> Vec<(String, String)> {
    let all = [
        ("redis", ports.redis),
        ("redis_cluster", ports.cluster),
        ("peer", ports.peer),
        ("http", ports.http),
        ("etcd", ports.etcd),
    ];
    all.iter().map(|(name, port)| (format!("listen.{name}"), format!("127.0.0.1:{port}"))).collect()
}

/// All that a node is told that joins: a member's address, a token, and where it is itself.
fn joiner(member: u16, token: &str, data_dir: &Path, ports: &Ports) -> Config {
    let mut overrides = listen(ports);
    let own = [
        ("join.address", format!("127.0.0.1:{member}")),
        ("join.token", token.to_owned()),
        ("data_dir", data_dir.display().to_string()),
        ("workers", "1".to_owned()),
        // Nobody takes over what has one replica.
        ("timeouts.drain", "1s".to_owned()),
    ];
    overrides.extend(own.map(|(key, value)| (key.to_owned(), value)));
    load(&Sources { overrides, ..Sources::default() }).unwrap_or_else(|errors| panic!("{errors}"))
}

fn refusal(started: Result<Server, StartError>) -> String {
    match started {
        Err(StartError::Refused(why)) => why,
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it was let in"),
    }
}

#[test]
fn the_first_admin_command_waits_for_the_first_map() {
    let cluster = Cluster::launch(server::ClusterVersion::LATEST, 1, &[]);
    let mut answer = (0, String::new());
    eventually("the system shard has a leader", || {
        answer = post(cluster.ports[0].http, "/cluster/orders", r#"{"order": "admission", "by_token": true}"#);
        ![0, 503].contains(&answer.0)
    });
    assert_eq!(answer, (200, "done\n".to_owned()));
}

#[test]
fn a_token_lets_one_node_in() {
    // A number of shards that the new node has to be told.
    let cluster = Cluster::start(1, &[("namespaces.cluster.shards", "3"), ("timeouts.drain", "1s")]);
    let (member, admin) = (cluster.ports[0].peer, cluster.ports[0].http);
    assert_eq!(post(admin, "/cluster/orders", r#"{"order": "admission", "by_token": true}"#).0, 200);
    let token = token(admin, r#"{"ttl_ms": 60000}"#);
    let ports = Ports::free(2);
    let data_dir = |name| cluster.dir.path().join(name);
    let config = joiner(member, &token, &data_dir("new"), &ports[0]);
    assert_eq!((config.node.0, config.cluster.as_str()), (2, "test"));
    let ready = || eventually("the new node is ready", || http(ports[0].http, "/readyz").0 == 200);

    let new = Server::start(config.clone()).unwrap_or_else(|e| panic!("{e}"));
    ready();
    assert_eq!(crate::harness::Client::connect(ports[0].redis).insist("SET a 1"), "+OK");
    assert_eq!(cluster.client(0).insist("GET a"), "1");

    let second = joiner(member, &token, &data_dir("second"), &ports[1]);
    let why = refusal(Server::start(second.clone()));
    assert!(why.contains("this token has already admitted node 2"), "{why}");
    let mut without = second;
    (without.join.token, without.node) = (None, stdx::NodeId(3));
    std::fs::remove_dir_all(data_dir("second")).unwrap();
    without.peers = [(3, without.advertise.clone())].into();
    let why = refusal(Server::start(without));
    assert!(why.contains("node 3 is new, and needs a token"), "{why}");

    // The same command starts it again: the token is not looked at any more.
    new.stop();
    let again = Server::start(config).unwrap_or_else(|e| panic!("{e}"));
    ready();
    assert_eq!(crate::harness::Client::connect(ports[0].redis).insist("GET a"), "1");
    again.stop();
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn a_copy_of_a_node_takes_no_part() {
    let mut cluster = Cluster::start(3, &[("raft.election_timeout", "1s")]);
    cluster.stop_node(2);
    let copied = cluster.dir.path().join("copy");
    copy(&cluster.dir.path().join("n3"), &copied);
    cluster.start_node(2).unwrap_or_else(|e| panic!("{e}"));
    cluster.wait_ready();

    let ports = Ports::free(1)[0];
    let mut twin = cluster.config(2);
    twin.data_dir = copied;
    for (listener, port) in [
        (&mut twin.listen.redis, ports.redis),
        (&mut twin.listen.redis_cluster, ports.cluster),
        (&mut twin.listen.peer, ports.peer),
        (&mut twin.listen.http, ports.http),
        (&mut twin.listen.etcd, ports.etcd),
    ] {
        listener.set_port(port);
    }
    twin.advertise.peer = twin.listen.peer.to_string();
    let why = refusal(Server::start(twin.clone()));
    assert!(why.contains("another process runs as node 3"), "{why}");

    // The node has confirmed more since the copy was made.
    assert_eq!(cluster.client(2).insist("SET a 1"), "+OK");
    cluster.stop_node(2);
    let why = refusal(Server::start(twin.clone()));
    assert!(why.contains("has run since this copy of its data_dir was made"), "{why}");

    // It begins anew with an empty directory, which is what counts from then on, also while it is down.
    std::fs::remove_dir_all(cluster.dir.path().join("n3")).unwrap();
    cluster.start_node(2).unwrap_or_else(|e| panic!("{e}"));
    cluster.wait_ready();
    assert_eq!(cluster.client(2).insist("GET a"), "1");
    cluster.stop_node(2);
    let why = refusal(Server::start(twin));
    assert!(why.contains("node 3 has since run with another data_dir"), "{why}");
    cluster.start_node(2).unwrap_or_else(|e| panic!("{e}"));
    cluster.wait_ready();
    assert_eq!(cluster.client(2).insist("GET a"), "1");
}
