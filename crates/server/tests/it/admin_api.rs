//! `/api/v1`: error codes, and changes that are in force on every node when they are answered.

use crate::harness::{Cluster, ask_http, eventually, http};
use api::{Client, ClientError, Command, CreateNamespace, ErrorBody, ErrorCode, Layout};
use server::ClusterVersion;

const JSON: &str = "Content-Type: application/json\r\n";

/// Sends a request that must fail, and checks that its status is that of its code.
fn error(port: u16, method_and_path: &str, headers: &str, body: &str) -> api::Error {
    let head = format!("{method_and_path} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {}", body.len());
    let (status, body) = ask_http(port, &format!("{head}\r\n\r\n{body}"));
    let ErrorBody { error } =
        serde_json::from_str(&body).unwrap_or_else(|_| panic!("{method_and_path}: {status} {body}"));
    assert_eq!(status, error.code.status(), "{error:?}");
    error
}

fn client(cluster: &Cluster, node: usize) -> Client {
    Client::new(&format!("127.0.0.1:{}", cluster.ports[node].http)).with_read_timeout(crate::harness::WAIT_MAX)
}

fn single(name: &str) -> CreateNamespace {
    CreateNamespace {
        name: name.into(),
        layout: Layout::Single,
        shards: None,
        replicas: None,
        regions: Vec::new(),
        survive: None,
        consistency: None,
        port: None,
        sites: Vec::new(),
        conditions: None,
        pubsub: None,
    }
}

#[test]
fn every_error_has_a_code_and_changes_nothing() {
    use ErrorCode::*;
    let cluster = Cluster::start(1, &[]);
    let (port, client) = (cluster.ports[0].http, client(&cluster, 0));
    client.run(&Command::Pause {}).unwrap();
    eventually("placement is paused and the node has registered", || {
        let map = client.map().unwrap();
        map.placement_paused && map.nodes[&1].engine != 0
    });
    let before = client.map().unwrap();
    let (create, command) = ("POST /api/v1/namespaces", "POST /api/v1/cluster/commands");
    let own_port = format!(r#"{{"name": "a", "layout": "single", "port": {port}}}"#);
    for (request, headers, body, code) in [
        ("GET /api", "", "", UnknownRoute),
        ("GET /api/v2/status", "", "", UnknownRoute),
        ("GET /api/v1/namespaces/a/b", "", "", UnknownRoute),
        ("PUT /api/v1/namespaces", JSON, "{}", MethodNotAllowed),
        ("GET /api/v1/status", "Host: page.example\r\n", "", ForbiddenHost),
        ("POST /api/v1/cluster/check", "Origin: http://page.example\r\n", "", ForbiddenOrigin),
        (command, "Content-Type: text/plain\r\n", r#"{"command": "resume"}"#, UnsupportedMediaType),
        (command, JSON, &" ".repeat(api::BODY_BYTES_MAX + 1), BodyTooLarge),
        (command, JSON, r#"{"command": "resume""#, InvalidJson),
        (command, JSON, r#"{"command": "resume", "now": true}"#, InvalidArgument),
        (command, JSON, r#"{"command": "set-scaling", "nodes": 3}"#, InvalidArgument),
        (command, JSON, r#"{"command": "formed", "shard": 1}"#, InvalidArgument),
        (command, JSON, r#"{"command": "drain", "node": 9}"#, NodeNotFound),
        (command, JSON, r#"{"command": "split", "shard": 99}"#, ShardNotFound),
        (command, JSON, r#"{"command": "remove-node", "node": 1}"#, Conflict),
        (create, JSON, r#"{"name": "a/b", "layout": "single"}"#, InvalidArgument),
        (create, JSON, r#"{"name": "a\u001b", "layout": "single"}"#, InvalidArgument),
        (create, JSON, r#"{"name": "a", "layout": "system"}"#, InvalidArgument),
        (create, JSON, r#"{"name": "a", "layout": "single", "shards": 257}"#, InvalidArgument),
        (create, JSON, r#"{"name": "a", "layout": "single", "consistency": "strong"}"#, InvalidArgument),
        (create, JSON, r#"{"name": "a", "layout": "single", "regions": ["e\nu"]}"#, InvalidArgument),
        (create, JSON, r#"{"name": "a", "layout": "single", "replicas": 3}"#, TooFewNodes),
        (create, JSON, r#"{"name": "default", "layout": "single"}"#, NamespaceExists),
        (create, JSON, &own_port, PortInUse),
        ("GET /api/v1/namespaces/%ff%00", "", "", NamespaceNotFound),
        ("PATCH /api/v1/namespaces/a", JSON, "{}", NamespaceNotFound),
        ("DELETE /api/v1/namespaces/a", "", "", NamespaceNotFound),
        ("DELETE /api/v1/namespaces/default", "", "", BuiltInNamespace),
        ("POST /api/v1/recovery/force-leaders", JSON, r#"{"shards": [99]}"#, ShardNotFound),
    ] {
        let error = error(port, request, headers, body);
        assert_eq!((error.code, error.retryable), (code, false), "{request}: {error}");
    }
    assert_eq!(client.map().unwrap(), before);
    assert_eq!(http(port, "/absent"), (404, String::new()), "paths outside the API have no JSON errors");
}

#[test]
fn changes_wait_for_reachable_nodes_only_and_need_a_majority() {
    let mut cluster = Cluster::start(3, &[]);
    assert!(client(&cluster, 1).create_namespace(&single("shop")).unwrap().ready);
    assert!((0..3).all(|node| client(&cluster, node).namespace("shop").unwrap().ready));

    cluster.stop_node(2);
    let first = client(&cluster, 0);
    eventually("the system shard has a leader", || first.probe_leader(0).is_ok());
    first.delete_namespace("shop").unwrap();
    assert_eq!(error(cluster.ports[1].http, "GET /api/v1/namespaces/shop", "", "").code, ErrorCode::NamespaceNotFound);

    cluster.stop_node(1);
    let port = cluster.ports[0].http;
    eventually("the node has no leader", || first.status().unwrap().shards[0].leader.is_none());
    for (request, body) in
        [("GET /api/v1/ready", ""), ("POST /api/v1/namespaces", r#"{"name": "a", "layout": "single"}"#)]
    {
        let error = error(port, request, JSON, body);
        assert_eq!((error.code, error.retryable), (ErrorCode::Unavailable, true), "{error}");
    }
    let invalid = error(port, "POST /api/v1/namespaces", JSON, r#"{"name": "A", "layout": "single"}"#);
    assert_eq!(invalid.code, ErrorCode::InvalidArgument, "this needs no leader");
}

#[test]
fn namespaces_need_their_cluster_version() {
    let cluster = Cluster::start_knowing(ClusterVersion(9), 1, &[]);
    let refused = client(&cluster, 0).create_namespace(&single("shop")).unwrap_err();
    assert!(matches!(&refused, ClientError::Api(error) if error.code == ErrorCode::UpgradeRequired), "{refused:?}");
}
