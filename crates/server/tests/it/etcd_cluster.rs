//! Four nodes as clients of etcd see them: three hold the keyspace, and one does not.

use crate::harness::grpc::metric;
use crate::harness::{Cluster, eventually, post};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

/// The answer to a request that may be asked again.
fn insist(port: u16, path: &str, request: &Value) -> Value {
    let mut answer = (0, String::new());
    eventually(path, || {
        answer = post(port, &format!("/v3/{path}"), &request.to_string());
        answer.0 == 200
    });
    serde_json::from_str(&answer.1).unwrap()
}

fn put(key: &str) -> Value {
    json!({ "key": BASE64_STANDARD.encode(key) })
}

#[test]
fn every_node_has_long_ranges_read_beside_the_workers() {
    let cluster = Cluster::start(4, &[]);
    let ports: Vec<u16> = cluster.ports.iter().map(|ports| ports.etcd).collect();
    let members = insist(ports[0], "cluster/member/list", &json!({}));
    let learners = members["members"].as_array().unwrap().iter().filter(|member| member["isLearner"] == true);
    assert_eq!(learners.count(), 1, "{members}");
    for txn in 0..80 {
        let puts: Vec<_> = (0..128).map(|n| json!({ "request_put": put(&format!("k{txn}/{n}")) })).collect();
        insist(ports[0], "kv/txn", &json!({ "success": puts }));
    }
    let long =
        || ports.iter().map(|port| metric(*port, "polder_long_range_duration_seconds_count").unwrap()).sum::<f64>();
    let first = |key: &str, end: &str| json!({ "key": BASE64_STANDARD.encode(key), "range_end": BASE64_STANDARD.encode(end), "limit": 1 });
    let read_short_ranges =
        || ports.iter().for_each(|port| assert_eq!(insist(*port, "kv/range", &first("k7/", "k70"))["count"], "128"));
    read_short_ranges();
    // A scrape counts the keys once for each revision, which is a long range too.
    let has_counted = |port: &u16| metric(*port, "etcd_debugging_mvcc_keys_total") == Some(10_240.0);
    eventually("every node has counted the keys", || ports.iter().all(has_counted));
    let counts = long();
    read_short_ranges();
    assert_eq!(long(), counts);
    for port in &ports {
        let before = long();
        // A leader that has no lease leaves it to its worker.
        eventually("a range is read from a snapshot", || {
            assert_eq!(insist(*port, "kv/range", &first("k", "l"))["count"], "10240");
            long() > before
        });
    }
}

#[test]
fn what_alerts_rest_on_is_measured() {
    // Applied state is written to the engine as soon as there is a MiB of it.
    let small = ("limits.memory.active_table", "1MiB");
    let mut cluster = Cluster::start(3, &[small, ("timeouts.leader_wait", "1s"), ("timeouts.drain", "1s")]);
    let ports: Vec<u16> = cluster.ports.iter().map(|ports| ports.etcd).collect();
    let large = json!({ "key": BASE64_STANDARD.encode("k"), "value": BASE64_STANDARD.encode(vec![7; 1_200_000]) });
    let leads = |port: &u16| metric(*port, "etcd_server_is_leader") == Some(1.0);
    let mut leader = None;
    eventually("a leader", || {
        leader = ports.iter().position(leads);
        leader.is_some()
    });
    let leader = leader.unwrap();
    let port = ports[(leader + 1) % 3];
    insist(port, "kv/put", &large);
    let exceeds = |series: &str, bound: f64| eventually(series, || metric(port, series).is_some_and(|n| n > bound));
    exceeds("etcd_disk_wal_fsync_duration_seconds_sum", 0.0);
    exceeds("etcd_disk_backend_commit_duration_seconds_sum", 0.0);
    exceeds(&format!("etcd_network_peer_round_trip_time_seconds_sum{{To=\"{}\"}}", leader + 1), 0.0);
    exceeds("grpc_server_handling_seconds_sum{grpc_method=\"Put\"", 0.0);

    let lost = format!("etcd_network_peer_sent_failures_total{{To=\"{}\"}}", leader + 1);
    let [unsent, failed] = [&lost, "etcd_server_proposals_failed_total"].map(|series| metric(port, series).unwrap());
    cluster.stop_node(leader);
    exceeds("etcd_server_leader_changes_seen_total", 1.0);
    exceeds(&lost, unsent);
    cluster.stop_node((leader + 2) % 3);
    assert_eq!(post(port, "/v3/kv/put", &put("k").to_string()).0, 503);
    exceeds("etcd_server_proposals_failed_total", failed);
}
